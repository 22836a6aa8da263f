//! Buckets of time, gap filling, and the times of UUIDs.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod bucket;
pub(crate) mod bucket_range;
mod borders;
pub(crate) mod time_bucket;
pub mod gaps;
pub(crate) mod grid;
pub mod steps;
mod uuids;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;
use meridian_builtins::time::{ages, dates, make, modifiers, overlaps, parts, times, truncate};

/// All functions of times, PostgreSQL's included.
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
