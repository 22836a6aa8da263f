//! Functions that only a gateway evaluates: values as text in PostgreSQL's format, and functions about the session.

pub(crate) mod advisory;
pub(crate) mod coalesce;
pub(crate) mod convert;
pub(crate) mod expand_array;
pub(crate) mod hole;
pub(crate) mod json;
pub(crate) mod like_escape;
pub(crate) mod or_empty;
pub(crate) mod quantified;
pub(crate) mod record;
pub(crate) mod series;
pub(crate) mod series_list;
pub(crate) mod session;
pub(crate) mod single;
pub(crate) mod spread;
pub(crate) mod typed;
pub(crate) mod untyped;

use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{Expr, ScalarUDF};

/// Calls a function that both gateways and shards have.
pub(crate) fn called(name: &str, arguments: Vec<Expr>) -> Result<Expr> {
    match meridian_hyperfunctions::scalar_function(name) {
        Some(function) => Ok(function.call(arguments)),
        None => internal_err!("there is no function {name}"),
    }
}

/// Whether a gateway's function is constant: the same arguments give the same result in all statements whose sessions
/// have the same time zone and formats.
pub(crate) fn is_lasting(function: &ScalarUDF) -> bool {
    const NAMES: [&str; 10] = [
        "to_text",
        "to_texts",
        "to_json",
        "from_text",
        "typed",
        "as_jsonb",
        "spread",
        "only_one",
        "compare_any",
        "compare_all",
    ];
    NAMES.contains(&function.name()) && !convert::reads_times(function)
}
