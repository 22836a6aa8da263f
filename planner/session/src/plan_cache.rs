//! Caches the work on a statement for later ones: its syntax, its description, its binding and its generic plan. A
//! dashboard repeats the same queries with other times and hosts, and an application the same writes with other values.
//!
//! An entry is found by the shape of the text and by a key, which has the other constants and the session's settings
//! that the entry depends on. Its `EntryDependencies` decide whether it is still valid. A statement gets its entries
//! when it recurs. A failure within the cache is not an error: the statement then runs without it.

mod dependencies;
mod slot;
mod store;

#[cfg(test)]
pub(crate) mod tests;

use std::collections::{HashSet, VecDeque};
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_cluster::{CatalogView, DefinitionsVersion};
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::key::{key_of_types, key_of_values};
use meridian_planner_generic::lookups::CatalogLookups;
pub(crate) use meridian_planner_generic::template::{PlanRequest, PlanTemplate, QueryShape, has_join};
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::GenericWrite;
use meridian_proto::SqlType;
use parking_lot::{Mutex, RwLock, RwLockReadGuard, RwLockWriteGuard};

use self::dependencies::EntryDependencies;
pub(crate) use self::slot::CacheAnswer;
use self::slot::{EntryHead, Slot};
pub(crate) use self::store::StatementDescription;
use self::store::{ShapeEntry, ShapeStore};

/// Maximum number of plans for one shape. They differ by settings, or by constants that are not plan parameters.
const PLANS_PER_SHAPE_MAX: usize = 20;
/// Maximum number of remembered statements that occurred once. Each takes 8 bytes in two collections.
const SEEN_MAX: usize = 4096;
/// Number of failures after which no more plans of a shape are made, until the next DDL.
const FAILURES_MAX: u8 = 3;
/// Estimated size of a syntax tree for each byte of its text.
const TREE_BYTES_PER_BYTE: usize = 64;

/// The cache of a gateway's statements.
#[derive(Default)]
pub struct PlanCache {
    store: RwLock<ShapeStore>,
    seen: Mutex<RecentHashes>,
    hasher: RandomState,
    hits: AtomicU64,
    misses: AtomicU64,
}

/// The place of an entry.
pub(crate) struct EntryKey<'a> {
    pub shape: &'a str,
    /// The rest of what the entry was made from, apart from the catalog.
    pub variant: Vec<u8>,
}

/// A prepared query that looks for the types of its parameters and columns.
pub(crate) struct DescribedQuery<'a> {
    pub fingerprint: &'a Fingerprint,
    /// The types that the client has declared for the parameters.
    pub declared: &'a [Option<SqlType>],
    pub environment: &'a StatementEnvironment,
    pub catalog: &'a StatementCatalog,
}

/// A statement that recurs by one lookup does not yet recur by another.
#[derive(Clone, Copy, Hash)]
enum EntryKind {
    Description,
    Binding,
    Plan,
}

/// The most recent hashes of statements.
#[derive(Default)]
struct RecentHashes {
    set: HashSet<u64>,
    order: VecDeque<u64>,
}

/// Statistics since the gateway started, and the current size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlanCacheFigures {
    /// Number of statements that used a cached plan.
    pub hits: u64,
    /// Number of cacheable statements without a cached plan.
    pub misses: u64,
    pub templates: u64,
    /// Estimated size of the entries of all kinds.
    pub bytes: u64,
}

impl PlanCache {
    /// Whether there are plans of this shape. If so, the text need not be parsed.
    pub(crate) fn has_plans_of(&self, fingerprint: &Fingerprint) -> bool {
        self.read().get(fingerprint.shape()).is_some_and(|known| !known.plans.is_empty())
    }

    /// Whether the last plan of this shape needed nothing of the catalog, and so read no table.
    pub(crate) fn may_be_independent(&self, fingerprint: &Fingerprint) -> bool {
        self.read().get(fingerprint.shape()).is_some_and(|known| known.is_independent)
    }

    /// A cached plan that is valid in any catalog, however outdated.
    pub(crate) fn find_independent_plan(&self, request: &PlanRequest) -> Option<Arc<PlanTemplate>> {
        let store = self.read();
        let known = store.get(&request.shape())?;
        let template = known.plans.find_independent(&key_of_values(known.parameters.as_ref()?, request)?)?;
        if !template.lookups().is_empty() {
            return None;
        }

        known.head.note_use();
        self.hits.fetch_add(1, Ordering::Relaxed);
        Some(template)
    }

