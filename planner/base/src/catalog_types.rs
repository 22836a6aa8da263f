//! Types that only PostgreSQL's catalogs have: object identifiers, names, vectors. Their values are stored in Arrow
//! types. The field's metadata names the type, as it does for SQL types.
//!
//! A UInt32 without metadata is an `oid`, too, since no SQL type of ours is stored as UInt32.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use meridian_proto::types::SQL_TYPE_KEY;
use sqlparser::ast;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum CatalogType {
    Oid,
    Xid,
    Cid,
    Regproc,
    Regprocedure,
    Regoper,
    Regoperator,
    Regclass,
    Regtype,
    Regrole,
    Regnamespace,
    Regcollation,
    Name,
    /// `"char"`, a single byte.
    Char,
    /// An expression in the catalog, stored as its SQL text.
    NodeTree,
    /// An array whose elements count from 0 and are written with spaces between them.
    Int2Vector,
    /// An `Int2Vector` of oids.
    OidVector,
    OidArray,
    RegclassArray,
    RegtypeArray,
    NameArray,
    CharArray,
    /// The type of functions that return nothing.
    Void,
    /// The name of a cursor.
    Refcursor,
}

use CatalogType::{
    Char, Cid, Int2Vector, Name, NodeTree, Oid, OidArray, OidVector, Regclass, RegclassArray, Regcollation,
    Regnamespace, Regoper, Regoperator, Regproc, Regprocedure, Regrole, Regtype, RegtypeArray, Void, Xid,
};

struct Entry {
    catalog_type: CatalogType,
    /// The name that `format_type` returns.
    name: &'static str,
    oid: u32,
    length: i16,
}

const fn entry(catalog_type: CatalogType, name: &'static str, oid: u32, length: i16) -> Entry {
    Entry { catalog_type, name, oid, length }
}

const ENTRIES: [Entry; 24] = [
    entry(Oid, "oid", 26, 4),
    entry(Xid, "xid", 28, 4),
    entry(Cid, "cid", 29, 4),
    entry(Regproc, "regproc", 24, 4),
    entry(Regprocedure, "regprocedure", 2202, 4),
    entry(Regoper, "regoper", 2203, 4),
    entry(Regoperator, "regoperator", 2204, 4),
    entry(Regclass, "regclass", 2205, 4),
    entry(Regtype, "regtype", 2206, 4),
    entry(Regrole, "regrole", 4096, 4),
    entry(Regnamespace, "regnamespace", 4089, 4),
    entry(Regcollation, "regcollation", 4191, 4),
    entry(Name, "name", 19, 64),
    entry(Char, "\"char\"", 18, 1),
    entry(NodeTree, "pg_node_tree", 194, -1),
    entry(Int2Vector, "int2vector", 22, -1),
    entry(OidVector, "oidvector", 30, -1),
    entry(OidArray, "oid[]", 1028, -1),
    entry(RegclassArray, "regclass[]", 2210, -1),
    entry(RegtypeArray, "regtype[]", 2211, -1),
    entry(CatalogType::NameArray, "name[]", 1003, -1),
    entry(CatalogType::CharArray, "\"char\"[]", 1002, -1),
    entry(Void, "void", 2278, 4),
    entry(CatalogType::Refcursor, "refcursor", 1790, -1),
];

