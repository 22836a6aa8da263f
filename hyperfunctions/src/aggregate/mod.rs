//! PostgreSQL's aggregates, and `first`, `last` and `histogram`.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod averages;
pub(crate) mod decimal_sums;
pub(crate) mod deviations;
pub(crate) mod numeric_sums;
pub(crate) mod distinct_sums;
pub(crate) mod ends;
mod interval_extremes;
pub(crate) mod extremes;
mod float_sums;
pub(crate) mod gathered;
pub(crate) mod histogram;
pub(crate) mod interval_sums;
pub(crate) mod moving;
pub(crate) mod ordered_sets;
pub(crate) mod wide_sums;
pub(crate) mod sums;

use std::sync::Arc;

use datafusion::logical_expr::AggregateUDF;

pub(crate) fn functions() -> Vec<Arc<AggregateUDF>> {
    let mut functions = vec![
        Arc::new(AggregateUDF::from(ends::EndValue::first())),
        Arc::new(AggregateUDF::from(ends::EndValue::last())),
        Arc::new(AggregateUDF::from(extremes::Max::default())),
        Arc::new(AggregateUDF::from(extremes::Min::default())),
        Arc::new(AggregateUDF::from(sums::Sum::default())),
        Arc::new(AggregateUDF::from(sums::Avg::default())),
        Arc::new(AggregateUDF::from(gathered::ArrayAgg::default())),
    ];
    functions.extend(decimal_sums::functions());
    functions.extend(deviations::functions());
    functions.extend(histogram::functions());
    functions.extend(ordered_sets::functions());
    functions
}
