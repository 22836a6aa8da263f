//! Rows of the SQL standard's `information_schema`, with PostgreSQL's columns and words
//! (<https://www.postgresql.org/docs/15/information-schema.html>).

use std::collections::HashSet;
use std::sync::Arc;

use meridian_planner_binder::types::DomainType;
use meridian_planner_syntax::statements::views::check_option;
use meridian_proto::FIRST_OID;
use meridian_proto::constraint::Constraint;
use meridian_proto::constraint::GeneratedKind;
use meridian_proto::modifier::{ARRAY_OID_BIT, numeric_limits};
use meridian_proto::object::SchemaObject;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::role::{ObjectClass, Privileges};

use super::collations;
use super::domains;
use super::enums::user_type;
use super::relations::{ColumnRow, RelationRow, built_in, of_statement, schemas};
use super::types::{is_array, is_citext, type_name, type_row};
use super::values::{CatalogValue, NamedRow, yes_or_no};
use super::view_columns::ViewColumns;
use super::views::{updatable_columns, view_query};
use super::{cached, constraints, roles, sequences};
use crate::statement_catalog::{PUBLIC, StatementCatalog};

/// Maximum size of a text in bytes, as PostgreSQL reports it.
const TEXT_BYTES: i32 = 1 << 30;
/// Maximum size of a character in UTF-8.
const CHARACTER_BYTES: i32 = 4;
/// Number that PostgreSQL adds to a length in a type modifier.
const LENGTH_HEADER: i32 = 4;
/// Maximum number of digits of fractional seconds.
const SECOND_DIGITS: i32 = 6;
/// Value for unlimited digits in the type modifier of an interval.
const ALL_DIGITS: i32 = 0xffff;

/// Table privileges that also exist for single columns.
const COLUMN_PRIVILEGES: [&str; 4] = ["INSERT", "SELECT", "UPDATE", "REFERENCES"];

pub(super) fn rows(catalog: &StatementCatalog, view: &str) -> Option<Vec<NamedRow>> {
    let database = catalog.database.as_str();
    let all =
        || built_in().iter().cloned().chain(of_statement(catalog)).filter(|relation| roles::may_see(catalog, relation));
    let relations = || of_statement(catalog).into_iter().filter(RelationRow::has_rows);
    Some(match view {
        "information_schema_catalog_name" => vec![vec![("catalog_name", database.into())]],
        "schemata" => {
            let usable = schemas(catalog).into_iter().filter(|(oid, name)| may_use(catalog, *oid, name));
            usable.map(|(oid, name)| schema(catalog, oid, &name)).collect()
        }
        "tables" => all().filter(RelationRow::has_rows).map(|relation| table(catalog, &relation)).collect(),
        "views" => all().filter(RelationRow::is_view).map(|relation| self::view(catalog, &relation)).collect(),
        "columns" => {
            let mut views = ViewColumns::new(catalog);
            let described = all().filter(RelationRow::has_rows).map(|row| views.with_types(row).respelled(catalog));
            described.flat_map(|relation| columns(catalog, &with_visible_columns(catalog, relation))).collect()
        }
        "domains" => {
            let all_domains = catalog.domains();
            domains::each(catalog, |object, domain, _| {
                let default = [
                    ("domain_default", domains::default_of(catalog, &domain.value).into()),
                    ("dtd_identifier", "1".into()),
                ];
                let of_type = described(
                    catalog,
                    &ColumnRow::of_value(&domain.value, None),
                    domain.value.domain_oid().and_then(|oid| all_domains.by_oid(oid)),
                );
                vec![[domain_named(database, &object.namespace, &object.name), of_type, default.into()].concat()]
            })
        }
        "domain_constraints" => domains::each(catalog, |object, domain, _| {
            let row = |check: &Constraint| {
                let mut row = domain_named(database, &object.namespace, &object.name);
                row.extend(constraint_named(database, object, check));
                row.extend([("is_deferrable", "NO".into()), ("initially_deferred", "NO".into())]);
                row
            };
            domain.checks.iter().map(row).collect()
        }),
        "check_constraints" => {
            let of_domains = domains::each(catalog, |object, domain, _| {
                if !roles::is_owner(catalog, object.oid) {
                    return Vec::new();
                }
                let row = |check| {
                    [
                        constraint_named(database, object, check),
                        vec![(
                            "check_clause",
                            domains::condition(catalog, domain, check, false)
                                .map(|condition| format!("({condition})"))
                                .into(),
                        )],
                    ]
                    .concat()
                };
                domain.checks.iter().map(row).collect()
            });
            [constraints::information(catalog, view)?, of_domains].concat()
        }
        "sequences" => sequences::information(catalog),
        "table_privileges" | "role_table_grants" => {
            relations().flat_map(|relation| table_privileges(catalog, &relation)).collect()
        }
        "column_privileges" | "role_column_grants" => {
            relations().flat_map(|relation| column_privileges(catalog, &relation)).collect()
        }
        "collations" => collations::information(catalog),
        "character_sets" => vec![vec![
            ("character_set_name", "UTF8".into()),
            ("character_repertoire", "UCS".into()),
            ("form_of_use", "UTF8".into()),
            ("default_collate_catalog", database.into()),
        ]],
        _ => return constraints::information(catalog, view).or_else(|| roles::information(catalog, view)),
    })
}

