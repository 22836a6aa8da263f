//! Where a statement may create objects and write rows: schemas, names that are taken, and tables that are not ready.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::missing::unknown_type;
use meridian_planner_syntax::name::{Name, TEMPORARY};
use meridian_proto::catalog::Table;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::modifier::Modifier;
use meridian_proto::object::{Object, ObjectKind};
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::{DUPLICATE_TABLE, INVALID_SCHEMA_NAME};

use crate::statement_catalog::{PUBLIC, StatementCatalog};

impl StatementCatalog {
    pub fn schema(&self, name: &str) -> Option<Arc<Object>> {
        self.objects().into_iter().find(|object| object.kind == ObjectKind::Schema && object.name == name)
    }

    /// The schema in which a new object is created. The role must be allowed to create objects there.
    pub fn namespace_for_new(&self, name: &Name) -> Result<String, SqlError> {
        let is_there = |namespace: &&String| *namespace == PUBLIC || self.schema(namespace).is_some();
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
        self.check_schema(namespace, Privileges::CREATE)?;
        Ok(namespace.clone())
    }

    /// Finds a table for new rows.
    pub fn target_of_rows(&self, name: &Name) -> Result<Arc<Table>, SqlError> {
        let table = self.target(name)?;
        if table.hypertable().is_some() && self.view.table(table.id).is_some_and(|stored| stored.hypertable().is_none())
        {
            let message = format!("table \"{}\" takes no rows until create_hypertable is committed", table.name);
            return Err(SqlError::unsupported(message).with_hint("COMMIT first, or pass migrate_data => true."));
        }
        if self.overlay.repartitioned.contains(&table.id) {
            let message = format!("table \"{}\" takes no rows until its new partitions are committed", table.name);
            return Err(SqlError::unsupported(message).with_hint("COMMIT first."));
        }
        Ok(table)
    }

    /// Fails with 42P07 if a table or another object has the name.
    pub fn check_free(&self, namespace: &str, name: &str) -> Result<(), SqlError> {
        let qualified = Name { schema: Some(namespace.to_owned()), name: name.to_owned() };
        self.namespace_of(&qualified).map_or(Ok(()), |_| Err(relation_exists(name)))
    }

    /// The modifier of a column whose type is not built in.
    pub fn enum_modifier(&self, name: &Name) -> Result<Modifier, SqlError> {
        let found = self.object(name).filter(|object| matches!(object.kind, ObjectKind::Enum(_)));
        found.map(|object| Modifier::Enum(object.oid)).ok_or_else(|| unknown_type(&name.name))
    }
}

pub fn relation_exists(name: &str) -> SqlError {
    SqlError::new(DUPLICATE_TABLE, format!("relation \"{name}\" already exists"))
}
