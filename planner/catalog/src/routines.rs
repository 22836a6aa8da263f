//! Users' functions, procedures and triggers in a statement's catalog, and their calls in plans. Sessions run them.
//!
//! Modules in order; each uses only those above it.

pub mod datum;
pub mod callee;
pub mod hypertable_arguments;
pub mod lookup;
pub mod function;
mod inlining;
mod owners_calls;
mod aggregate;