/// Removes the rows about relations on which the role lacks the privilege that the view asks for.
pub(super) fn keep_visible(catalog: &StatementCatalog, view: &str, rows: &mut Vec<NamedRow>) {
    if catalog.actor.is_superuser {
        return;
    }

    let is_shown = |relation: &RelationRow| match view {
        "table_constraints" | "triggers" | "triggered_update_columns" => roles::may_change(catalog, relation.oid),
        "constraint_column_usage" | "constraint_table_usage" => roles::is_owner(catalog, relation.oid),
        _ => roles::may_see(catalog, relation),
    };
    let naming_columns = match view {
        "triggers" | "triggered_update_columns" => ["event_object_schema", "event_object_table"],
        _ => ["table_schema", "table_name"],
    };

    let relations = cached::relations(catalog);
    let hidden = relations.iter().filter(|relation| relation.has_rows() && !is_shown(relation));
    let hidden: HashSet<_> = hidden.map(|relation| [relation.schema.as_str(), relation.name.as_str()]).collect();
    rows.retain(|row| {
        let text = |column: &str| match row.iter().find(|(name, _)| *name == column) {
            Some((_, CatalogValue::Text(text))) => text.as_str(),
            _ => "",
        };
        !hidden.contains(&naming_columns.map(text))
    });
}

fn may_use(catalog: &StatementCatalog, oid: u32, name: &str) -> bool {
    let is_open = name != PUBLIC && oid < FIRST_OID;
    is_open || [Privileges::USAGE, Privileges::CREATE].iter().any(|wanted| catalog.check_schema(name, *wanted).is_ok())
}

fn schema(catalog: &StatementCatalog, oid: u32, name: &str) -> NamedRow {
    vec![
        ("catalog_name", catalog.database.as_str().into()),
        ("schema_name", name.into()),
        ("schema_owner", roles::owner_name(catalog, oid).into()),
    ]
}

pub(super) fn named(database: &str, relation: &RelationRow) -> NamedRow {
    vec![
        ("table_catalog", database.into()),
        ("table_schema", relation.schema.as_str().into()),
        ("table_name", relation.name.as_str().into()),
    ]
}

fn takes_rows(catalog: &StatementCatalog, relation: &RelationRow) -> bool {
    relation.is_table() || updatable_columns(catalog, relation).is_some_and(|columns| columns.contains(&true))
}

fn table(catalog: &StatementCatalog, relation: &RelationRow) -> NamedRow {
    let table_type = match pending_ddl_of(&relation.schema) {
        Some(_) => "LOCAL TEMPORARY",
        None if relation.is_view() => "VIEW",
        None => "BASE TABLE",
    };
    let mut row = named(&catalog.database, relation);
    row.extend([
        ("table_type", table_type.into()),
        ("is_insertable_into", yes_or_no(takes_rows(catalog, relation)).into()),
        ("is_typed", "NO".into()),
    ]);
    row
}

