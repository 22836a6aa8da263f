//! Composite types with the types of their attributes resolved, and the types that a column's values contain.

use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::qualified;
use meridian_planner_syntax::type_names::types_in;
use meridian_planner_syntax::type_names::with_type_renamed;
use meridian_planner_syntax::types::sql_type;
use meridian_proto::SqlType;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::schema::Column;
use meridian_proto::types::{ARRAY_OID_BIT, RecordField, RecordType};
use sqlparser::ast::{DataType, Ident};

use crate::statement_catalog::StatementCatalog;

impl StatementCatalog {
    pub fn composite(&self, oid: u32) -> Option<Arc<RecordType>> {
        let object = self.object_by_oid(oid).filter(|object| matches!(object.kind, ObjectKind::Composite(_)))?;
        Some(self.record_type(oid, &object.namespace, &object.name, object.parts()))
    }

    pub(crate) fn record_type(&self, oid: u32, namespace: &str, name: &str, columns: &[Column]) -> Arc<RecordType> {
        let field = |column: &Column| {
            let brackets = if column.modifier.is_some_and(|modifier| declared_oid(modifier) & ARRAY_OID_BIT != 0) {
                "[]"
            } else {
                ""
            };
            let declared = column.user_type().and_then(|oid| self.object_by_oid(oid));
            RecordField {
                name: column.name.clone(),
                sql_type: self.type_of(column),
                oid: column.domain_oid().unwrap_or_else(|| base_type(column).0),
                path: declared.map(|declared| qualified(&declared.namespace, &declared.name) + brackets),
                typmod: column.base_modifier().map(TypeModifier::typmod),
                collation: column.collation.clone(),
            }
        };
        let fields = columns.iter().filter(|column| !column.is_hidden()).map(field).collect();
        let shown = if self.finds(namespace, name) { quote_identifier(name) } else { qualified(namespace, name) };
        Arc::new(RecordType { oid, namespace: namespace.to_owned(), name: name.to_owned(), shown, fields })
    }

    /// Whether a name without a schema means the object of this schema.
    pub(crate) fn finds(&self, namespace: &str, name: &str) -> bool {
        self.namespace_of(&QualifiedName { schema: None, name: name.to_owned() }) == Some(namespace)
    }

    /// An expression without the schemas of the types that the search path finds.
    pub(crate) fn with_short_type_names(&self, text: &str) -> String {
        let is_built_in =
            |name: &QualifiedName| sql_type(&DataType::Custom(vec![Ident::new(&name.name)].into(), Vec::new())).is_ok();
        types_in(text).iter().filter(|name| !is_built_in(name)).fold(text.to_owned(), |text, name| {
            match self.object(name).filter(|found| found.is_type() && self.finds(&found.namespace, &found.name)) {
                Some(found) => with_type_renamed(&text, &|other| other == name, &quote_identifier(&found.name)),
                None => text,
            }
        })
    }

    /// A column's type, with its composite type in the place of the strings that hold it.
    pub fn type_of(&self, column: &Column) -> SqlType {
        let composite =
            column.modifier.and_then(TypeModifier::type_oid).and_then(|oid| self.composite(oid & !ARRAY_OID_BIT));
        composite.map_or_else(|| column.sql_type.clone(), |record| column.sql_type.with_record(record))
    }

    /// The users' types of a column's values and of all their parts.
    pub fn types_within(&self, column: &Column) -> Vec<Arc<SchemaObject>> {
        let Some(own) = column.user_type().and_then(|oid| self.object_by_oid(oid)) else { return Vec::new() };
        own.parts().iter().flat_map(|part| self.types_within(part)).chain([Arc::clone(own)]).collect()
    }
}

fn declared_oid(modifier: TypeModifier) -> u32 {
    modifier.domain_oid().or(modifier.type_oid()).unwrap_or(0)
}

/// OID and modifier of a column's type, or of the base type of its domain.
pub(crate) fn base_type(column: &Column) -> (u32, i32) {
    match column.base_modifier() {
        Some(TypeModifier::UserType(oid)) => (oid, -1),
        Some(TypeModifier::Name) if column.sql_type == SqlType::Text => (CatalogType::Name.oid(), -1),
        Some(TypeModifier::Name) => (CatalogType::NameArray.oid(), -1),
        other => (column.sql_type.oid(), other.map_or_else(|| column.sql_type.typmod(), TypeModifier::typmod)),
    }
}
