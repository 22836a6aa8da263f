//! The functions of TimescaleDB's toolkit. An aggregate makes a summary, `rollup` joins summaries, and accessors read
//! them: `rate(counter_agg(time, value))`. A summary is a `bytea`, so tables and continuous aggregates can store it.
//!
//! Modules in order; each uses only those above it.

mod points;
mod courses;
mod candle;
mod distinct;
mod sketch;
mod summary;
mod aggregates;
mod accessors;

pub(crate) use accessors::functions;
pub use accessors::{STATS_STDDEV, STATS_SUM, STATS_VARIANCE};
pub(crate) use aggregates::aggregates;
