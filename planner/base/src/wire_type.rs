//! Types whose values leave a plan as strings, although their binary form is no string.

use meridian_proto::SqlType;

use crate::catalog_types::CatalogType;

/// OIDs of `record` and `record[]`.
pub const RECORD_OID: u32 = 2249;
pub const RECORD_ARRAY_OID: u32 = 2287;

/// The type reported to a client, and the layout of its binary form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireType {
    pub oid: u32,
    pub layout: WireLayout,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WireLayout {
    Sql(SqlType),
    /// A type of the catalogs, but none of their arrays.
    Catalog(CatalogType),
    Array(Box<WireType>),
    Record(Vec<WireType>),
}
