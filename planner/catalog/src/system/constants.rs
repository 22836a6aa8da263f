//! Names and OIDs that several catalogs mention.

pub const EXTENSION: &str = "timescaledb";
pub(super) const EXTENSION_OID: u32 = 15_803;
/// TimescaleDB's last release with distributed hypertables, whose functions and views we provide.
pub(super) const EXTENSION_VERSION: &str = "2.13.1";
pub(super) const EXTENSION_ABOUT: &str = "Enables scalable inserts and complex queries for time-series data";

/// OIDs of catalogs. Together with an object's own OID they identify the object.
pub(super) const PG_CLASS: u32 = 1259;
pub(super) const PG_EXTENSION: u32 = 3079;
pub(super) const PG_NAMESPACE: u32 = 2615;

pub(super) const PG_CATALOG_OID: u32 = 11;
