//! Functions and arithmetic of integers, floats and numerics.
//!
//! Modules in order; each uses only those above it.

pub mod arithmetic;
pub mod numerics;
mod powers;
pub(crate) mod mathematics;
pub(crate) mod numbers;
pub(crate) mod rounding;
pub(crate) mod sizes;
pub(crate) mod width_bucket;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    [
        arithmetic::functions(),
        numerics::functions(),
        mathematics::functions(),
        numbers::functions(),
        rounding::functions(),
        sizes::functions(),
        width_bucket::functions(),
    ]
    .concat()
}
