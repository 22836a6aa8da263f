//! Functions of arrays. `meridian_types::arrays` describes how an array holds its dimensions.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod arrays;
mod subscripts;
pub(crate) mod order;
pub(crate) mod array_parts;
mod concatenation;
pub mod bounded;
mod filling;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [array_parts::functions(), arrays::functions(), bounded::functions(), filling::functions(), order::functions()]
        .concat()
}
