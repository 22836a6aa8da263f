//! PostgreSQL's built-in functions, aggregates and arithmetic where DataFusion's differ, with PostgreSQL's errors.
//! Each family lists its `functions`, and `meridian-hyperfunctions` registers them together with its own.
//!
//! Modules in order; each uses only those above it.

pub mod failures;
pub mod string_budget;
pub mod properties;
mod distinct_strings;
pub mod form;

pub mod number;
pub mod time;
pub mod text;
pub mod array;
pub mod formatting;
pub mod json;
pub mod packed;
pub mod nulls;
pub mod aggregate;

use datafusion::logical_expr::ScalarUDF;

use crate::properties::{Properties, stated_by};

/// Whether a function of this crate, of a [`form`] table or of DataFusion returns a value for all arguments.
#[must_use]
pub fn is_total(function: &ScalarUDF) -> bool {
    const OF_DATAFUSION: [&str; 14] = [
        "ascii",
        "bit_length",
        "btrim",
        "char_length",
        "character_length",
        "coalesce",
        "greatest",
        "least",
        "ltrim",
        "nullif",
        "reverse",
        "rtrim",
        "starts_with",
        "strpos",
    ];
    stated_by::<form::OverloadedFunction>(function)
        .or_else(|| stated_by::<array::array_parts::PartFunction>(function))
        .or_else(|| stated_by::<array::arrays::ArrayFunction>(function))
        .or_else(|| stated_by::<text::cases::CaseFunction>(function))
        .or_else(|| stated_by::<text::texts::TextFunction>(function))
        .or_else(|| stated_by::<time::times::TimeFunction>(function))
        .or_else(|| stated_by::<time::make::MakeFunction>(function))
        .or_else(|| stated_by::<text::bytes::ByteFunction>(function))
        .or_else(|| stated_by::<number::arithmetic::CheckedArithmetic>(function))
        .or_else(|| stated_by::<number::decimals::DecimalArithmetic>(function))
        .map_or_else(|| OF_DATAFUSION.contains(&function.name()), Properties::is_total)
}
