//! The rules and caches of each level of nested routines.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_cluster::{CatalogView, DefinitionsVersion};
use meridian_planner_catalog::transition_tables::TransitionTables;
use meridian_planner_physical::source::FragmentSource;
use meridian_planner_plpgsql::cache::RoutineCache;
use meridian_proto::{NodeId, TableId};
use parking_lot::Mutex;

use meridian_planner_write::parts::pending_rows::PendingRows;

/// Most idle caches of readers in one session. Functions that call one another need one for each level.
const READER_CACHES_MAX: usize = 4;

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
    /// The tables of this level's running trigger. Nested routines do not inherit them.
    pub transition_tables: TransitionTables,
}

/// The role and the rules of a statement, while an action of a foreign key runs as another role.
pub(crate) struct ActionCaller {
    pub role: String,
    pub level: NestingLevel,
}

#[derive(Default)]
pub(crate) struct RoutineCaches {
    /// The cache of each [`NestingLevel::scope`].
    by_scope: BTreeMap<Arc<[u32]>, ScopeCache>,
    pub set_config_count: u64,
}

#[derive(Default)]
struct ScopeCache {
    routines: RoutineCache,
    /// `None` if the entries serve no later statement.
    origin: Option<CacheOrigin>,
    /// Whether the running statement has found that it has the same origin.
    is_confirmed: bool,
}

/// The catalog and the state of the session with which routines were compiled.
pub(crate) struct CacheOrigin {
    pub definitions: DefinitionsVersion,
    /// The key of the role and the settings, as in the plan cache.
    pub session_key: Vec<u8>,
}

/// Caches that wait for the next call of a function that only reads. Each such call has a session of its own.
#[derive(Clone, Default)]
pub(crate) struct ReaderCaches(Arc<Mutex<Vec<RoutineCaches>>>);

impl ReaderCaches {
    pub fn take(&self) -> RoutineCaches {
        self.0.lock().pop().unwrap_or_default()
    }

    pub fn put_back(&self, mut caches: RoutineCaches) {
        caches.end_statement();
        let mut idle = self.0.lock();
        if idle.len() < READER_CACHES_MAX {
            idle.push(caches);
        }
    }
}

impl NestingLevel {
    /// A routine inherits the role and settings that it does not set, so its compiled form depends on its callers.
    pub fn enter_scope(&mut self, oid: u32, is_definer: bool) {
        self.scope = self.scope.iter().copied().filter(|outer| *outer != oid).chain([oid]).collect();
        self.is_in_definer |= is_definer;
    }
}

impl RoutineCaches {
    pub fn is_confirmed(&self, scope: &[u32]) -> bool {
        self.by_scope.get(scope).is_some_and(|cache| cache.is_confirmed)
    }

    /// Keeps the entries of earlier statements only if they have this origin, whose definitions are those of `view`.
    pub fn confirm(&mut self, scope: &Arc<[u32]>, origin: Option<CacheOrigin>, view: &CatalogView) {
        let cache = self.by_scope.entry(Arc::clone(scope)).or_default();
        let is_same = |(known, new): (&CacheOrigin, &CacheOrigin)| {
            known.definitions.is_of(view) && known.session_key == new.session_key
        };
        if !cache.origin.as_ref().zip(origin.as_ref()).is_some_and(is_same) {
            cache.routines.invalidate();
        }
        cache.origin = origin;
        cache.is_confirmed = true;
    }

    pub fn of_scope(&mut self, scope: &Arc<[u32]>) -> &mut RoutineCache {
        &mut self.by_scope.entry(Arc::clone(scope)).or_default().routines
    }

    pub fn invalidate(&mut self) {
        for cache in self.by_scope.values_mut() {
            cache.routines.invalidate();
            cache.is_confirmed = false;
        }
    }

    /// A statement that only checks a definition confirms a cache too, and runs no routine whose end would undo that.
    pub(crate) fn begin_statement(&mut self) {
        if self.by_scope.values().any(|cache| cache.is_confirmed) {
            self.end_statement();
        }
    }

    pub(crate) fn end_statement(&mut self) {
        if !RoutineCache::are_small(self.by_scope.values().map(|cache| &cache.routines)) {
            self.by_scope.clear();
        }
        for cache in self.by_scope.values_mut() {
            cache.routines.end_statement();
            cache.is_confirmed = false;
        }
    }
}
