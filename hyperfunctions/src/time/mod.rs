//! Functions of dates, times and intervals, and buckets of time.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod bucket;
pub(crate) mod ages;
pub(crate) mod bucket_range;
mod borders;
pub(crate) mod dates;
mod units;
pub mod parts;
pub(crate) mod make;
pub mod modifiers;
pub(crate) mod overlaps;
pub(crate) mod time_bucket;
pub mod gaps;
pub mod times;
pub(crate) mod truncate;
pub(crate) mod grid;
pub mod steps;
mod uuids;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    [
        ages::functions(),
        dates::functions(),
        parts::functions(),
        make::functions(),
        modifiers::functions(),
        overlaps::functions(),
        gaps::functions(),
        times::functions(),
        truncate::functions(),
        uuids::functions(),
        vec![Arc::new(ScalarUDF::from(time_bucket::TimeBucket::default()))],
    ]
    .concat()
}
