//! A catalog in memory. All columns are integers, and the search path is `public`.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_binder::catalog::TablePolicies;
use meridian_planner_binder::catalog::{BinderCatalog, ResolvedRelation, TargetCatalog};
use meridian_planner_binder::registry::{FunctionKind, FunctionOverload, OpaqueHandle};
use meridian_planner_binder::tree::{self, BoundExpr};
use meridian_planner_binder::types::{BoundField, DomainType, ExprType};
use meridian_planner_syntax::name::QualifiedName;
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
                collation: None,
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
    fn target(&self, name: &QualifiedName) -> Result<Arc<Table>, SqlError> {
        let schema = name.schema.as_deref().unwrap_or("public");
        self.0
            .iter()
            .find(|table| table.namespace == schema && table.name == name.name)
            .cloned()
            .ok_or_else(|| name.not_found())
    }

    fn scan(&self, _name: &QualifiedName, table: &Arc<Table>) -> Result<OpaqueHandle, SqlError> {
        Ok(Arc::new(table.id))
    }

    fn column(&self, column: &Column) -> BoundField {
        BoundField::of_arrow(&column.field(), |_| None)
    }
}

impl BinderCatalog for MemoryCatalog {
    fn relation(&self, name: &QualifiedName) -> Result<ResolvedRelation<'_>, SqlError> {
        let table = self.target(name)?;
        Ok(ResolvedRelation::Table(tree::BoundTable {
            name: QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() },
            columns: table.schema.columns.iter().map(|column| self.column(column)).collect(),
            domains: Vec::new(),
            key: Vec::new(),
            is_hypertable: false,
            policy: None,
            handle: self.scan(name, &table)?,
        }))
    }

    fn policies(&self, _table: &QualifiedName) -> Result<Option<TablePolicies<'_>>, SqlError> {
        Ok(None)
    }

    fn user_type(&self, _name: &QualifiedName) -> Option<ExprType> {
        None
    }

    fn domain(&self, _name: &QualifiedName) -> Option<(Arc<DomainType>, BoundField)> {
        None
    }

    fn domain_by_oid(&self, _oid: u32) -> Option<(Arc<DomainType>, BoundField)> {
        None
    }

    fn routines(&self, _name: &QualifiedName) -> Result<Vec<Arc<FunctionOverload>>, SqlError> {
        Ok(Vec::new())
    }

    fn derive(&self, _kernel: &str, _kind: FunctionKind, _arguments: &[BoundExpr]) -> Option<ExprType> {
        None
    }
}