impl CatalogType {
    fn entry(self) -> &'static Entry {
        &ENTRIES[self as usize]
    }

    #[must_use]
    pub fn name(self) -> &'static str {
        self.entry().name
    }

    /// `pg_type.oid`
    #[must_use]
    pub fn oid(self) -> u32 {
        self.entry().oid
    }

    /// `pg_type.typlen`
    #[must_use]
    pub fn typlen(self) -> i16 {
        self.entry().length
    }

    /// Finds a type by the name that [`Self::name`] returns.
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        ENTRIES.iter().find(|entry| entry.name == name).map(|entry| entry.catalog_type)
    }

    /// The catalog type that a cast names.
    pub fn of_cast(data_type: &ast::DataType) -> Option<Self> {
        let folded = |name: &ast::ObjectName| {
            let part = |part: &ast::ObjectNamePart| match part.as_ident() {
                // Only its quotes or its schema tell `"char"` from `char`.
                Some(word) if word.value == "char" && name.0.len() > 1 => "\"char\"".to_owned(),
                Some(word) if word.quote_style.is_some() && word.value != "char" => word.value.clone(),
                _ => part.to_string().to_ascii_lowercase(),
            };
            let name = name.0.iter().map(part).collect::<Vec<_>>().join(".");
            name.strip_prefix("pg_catalog.").unwrap_or(&name).to_owned()
        };
        match data_type {
            ast::DataType::Regclass => Some(Regclass),
            ast::DataType::Custom(name, arguments) if arguments.is_empty() => match folded(name).as_str() {
                name if let Some(element) = name.strip_prefix('_') => Self::parse(&format!("{element}[]")),
                name => Self::parse(name),
            },
            ast::DataType::Array(
                ast::ArrayElemTypeDef::SquareBracket(element, _) | ast::ArrayElemTypeDef::Qualified(element, _),
            ) => Self::parse(&format!("{}[]", Self::of_cast(element)?.name())),
            _ => None,
        }
    }

    #[must_use]
    pub fn arrow(self) -> DataType {
        let list = |element: DataType| DataType::List(Arc::new(Field::new("item", element, true)));
        match self {
            Name | Char | NodeTree | Void | Self::Refcursor => DataType::Utf8,
            Int2Vector => list(DataType::Int16),
            Self::NameArray | Self::CharArray => list(DataType::Utf8),
            OidVector | OidArray | RegclassArray | RegtypeArray => list(DataType::UInt32),
            _ => DataType::UInt32,
        }
    }

    #[must_use]
    pub fn field(self, name: &str, nullable: bool) -> Field {
        Field::new(name, self.arrow(), nullable).with_metadata([(SQL_TYPE_KEY, self.name().to_owned())])
    }

    /// The type that a field's metadata names, also where its values are strings already.
    #[must_use]
    pub fn of_field(field: &Field) -> Option<Self> {
        let remembered = field.metadata().get(SQL_TYPE_KEY).and_then(|name| Self::parse(name));
        let fits = |catalog_type: &Self| {
            catalog_type.arrow() == *field.data_type()
                || (catalog_type.is_written_out() && *field.data_type() == catalog_type.written())
        };
        remembered.filter(fits).or_else(|| match field.data_type() {
            DataType::UInt32 => Some(Oid),
            DataType::List(item) if *item.data_type() == DataType::UInt32 => Some(OidArray),
            _ => None,
        })
    }

    /// Whether values are OIDs that are read and written as the names of their objects.
    #[must_use]
    pub fn is_named(self) -> bool {
        matches!(
            self.element().unwrap_or(self),
            Regproc | Regprocedure | Regoper | Regoperator | Regclass | Regtype | Regrole | Regnamespace | Regcollation
        )
    }

    /// The type of the elements of an array of names or of named OIDs.
    #[must_use]
    pub fn element(self) -> Option<Self> {
        match self {
            RegclassArray => Some(Regclass),
            RegtypeArray => Some(Regtype),
            Self::NameArray => Some(Name),
            Self::CharArray => Some(Char),
            _ => None,
        }
    }

    /// The Arrow type of values that are written out.
    #[must_use]
    pub fn written(self) -> DataType {
        if self.element().is_some() { DataType::new_list(DataType::Utf8, true) } else { DataType::Utf8 }
    }

    /// Whether elements count from 0.
    #[must_use]
    pub fn is_vector(self) -> bool {
        matches!(self, Int2Vector | OidVector)
    }

    /// Whether values become strings before they leave the plan, because the code behind it cannot format them.
    #[must_use]
    pub fn is_written_out(self) -> bool {
        self.is_named() || self.is_vector()
    }
}

#[cfg(test)]
mod tests {
    use sqlparser::dialect::PostgreSqlDialect;
    use sqlparser::parser::Parser;

    use super::*;

    #[test]
    fn a_field_remembers_its_type() {
        for entry in &ENTRIES {
            let catalog_type = entry.catalog_type;
            assert_eq!(catalog_type.name(), entry.name);
            assert_eq!(CatalogType::of_field(&catalog_type.field("c", true)), Some(catalog_type));
        }
        assert_eq!(CatalogType::of_field(&Field::new("c", DataType::UInt32, true)), Some(Oid));
        assert_eq!(CatalogType::of_field(&Field::new("c", DataType::Utf8, true)), None);
    }

    #[test]
    fn casts_accept_all_type_spellings() {
        let check = |name: &str, expected: Option<CatalogType>| {
            let data_type = Parser::new(&PostgreSqlDialect {}).try_with_sql(name).unwrap().parse_data_type().unwrap();
            assert_eq!(CatalogType::of_cast(&data_type), expected, "{name}");
        };
        check("regclass", Some(Regclass));
        check("pg_catalog.regclass", Some(Regclass));
        check("OID", Some(Oid));
        check("oid[]", Some(OidArray));
        check("pg_catalog.\"char\"", Some(Char));
        check("\"char\"", Some(Char));
        check("char", None);
        check("text", None);
    }
}
