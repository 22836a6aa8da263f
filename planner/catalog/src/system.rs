//! PostgreSQL's system catalogs, `pg_catalog` and `information_schema`, and the functions that clients call on them.
//! Their rows are computed from the statement's own catalog. Queries on them are planned and executed like any other.

mod constants;
mod column_type;
mod definitions;
mod values;
mod fixed;
mod types;
mod collations;
mod expressions;
mod indexes;

mod relations;
mod cached;
mod view_sources;
mod view_columns;

mod enums;
mod row_types;
mod domains;
mod user_routines;
mod row_policies;
mod comments;
mod roles;
mod constraints;
mod sequences;
mod databases;
mod extensions;
mod catalogs;
mod views;
mod information_schema;
mod keywords;
mod policy_rules;
mod sequence_state;
mod sessions;
mod statistics;
mod counters;
mod statements;
mod signals;
mod notifications;

mod objects;

mod dependencies;
mod standard_usage;

mod call;
mod privileges;
mod catalog_objects;
mod descriptions;
mod identities;
mod addresses;
mod tool_functions;
mod functions;

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use arrow::array::RecordBatch;
use datafusion::catalog::TableProvider;
use datafusion::common::Result;
use parking_lot::Mutex;

pub use self::constants::EXTENSION;
pub(crate) use self::definitions::PG_CATALOG;
use self::definitions::{INFORMATION_SCHEMA, SystemRelation};
pub use self::expressions::ExpressionDeparser;
pub use self::extensions::is_optional_extension;
pub(crate) use self::functions::find as find_function;
pub(crate) use self::objects::StatementObjects;
pub use self::relations::is_built_in_schema;
pub(crate) use self::sequence_state::sequence_table;
pub(crate) use self::statements::statements_view;
use self::values::batch;
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::VirtualTable;

/// Whether a name without a schema is a relation of `pg_catalog`, which is searched before all other schemas.
pub fn is_system_name(name: &str) -> bool {
    definitions::find(None, name).is_some()
}

/// The relation with this name in `pg_catalog` or `information_schema`.
pub(crate) fn system_table(
    catalog: &StatementCatalog,
    schema: Option<&str>,
    name: &str,
) -> Option<Arc<dyn TableProvider>> {
    if (schema, name) == (Some(PG_CATALOG), keywords::TABLE) {
        return Some(keywords::table());
    }
    let definition = definitions::find(schema, name)?;
    let catalog = catalog.clone();
    if definition.name == statistics::VIEW {
        let read = move || statistics::read(definition, catalog.clone());
        return Some(VirtualTable::of_future(Arc::clone(&definition.arrow), read));
    }
    if definition.name == sequence_state::VIEW {
        let read = move || sequence_state::read_all(definition, catalog.clone());
        return Some(VirtualTable::of_future(Arc::clone(&definition.arrow), read));
    }
    if counters::VIEWS.contains(&definition.name) {
        let read = move || counters::read(definition, catalog.clone());
        return Some(VirtualTable::of_future(Arc::clone(&definition.arrow), read));
    }
    if sessions::VIEWS.contains(&definition.name) {
        let read = move || sessions::read(definition, catalog.clone());
        return Some(VirtualTable::of_future(Arc::clone(&definition.arrow), read));
    }
    let catalog = catalog.at_snapshot();
    Some(VirtualTable::of_batches(Arc::clone(&definition.arrow), move || read(definition, &catalog)))
}

fn read(definition: &SystemRelation, catalog: &StatementCatalog) -> Result<Vec<RecordBatch>> {
    Ok(vec![constant(definition)?, cached::rows(catalog, definition, || compute(definition, catalog))?])
}

fn compute(definition: &SystemRelation, catalog: &StatementCatalog) -> Result<RecordBatch> {
    let rows = if definition.schema == INFORMATION_SCHEMA {
        information_schema::rows(catalog, definition.name).or_else(|| standard_usage::rows(catalog, definition.name))
    } else {
        catalogs::rows(catalog, definition.name).or_else(|| views::rows(catalog, definition.name))
    };
    let mut rows = rows.unwrap_or_default();
    rows.extend(user_routines::rows(catalog, definition.name));
    rows.extend(row_policies::rows(catalog, definition.name));
    rows.extend(dependencies::rows(catalog, definition.name));
    if definition.schema == INFORMATION_SCHEMA {
        information_schema::keep_visible(catalog, definition.name, &mut rows);
    }
    batch(definition, &rows)
}

/// Rows that are the same in every cluster. They are computed once.
fn constant(definition: &SystemRelation) -> Result<RecordBatch> {
    static MADE: LazyLock<Mutex<HashMap<u32, RecordBatch>>> = LazyLock::new(Mutex::default);
    let made = || MADE.lock();
    if let Some(batch) = made().get(&definition.oid) {
        return Ok(batch.clone());
    }
    let mut rows = Vec::new();
    if definition.schema != INFORMATION_SCHEMA {
        rows = fixed::rows(definition.name);
        rows.extend(catalogs::constant_rows(definition.name));
    }
    let batch = batch(definition, &rows)?;
    made().insert(definition.oid, batch.clone());
    Ok(batch)
}