fn view(catalog: &StatementCatalog, relation: &RelationRow) -> NamedRow {
    let mut row = named(&catalog.database, relation);
    let check_option = check_option(relation.options.as_deref().unwrap_or_default());
    let definition = if roles::is_owner(catalog, relation.oid) { view_query(catalog, relation.oid) } else { None };
    row.extend([("check_option", check_option.as_str().into()), ("view_definition", definition.into())]);
    let takes_rows = yes_or_no(takes_rows(catalog, relation));
    row.extend(["is_updatable", "is_insertable_into"].map(|name| (name, takes_rows.into())));
    let never = ["is_trigger_updatable", "is_trigger_deletable", "is_trigger_insertable_into"];
    row.extend(never.map(|name| (name, "NO".into())));
    row
}

pub(super) fn granted(
    mut row: NamedRow,
    (grantor, grantee, privilege, is_grantable): (String, String, &str, bool),
) -> NamedRow {
    row.extend([
        ("grantor", grantor.into()),
        ("grantee", grantee.into()),
        ("privilege_type", privilege.into()),
        ("is_grantable", yes_or_no(is_grantable).into()),
    ]);
    row
}

fn table_privileges(catalog: &StatementCatalog, relation: &RelationRow) -> Vec<NamedRow> {
    let row = |grant: (String, String, &'static str, bool)| {
        let is_select = grant.2 == "SELECT";
        let mut row = granted(named(&catalog.database, relation), grant);
        row.push(("with_hierarchy", yes_or_no(is_select).into()));
        row
    };
    roles::grants(catalog, relation.oid, ObjectClass::Relation).into_iter().map(row).collect()
}

fn column_privileges(catalog: &StatementCatalog, relation: &RelationRow) -> Vec<NamedRow> {
    let of_column = |column: &ColumnRow| {
        let mut row = named(&catalog.database, relation);
        row.push(("column_name", column.name.as_str().into()));

        let mut grants = roles::grants_with_column(catalog, relation.oid, ObjectClass::Relation, column.id);
        grants.retain(|grant| COLUMN_PRIVILEGES.contains(&grant.2));
        grants.into_iter().map(|grant| granted(row.clone(), grant)).collect::<Vec<_>>()
    };
    relation.columns.iter().flat_map(of_column).collect()
}

/// The relation without the columns on which the role has no privilege.
fn with_visible_columns(catalog: &StatementCatalog, mut relation: RelationRow) -> RelationRow {
    let access = catalog.view.access(relation.oid);
    if relation.oid >= FIRST_OID {
        relation.columns.retain(|column| !catalog.actor.column_privileges(&access, column.id).0.is_empty());
    }
    relation
}

fn columns(catalog: &StatementCatalog, relation: &RelationRow) -> Vec<NamedRow> {
    let database = catalog.database.as_str();
    let domains = catalog.domains();
    let updatable = updatable_columns(catalog, relation).unwrap_or_default();
    let row = |(position, column): (usize, &ColumnRow)| {
        let domain = column.domain.and_then(|oid| domains.by_oid(oid));
        let identity = match column.generated {
            Some(GeneratedKind::Identity { is_always }) => Some(if is_always { "ALWAYS" } else { "BY DEFAULT" }),
            _ => None,
        };
        let stored = column.default.clone().filter(|_| matches!(column.generated, Some(GeneratedKind::Stored(_))));
        let mut row = named(database, relation);
        if identity.is_some() {
            row.extend(sequences::of_identity(catalog, relation.oid, &column.name));
        }
        row.extend([
            ("column_name", column.name.as_str().into()),
            ("ordinal_position", column.number.into()),
            ("column_default", column.default.clone().filter(|_| stored.is_none()).into()),
            ("is_nullable", yes_or_no(!column.not_null && !domain.is_some_and(|domain| domain.not_null)).into()),
            ("dtd_identifier", column.number.to_string().into()),
            ("is_self_referencing", "NO".into()),
            ("is_identity", yes_or_no(identity.is_some()).into()),
            ("identity_generation", identity.into()),
            ("identity_cycle", "NO".into()),
            ("is_generated", if stored.is_some() { "ALWAYS" } else { "NEVER" }.into()),
            ("generation_expression", stored.into()),
            ("is_updatable", yes_or_no(updatable.get(position) == Some(&true)).into()),
        ]);
        let below = domain.and_then(|domain| domains.by_oid(domain.value.domain_oid()?));
        row.extend(described(catalog, column, below));
        row.extend(domain.into_iter().flat_map(|domain| domain_named(database, &domain.namespace, &domain.name)));
        row
    };
    relation.columns.iter().enumerate().map(row).collect()
}

