//! Caches plans between statements. A dashboard repeats the same queries with other times and hosts. A gateway caches
//! their generic plans ([`PlanTemplate`]), and binds those for each statement.
//!
//! A plan is found by the shape of the text, by the constants that are not plan parameters, and by the session's
//! settings that affect planning. It is valid as long as the tables that it reads are unchanged in the statement's own
//! catalog view. A failure within the cache is not an error: the statement is then planned without it.

#[cfg(test)]
pub(crate) mod tests;

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};

use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::key::{key_of_types, key_of_values};
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_proto::SqlType;

pub(crate) use meridian_planner_generic::template::{PlanRequest, PlanTables, PlanTemplate, QueryShape, has_join};

/// Maximum number of cached shapes.
const SHAPES_MAX: usize = 500;
/// Maximum number of plans for one shape. They differ by settings, or by constants that are not plan parameters.
const TEMPLATES_PER_SHAPE_MAX: usize = 20;
/// Maximum size of all plans and their keys. [`PlanTemplate::size_bytes`] estimates the size of a plan.
const BYTES_MAX: usize = 64 << 20;
/// Maximum number of remembered texts that occurred once. Each takes 8 bytes in two collections.
const SEEN_MAX: usize = 4096;
/// Number of failures after which no more plans of a shape are cached.
const FAILURES_MAX: u8 = 3;

/// The plan cache of a gateway.
#[derive(Default)]
pub struct PlanCache {
    state: RwLock<State>,
    hasher: RandomState,
    clock: AtomicU64,
    hits: AtomicU64,
    misses: AtomicU64,
}

#[derive(Default)]
struct State {
    shapes: HashMap<Box<str>, ShapeEntry>,
    bytes: usize,
    seen: RecentHashes,
}

/// A shape that has occurred more than once.
#[derive(Default)]
struct ShapeEntry {
    /// Plan parameters of the shape; `None` if it was never planned with plan parameters.
    shape: Option<Arc<QueryShape>>,
    templates: HashMap<Box<[u8]>, CachedTemplate>,
    /// Descriptions of prepared statements. They are evicted with the shape.
    descriptions: HashMap<Box<[u8]>, Arc<CachedDescription>>,
    failures: u8,
    used: AtomicU64,
}

struct CachedTemplate {
    template: Arc<PlanTemplate>,
    used: AtomicU64,
}

/// The most recent hashes of statements.
#[derive(Default)]
struct RecentHashes {
    set: HashSet<u64>,
    order: VecDeque<u64>,
}

/// The types reported to a client for a prepared statement.
#[derive(Clone, Debug)]
pub(crate) struct CachedDescription {
    pub tables: PlanTables,
    pub parameters: Vec<SqlType>,
    pub columns: Vec<OutputColumn>,
}

/// The result of a lookup.
pub(crate) enum PlanLookup {
    Hit(Arc<PlanTemplate>),
    /// The statement recurs, but has no valid plan yet. It should get one.
    Recurring,
    New,
}

/// Statistics since the gateway started, and the current size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlanCacheFigures {
    /// Number of statements that used a cached plan.
    pub hits: u64,
    /// Number of cacheable statements without a cached plan.
    pub misses: u64,
    pub templates: u64,
    pub bytes: u64,
}

impl PlanCache {
    /// Whether there are plans of this shape. If so, the text need not be parsed.
    pub(crate) fn has_plans_of(&self, fingerprint: &Fingerprint) -> bool {
        self.read().shapes.get(fingerprint.shape()).is_some_and(|known| !known.templates.is_empty())
    }

    pub(crate) fn find(&self, request: &PlanRequest) -> PlanLookup {
        let found = self.lookup(request);
        let counter = if matches!(found, PlanLookup::Hit(_)) { &self.hits } else { &self.misses };
        counter.fetch_add(1, Ordering::Relaxed);
        found
    }

    fn lookup(&self, request: &PlanRequest) -> PlanLookup {
        let now = self.clock.fetch_add(1, Ordering::Relaxed);
        let key = {
            let state = self.read();
            let Some(known) = state.shapes.get(request.fingerprint().shape()) else {
                drop(state);
                return self.note_occurrence(request.fingerprint().shape().as_bytes(), &[]);
            };
            known.used.store(now, Ordering::Relaxed);
            if known.failures >= FAILURES_MAX {
                return PlanLookup::New;
            }
            let Some(shape) = &known.shape else { return PlanLookup::Recurring };
            let Some(key) = key_of_values(shape, request) else { return PlanLookup::New };
            if let Some(cached) = known.templates.get(key.as_slice()) {
                cached.used.store(now, Ordering::Relaxed);
                return if cached.template.holds(request.catalog) {
                    PlanLookup::Hit(Arc::clone(&cached.template))
                } else {
                    PlanLookup::Recurring
                };
            }
            key
        };
        self.note_occurrence(request.fingerprint().shape().as_bytes(), &key)
    }

    /// Remembers a statement's first occurrence. From the second one on, its plan is worth caching.
    fn note_occurrence(&self, shape: &[u8], key: &[u8]) -> PlanLookup {
        let hash = self.hasher.hash_one((shape, key));
        if self.write().seen.insert(hash) { PlanLookup::New } else { PlanLookup::Recurring }
    }

