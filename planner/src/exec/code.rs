//! Users' functions, procedures and triggers in a statement's catalog, and their calls in plans. Sessions run them.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod datum;
pub(crate) mod callee;
pub(crate) mod lookup;
pub(crate) mod function;
