//! An object by its catalog, its OID and its column, as `pg_depend` names it.

use meridian_planner_base::error::SqlError;
use meridian_proto::object::ObjectKind;

use super::call::RowArguments;
use super::catalogs::default_oid;
use super::objects::StatementObjects;
use super::policy_rules;
use super::relations::{ColumnRow, RelationRow};

pub(super) enum CatalogObject<'a> {
    Relation(&'a RelationRow),
    Column(&'a RelationRow, &'a ColumnRow),
    Default(&'a RelationRow, &'a ColumnRow),
    Part(RelationPart<'a>),
    DomainCheck { domain: u32, name: String },
    Standalone(StandaloneKind, u32),
}

/// An object that belongs to a relation, and is named within it.
pub(super) struct RelationPart<'a> {
    pub kind: PartKind,
    pub oid: u32,
    pub name: String,
    pub relation: &'a RelationRow,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum PartKind {
    Constraint,
    Rule,
    Trigger,
    Policy,
}

/// The kinds of objects that belong to no other, apart from relations.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum StandaloneKind {
    Routine,
    Type,
    Collation,
    Schema,
    Role,
    Extension,
}

impl PartKind {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Constraint => "constraint",
            Self::Rule => "rule",
            Self::Trigger => "trigger",
            Self::Policy => "policy",
        }
    }
}

impl StandaloneKind {
    pub(super) fn word(self) -> &'static str {
        match self {
            Self::Routine => "function",
            Self::Type => "type",
            Self::Collation => "collation",
            Self::Schema => "schema",
            Self::Role => "role",
            Self::Extension => "extension",
        }
    }
}

/// The object that a call's three arguments name. `None` if it does not exist, but a standalone one is not looked up.
pub(super) fn find_object<'a>(
    objects: &'a StatementObjects,
    arguments: &RowArguments,
) -> Result<Option<CatalogObject<'a>>, SqlError> {
    let class = arguments.oid(0).and_then(|class| objects.relation(class));
    let oid = arguments.oid(1).unwrap_or_default();
    let number = arguments.number(2).unwrap_or_default();

    let part = |kind| list_parts(objects, kind).into_iter().find(|part| part.oid == oid).map(CatalogObject::Part);
    let standalone = |kind| Some(CatalogObject::Standalone(kind, oid));
    Ok(match class.map(|class| class.name.as_str()) {
        Some("pg_class") if number == 0 => objects.relation(oid).map(CatalogObject::Relation),
        Some("pg_class") => find_column(objects, oid, number),
        Some("pg_attrdef") => find_default(objects, oid),
        Some("pg_constraint") => part(PartKind::Constraint).or_else(|| find_domain_check(objects, oid)),
        Some("pg_rewrite") => part(PartKind::Rule),
        Some("pg_trigger") => part(PartKind::Trigger),
        Some("pg_policy") => part(PartKind::Policy),
        Some("pg_proc") => standalone(StandaloneKind::Routine),
        Some("pg_type") => standalone(StandaloneKind::Type),
        Some("pg_collation") => standalone(StandaloneKind::Collation),
        Some("pg_namespace") => standalone(StandaloneKind::Schema),
        Some("pg_authid") => standalone(StandaloneKind::Role),
        Some("pg_extension") => standalone(StandaloneKind::Extension),
        _ => return Err(SqlError::unsupported("objects of this catalog cannot be described")),
    })
}

pub(super) fn list_parts(objects: &StatementObjects, kind: PartKind) -> Vec<RelationPart<'_>> {
    let catalog = &objects.catalog;
    let mut parts = Vec::new();
    let mut add = |oid: u32, name: &str, relation: u32| {
        if let Some(relation) = objects.relation(relation) {
            parts.push(RelationPart { kind, oid, name: name.to_owned(), relation });
        }
    };

    match kind {
        PartKind::Constraint => {
            for table in catalog.tables() {
                for constraint in &table.constraints {
                    add(constraint.oid, &constraint.name, table.id.0);
                }
            }
        }
        PartKind::Policy => {
            for table in catalog.tables() {
                for policy in &table.row_security.policies {
                    add(policy.oid, &policy.name, table.id.0);
                }
            }
        }
        PartKind::Trigger => {
            for object in catalog.objects() {
                if let ObjectKind::Trigger(trigger) = &object.kind {
                    add(object.oid, &trigger.name, trigger.table.0);
                }
            }
        }
        PartKind::Rule => {
            for rule in policy_rules::all(catalog) {
                add(rule.oid, rule.name(), rule.table.id.0);
            }
            // The rule of a view has the view's OID.
            for view in objects.relations().iter().filter(|relation| relation.is_view() || relation.is_materialized()) {
                add(view.oid, "_RETURN", view.oid);
            }
        }
    }
    parts
}

fn find_column(objects: &StatementObjects, oid: u32, number: i64) -> Option<CatalogObject<'_>> {
    let relation = objects.relation(oid)?;
    let column = relation.columns.iter().find(|column| i64::from(column.number) == number)?;
    Some(CatalogObject::Column(relation, column))
}

fn find_default(objects: &StatementObjects, oid: u32) -> Option<CatalogObject<'_>> {
    objects.relations().iter().find_map(|relation| {
        let mut with_default = relation.columns.iter().filter(|column| column.default.is_some());
        let column = with_default.find(|column| default_oid(relation, column) == oid)?;
        Some(CatalogObject::Default(relation, column))
    })
}

fn find_domain_check(objects: &StatementObjects, oid: u32) -> Option<CatalogObject<'_>> {
    objects.catalog.objects().into_iter().find_map(|object| {
        let ObjectKind::Domain(domain) = &object.kind else { return None };
        let check = domain.checks.iter().find(|check| check.oid == oid)?;
        Some(CatalogObject::DomainCheck { domain: object.oid, name: check.name.clone() })
    })
}