/// The facts about the type of a column or a domain. A domain over another one, `below`, is described by that.
pub(super) fn described(catalog: &StatementCatalog, column: &ColumnRow, below: Option<&Arc<DomainType>>) -> NamedRow {
    let database = catalog.database.as_str();
    let named = |data_type: String, schema: &str, name: String| -> NamedRow {
        vec![
            ("data_type", data_type.into()),
            ("udt_catalog", database.into()),
            ("udt_schema", schema.into()),
            ("udt_name", name.into()),
        ]
    };
    if let Some(below) = below {
        return named("USER-DEFINED".to_owned(), &below.namespace, below.name.clone());
    }
    let oid = column.domain.filter(|oid| oid & ARRAY_OID_BIT != 0).unwrap_or(column.type_oid);
    let user_type = user_type(catalog, oid);
    let is_row_type = user_type.is_none() && type_row(oid).is_none() && !is_citext(oid);
    let relations = is_row_type.then(|| cached::relations(catalog));
    let of_row_type = relations.iter().flat_map(|all| all.iter()).find(|row| row.oid == oid & !ARRAY_OID_BIT);

    let (data_type, schema, name) = match user_type {
        Some(object) if object.oid == oid => {
            ("USER-DEFINED".to_owned(), object.namespace.as_str(), object.name.clone())
        }
        Some(object) => ("ARRAY".to_owned(), object.namespace.as_str(), format!("_{}", object.name)),
        None if is_citext(oid) => {
            let data_type = if is_array(oid) { "ARRAY" } else { "USER-DEFINED" };
            (data_type.to_owned(), PUBLIC, short_name(column).to_owned())
        }
        None if let Some(relation) = of_row_type => {
            if relation.oid == oid {
                ("USER-DEFINED".to_owned(), relation.schema.as_str(), relation.name.clone())
            } else {
                ("ARRAY".to_owned(), relation.schema.as_str(), format!("_{}", relation.name))
            }
        }
        None => (data_type(column), "pg_catalog", short_name(column).to_owned()),
    };
    let (precision, radix, scale) = numeric(column);
    let limits = vec![
        ("character_maximum_length", length(column).into()),
        ("character_octet_length", octets(column).into()),
        ("datetime_precision", second_digits(column).into()),
        ("interval_type", interval_fields(column).into()),
        ("numeric_precision", precision.into()),
        ("numeric_precision_radix", radix.into()),
        ("numeric_scale", scale.into()),
    ];
    let collation = column.collation.as_ref().filter(|collation| !collation.is_default());
    let collation = collation.map_or_default(|collation| collations::named(catalog, collation));
    [named(data_type, schema, name), limits, collation].concat()
}

fn domain_named(database: &str, schema: &str, name: &str) -> NamedRow {
    vec![("domain_catalog", database.into()), ("domain_schema", schema.into()), ("domain_name", name.into())]
}

fn constraint_named(database: &str, domain: &SchemaObject, check: &Constraint) -> NamedRow {
    vec![
        ("constraint_catalog", database.into()),
        ("constraint_schema", domain.namespace.as_str().into()),
        ("constraint_name", check.name.as_str().into()),
    ]
}

/// The type's name without length or precision.
fn data_type(column: &ColumnRow) -> String {
    if type_row(column.type_oid).is_some_and(|row| row.element != 0 && row.length == -1) {
        return "ARRAY".to_owned();
    }
    type_name(column.type_oid, None).unwrap_or_default()
}

/// The type's name in `pg_type`.
fn short_name(column: &ColumnRow) -> &'static str {
    type_row(column.type_oid).map_or("", |row| row.name)
}

