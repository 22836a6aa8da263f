//! Execution of plans: tables as DataFusion sees them, scans that run as fragments on data nodes, the rule that moves
//! operators into fragments, EXPLAIN, and streams that can be cancelled.
//!
//! Modules in order; each uses those above it. `catalog` is part of a circle: a statement's catalog hands out tables
//! (`information`, `chunk_rows`) and functions (`upkeep`) that in turn read the catalog.

pub(crate) mod prune;
pub(crate) mod source;

pub(crate) mod remote_scan;
pub(crate) mod table;

pub(crate) mod origins;

pub(crate) mod access;
pub(crate) mod catalog;
pub(crate) mod catalog_functions;
mod chunk_rows;
pub(crate) mod information;
pub(crate) mod relation;
mod sequence_functions;
pub(crate) mod system;
pub(crate) mod upkeep;
mod virtual_table;

mod aggregates;
pub(crate) mod gap_fill;

pub(crate) mod rules;

pub(crate) mod look_up;

mod filled;
pub(crate) mod open_scan;

pub(crate) mod fill;

pub(crate) mod explain;
pub(crate) mod heavy;
pub(crate) mod stream;
pub(crate) mod texts;

#[cfg(test)]
pub(crate) mod tests;
