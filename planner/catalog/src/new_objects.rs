//! Checks before a statement creates objects or writes rows: schemas, name conflicts, and tables that are not ready.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::{missing_type, unknown_type};
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_binder::types::{DomainType, DomainTypes};
use meridian_planner_syntax::name::{QualifiedName, TEMPORARY};
use meridian_planner_syntax::unbuilt::INSTEAD_OF_DUMP;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::ConstraintKind;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::database::Database;
use meridian_proto::modifier::ARRAY_OID_BIT;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::packed::{PackedType, citext};
use meridian_proto::role::Privileges;
use meridian_proto::schema::Column;
use meridian_proto::sqlstate::{DUPLICATE_TABLE, INVALID_SCHEMA_NAME};

use crate::statement_catalog::{PUBLIC, StatementCatalog};

/// Types that values can have, but no column.
const UNSTORED_TYPES: &str = "cid oid regclass regnamespace regproc regprocedure regrole regtype tid xid";

/// The action that a restricted scope rejects.
pub const CREATE_TEMPORARY: &str = "create a temporary object";

impl StatementCatalog {
    pub fn schema(&self, name: &str) -> Option<Arc<SchemaObject>> {
        self.objects().into_iter().find(|object| object.kind == ObjectKind::Schema && object.name == name)
    }

    /// Whether users can have objects in a schema of this name.
    pub fn has_schema(&self, name: &str) -> bool {
        if name == PUBLIC { self.database_now().has_public_schema } else { self.schema(name).is_some() }
    }

    /// The session's database, with the changes of its transaction.
    pub fn database_now(&self) -> Database {
        let id = self.view.current_database();
        let mut database =
            self.view.database(id).map_or_else(|| Database::new(id, ""), |stored| Database::clone(stored));
        self.overlay.database_changes.iter().for_each(|change| database.change(change));
        database
    }

