//! TimescaleDB's functions and views that a gateway answers from the catalog and the data nodes.
//!
//! Modules in order; each uses only those above it.

mod chunk_rows;
pub mod catalog_functions;
mod backup_views;
mod load_views;
mod watermarks;
pub(crate) mod cluster_views;
mod settings_views;
pub(crate) mod catalog_tables;
pub(crate) mod information;
