//! Domains in `pg_type`, `pg_constraint`, `pg_depend` and `information_schema`.

use std::sync::Arc;

use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::object::{Domain, Object, ObjectKind};

use super::enums::layout;
use super::relations::{schemas, type_of};
use super::types::type_row;
use super::values::Named;
use crate::statement_catalog::StatementCatalog;

const PG_TYPE: u32 = 1247;

/// The rows that `make` gives for each domain with the OID of its schema.
pub(super) fn each<T>(catalog: &StatementCatalog, make: impl Fn(&Object, &Domain, u32) -> Vec<T>) -> Vec<T> {
    let schemas = schemas(catalog);
    let rows = |object: &Arc<Object>| {
        let ObjectKind::Domain(domain) = &object.kind else { return Vec::new() };
        make(object, domain, schemas.iter().find(|(_, name)| *name == object.namespace).map_or(0, |(oid, _)| *oid))
    };
    catalog.objects().iter().flat_map(rows).collect()
}

pub(super) fn types(catalog: &StatementCatalog) -> Vec<Named> {
    each(catalog, |object, Domain { value, .. }, schema| {
        let (base, typmod) = type_of(value);
        let (length, by_value, align, storage, collation) = layout(base);
        let other = if length < 0 { "A" } else { "E" };
        let (category, output, send) =
            type_row(base).map_or((other, 3507, 3533), |of| (of.category, of.output, of.send));
        vec![vec![
            ("oid", object.oid.into()),
            ("typname", object.name.as_str().into()),
            ("typnamespace", schema.into()),
            ("typowner", catalog.view.access(object.oid).owner.0.into()),
            ("typlen", length.into()),
            ("typbyval", by_value.into()),
            ("typtype", "d".into()),
            ("typcategory", category.into()),
            ("typisdefined", true.into()),
            ("typdelim", ",".into()),
            // domain_in and domain_recv
            ("typinput", 2597.into()),
            ("typreceive", 2598.into()),
            ("typoutput", output.into()),
            ("typsend", send.into()),
            ("typalign", align.into()),
            ("typstorage", storage.into()),
            ("typcollation", collation.into()),
            ("typnotnull", value.not_null.into()),
            ("typbasetype", value.domain_oid().unwrap_or(base).into()),
            ("typtypmod", value.domain_oid().map_or(typmod, |_| -1).into()),
            ("typdefaultbin", value.default.clone().into()),
            ("typdefault", value.default.clone().into()),
        ]]
    })
}

pub(super) fn constraints(catalog: &StatementCatalog) -> Vec<Named> {
    each(catalog, |object, domain, schema| {
        let row = |check: &Constraint| {
            vec![
                ("oid", check.oid.into()),
                ("conname", check.name.as_str().into()),
                ("connamespace", schema.into()),
                ("contype", "c".into()),
                ("contypid", object.oid.into()),
                ("convalidated", true.into()),
                ("conislocal", true.into()),
                ("conbin", condition(check).into()),
            ]
        };
        domain.checks.iter().map(row).collect()
    })
}

/// Without these, pg_dump may create a domain before its base type.
pub(super) fn dependencies(catalog: &StatementCatalog) -> Vec<Named> {
    each(catalog, |object, domain, _| {
        let row = |base: u32| {
            vec![
                ("classid", PG_TYPE.into()),
                ("objid", object.oid.into()),
                ("refclassid", PG_TYPE.into()),
                ("refobjid", base.into()),
                ("deptype", "n".into()),
            ]
        };
        domain.value.user_type().map(row).into_iter().collect()
    })
}

/// `pg_get_constraintdef`
pub(super) fn definition(catalog: &StatementCatalog, oid: u32) -> Option<String> {
    let texts = |domain: &Domain| domain.checks.iter().filter(|of| of.oid == oid).filter_map(condition).collect();
    each::<String>(catalog, |_, domain, _| texts(domain)).pop().map(|text| format!("CHECK ({text})"))
}

pub(super) fn condition(check: &Constraint) -> Option<String> {
    if let ConstraintKind::Check(text) = &check.kind { Some(format!("({text})")) } else { None }
}
