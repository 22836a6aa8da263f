//! A catalog in memory. All columns are integers, and the search path is `public`.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::catalog::TablePolicies;
use meridian_planner_binder::catalog::{Catalog, Found, TargetCatalog};
use meridian_planner_binder::registry::{Function, Handle, Kind};
use meridian_planner_binder::tree::{self, Expr};
use meridian_planner_binder::types::{DomainType, Field, Type};
use meridian_planner_syntax::name::Name;
use meridian_proto::catalog::{Table, TableKind};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::{CatalogVersion, ColumnId, DatabaseId, GroupId, SchemaVersion, SqlType, TableId};

pub struct MemoryCatalog(Vec<Arc<Table>>);

impl MemoryCatalog {
    /// Tables by schema and name. A column is written `name` or `name=default`.
    pub fn new(tables: &[(&str, &str, [&str; 2])]) -> Self {
        let column = |(id, written): (_, &&str)| {
            let (name, default) = written.split_once('=').unzip();
            Column {
                id: ColumnId(id),
                name: name.unwrap_or(written).to_owned(),
                sql_type: SqlType::Int4,
                not_null: false,
                default: default.map(str::to_owned),
                modifier: None,
                missing: None,
            }
        };
        let tables = (1..).zip(tables).map(|(id, (namespace, name, columns))| Table {
            id: TableId(id),
            database: DatabaseId(1),
            namespace: (*namespace).to_owned(),
            name: (*name).to_owned(),
            schema: TableSchema { version: SchemaVersion(1), columns: (1..).zip(columns).map(column).collect() },
            kind: TableKind::Reference,
            group: GroupId(1),
            replication_factor: 1,
            in_sync_min: 1,
            created: CatalogVersion(1),
            constraints: Vec::new(),
            last_column: ColumnId(2),
            generated: Vec::new(),
            skips_foreign_keys: false,
            row_security: Box::default(),
        });
        Self(tables.map(Arc::new).collect())
    }
}

impl TargetCatalog for MemoryCatalog {
    fn target(&self, name: &Name) -> Result<Arc<Table>, SqlError> {
        let schema = name.schema.as_deref().unwrap_or("public");
        self.0
            .iter()
            .find(|table| table.namespace == schema && table.name == name.name)
            .cloned()
            .ok_or_else(|| name.not_found())
    }

    fn scan(&self, _name: &Name, table: &Arc<Table>) -> Result<Handle, SqlError> {
        Ok(Arc::new(table.id))
    }

    fn column(&self, column: &Column) -> Field {
        Field::of_arrow(&column.field(), |_| None)
    }
}

impl Catalog for MemoryCatalog {
    fn relation(&self, name: &Name) -> Result<Found<'_>, SqlError> {
        let table = self.target(name)?;
        Ok(Found::Table(tree::Table {
            name: Name { schema: Some(table.namespace.clone()), name: table.name.clone() },
            columns: table.schema.columns.iter().map(|column| self.column(column)).collect(),
            domains: Vec::new(),
            key: Vec::new(),
            is_hypertable: false,
            policy: None,
            handle: self.scan(name, &table)?,
        }))
    }

    fn policies(&self, _table: &Name) -> Result<Option<TablePolicies<'_>>, SqlError> {
        Ok(None)
    }

    fn user_type(&self, _name: &Name) -> Option<Type> {
        None
    }

    fn domain(&self, _name: &Name) -> Option<(Arc<DomainType>, Field)> {
        None
    }

    fn domain_by_oid(&self, _oid: u32) -> Option<(Arc<DomainType>, Field)> {
        None
    }

    fn routines(&self, _name: &Name) -> Result<Vec<Arc<Function>>, SqlError> {
        Ok(Vec::new())
    }

    fn derive(&self, _kernel: &str, _kind: Kind, _arguments: &[Expr]) -> Option<Type> {
        None
    }
}
