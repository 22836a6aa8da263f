//! SQL functions as a DataFusion library, independent of the cluster. Gateways and shards both evaluate them and must
//! get the same results. This crate has the time-series functions, under their TimescaleDB names. It registers them
//! together with PostgreSQL's functions of `meridian-builtins`.
//!
//! Modules in order; each uses only those above it.

mod time;
mod aggregate;
pub mod toolkit;
pub mod rows;

pub use aggregate::ends::extreme_by_key;
pub use meridian_builtins::aggregate::decimal_sums::SUMMED_DIGITS_MAX;
pub use meridian_builtins::aggregate::framed::FramedAggregate;
pub use meridian_builtins::aggregate::moving::over_moving_frame;
pub use meridian_builtins::aggregate::running::RunningAggregate;
pub use meridian_builtins::array::bounded;
pub use meridian_builtins::formatting::finest_unit_of_template;
pub use meridian_builtins::number::{arithmetic, decimals, numerics};
pub use meridian_builtins::text::quoting::quote_identifier;
pub use meridian_builtins::text::regexp::{crate_pattern, letters_prefix};
pub use meridian_builtins::text::texts;
pub use meridian_builtins::time::intervals::{add_interval, add_interval_in};
pub use meridian_builtins::time::{modifiers, parts, times};
pub use meridian_builtins::{failures, is_total, properties, string_budget};
pub use time::bucket_range::BucketRange;
pub use time::grid::BucketGrid;
pub use time::{gaps, steps};

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use datafusion::logical_expr::{AggregateUDF, ScalarUDF};
use meridian_builtins::{array, formatting, json, nulls, number, packed, text};

/// All scalar functions. Some replace DataFusion's function of the same name.
#[must_use]
pub fn scalar_functions() -> Vec<Arc<ScalarUDF>> {
    [
        number::functions(),
        time::functions(),
        text::functions(),
        array::functions(),
        formatting::functions(),
        json::functions(),
        packed::functions(),
        nulls::functions(),
        toolkit::functions(),
        rows::functions(),
    ]
    .concat()
}

/// All aggregates. Many replace DataFusion's aggregate of the same name.
#[must_use]
pub fn aggregate_functions() -> Vec<Arc<AggregateUDF>> {
    [aggregate::functions(), toolkit::aggregates()].concat()
}

/// The scalar function with this name.
#[must_use]
pub fn scalar_function(name: &str) -> Option<Arc<ScalarUDF>> {
    static BY_NAME: LazyLock<HashMap<String, Arc<ScalarUDF>>> = LazyLock::new(|| {
        scalar_functions().into_iter().map(|function| (function.name().to_owned(), function)).collect()
    });
    BY_NAME.get(name).map(Arc::clone)
}
