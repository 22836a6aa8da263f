//! The functions of TimescaleDB's toolkit. An aggregate makes a summary, `rollup` joins summaries, and accessors read
//! them: `rate(counter_agg(time, value))`. A summary is held as bytes, so tables and continuous aggregates can
//! store it.
//!
//! Modules in order; each uses only those above it.

mod points;
mod point_bytes;
mod statistics;
mod counters;
mod candle;
mod hyperloglog;
mod sketch;
mod tdigest;
mod states;
mod state_rows;
mod heartbeats;
mod extremes;
mod frequencies;
mod smoothing;
mod summary;
mod reading;
mod accessors;
mod edges;
mod timelines;
mod liveness;
mod rankings;
mod batch;
mod makers;
mod accumulators;
mod aggregates;

use std::sync::Arc;

pub use accessors::{STATS_STDDEV, STATS_SUM, STATS_VARIANCE};
pub(crate) use aggregates::aggregates;
use datafusion::logical_expr::ScalarUDF;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    [accessors::functions(), edges::functions(), timelines::functions(), liveness::functions(), rankings::functions()]
        .concat()
}
