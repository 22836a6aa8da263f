//! Generic plans: physical plans with plan parameters where a statement has its values. A [`template::PlanTemplate`] is
//! made once from a statement, and is then bound to the values, the snapshot and the chunks of each statement.
//!
//! Modules in order; each uses only those above it.

mod bound_expressions;
mod constant_calls;
pub mod clocks;
pub mod generic_rows;
pub mod lookups;
pub mod generic_scan;
pub mod generic_catalog;
mod point_plan;
mod point_join;
mod bind;
pub mod template;
pub mod key;
