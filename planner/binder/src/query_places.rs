//! Names the queries of a bound statement whose plans may be cached.
//!
//! A generic plan is made from a second binding of the whole statement, with plan parameters for its constants. A
//! [`QueryPlace`] finds the same query in both bindings.

use std::fmt;

use crate::output::OutputQuery;
use crate::statement::{BoundChange, BoundOperation, BoundStatement};
use crate::tree::{BoundExpr, ExprKind, RelationSource};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct QueryPlace {
    operation: OperationPlace,
    is_returning: bool,
    pub variant: QueryVariant,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum OperationPlace {
    Part(usize),
    Main,
    /// [`BoundStatement::locked_change`].
    LockedChange,
}

/// The form in which a query runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QueryVariant {
    Whole,
    /// The query with a further limit.
    FirstRows(usize),
    /// The result of [`OutputQuery::with_rows_of`] for this column.
    OverVersions(usize),
}

impl QueryPlace {
    /// Whether this is the only query of a plain UPDATE, DELETE, INSERT or locking query.
    #[must_use]
    pub fn is_main_query(self) -> bool {
        self == Self { operation: OperationPlace::Main, is_returning: false, variant: QueryVariant::Whole }
    }
}

impl fmt::Display for QueryPlace {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        let role = if self.is_returning { "returning" } else { "rows" };
        write!(formatter, "{:?} {role} {:?}", self.operation, self.variant)
    }
}

impl BoundStatement {
    /// `None` if `rows` is not one of this very statement's queries, or if its plan is never cached.
    #[must_use]
    pub fn place_of(&self, rows: &OutputQuery) -> Option<QueryPlace> {
        self.cacheable_queries().into_iter().find(|(_, own)| std::ptr::eq(*own, rows)).map(|(place, _)| place)
    }

    /// The whole query of a place.
    #[must_use]
    pub fn query_at(&self, place: QueryPlace) -> Option<&OutputQuery> {
        let whole = QueryPlace { variant: QueryVariant::Whole, ..place };
        self.cacheable_queries().into_iter().find(|(own, _)| *own == whole).map(|(_, rows)| rows)
    }

    /// Whether the query of a place only locks rows, or changes rows that a lock has chosen.
    #[must_use]
    pub fn leaves_choice_to_lock(&self, place: QueryPlace) -> bool {
        match place.operation {
            OperationPlace::Part(index) => matches!(self.parts[index].operation, BoundOperation::Lock(_)),
            OperationPlace::Main => matches!(self.main, BoundOperation::Lock(_)),
            OperationPlace::LockedChange => true,
        }
    }

    fn cacheable_queries(&self) -> Vec<(QueryPlace, &OutputQuery)> {
        // The placement of such a lock depends on the constants, so the two bindings could differ in it.
        let is_placed = |operation: &BoundOperation| matches!(operation, BoundOperation::Lock(lock) if lock.has_moved);
        if self.operations().any(is_placed) {
            return Vec::new();
        }

        let has_steps = self.has_steps();
        let mut queries = Vec::new();
        for (operation, bound) in self.placed_operations() {
            let place = |is_returning| QueryPlace { operation, is_returning, variant: QueryVariant::Whole };
            let rows = match bound {
                BoundOperation::Query(rows) if has_steps && operation == OperationPlace::Main => Some(rows),
                BoundOperation::Lock(lock) => Some(&lock.rows),
                BoundOperation::Insert(insert) => insert.source.query(),
                BoundOperation::Change(change) if has_cacheable_search(change, has_steps) => Some(&change.rows),
                _ => None,
            };
            queries.extend(rows.map(|rows| (place(false), rows)));

            if has_steps && bound.writes() {
                queries.extend(bound.result().map(|(rows, _)| (place(true), rows)));
            }
        }
        queries
    }

    fn placed_operations(&self) -> impl Iterator<Item = (OperationPlace, &BoundOperation)> {
        let stored = self.parts.iter().enumerate().filter(|(_, part)| part.is_stored);
        let parts = stored.map(|(index, part)| (OperationPlace::Part(index), &part.operation));
        let locked = self.locked_change.iter().map(|locked| (OperationPlace::LockedChange, &locked.operation));
        parts.chain([(OperationPlace::Main, &self.main)]).chain(locked)
    }
}

/// A cached plan with joins cannot be cut for the data nodes. Beside other steps, a change runs at the gateway anyway.
fn has_cacheable_search(change: &BoundChange, has_steps: bool) -> bool {
    let has_joins = change.is_joined || !change.rows.is_scalar();
    (has_steps || !has_joins) && change.cursor.is_none() && !change.needs_numbers() && !has_policy_subquery(change)
}

fn has_policy_subquery(change: &BoundChange) -> bool {
    let has_subquery = |policy: &BoundExpr| policy.own_parts().any(|part| matches!(part.node, ExprKind::Subquery(..)));
    change.rows.query.relations.iter().any(|relation| match &relation.source {
        RelationSource::Table { table, .. } => table.policy.as_deref().is_some_and(has_subquery),
        _ => false,
    })
}
