//! Execution of plans: tables as DataFusion sees them, scans that run as fragments on data nodes, the rule that moves
//! operators into fragments, and EXPLAIN.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod operators;
pub(crate) mod prune;
mod gathered;
pub(crate) mod source;

pub(crate) mod remote_scan;
pub(crate) mod table;

pub(crate) mod origins;

pub(crate) mod actor;
pub(crate) mod maintenance;
pub(crate) mod catalog;
pub(crate) mod access;
pub(crate) mod new_objects;
pub(crate) mod continuous;
mod virtual_table;
pub(crate) mod code;
pub(crate) mod relation;
pub(crate) mod catalog_functions;
mod chunk_rows;
mod cluster_views;
pub(crate) mod information;
mod sequence_functions;
pub(crate) mod system;
pub(crate) mod upkeep;
pub(crate) mod providers;

mod aggregates;
pub(crate) mod gap_fill;

pub(crate) mod rules;

pub(crate) mod look_up;
mod shippable;
pub(crate) mod broadcast;
pub(crate) mod rounds;

mod filled;
pub(crate) mod open_scan;

pub(crate) mod fill;

pub(crate) mod explain;
mod windows;
pub(crate) mod heavy;
pub(crate) mod texts;

#[cfg(test)]
pub(crate) mod tests;
