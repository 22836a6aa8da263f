//! Runs the query of a statement over the new versions of rows that have changed since it read them (R20).

use std::sync::Arc;

use crate::deeper;
use crate::output::{OutputQuery, TARGET, row_number};
use crate::registry::{OpaqueHandle, Volatility};
use crate::tree::{BoundQuery, BoundRelation, BoundTable, ExprKind, FromItem, JoinKind, RelationSource};

impl OutputQuery {
    /// The query over other rows of the table that `column` comes from, without its order and its limits. `None` if the
    /// result for a row depends on the table's other rows, or if a second run of the other inputs would have effects.
    #[must_use]
    pub fn with_rows_of(&self, column: usize, rows: OpaqueHandle) -> Option<Self> {
        if self.has_volatile_input() {
            return None;
        }

        let mut substituted = self.clone();
        let query = Arc::make_mut(&mut substituted.query);
        query.order.clear();
        query.targets.truncate(query.names.len());
        query.offset = None;
        query.limit = None;
        query.with_ties = false;

        scanned_table(query, column)?.handle = rows;
        Some(substituted)
    }

    /// The join of a MERGE without its unmatched rows. Beside only some rows of the target, matched rows of the source
    /// would be among them, and meet the conditions of WHEN NOT MATCHED.
    #[must_use]
    pub fn into_inner_join(mut self) -> Self {
        if let Some(FromItem::Join(join)) = &mut Arc::make_mut(&mut self.query).from {
            join.kind = JoinKind::Inner;
        }
        self
    }

    /// Whether a subquery, a view or a CTE may return other rows in a second run at the same snapshot.
    #[must_use]
    pub fn has_varying_input(&self) -> bool {
        has_input(&self.query, &|input| input.may_vary)
    }

    pub(crate) fn has_volatile_input(&self) -> bool {
        let mut arguments = self.query.relations.iter().flat_map(|relation| relation.source.expressions());
        arguments.any(|argument| argument.volatility() >= Volatility::Volatile)
            || has_input(&self.query, &|input| input.volatility >= Volatility::Volatile)
    }

    /// Positions of the target's columns that the conditions of the query and of its joins read.
    #[must_use]
    pub fn joined_columns(&self) -> Vec<usize> {
        let mut positions = Vec::new();
        let of_joins = self.query.from.iter().flat_map(FromItem::conditions);
        for condition in of_joins.chain(&self.query.condition) {
            condition.any(&mut |part, depth| {
                if let ExprKind::Column(column) = &part.node
                    && column.up == depth
                    && column.relation == TARGET
                {
                    positions.push(column.position);
                }
                false
            });
        }
        positions
    }
}

/// Whether one of the queries that a query reads passes a test.
fn has_input(query: &BoundQuery, test: &dyn Fn(&BoundQuery) -> bool) -> bool {
    let is_passing_source = |relation: &BoundRelation| match &relation.source {
        RelationSource::View { query, .. } | RelationSource::Part { query: Some(query), .. } => test(query),
        _ => false,
    };
    let mut has_passed = false;
    query.visit(&mut |inner| {
        has_passed |= !std::ptr::eq(inner, query) && test(inner);
        has_passed |= inner.relations.iter().any(is_passing_source);
    });
    has_passed
}

/// Follows a column through views and subqueries to its table. `None` if one of them looks at several rows together.
fn scanned_table(query: &mut BoundQuery, column: usize) -> Option<&mut BoundTable> {
    let has_windows = query.windows.iter().any(|window| *window != row_number());
    if has_windows || query.limit.is_some() || query.offset.is_some() || !query.sets.is_empty() {
        return None;
    }

    let ExprKind::Column(source) = query.targets.get(column)?.node else { return None };
    match &mut query.relations.get_mut(source.relation)?.source {
        RelationSource::Table { table, .. } => Some(table),
        RelationSource::View { query, .. } | RelationSource::Query(query) => {
            deeper(|| scanned_table(Arc::make_mut(query), source.position))
        }
        _ => None,
    }
}
