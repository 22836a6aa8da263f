//! PostgreSQL's aggregates.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod averages;
pub mod decimal_sums;
mod frame_queue;
pub mod deviations;
mod pairs;
pub(crate) mod numeric_sums;
pub(crate) mod distinct_sums;
mod interval_extremes;
pub(crate) mod extremes;
mod float_sums;
pub(crate) mod gathered;
pub(crate) mod interval_sums;
mod frame_blocks;
pub mod moving;
pub mod ordered_sets;
pub(crate) mod wide_sums;
pub(crate) mod sums;
pub mod framed;
mod bit_strings;

use std::sync::Arc;

use datafusion::logical_expr::AggregateUDF;

/// The aggregates without `WITHIN GROUP`. [`ordered_sets`] has the others.
pub fn functions() -> Vec<Arc<AggregateUDF>> {
    let mut functions = vec![
        Arc::new(AggregateUDF::from(extremes::MaxAggregate::default())),
        Arc::new(AggregateUDF::from(extremes::MinAggregate::default())),
        Arc::new(AggregateUDF::from(sums::SumAggregate::default())),
        Arc::new(AggregateUDF::from(sums::AvgAggregate::default())),
        Arc::new(AggregateUDF::from(gathered::ArrayAgg::default())),
    ];
    functions.extend(decimal_sums::functions());
    functions.extend(deviations::functions());
    functions.extend(pairs::functions());
    functions.extend(bit_strings::functions());
    functions
}
