//! TimescaleDB's functions and views that a gateway answers from the catalog and the data nodes.

pub mod catalog_functions;
pub(crate) mod chunk_rows;
pub(crate) mod cluster_views;
pub(crate) mod information;
pub(crate) mod maintenance;