    pub(crate) fn find_plan(&self, request: &PlanRequest) -> CacheAnswer<Arc<PlanTemplate>> {
        let answer = self.look_up_plan(request);
        let counter = if matches!(answer, CacheAnswer::Hit(_)) { &self.hits } else { &self.misses };
        counter.fetch_add(1, Ordering::Relaxed);
        answer
    }

    fn look_up_plan(&self, request: &PlanRequest) -> CacheAnswer<Arc<PlanTemplate>> {
        let shape = &*request.shape();
        let store = self.read();
        let Some(known) = store.get(shape) else { return self.note_occurrence(EntryKind::Plan, shape, &[]) };

        known.head.note_use();
        let variant = known.parameters.as_ref().map_or(Some(Vec::new()), |known| key_of_values(known, request));
        let Some(variant) = variant else { return CacheAnswer::New };

        match known.plans.find(&variant, request.catalog) {
            Some(hit @ CacheAnswer::Hit(_)) => hit,
            _ if known.failures >= FAILURES_MAX && known.failed_with.is_of(&request.catalog.view) => CacheAnswer::New,
            answer => answer.unwrap_or_else(|| self.note_occurrence(EntryKind::Plan, shape, &variant)),
        }
    }

    /// Caches a plan, and replaces an older one with the same key.
    pub(crate) fn insert_plan(&self, request: &PlanRequest, parameters: QueryShape, template: &Arc<PlanTemplate>) {
        let shape = &*request.shape();
        let dependencies = EntryDependencies::on_lookups(Arc::clone(template.lookups()), request.catalog);
        let head = EntryHead::new(dependencies, template.size_bytes());
        self.write().add(shape, head, &request.catalog.view, |known, mut head| {
            let parameters = match &known.parameters {
                Some(earlier) => parameters.merged_with(earlier, request.catalog),
                None => parameters,
            };
            let Some(variant) = key_of_values(&parameters, request) else { return };
            head.bytes += variant.len();

            if known.parameters.as_ref() != Some(&parameters) {
                known.forget_plans();
                known.parameters = Some(parameters);
            }
            known.failures = 0;
            known.is_independent = template.lookups().is_empty();
            known.plans.limit_to(PLANS_PER_SHAPE_MAX - 1);
            known.plans.insert(variant, head, Arc::clone(template));
        });
    }

    /// Notes that a plan could not be created or bound, although the statement itself could be planned.
    pub(crate) fn note_failure(&self, shape: &str, view: &CatalogView) {
        self.write().change(shape, 0, |known| {
            known.failures = known.failures.saturating_add(1);
            known.failed_with = DefinitionsVersion::of(view);
        });
    }

    /// An earlier write of a shape, in place of the parser.
    pub(crate) fn find_syntax(&self, shape: &str, database: &str) -> Option<Arc<Statement>> {
        self.read().get(shape)?.syntax.find_independent(database.as_bytes())
    }

    /// Keeps a write's syntax for its shape, unless that has one.
    pub(crate) fn insert_syntax(&self, syntax: WriteSyntax<'_>, database: &str) {
        let Some(shape) = syntax.shape() else { return };
        if self.find_syntax(shape, database).is_some() {
            return;
        }
        let Some(model) = syntax.model() else { return };

        let text_bytes = syntax.fingerprint().map_or(0, |whole| whole.text().len());
        let head = EntryHead::new(EntryDependencies::default(), shape.len() * TREE_BYTES_PER_BYTE + text_bytes);
        self.write().change(shape, head.bytes, |known| known.syntax.insert(database.into(), head, Arc::new(model)));
    }

    /// A hit without a value says that the write must be bound each time.
    pub(crate) fn find_binding(
        &self,
        key: &EntryKey<'_>,
        catalog: &StatementCatalog,
    ) -> CacheAnswer<Option<Arc<GenericWrite>>> {
        self.find(EntryKind::Binding, key, catalog, |known| &known.bindings)
    }

