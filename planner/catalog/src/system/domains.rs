//! Domains in `pg_type`, `pg_constraint` and `information_schema`.

use std::sync::Arc;

use meridian_planner_syntax::tokens::{offset_of, tokenize};
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::object::{Domain, ObjectKind, SchemaObject};
use meridian_proto::schema::Column;
use meridian_proto::types::ARRAY_OID_BIT;
use sqlparser::tokenizer::Token;

use super::collations::collation_oid;
use super::enums::{array_row, composites, layout};
use super::expressions::ExpressionDeparser;
use super::relations::schemas;
use super::types::type_row;
use super::values::NamedRow;
use crate::composites::base_type;
use crate::statement_catalog::StatementCatalog;

const DOMAIN_IN: u32 = 2597;
const DOMAIN_RECV: u32 = 2598;

/// The rows that `make` gives for each domain with the OID of its schema.
pub(super) fn each<T>(catalog: &StatementCatalog, make: impl Fn(&SchemaObject, &Domain, u32) -> Vec<T>) -> Vec<T> {
    let schemas = schemas(catalog);
    let rows = |object: &Arc<SchemaObject>| {
        let ObjectKind::Domain(domain) = &object.kind else { return Vec::new() };
        make(object, domain, schemas.iter().find(|(_, name)| *name == object.namespace).map_or(0, |(oid, _)| *oid))
    };
    catalog.objects().iter().flat_map(rows).collect()
}

/// The default of a domain, spelled like that of a column.
pub(super) fn default_of(catalog: &StatementCatalog, value: &Column) -> Option<String> {
    let text = value.default.as_deref()?;
    let respelled = ExpressionDeparser::new(catalog, &value.name, &[], false).assigned(text, value);
    Some(respelled.unwrap_or_else(|| text.to_owned()))
}

pub(super) fn types(catalog: &StatementCatalog) -> Vec<NamedRow> {
    let composites = composites(catalog);
    let objects = catalog.objects();
    each(catalog, |object, Domain { value, .. }, schema| {
        let (base, typmod) = base_type(value);
        let (length, by_value, align, storage, collation) = layout(base, &composites);
        let collation = collation_oid(value.collation.as_ref(), collation, &objects);
        let other = match length {
            _ if composites.contains(&base) => ("C", 2291, 2403),
            ..0 => ("A", 751, 2401),
            _ => ("E", 3507, 3533),
        };
        let default = default_of(catalog, value);
        let (category, output, send) = type_row(base).map_or(other, |row| (row.category, row.output, row.send));
        let array = array_row(catalog, object, schema, collation);
        vec![
            array,
            vec![
                ("oid", object.oid.into()),
                ("typarray", (object.oid | ARRAY_OID_BIT).into()),
                ("typname", object.name.as_str().into()),
                ("typnamespace", schema.into()),
                ("typowner", catalog.view.access(object.oid).owner.0.into()),
                ("typlen", length.into()),
                ("typbyval", by_value.into()),
                ("typtype", "d".into()),
                ("typcategory", category.into()),
                ("typisdefined", true.into()),
                ("typdelim", ",".into()),
                ("typinput", DOMAIN_IN.into()),
                ("typreceive", DOMAIN_RECV.into()),
                ("typoutput", output.into()),
                ("typsend", send.into()),
                ("typalign", align.into()),
                ("typstorage", storage.into()),
                ("typcollation", collation.into()),
                ("typnotnull", value.not_null.into()),
                ("typbasetype", value.domain_oid().unwrap_or(base).into()),
                ("typtypmod", value.domain_oid().map_or(typmod, |_| -1).into()),
                ("typdefaultbin", default.clone().into()),
                ("typdefault", default.into()),
            ],
        ]
    })
}

pub(super) fn constraints(catalog: &StatementCatalog) -> Vec<NamedRow> {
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
                ("conbin", condition(catalog, domain, check, false).into()),
                ("confupdtype", " ".into()),
                ("confdeltype", " ".into()),
                ("confmatchtype", " ".into()),
            ]
        };
        domain.checks.iter().map(row).collect()
    })
}

/// `pg_get_constraintdef`
pub(super) fn definition(catalog: &StatementCatalog, oid: u32, is_pretty: bool) -> Option<String> {
    let texts = |domain: &Domain| {
        let checks = domain.checks.iter().filter(|check| check.oid == oid);
        checks.filter_map(|check| condition(catalog, domain, check, is_pretty)).collect()
    };
    each::<String>(catalog, |_, domain, _| texts(domain)).pop().map(|text| format!("CHECK ({text})"))
}

pub(super) fn condition(
    catalog: &StatementCatalog,
    domain: &Domain,
    check: &Constraint,
    is_pretty: bool,
) -> Option<String> {
    let ConstraintKind::Check(text) = &check.kind else { return None };
    let value = Column { name: "value".to_owned(), ..domain.value.clone() };
    let shown = ExpressionDeparser::new(catalog, "", &[value], is_pretty).respelled(text, &[]);
    Some(shown.and_then(|shown| with_keyword(&shown)).unwrap_or_else(|| format!("({text})")))
}

/// The condition with its only column spelled as the keyword VALUE.
fn with_keyword(condition: &str) -> Option<String> {
    let mut text = condition.to_owned();
    for token in tokenize(condition).ok()? {
        if matches!(&token.token, Token::Word(word) if word.quote_style.is_none() && word.value == "value") {
            let start = offset_of(condition, token.span.start);
            text.get_mut(start..start + "value".len())?.make_ascii_uppercase();
        }
    }
    Some(text)
}