    /// The schema in which a new object is created. The role must be allowed to create objects there.
    pub fn namespace_for_new(&self, name: &QualifiedName) -> Result<String, SqlError> {
        let is_there = |namespace: &&String| self.has_schema(namespace);
        let namespace = match &name.schema {
            Some(schema) if schema == TEMPORARY => self.overlay.temporary.as_ref(),
            // A dump has the tables of continuous aggregates there.
            Some(schema) if schema == INTERNAL => Some(schema),
            Some(schema) => Some(schema).filter(is_there),
            None => self.search_path.iter().find(is_there),
        };
        let namespace = namespace.ok_or_else(|| match &name.schema {
            Some(schema) => SqlError::new(INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist")),
            None => SqlError::new(INVALID_SCHEMA_NAME, "no schema has been selected to create in"),
        })?;
        if self.overlay.temporary.as_ref() == Some(namespace) {
            self.settings().check_unrestricted(CREATE_TEMPORARY)?;
        }
        self.check_schema(namespace, Privileges::CREATE)?;
        Ok(namespace.clone())
    }

    /// Finds a table for new rows.
    pub fn target_of_rows(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError> {
        let table = self.target(name).map_err(|error| match name.schema.as_deref() {
            Some("_timescaledb_catalog" | "_timescaledb_config") => error.with_hint(INSTEAD_OF_DUMP),
            _ => error,
        })?;
        self.check_takes_rows(&table).map(|()| table)
    }

    /// Fails for a table whose partitioning is not committed.
    pub fn check_takes_rows(&self, table: &Table) -> Result<(), SqlError> {
        if table.hypertable().is_some() && self.view.table(table.id).is_some_and(|stored| stored.hypertable().is_none())
        {
            let message = format!("table \"{}\" takes no rows until create_hypertable is committed", table.name);
            return Err(SqlError::unsupported(message).with_hint("COMMIT first, or pass migrate_data => true."));
        }
        if self.overlay.repartitioned.contains(&table.id) {
            let message = format!("table \"{}\" takes no rows until its new partitions are committed", table.name);
            return Err(SqlError::unsupported(message).with_hint("COMMIT first."));
        }
        Ok(())
    }

    /// Fails with 42P07 if a table or another object has the name.
    pub fn check_free(&self, namespace: &str, name: &str) -> Result<(), SqlError> {
        if (namespace, name) == (PUBLIC, citext::NAME) && self.has_citext() {
            return Err(relation_exists(name));
        }

        let qualified = QualifiedName { schema: Some(namespace.to_owned()), name: name.to_owned() };
        self.namespace_of(&qualified).map_or(Ok(()), |_| Err(relation_exists(name)))
    }

    /// Gives a column the type of this name, in place of the placeholder `text` or `text[]`.
    pub fn resolve_type(&self, column: &mut Column, name: &QualifiedName) -> Result<(), SqlError> {
        let is_array = matches!(column.sql_type, SqlType::Array(_));
        let is_name = name.name == "name" && name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog");
        let object = self.object(name);
        if let Some(ObjectKind::Domain(domain)) = object.as_ref().map(|object| &object.kind) {
            column.collation.clone_from(&domain.value.collation);
        }
        column.modifier = Some(match object.as_ref().map(|object| (object.oid, &object.kind)) {
            _ if is_name => TypeModifier::Name,
            Some((oid, ObjectKind::Enum(_) | ObjectKind::Composite(_))) => {
                TypeModifier::UserType(if is_array { oid | ARRAY_OID_BIT } else { oid })
            }
            Some((oid, ObjectKind::Domain(domain))) if is_array => {
                let base = match (&domain.value.sql_type, domain.value.base_modifier()) {
                    (SqlType::Text, Some(TypeModifier::UserType(oid))) => {
                        Some(TypeModifier::UserType(oid | ARRAY_OID_BIT))
                    }
                    (SqlType::Array(_), _) => {
                        return Err(SqlError::unsupported("arrays of a domain over an array are not supported"));
                    }
                    (_, base @ (None | Some(TypeModifier::Name))) => base,
                    _ => {
                        return Err(SqlError::unsupported(format!(
                            "arrays of type {} are not supported",
                            domain.value.type_name()
                        )));
                    }
                };
                column.sql_type = SqlType::Array(Box::new(domain.value.sql_type.clone()));
                TypeModifier::of_domain(oid | ARRAY_OID_BIT, base)
            }
            Some((oid, ObjectKind::Domain(domain))) => {
                column.sql_type = domain.value.sql_type.clone();
                TypeModifier::of_domain(oid, domain.value.base_modifier())
            }
            _ if let Some(summary) = SummaryType::find(name.schema.as_deref(), &name.name) => {
                // The elements of an array are plain bytea.
                column.sql_type = if is_array { SqlType::Array(Box::new(SqlType::Bytea)) } else { SqlType::Bytea };
                column.modifier = (!is_array).then(|| summary.modifier());
                return Ok(());
            }
            _ if self.finds_citext(name) => {
                let element = SqlType::Packed(PackedType::Citext);
                column.sql_type = if is_array { SqlType::Array(Box::new(element)) } else { element };
                column.modifier = None;
                return Ok(());
            }
            _ if self.resolve(name).is_some() => {
                return Err(SqlError::unsupported(format!(
                    "the row type of table \"{}\" is not supported for columns",
                    name.name
                ))
                .with_hint("Create a composite type."));
            }
            _ if name.schema.as_deref().is_none_or(|schema| schema == "pg_catalog")
                && (UNSTORED_TYPES.split(' ').any(|unstored| unstored == name.name)
                    || missing_type(&name.name).is_some()) =>
            {
                let error = SqlError::unsupported(format!("type {} is not supported for columns", name.name));
                return Err(missing_type(&name.name).filter(|missing| missing.hint.is_some()).unwrap_or(error));
            }
            _ => return Err(unknown_type(&name.name)),
        });
        Ok(())
    }

    pub fn domains(&self) -> DomainTypes {
        DomainTypes(
            self.overlay.objects_of(&self.view).filter_map(|object| self.domain(object).map(Arc::new)).collect(),
        )
    }

    fn domain(&self, object: &SchemaObject) -> Option<DomainType> {
        let ObjectKind::Domain(own) = &object.kind else { return None };
        let (namespace, name, mut value) = (object.namespace.clone(), object.name.clone(), own.value.clone());
        let is_visible = self.namespace_of(&QualifiedName { schema: None, name: name.clone() }) == Some(&namespace);
        let (mut lineage, mut not_null, mut checks) = (vec![object.oid], value.not_null, Vec::new());
        if let Some(below) = value.domain_oid().and_then(|oid| self.domain(self.object_by_oid(oid)?)) {
            value.default = value.default.or(below.value.default);
            lineage.extend(below.lineage);
            (not_null, checks) = (not_null || below.not_null, below.checks);
        }
        let inherited = checks.len();
        for check in &own.checks {
            if let ConstraintKind::Check(text) = &check.kind {
                checks.push((check.name.clone(), text.clone()));
            }
        }
        checks[inherited..].sort();
        Some(DomainType {
            oid: object.oid,
            namespace,
            name,
            is_visible,
            lineage,
            value,
            not_null,
            checks,
            path: Vec::new(),
        })
    }
}

pub fn relation_exists(name: &str) -> SqlError {
    SqlError::new(DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
}
