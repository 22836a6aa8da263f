//! Rows of the system catalogs, cached between statements. A program that asks about each of its tables in turn would
//! otherwise have all tables described for every question.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock, Weak};

use arrow::array::RecordBatch;
use datafusion::common::Result;
use meridian_cluster::CatalogView;
use meridian_pgtypes::FormatSettings;
use parking_lot::Mutex;

use super::definitions::{INFORMATION_SCHEMA, SystemRelation};
use super::relations::{RelationRow, estimate_of, of_statement};
use crate::actor::EffectiveRole;
use crate::statement_catalog::StatementCatalog;

/// Most combinations of role and settings that are cached. The oldest one is evicted.
const ENTRIES_MAX: usize = 16;
/// Relations of `pg_catalog` that grow with the tables, and follow from [`Inputs`] alone.
const CACHED: [&str; 11] = [
    "pg_attrdef",
    "pg_attribute",
    "pg_class",
    "pg_constraint",
    "pg_depend",
    "pg_index",
    "pg_indexes",
    "pg_rewrite",
    "pg_tables",
    "pg_type",
    "pg_views",
];

static ENTRIES: Mutex<Vec<Arc<Entry>>> = Mutex::new(Vec::new());

struct Entry {
    view: Weak<CatalogView>,
    inputs: Inputs,
    relations: OnceLock<Arc<[RelationRow]>>,
    /// By the OID of the system catalog.
    batches: Mutex<HashMap<u32, RecordBatch>>,
}

/// Everything beside the view that the cached rows depend on.
#[derive(PartialEq)]
struct Inputs {
    actor: Arc<EffectiveRole>,
    database: String,
    search_path: Vec<String>,
    temporary: Option<String>,
    is_in_view: bool,
    format: FormatSettings,
    shows_options: bool,
    estimates: Vec<Option<i64>>,
}

/// The rows of a system catalog, from the cache or else from `compute`.
pub(super) fn rows(
    catalog: &StatementCatalog,
    definition: &SystemRelation,
    compute: impl FnOnce() -> Result<RecordBatch>,
) -> Result<RecordBatch> {
    let is_cached = definition.schema == INFORMATION_SCHEMA || CACHED.contains(&definition.name);
    let Some(entry) = is_cached.then(|| entry_of(catalog)).flatten() else { return compute() };
    if let Some(batch) = entry.batches.lock().get(&definition.oid) {
        return Ok(batch.clone());
    }
    let batch = compute()?;
    entry.batches.lock().insert(definition.oid, batch.clone());
    Ok(batch)
}

/// The relations that are not built in, sorted by OID.
pub(super) fn relations(catalog: &StatementCatalog) -> Arc<[RelationRow]> {
    let sorted = || {
        let mut relations = of_statement(catalog);
        relations.sort_by_key(|relation| relation.oid);
        Arc::from(relations)
    };
    entry_of(catalog).map_or_else(sorted, |entry| Arc::clone(entry.relations.get_or_init(sorted)))
}

/// `None` while the transaction has DDL of its own, which no other statement may see.
fn entry_of(catalog: &StatementCatalog) -> Option<Arc<Entry>> {
    let overlay = &catalog.overlay;
    if !(overlay.is_empty() && overlay.created.is_empty() && overlay.comments.is_empty()) {
        return None;
    }
    let (view, inputs) = (Arc::downgrade(&catalog.view), Inputs::of(catalog));
    let mut entries = ENTRIES.lock();
    entries.retain(|entry| entry.view.strong_count() > 0);
    if let Some(entry) = entries.iter().find(|entry| entry.view.ptr_eq(&view) && entry.inputs == inputs) {
        return Some(Arc::clone(entry));
    }
    if entries.len() == ENTRIES_MAX {
        entries.remove(0);
    }
    entries.push(Arc::new(Entry { view, inputs, relations: OnceLock::new(), batches: Mutex::default() }));
    entries.last().cloned()
}

impl Inputs {
    fn of(catalog: &StatementCatalog) -> Self {
        let estimates = catalog.view.tables().map(|table| estimate_of(catalog, table)).collect();
        let settings = catalog.settings();
        Self {
            actor: Arc::clone(&catalog.actor),
            database: catalog.database.clone(),
            search_path: catalog.search_path.clone(),
            temporary: catalog.overlay.temporary.clone(),
            is_in_view: catalog.is_in_view,
            format: settings.format(None),
            shows_options: settings.is_on("meridian.show_table_options"),
            estimates,
        }
    }
}
