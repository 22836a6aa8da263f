//! From a query's tree to a logical plan with PostgreSQL's meaning. `rewrite` changes the tree before DataFusion plans
//! it, `types` and `rules` change the plan, and `plan` runs them in order. Tables come in through a trait, so this
//! crate knows no catalog and no data node.
//!
//! Modules in order; each uses only those above it.

mod expansion;
pub mod parameters;
pub mod set_function;
mod rules;
pub mod types;
pub mod rewrite;
pub mod functions;
pub mod generic_plan;
pub mod gap_filling;
pub mod plan;
pub mod bucketed;
mod set_arguments;
