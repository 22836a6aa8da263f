//! `pg_policy` and `pg_policies`, from which psql and pg_dump read the policies of row-level security.

use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::policy_conditions::with_relations;
use meridian_proto::catalog::Table;
use meridian_proto::row_security::Policy;

use super::expressions::ExpressionDeparser;
use super::values::{CatalogValue, NamedRow};
use crate::actor::role_name;
use crate::statement_catalog::{PUBLIC, StatementCatalog};

pub(super) const PG_POLICY: u32 = 3256;

pub(super) fn rows(catalog: &StatementCatalog, relation: &str) -> Vec<NamedRow> {
    let row = match relation {
        "pg_policy" => catalog_row,
        "pg_policies" => view_row,
        _ => return Vec::new(),
    };
    let mut rows = Vec::new();
    for table in catalog.tables() {
        rows.extend(table.row_security.policies.iter().map(|policy| row(catalog, &table, policy)));
    }
    rows
}

fn catalog_row(catalog: &StatementCatalog, table: &Table, policy: &Policy) -> NamedRow {
    vec![
        ("oid", policy.oid.into()),
        ("polname", policy.name.as_str().into()),
        ("polrelid", table.id.0.into()),
        ("polcmd", char::from(policy.command as u8).to_string().into()),
        ("polpermissive", policy.is_permissive.into()),
        ("polroles", CatalogValue::Numbers(policy.roles.iter().map(|role| role.0.into()).collect())),
        ("polqual", shown(catalog, table, policy.using.as_deref())),
        ("polwithcheck", shown(catalog, table, policy.check.as_deref())),
    ]
}

fn view_row(catalog: &StatementCatalog, table: &Table, policy: &Policy) -> NamedRow {
    let names = policy.roles.iter().map(|role| role_name(&catalog.view, *role).unwrap_or_else(|| "public".to_owned()));
    let mut roles: Vec<String> = names.collect();
    roles.sort();
    roles.dedup();
    vec![
        ("schemaname", table.namespace.as_str().into()),
        ("tablename", table.name.as_str().into()),
        ("policyname", policy.name.as_str().into()),
        ("permissive", if policy.is_permissive { "PERMISSIVE" } else { "RESTRICTIVE" }.into()),
        ("roles", roles.into()),
        ("cmd", policy.command.word().into()),
        ("qual", shown(catalog, table, policy.using.as_deref())),
        ("with_check", shown(catalog, table, policy.check.as_deref())),
    ]
}

/// A condition that was stored as it was written leaves out `public`, which a dump needs.
fn shown(catalog: &StatementCatalog, table: &Table, condition: Option<&str>) -> CatalogValue {
    let mut qualify = |name: &QualifiedName| {
        let is_public = name.schema.is_none() && !(catalog.is_system_name)(&name.name);
        is_public.then(|| QualifiedName { schema: Some(PUBLIC.to_owned()), name: name.name.clone() })
    };
    condition
        .map(|text| ExpressionDeparser::of_table(catalog, table, false).value(&with_relations(text, &mut qualify)))
        .into()
}
