//! The parts of the catalog that a backup needs and that no view has.

use meridian_proto::catalog::CatalogObject;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::{Ts, wire};

use crate::catalog::{Catalog, TimeIndex};

pub(super) fn facts(catalog: &Catalog, time_index: &TimeIndex, from: Ts) -> wire::CutFacts {
    let mut alterations = wire::Alterations { last: catalog.last_altered().0, ..Default::default() };
    let mut sequences = Vec::new();
    for object in catalog.catalog_objects() {
        match object {
            CatalogObject::Table(table) => alterations.tables.extend([(table.id.0, catalog.table_altered(table.id).0)]),
            CatalogObject::Object(object @ SchemaObject { kind: ObjectKind::Sequence(_), .. }) => {
                sequences.push(object.into())
            }
            _ => {}
        }
    }
    let gaps =
        time_index.since(from).filter(|(_, follows_gap)| *follows_gap).map(|(entry, _)| entry.snapshot.0).collect();
    let entries = time_index.since(from).map(|(entry, _)| entry.into()).collect();
    wire::CutFacts { sequences, marks: entries, alterations: Some(alterations), gaps }
}
