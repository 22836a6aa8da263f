//! Names of more than 63 bytes. Statements cut such a name, unless an older release has stored it whole.

use meridian_cluster::CatalogView;
use meridian_proto::catalog::Table;
use meridian_proto::object::{ObjectKind, SchemaObject};

/// Whether anything in the catalog has this name. Only statements with a long name pay for the search.
pub fn has_name(view: &CatalogView, name: &str) -> bool {
    view.tables().any(|table| names_of_table(table).any(|own| own == name))
        || view.objects().any(|object| is_of_object(object, name))
        || view.role_by_name(name).is_some()
}

fn names_of_table(table: &Table) -> impl Iterator<Item = &String> {
    let columns = table.schema.columns.iter().map(|column| &column.name);
    [&table.name].into_iter().chain(columns).chain(table.constraints.iter().map(|constraint| &constraint.name))
}

fn is_of_object(object: &SchemaObject, name: &str) -> bool {
    object.name == name
        || match &object.kind {
            ObjectKind::View(view) => view.columns.iter().any(|column| column == name),
            ObjectKind::Routine(routine) => routine.name == name,
            ObjectKind::Trigger(trigger) => trigger.name == name,
            _ => false,
        }
}
