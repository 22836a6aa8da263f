//! Functions of arrays.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod arrays;
pub(crate) mod array_parts;
pub mod bounded;
mod filling;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [array_parts::functions(), arrays::functions(), bounded::functions(), filling::functions()].concat()
}
