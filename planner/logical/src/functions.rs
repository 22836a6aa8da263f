//! Functions that only a gateway evaluates: values as text in PostgreSQL's format, and functions about the session.

pub mod session;
pub(crate) mod advisory;
pub mod coalesce;
pub mod convert;
pub(crate) mod or_empty;
pub(crate) mod expand_array;
pub mod plan_parameter;
pub(crate) mod json;
pub(crate) mod like_escape;
pub(crate) mod quantified;
pub(crate) mod record;
pub(crate) mod series;
pub(crate) mod series_list;
pub(crate) mod single;
pub(crate) mod spread;
pub(crate) mod typed;
pub(crate) mod untyped;

use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{Expr, ScalarUDF};
use meridian_hyperfunctions::properties::{Properties, stated_by};

/// Calls a function that both gateways and shards have.
pub(crate) fn called(name: &str, arguments: Vec<Expr>) -> Result<Expr> {
    match meridian_hyperfunctions::scalar_function(name) {
        Some(function) => Ok(function.call(arguments)),
        None => internal_err!("there is no function {name}"),
    }
}

/// Whether a plan that calls this function of a gateway may be cached.
pub fn is_lasting(function: &ScalarUDF) -> bool {
    properties(function).is_some_and(Properties::is_lasting)
}

/// Whether a function returns a value for all arguments.
pub(crate) fn is_total(function: &ScalarUDF) -> bool {
    properties(function).map_or_else(|| meridian_hyperfunctions::is_total(function), Properties::is_total)
}

fn properties(function: &ScalarUDF) -> Option<&dyn Properties> {
    stated_by::<convert::Convert>(function)
        .or_else(|| stated_by::<json::ToJson>(function))
        .or_else(|| stated_by::<quantified::Quantified>(function))
        .or_else(|| stated_by::<meridian_fragment::only_one::OnlyOne>(function))
        .or_else(|| stated_by::<spread::Spread>(function))
        .or_else(|| stated_by::<typed::Typed>(function))
        .or_else(|| stated_by::<untyped::Marked>(function))
}
