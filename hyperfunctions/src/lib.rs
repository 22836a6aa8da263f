//! SQL functions as a DataFusion library, independent of the cluster. Gateways and shards both evaluate them and must
//! get the same results. There are time-series functions under their TimescaleDB names, and PostgreSQL's functions and
//! arithmetic where DataFusion's differ.
//!
//! Modules in order; each uses only those above it.

pub mod failures;
pub mod string_budget;
pub mod properties;
mod distinct_texts;
mod form;

mod number;
mod time;
mod text;
mod array;
mod formatting;
mod json;
mod packed;
mod nulls;
mod aggregate;
pub mod toolkit;

pub use aggregate::decimal_sums::SUMMED_DIGITS_MAX;
pub use aggregate::moving::over_moving_frame;
pub use array::bounded;
pub use number::{arithmetic, decimals, numerics};
pub use text::expressions::crate_pattern;
pub use text::quoting::quote_identifier;
pub use text::texts;
pub use time::bucket::{add_interval, add_interval_in};
pub use time::bucket_range::BucketRange;
pub use time::grid::BucketGrid;
pub use time::{gaps, modifiers, parts, steps, times};

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use datafusion::logical_expr::{AggregateUDF, ScalarUDF};

use crate::properties::{Properties, stated_by};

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

/// Whether a function of this crate or of DataFusion returns a value for all arguments.
#[must_use]
pub fn is_total(function: &ScalarUDF) -> bool {
    const OF_DATAFUSION: [&str; 16] = [
        "ascii",
        "bit_length",
        "btrim",
        "char_length",
        "character_length",
        "coalesce",
        "greatest",
        "least",
        "lower",
        "ltrim",
        "nullif",
        "reverse",
        "rtrim",
        "starts_with",
        "strpos",
        "upper",
    ];
    stated_by::<form::Function>(function)
        .or_else(|| stated_by::<array::array_parts::PartFunction>(function))
        .or_else(|| stated_by::<array::arrays::ArrayFunction>(function))
        .or_else(|| stated_by::<text::texts::TextFunction>(function))
        .or_else(|| stated_by::<time::times::TimeFunction>(function))
        .or_else(|| stated_by::<time::make::Make>(function))
        .or_else(|| stated_by::<text::bytes::ByteFunction>(function))
        .or_else(|| stated_by::<number::arithmetic::Arithmetic>(function))
        .or_else(|| stated_by::<number::decimals::DecimalArithmetic>(function))
        .map_or_else(|| OF_DATAFUSION.contains(&function.name()), Properties::is_total)
}
