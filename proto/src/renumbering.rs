//! Gives the copies of a database's definitions new OIDs, for CREATE DATABASE and for the restore of one database.

use std::collections::BTreeMap;

use crate::constraint::{Constraint, ConstraintKind};
use crate::ids::TableId;
use crate::modifier::{ARRAY_OID_BIT, TypeModifier};
use crate::object::{ObjectKind, SchemaObject};
use crate::schema::Column;
use crate::table::Table;

/// The OIDs of the copies, by those of the originals.
pub struct OidMapping(pub BTreeMap<u32, u32>);

/// The OIDs of these definitions and of their parts.
pub fn oids_of<'a>(tables: &'a [Table], objects: &'a [SchemaObject]) -> impl Iterator<Item = u32> + 'a {
    let checks = objects.iter().flat_map(|object| match &object.kind {
        ObjectKind::Domain(domain) => domain.checks.as_slice(),
        _ => &[],
    });
    let constraints = tables.iter().flat_map(|table| table.part_oids()).chain(checks.map(|check| check.oid));
    tables.iter().map(|table| table.id.0).chain(objects.iter().map(|object| object.oid)).chain(constraints)
}

impl OidMapping {
    #[must_use]
    pub fn of(&self, oid: u32) -> u32 {
        self.0.get(&(oid & !ARRAY_OID_BIT)).map_or(oid, |new| new | (oid & ARRAY_OID_BIT))
    }

    #[must_use]
    pub fn of_table(&self, table: TableId) -> TableId {
        TableId(self.of(table.0))
    }

    #[must_use]
    pub fn table(&self, mut table: Table) -> Table {
        table.id = self.of_table(table.id);
        table.schema.columns.iter_mut().for_each(|column| self.column(column));
        table.constraints.iter_mut().for_each(|constraint| self.constraint(constraint));
        table.row_security.policies.iter_mut().for_each(|policy| policy.oid = self.of(policy.oid));
        table
    }

    #[must_use]
    pub fn object(&self, mut object: SchemaObject) -> SchemaObject {
        object.oid = self.of(object.oid);
        match &mut object.kind {
            ObjectKind::Sequence(sequence) => {
                sequence.owner.iter_mut().for_each(|owner| owner.0 = self.of_table(owner.0))
            }
            ObjectKind::View(view) => {
                if let Some(aggregate) = &mut view.continuous {
                    aggregate.materialization = self.of_table(aggregate.materialization);
                    aggregate.source = self.of_table(aggregate.source);
                }
                if let Some(materialized) = &mut view.materialized {
                    materialized.table = self.of_table(materialized.table);
                    object.name = materialized.object_name();
                }
            }
            ObjectKind::Domain(domain) => {
                self.column(&mut domain.value);
                domain.checks.iter_mut().for_each(|check| self.constraint(check));
            }
            ObjectKind::Composite(attributes) => attributes.iter_mut().for_each(|column| self.column(column)),
            ObjectKind::Trigger(trigger) => {
                (trigger.table, trigger.function) = (self.of_table(trigger.table), self.of(trigger.function));
                object.name = trigger.object_name();
            }
            ObjectKind::Schema | ObjectKind::Enum(_) | ObjectKind::Collation(_) | ObjectKind::Routine(_) => {}
        }
        object
    }

    fn column(&self, column: &mut Column) {
        match &mut column.modifier {
            Some(TypeModifier::UserType(oid)) => *oid = self.of(*oid),
            Some(TypeModifier::Domain { oid, type_oid, .. }) => {
                (*oid, *type_oid) = (self.of(*oid), type_oid.map(|oid| self.of(oid)));
            }
            _ => {}
        }
    }

    fn constraint(&self, constraint: &mut Constraint) {
        constraint.oid = self.of(constraint.oid);
        if let ConstraintKind::Foreign(foreign) = &mut constraint.kind {
            foreign.table = self.of_table(foreign.table);
        }
    }
}
