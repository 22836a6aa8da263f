//! A write of one row whose executions can be joined, and what the interpreter can know of an execution in advance.

use meridian_planner_binder::row_statements::{BoundRowWrite, RowWriteKind};
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::TableId;

use crate::expression::RowInputs;
use crate::plain::{KeyValue, PlainType};
use crate::plain_expression::PlainExpression;

/// The executor's answer for a write that it can run for many values of the variables at once.
pub struct JoinableWrite {
    pub write: BoundRowWrite,
    /// Positions of the columns of the key by which stored rows are changed; empty if none is changed.
    pub key: Vec<usize>,
    /// Whether foreign keys or sequences can show the order of this write and one of another table.
    pub is_entangled: bool,
    /// Whether a default takes numbers from a sequence, which no rollback returns.
    pub draws_numbers: bool,
}

pub(crate) struct RowWrite {
    pub statement: Statement,
    pub text: String,
    pub grammar: SqlGrammar,
    pub table: TableId,
    pub kind: RowWriteKind,
    pub is_entangled: bool,
    pub draws_numbers: bool,
    /// Whether an execution may wait for a lock, unless the transaction holds its row.
    pub may_wait: bool,
    may_skip: bool,
    key_positions: Vec<usize>,
    /// The key's values; `None` if the interpreter cannot compute them as they are stored.
    key_values: Option<Vec<PlainExpression>>,
}

/// A row of a table, by the values of one of its keys, each with the position of its column.
#[derive(PartialEq, Eq, Hash)]
pub(crate) struct RowKey {
    pub table: TableId,
    values: Vec<(usize, KeyValue)>,
}

impl RowWrite {
    pub(crate) fn new(
        JoinableWrite { write, key, is_entangled, draws_numbers }: JoinableWrite,
        statement: Statement,
        text: String,
        grammar: SqlGrammar,
        planning: &StatementPlanner<'_>,
    ) -> Self {
        let key_value = |position: &usize| {
            let column = &write.table.schema.columns[*position];
            let value = &write.offered.query.targets[write.given.iter().position(|given| given == position)?];
            let given = PlainType::of_bound(&value.value_type)?;
            let stored = PlainType::of_column(&column.sql_type)?;
            let is_kept = column.modifier.is_none() && (given == stored || (given.is_integer() && stored.is_integer()));
            if is_kept { PlainExpression::compile(value, planning) } else { None }
        };

        let constraints = &write.table.constraints;
        Self {
            statement,
            text,
            grammar,
            table: write.table.id,
            kind: write.kind,
            is_entangled,
            draws_numbers,
            may_wait: constraints.iter().any(|constraint| constraint.key().is_some() || constraint.foreign().is_some()),
            may_skip: write.change.as_ref().is_some_and(|change| change.may_skip),
            key_values: if key.is_empty() { None } else { key.iter().map(key_value).collect() },
            key_positions: key,
        }
    }

    /// The row that an execution changes, if that is known.
    pub(crate) fn find_key(&self, inputs: RowInputs<'_>) -> Option<RowKey> {
        let mut values = Vec::with_capacity(self.key_positions.len());
        for (position, value) in self.key_positions.iter().zip(self.key_values.as_ref()?) {
            let value = value.evaluate(&|index| inputs.get(index))?;
            // A `varchar` with a length may lose its last spaces.
            if value.as_text().is_some_and(|text| text.ends_with(' ')) {
                return None;
            }
            values.push((*position, value.into_key()?));
        }
        Some(RowKey { table: self.table, values })
    }

    /// Whether an execution writes exactly one row unless it fails. `is_held` tells that its row exists, and is locked.
    pub(crate) fn writes_one_row(&self, is_held: bool) -> bool {
        match self.kind {
            RowWriteKind::Insert => true,
            RowWriteKind::Upsert => !self.may_skip,
            RowWriteKind::Update => is_held && !self.may_skip,
            RowWriteKind::InsertIfFree | RowWriteKind::Delete => false,
        }
    }
}
