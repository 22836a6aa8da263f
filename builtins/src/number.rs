//! Functions and arithmetic of integers, floats and numerics.
//!
//! Modules in order; each uses only those above it.

pub mod arithmetic;
mod numeric_column;
pub mod numerics;
pub mod decimals;
mod approximations;
mod short_logarithms;
mod powers;
pub(crate) mod mathematics;
pub(crate) mod numbers;
pub(crate) mod rounding;
mod scales;
pub(crate) mod sizes;
mod variances;
pub mod width_bucket;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [
        arithmetic::functions(),
        numerics::functions(),
        decimals::functions(),
        mathematics::functions(),
        numbers::functions(),
        rounding::functions(),
        scales::functions(),
        sizes::functions(),
        variances::functions(),
        width_bucket::functions(),
    ]
    .concat()
}
