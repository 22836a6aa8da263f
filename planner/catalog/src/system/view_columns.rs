//! The types that the columns of views have in `pg_attribute` and `information_schema.columns`. The catalog stores only
//! how their values are held, such as a text for an enum, so the types come from binding the view's query.

use std::collections::HashMap;
use std::sync::Arc;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_binder::sources::{SourceColumn, shown_columns};
use meridian_planner_binder::tree::BoundExpr;
use meridian_planner_binder::types::Typmod;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::object::{ObjectKind, SchemaObject};

use super::relations::{ColumnRow, RelationRow};
use super::view_sources::bound_query;
use crate::statement_catalog::StatementCatalog;

pub(super) struct ViewColumns<'a> {
    catalog: &'a StatementCatalog,
    /// The columns of the views that were bound so far, by the view's OID.
    known: HashMap<u32, Arc<[ColumnRow]>>,
}

impl<'a> ViewColumns<'a> {
    pub(super) fn new(catalog: &'a StatementCatalog) -> Self {
        Self { catalog, known: HashMap::new() }
    }

    /// The relation with the types of its query, if it is a user's view.
    pub(super) fn with_types(&mut self, mut relation: RelationRow) -> RelationRow {
        let catalog = self.catalog;
        let Some(view) = catalog.object_by_oid(relation.oid) else { return relation };
        let described = self.columns_of(view);
        for (column, typed) in relation.columns.iter_mut().zip(described.iter()) {
            column.type_oid = typed.type_oid;
            column.typmod = typed.typmod;
            column.domain = typed.domain;
        }
        relation
    }

    /// Empty for another object, and for a view whose query cannot be bound.
    fn columns_of(&mut self, object: &SchemaObject) -> Arc<[ColumnRow]> {
        if let Some(columns) = self.known.get(&object.oid) {
            return Arc::clone(columns);
        }
        let columns: Arc<[ColumnRow]> = self.describe(object).unwrap_or_default().into();
        self.known.insert(object.oid, Arc::clone(&columns));
        columns
    }

    fn describe(&mut self, object: &SchemaObject) -> Option<Vec<ColumnRow>> {
        let ObjectKind::View(view) = &object.kind else { return None };
        let query = bound_query(self.catalog, object)?;

        let mut columns = Vec::new();
        for ((stored, value), source) in ColumnRow::of_view(view).zip(&query.targets).zip(shown_columns(&query)) {
            let domain = source.and_then(|source| self.domain_of(source));
            columns.push(ColumnRow { domain, ..with_type_of(value, stored) });
        }
        Some(columns)
    }

    /// A bound value has the base type of its domain, so only the column that it shows can name the domain.
    fn domain_of(&mut self, source: SourceColumn<'_>) -> Option<u32> {
        if let Some(table) = self.catalog.resolve(source.relation) {
            return table.schema.columns.iter().find(|column| column.name == source.name)?.domain_oid();
        }
        let view = self.catalog.object(source.relation)?;
        self.columns_of(&view).iter().find(|column| column.name == source.name)?.domain
    }
}

fn with_type_of(value: &BoundExpr, stored: ColumnRow) -> ColumnRow {
    let sql_type = value.value_type.sql_type(value.typmod);
    let of_catalog = value.value_type.catalog_type().map(CatalogType::oid);
    let of_composite = value.value_type.composite().map(|_| sql_type.oid());
    let type_oid = of_catalog.or(value.value_type.enum_oid()).or(of_composite).unwrap_or(stored.type_oid);

    let typmod = match value.typmod {
        Some(Typmod::Modifier(
            modifier @ (TypeModifier::Digits(_) | TypeModifier::Interval { .. } | TypeModifier::Numeric { .. }),
        )) => modifier.typmod(),
        _ => sql_type.typmod(),
    };
    ColumnRow { type_oid, typmod, ..stored }
}
