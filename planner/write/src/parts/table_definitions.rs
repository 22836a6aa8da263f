//! Tells whether a table needs a lock, and whether its definition has outlasted the wait for one (R32).

use std::sync::Arc;

use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::{Rejection, TableId};

/// Whether other sessions can see a table. Temporary tables and those of open transactions need no locks.
pub fn is_shared(view: &CatalogView, table: TableId) -> bool {
    view.table(table).is_some_and(|stored| pending_ddl_of(&stored.namespace).is_none())
}

/// Whether two views have a table with the same definition and triggers.
pub fn is_defined_alike(one: &CatalogView, other: &CatalogView, table: TableId) -> bool {
    let is_trigger =
        |object: &&Arc<SchemaObject>| matches!(&object.kind, ObjectKind::Trigger(trigger) if trigger.table == table);
    let definition = |view: &CatalogView| view.table(table).map(|table| table.definition());
    one.has_definitions_of(other)
        || definition(one) == definition(other)
            && one.objects().filter(is_trigger).eq(other.objects().filter(is_trigger))
}

pub fn changed(table: &Table) -> SqlError {
    Rejection::Conflict(format!("table \"{}\" was changed", table.name)).into()
}
