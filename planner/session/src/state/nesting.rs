//! The rules and caches of each level of nested routines.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_planner_physical::source::FragmentSource;
use meridian_planner_plpgsql::cache::RoutineCache;
use meridian_proto::{NodeId, TableId};

use meridian_planner_write::parts::pending_rows::PendingRows;

/// The rules for the running routine, which nested routines inherit.
#[derive(Clone, Default)]
pub(crate) struct NestingLevel {
    pub depth: usize,
    pub trigger_depth: i32,
    /// Whether COMMIT and ROLLBACK are allowed.
    pub may_commit: bool,
    /// OIDs of the running routines that have a role or settings of their own, and of the tables whose
    /// owners run actions of foreign keys, the innermost last.
    pub scope: Arc<[u32]>,
    pub is_in_definer: bool,
    /// Rows that enclosing statements have read and are about to replace; `None` for any row of the table.
    pub pending: Vec<PendingRows>,
    /// The tables of the writes whose expressions or triggers have called this routine.
    pub targets: Vec<TableId>,
    /// The data node to whose chunks `distributed_exec` limits the statement.
    pub node: Option<NodeId>,
    /// The scope of the running statement, as its environment holds it.
    pub variables: Option<Arc<dyn Any + Send + Sync>>,
    /// The start of the client's statement; `None` between two statements.
    pub statement_us: Option<i64>,
    /// The rows as the statement sees them that has fired this level's triggers.
    pub firing_source: Option<Arc<dyn FragmentSource>>,
    /// Whether queries read `firing_source`, as those of a trigger function that is not volatile do.
    pub reads_as_firing: bool,
}

/// The role and the rules of a statement, while an action of a foreign key runs as another role.
pub(crate) struct ActionCaller {
    pub role: String,
    pub level: NestingLevel,
}

#[derive(Default)]
pub(crate) struct RoutineCaches {
    /// The cache of each [`NestingLevel::scope`].
    pub by_scope: BTreeMap<Arc<[u32]>, RoutineCache>,
    pub set_config_count: u64,
}

impl NestingLevel {
    /// A routine inherits the role and settings that it does not set, so its compiled form depends on its callers.
    pub fn enter_scope(&mut self, oid: u32, is_definer: bool) {
        self.scope = self.scope.iter().copied().filter(|outer| *outer != oid).chain([oid]).collect();
        self.is_in_definer |= is_definer;
    }
}

impl RoutineCaches {
    pub fn invalidate(&mut self) {
        self.by_scope.values_mut().for_each(RoutineCache::invalidate);
    }

    pub(crate) fn end_statement(&mut self) {
        if RoutineCache::are_small(self.by_scope.values()) { self.invalidate() } else { self.by_scope.clear() }
    }
}
