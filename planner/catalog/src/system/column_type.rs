//! The types of the columns of catalogs.

use arrow::datatypes::{DataType, Field};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_proto::SqlType;

/// The type of a column in a catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum ColumnType {
    Sql(SqlType),
    Catalog(CatalogType),
}

impl ColumnType {
    /// Finds a type by its name in `pg_type`.
    pub(super) fn parse(name: &str) -> Option<Self> {
        let catalog_type = match name {
            "char" => Some(CatalogType::Char),
            "_oid" => Some(CatalogType::OidArray),
            "_name" => Some(CatalogType::NameArray),
            "_char" => Some(CatalogType::CharArray),
            name => CatalogType::parse(name),
        };
        if let Some(catalog_type) = catalog_type {
            return Some(Self::Catalog(catalog_type));
        }
        match name.strip_prefix('_') {
            Some(element) => SqlType::parse(element).map(|element| Self::Sql(SqlType::Array(Box::new(element)))),
            None => SqlType::parse(name).map(Self::Sql),
        }
    }

    pub(super) fn field(&self, name: &str, nullable: bool) -> Field {
        match self {
            Self::Sql(sql_type) => sql_type.field(name, nullable),
            Self::Catalog(catalog_type) => catalog_type.field(name, nullable),
        }
    }

    pub(super) fn arrow(&self) -> DataType {
        match self {
            Self::Sql(sql_type) => sql_type.arrow(),
            Self::Catalog(catalog_type) => catalog_type.arrow(),
        }
    }

    pub(super) fn oid(&self) -> u32 {
        match self {
            Self::Sql(sql_type) => sql_type.oid(),
            Self::Catalog(catalog_type) => catalog_type.oid(),
        }
    }
}