pub(super) fn length(column: &ColumnRow) -> Option<i32> {
    match short_name(column) {
        "varchar" | "bpchar" if column.typmod >= LENGTH_HEADER => Some(column.typmod - LENGTH_HEADER),
        "bit" | "varbit" if column.typmod >= 0 => Some(column.typmod),
        _ => None,
    }
}

pub(super) fn octets(column: &ColumnRow) -> Option<i32> {
    if !matches!(short_name(column), "text" | "varchar" | "bpchar") {
        return None;
    }
    length(column).map_or(Some(TEXT_BYTES), |length| length.checked_mul(CHARACTER_BYTES))
}

/// Precision, radix of the precision, and scale of a number.
pub(super) fn numeric(column: &ColumnRow) -> (Option<i32>, Option<i32>, Option<i32>) {
    match short_name(column) {
        "int2" => (Some(16), Some(2), Some(0)),
        "int4" => (Some(32), Some(2), Some(0)),
        "int8" => (Some(64), Some(2), Some(0)),
        "float4" => (Some(24), Some(2), None),
        "float8" => (Some(53), Some(2), None),
        "numeric" if column.typmod < 0 => (None, Some(10), None),
        "numeric" => {
            let (precision, scale) = numeric_limits(column.typmod);
            (Some(precision.into()), Some(10), Some(scale.into()))
        }
        _ => (None, None, None),
    }
}

pub(super) fn second_digits(column: &ColumnRow) -> Option<i32> {
    let limited = |digits: i32| Some(if digits == ALL_DIGITS { SECOND_DIGITS } else { digits });
    match short_name(column) {
        "date" => Some(0),
        "time" | "timetz" | "timestamp" | "timestamptz" | "interval" if column.typmod < 0 => Some(SECOND_DIGITS),
        "time" | "timetz" | "timestamp" | "timestamptz" => Some(column.typmod),
        "interval" => limited(column.typmod & ALL_DIGITS),
        _ => None,
    }
}

/// The declared fields of an interval, such as DAY TO SECOND.
fn interval_fields(column: &ColumnRow) -> Option<String> {
    let name = type_name(column.type_oid, Some(column.typmod))?;
    let fields = name.strip_prefix("interval ")?;
    Some(fields.to_ascii_uppercase())
}

#[cfg(test)]
mod tests {
    use meridian_proto::SqlType;
    use meridian_proto::modifier::{IntervalFieldSet, TypeModifier};

    use super::*;

    fn column(sql_type: &SqlType, modifier: Option<TypeModifier>) -> ColumnRow {
        ColumnRow {
            number: 1,
            name: "c".to_owned(),
            type_oid: sql_type.oid(),
            typmod: modifier.map_or_else(|| sql_type.typmod(), TypeModifier::typmod),
            ..ColumnRow::default()
        }
    }

    #[test]
    fn type_descriptions_match_postgresql() {
        let list = column(&SqlType::Array(Box::new(SqlType::Int4)), None);
        assert_eq!((data_type(&list).as_str(), short_name(&list)), ("ARRAY", "_int4"));
        let varchar = column(&SqlType::Varchar(Some(5)), None);
        assert_eq!(
            (data_type(&varchar).as_str(), length(&varchar), octets(&varchar)),
            ("character varying", Some(5), Some(20))
        );
        assert_eq!(octets(&column(&SqlType::Text, None)), Some(TEXT_BYTES));
        assert_eq!(numeric(&column(&SqlType::Numeric(Some((10, 2))), None)), (Some(10), Some(10), Some(2)));
        assert_eq!(second_digits(&column(&SqlType::Timestamptz, None)), Some(6));
        assert_eq!(second_digits(&column(&SqlType::Timestamp, Some(TypeModifier::Digits(3)))), Some(3));
        let modifier = TypeModifier::Interval { fields: Some(IntervalFieldSet::DayToSecond), digits: Some(2) };
        let interval = column(&SqlType::Interval, Some(modifier));
        assert_eq!(
            (second_digits(&interval), interval_fields(&interval)),
            (Some(2), Some("DAY TO SECOND(2)".to_owned()))
        );
    }
}