    /// Caches a plan, and replaces an older one with the same key.
    pub(crate) fn insert_plan(&self, request: &PlanRequest, shape: QueryShape, template: &Arc<PlanTemplate>) {
        let Some(key) = key_of_values(&shape, request) else { return };
        let now = self.clock.fetch_add(1, Ordering::Relaxed);
        self.write().change(request.fingerprint().shape(), now, |known| {
            if known.shape.as_deref() != Some(&shape) {
                *known = ShapeEntry { shape: Some(Arc::new(shape)), ..ShapeEntry::default() };
            }
            known.failures = 0;
            known.templates.retain(|_, cached| cached.template.has_its_tables(request.catalog));
            let cached = CachedTemplate { template: Arc::clone(template), used: AtomicU64::new(now) };
            known.templates.insert(key.into(), cached);
            if known.templates.len() > TEMPLATES_PER_SHAPE_MAX {
                known.drop_oldest();
            }
        });
    }

    /// The cached description of a prepared statement with these declared types of parameters.
    pub(crate) fn find_description(
        &self,
        fingerprint: &Fingerprint,
        declared: &[Option<SqlType>],
        environment: &StatementEnvironment,
        catalog: &StatementCatalog,
    ) -> Option<Arc<CachedDescription>> {
        let state = self.read();
        let known = state.shapes.get(fingerprint.shape())?;
        let key = key_of_types(known.shape.as_ref()?, fingerprint, declared, environment, catalog)?;
        let found = known.descriptions.get(key.as_slice())?;
        found.tables.are_current(catalog).then(|| Arc::clone(found))
    }

    /// Caches a description if its shape is cached.
    pub(crate) fn insert_description(
        &self,
        fingerprint: &Fingerprint,
        declared: &[Option<SqlType>],
        environment: &StatementEnvironment,
        catalog: &StatementCatalog,
        description: CachedDescription,
    ) {
        let now = self.clock.fetch_add(1, Ordering::Relaxed);
        let mut state = self.write();
        let shape = state.shapes.get(fingerprint.shape()).and_then(|known| known.shape.clone());
        let key = shape.and_then(|shape| key_of_types(&shape, fingerprint, declared, environment, catalog));
        let Some(key) = key else { return };
        state.change(fingerprint.shape(), now, |known| {
            if known.descriptions.len() >= TEMPLATES_PER_SHAPE_MAX {
                known.descriptions.clear();
            }
            known.descriptions.insert(key.into(), Arc::new(description));
        });
    }

    /// Notes that a plan could not be created or bound, although the statement itself could be planned.
    pub(crate) fn note_failure(&self, fingerprint: &Fingerprint) {
        let now = self.clock.fetch_add(1, Ordering::Relaxed);
        self.write().change(fingerprint.shape(), now, |known| {
            known.failures = known.failures.saturating_add(1);
            if known.failures >= FAILURES_MAX {
                *known = ShapeEntry { failures: known.failures, ..ShapeEntry::default() };
            }
        });
    }

    pub fn figures(&self) -> PlanCacheFigures {
        let state = self.read();
        let templates = state.shapes.values().map(|known| known.templates.len() as u64).sum();
        let bytes = state.bytes as u64;
        let load = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        PlanCacheFigures { hits: load(&self.hits), misses: load(&self.misses), templates, bytes }
    }

    fn read(&self) -> RwLockReadGuard<'_, State> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, State> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Changes the entry of a shape. Then evicts the least recently used shapes until all limits hold.
    fn change(&mut self, shape: &str, now: u64, change: impl FnOnce(&mut ShapeEntry)) {
        let mut known = self.remove(shape).unwrap_or_default();
        change(&mut known);
        known.used = AtomicU64::new(now);
        self.bytes += known.size_bytes(shape);
        self.shapes.insert(shape.into(), known);
        while self.shapes.len() > SHAPES_MAX || self.bytes > BYTES_MAX {
            let oldest = self.shapes.iter().min_by_key(|(_, known)| known.used.load(Ordering::Relaxed));
            let Some(shape) = oldest.map(|(shape, _)| shape.clone()) else { return };
            self.remove(&shape);
        }
    }

    fn remove(&mut self, shape: &str) -> Option<ShapeEntry> {
        let known = self.shapes.remove(shape)?;
        self.bytes -= known.size_bytes(shape);
        Some(known)
    }
}

impl ShapeEntry {
    fn drop_oldest(&mut self) {
        let oldest = self.templates.iter().min_by_key(|(_, cached)| cached.used.load(Ordering::Relaxed));
        if let Some(key) = oldest.map(|(key, _)| key.clone()) {
            self.templates.remove(&key);
        }
    }

    fn size_bytes(&self, shape: &str) -> usize {
        let templates = self.templates.iter().map(|(key, cached)| key.len() + cached.template.size_bytes());
        let descriptions = self.descriptions.iter().map(|(key, description)| key.len() + description.size_bytes());
        shape.len() + size_of::<Self>() + templates.chain(descriptions).sum::<usize>()
    }
}

impl CachedDescription {
    /// Estimated size.
    fn size_bytes(&self) -> usize {
        let names: usize = self.columns.iter().map(|column| column.name.len()).sum();
        size_of::<Self>() + names + size_of_val(&self.columns[..]) + size_of_val(&self.parameters[..])
    }
}

impl RecentHashes {
    /// Adds a hash. Returns whether it is new.
    fn insert(&mut self, hash: u64) -> bool {
        if !self.set.insert(hash) {
            return false;
        }
        self.order.push_back(hash);
        if self.order.len() > SEEN_MAX
            && let Some(oldest) = self.order.pop_front()
        {
            self.set.remove(&oldest);
        }
        true
    }
}
