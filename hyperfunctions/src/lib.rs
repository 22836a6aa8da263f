//! SQL functions as a DataFusion library, independent of the cluster. Gateways and shards both evaluate them and must
//! get the same results. There are time-series functions under their TimescaleDB names, and PostgreSQL's functions and
//! arithmetic where DataFusion's differ.
//!
//! Modules in order; each uses only those above it.

pub mod failures;
pub mod made;
pub mod zone;

mod form;

pub mod arithmetic;

pub mod numerics;

mod numeric_sums;

mod ages;
mod array_parts;
mod arrays;
mod averages;
pub mod bounded;
mod bucket;
mod bucket_range;
mod byte_parts;
mod bytes;
mod dates;
mod deviations;
mod distinct_sums;
mod ends;
mod extremes;
mod formatting;
pub mod gaps;
mod gathered;
mod histogram;
mod interval_sums;
mod json;
mod make;
mod matches;
mod mathematics;
mod md5;
pub mod modifiers;
mod nulls;
mod numbers;
mod ordered_sets;
mod overlaps;
pub mod parts;
mod patterns;
mod points;
mod quoting;
mod rounding;
mod sizes;
mod sketches;
mod statistics;
mod strings;
mod substrings;
pub mod summaries;
mod sums;
mod templates;
pub mod texts;
mod time_bucket;
pub mod times;
mod truncate;
mod wide_sums;
mod width_bucket;

pub use bucket::add_interval;
pub use bucket_range::BucketRange;
pub use form::{array_places, json_places};

use std::collections::HashMap;
use std::sync::{Arc, LazyLock};

use datafusion::logical_expr::{AggregateUDF, ScalarUDF};

pub use quoting::quote_identifier;

/// All scalar functions. Some replace DataFusion's function of the same name.
#[must_use]
pub fn scalar_functions() -> Vec<Arc<ScalarUDF>> {
    let mut functions = vec![Arc::new(ScalarUDF::from(time_bucket::TimeBucket::default()))];
    functions.extend(ages::functions());
    functions.extend(arithmetic::functions());
    functions.extend(array_parts::functions());
    functions.extend(arrays::functions());
    functions.extend(bounded::functions());
    functions.extend(byte_parts::functions());
    functions.extend(bytes::functions());
    functions.extend(dates::functions());
    functions.extend(formatting::functions());
    functions.extend(gaps::functions());
    functions.extend(json::functions());
    functions.extend(make::functions());
    functions.extend(matches::functions());
    functions.extend(mathematics::functions());
    functions.extend(modifiers::functions());
    functions.extend(nulls::functions());
    functions.extend(numbers::functions());
    functions.extend(numerics::functions());
    functions.extend(overlaps::functions());
    functions.extend(parts::functions());
    functions.extend(patterns::functions());
    functions.extend(quoting::functions());
    functions.extend(rounding::functions());
    functions.extend(sizes::functions());
    functions.extend(sketches::functions());
    functions.extend(strings::functions());
    functions.extend(substrings::functions());
    functions.extend(summaries::functions());
    functions.extend(templates::functions());
    functions.extend(texts::functions());
    functions.extend(times::functions());
    functions.extend(truncate::functions());
    functions.extend(width_bucket::functions());
    functions
}

/// The scalar function with this name.
#[must_use]
pub fn scalar_function(name: &str) -> Option<Arc<ScalarUDF>> {
    static BY_NAME: LazyLock<HashMap<String, Arc<ScalarUDF>>> = LazyLock::new(|| {
        scalar_functions().into_iter().map(|function| (function.name().to_owned(), function)).collect()
    });
    BY_NAME.get(name).map(Arc::clone)
}

/// All aggregates. Most of them replace DataFusion's aggregate of the same name.
#[must_use]
pub fn aggregate_functions() -> Vec<Arc<AggregateUDF>> {
    let mut functions = vec![
        Arc::new(AggregateUDF::from(ends::EndValue::first())),
        Arc::new(AggregateUDF::from(ends::EndValue::last())),
        Arc::new(AggregateUDF::from(extremes::Max::default())),
        Arc::new(AggregateUDF::from(extremes::Min::default())),
        Arc::new(AggregateUDF::from(sums::Sum::default())),
        Arc::new(AggregateUDF::from(sums::Avg::default())),
        Arc::new(AggregateUDF::from(gathered::ArrayAgg::default())),
    ];
    functions.extend(deviations::functions());
    functions.extend(histogram::functions());
    functions.extend(ordered_sets::functions());
    functions.extend(points::functions());
    functions.extend(sketches::aggregates());
    functions.extend(statistics::functions());
    functions
}