    /// `catalog` has bound the write, whose estimated size is `bytes`.
    pub(crate) fn insert_binding(
        &self,
        key: EntryKey<'_>,
        catalog: &StatementCatalog,
        write: Option<Arc<GenericWrite>>,
        bytes: usize,
    ) {
        let head = EntryHead::new(EntryDependencies::on_all_definitions(catalog), key.variant.len() + bytes);
        self.write().add(key.shape, head, &catalog.view, |known, head| known.bindings.insert(key.variant, head, write));
    }

    pub(crate) fn find_write_description(
        &self,
        key: &EntryKey<'_>,
        catalog: &StatementCatalog,
    ) -> CacheAnswer<Arc<StatementDescription>> {
        self.find(EntryKind::Description, key, catalog, |known| &known.descriptions)
    }

    /// `catalog` has described the write.
    pub(crate) fn insert_write_description(
        &self,
        key: EntryKey<'_>,
        catalog: &StatementCatalog,
        description: StatementDescription,
    ) {
        let bytes = key.variant.len() + estimate_bytes(&description);
        let head = EntryHead::new(EntryDependencies::on_all_definitions(catalog), bytes);
        self.write().add(key.shape, head, &catalog.view, |known, head| {
            known.descriptions.insert(key.variant, head, Arc::new(description));
        });
    }

    /// A query gets a description once it has plans, since those tell which of its constants belong to the key.
    pub(crate) fn find_query_description(&self, query: &DescribedQuery<'_>) -> CacheAnswer<Arc<StatementDescription>> {
        let store = self.read();
        let Some(known) = store.get(query.fingerprint.shape()) else { return CacheAnswer::New };
        let Some(variant) = query.make_variant(known) else { return CacheAnswer::New };
        known.descriptions.find(&variant, query.catalog).unwrap_or(CacheAnswer::Recurring)
    }

    pub(crate) fn insert_query_description(
        &self,
        query: &DescribedQuery<'_>,
        lookups: CatalogLookups,
        description: StatementDescription,
    ) {
        let dependencies = EntryDependencies::on_lookups(Arc::new(lookups), query.catalog);
        let head = EntryHead::new(dependencies, estimate_bytes(&description));
        self.write().add(query.fingerprint.shape(), head, &query.catalog.view, |known, mut head| {
            let Some(variant) = query.make_variant(known) else { return };
            head.bytes += variant.len();
            known.descriptions.limit_to(PLANS_PER_SHAPE_MAX - 1);
            known.descriptions.insert(variant, head, Arc::new(description));
        });
    }

    fn find<T: Clone>(
        &self,
        kind: EntryKind,
        key: &EntryKey<'_>,
        catalog: &StatementCatalog,
        slot: impl FnOnce(&ShapeEntry) -> &Slot<T>,
    ) -> CacheAnswer<T> {
        let answer = self.read().get(key.shape).and_then(|known| slot(known).find(&key.variant, catalog));
        answer.unwrap_or_else(|| self.note_occurrence(kind, key.shape, &key.variant))
    }

    /// Remembers a statement's first occurrence. From the second one on, it is worth an entry.
    fn note_occurrence<T>(&self, kind: EntryKind, shape: &str, variant: &[u8]) -> CacheAnswer<T> {
        let hash = self.hasher.hash_one((kind, shape, variant));
        let is_new = self.seen.lock().insert(hash);
        if is_new { CacheAnswer::New } else { CacheAnswer::Recurring }
    }

    pub fn figures(&self) -> PlanCacheFigures {
        let store = self.read();
        PlanCacheFigures {
            hits: self.hits.load(Ordering::Relaxed),
            misses: self.misses.load(Ordering::Relaxed),
            templates: store.entries().map(|known| known.plans.len() as u64).sum(),
            bytes: store.bytes() as u64,
        }
    }

    fn read(&self) -> RwLockReadGuard<'_, ShapeStore> {
        self.store.read()
    }

    fn write(&self) -> RwLockWriteGuard<'_, ShapeStore> {
        self.store.write()
    }
}

impl DescribedQuery<'_> {
    fn make_variant(&self, known: &ShapeEntry) -> Option<Vec<u8>> {
        key_of_types(known.parameters.as_ref()?, self.fingerprint, self.declared, self.environment, self.catalog)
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

fn estimate_bytes((parameters, columns): &StatementDescription) -> usize {
    let columns = columns.iter().flatten().map(|column| size_of_val(column) + column.name.len());
    size_of_val(&parameters[..]) + columns.sum::<usize>()
}
