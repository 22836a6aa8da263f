//! From a query's tree to a logical plan. The binder gives the query its meaning, `lower` builds DataFusion's plan for
//! it, `rules` change the plan, and `plan` runs them in order. Tables come in through a trait, so this crate knows no
//! catalog and no data node.
//!
//! Modules in order; each uses only those above it.

pub mod parameters;
pub mod functions;
mod expansion;
mod wide_schemas;
mod gap_filling;
pub mod serial;
mod rules;
pub mod state;
pub mod session_values;
pub mod generic_plan;
mod generic_values;
pub mod physical;
mod passes;
pub mod spool;
pub mod subplan;
pub mod relations;
mod lower;
pub mod names;
pub mod plan;
pub mod variants;
mod single_values;
mod writes;
mod routines;
pub mod assigned;
pub mod stored;
pub mod row_expressions;
pub mod checks;
pub mod bucketed;
