//! Comments of users, as `pg_description` and its functions show them.

use std::collections::{BTreeMap, HashMap};

use meridian_proto::constraint::ConstraintKind;
use meridian_proto::object::ObjectKind;
use meridian_proto::role::PUBLIC_SCHEMA_OID;
use meridian_proto::schema::Column;
use meridian_proto::{ColumnId, TableId};

use super::collations::PG_COLLATION;
use super::constants::{PG_CLASS, PG_NAMESPACE};
use super::row_policies::PG_POLICY;
use super::user_routines::{PG_PROC, PG_TRIGGER};
use super::values::NamedRow;
use crate::statement_catalog::StatementCatalog;

/// OIDs of the catalogs that list the commented objects.
const PG_TYPE: u32 = 1247;
const PG_CONSTRAINT: u32 = 2606;

pub(super) fn rows(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let classes = classes(catalog);
    let row = |((oid, column), text): ((u32, ColumnId), &str)| {
        let number = match catalog.table(TableId(oid)).filter(|_| column.0 != 0) {
            Some(table) => table.schema.position_of(column)? as i64 + 1,
            None if column.0 != 0
                && let Some(composite) = attributes(catalog, oid) =>
            {
                composite.iter().position(|attribute| attribute.id == column)? as i64 + 1
            }
            None => column.0.into(),
        };
        Some(vec![
            ("objoid", oid.into()),
            ("classoid", if number == 0 { *classes.get(&oid)? } else { PG_CLASS }.into()),
            ("objsubid", number.into()),
            ("description", text.into()),
        ])
    };
    all(catalog).into_iter().filter_map(row).collect()
}

/// The comment of an object, or of its column with this number from 1.
pub(super) fn text(catalog: &StatementCatalog, oid: u32, number: i64) -> Option<&str> {
    let number = u16::try_from(number).ok()?;
    let column = match catalog.table(TableId(oid)).filter(|_| number != 0) {
        Some(table) => table.schema.columns.get(usize::from(number) - 1)?.id,
        None if number != 0
            && let Some(composite) = attributes(catalog, oid) =>
        {
            composite.get(usize::from(number) - 1)?.id
        }
        None => ColumnId(number),
    };
    all(catalog).get(&(oid, column)).copied()
}

fn attributes(catalog: &StatementCatalog, oid: u32) -> Option<&[Column]> {
    if let ObjectKind::Composite(attributes) = &catalog.object_by_oid(oid)?.kind { Some(attributes) } else { None }
}

/// All comments. pg_dump expects PostgreSQL's own on the schema `public`.
fn all(catalog: &StatementCatalog) -> BTreeMap<(u32, ColumnId), &str> {
    let mut all = catalog.comments();
    all.entry((PUBLIC_SCHEMA_OID, ColumnId(0))).or_insert("standard public schema");
    all
}

fn classes(catalog: &StatementCatalog) -> HashMap<u32, u32> {
    let mut classes = HashMap::from([(PUBLIC_SCHEMA_OID, PG_NAMESPACE)]);
    for table in catalog.tables() {
        classes.insert(table.id.0, PG_CLASS);
        classes.extend(table.row_security.policies.iter().map(|policy| (policy.oid, PG_POLICY)));
        for constraint in &table.constraints {
            let is_index =
                matches!(constraint.kind, ConstraintKind::Index(_)) || constraint.key().is_some_and(|key| key.is_index);
            classes.insert(constraint.oid, if is_index { PG_CLASS } else { PG_CONSTRAINT });
        }
    }
    classes.extend(catalog.objects().iter().map(|object| match object.kind {
        ObjectKind::Schema => (object.oid, PG_NAMESPACE),
        ObjectKind::Enum(_) | ObjectKind::Domain(_) | ObjectKind::Composite(_) => (object.oid, PG_TYPE),
        ObjectKind::Routine(_) => (object.oid, PG_PROC),
        ObjectKind::Collation(_) => (object.oid, PG_COLLATION),
        ObjectKind::Trigger(_) => (object.oid, PG_TRIGGER),
        ObjectKind::Sequence(_) | ObjectKind::View(_) => (object.oid, PG_CLASS),
    }));
    classes
}
