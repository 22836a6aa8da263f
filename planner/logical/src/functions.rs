//! Functions that only a gateway evaluates: values as text in PostgreSQL's format, and functions about the session.

pub(crate) mod machine_clock;
pub mod session;
mod abbreviations;
pub(crate) mod advisory;
pub(crate) mod closure;
pub mod convert;
pub(crate) mod distinct_by;
pub(crate) mod domains;
pub(crate) mod enums;
pub(crate) mod fold;
pub(crate) mod frame_offsets;
pub(crate) mod frames;
pub mod identifiers;
pub(crate) mod or_empty;
pub mod plan_parameter;
pub mod late_call;
pub(crate) mod json;
mod like_escape;
pub(crate) mod quantified;
pub(crate) mod records;
pub(crate) mod series;
pub(crate) mod series_list;
pub(crate) mod shift;
pub(crate) mod single;
pub(crate) mod spread;
pub(crate) mod tiles;
pub(crate) mod time_bound;
pub(crate) mod typed;

use std::sync::Arc;

use datafusion::common::{DFSchema, Result};
use datafusion::execution::SessionState;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{Expr, ScalarUDF};
use datafusion::optimizer::simplify_expressions::ExprSimplifier;
use meridian_hyperfunctions::properties::{Properties, stated_by};

/// The kernels of this crate that are found by their names, and are the same for all statements.
pub(crate) fn all() -> Vec<Arc<ScalarUDF>> {
    vec![Arc::new(like_escape::like_escape()), Arc::new(abbreviations::at_abbreviation())]
}

/// Simplifies an expression over the columns of `schema`. One without columns and volatile calls becomes a literal.
pub(crate) fn simplified(base: &SessionState, expr: Expr, schema: &Arc<DFSchema>) -> Result<Expr> {
    let context = SimplifyContext::builder()
        .with_config_options(Arc::clone(base.config_options()))
        .with_schema(Arc::clone(schema))
        .build();
    ExprSimplifier::new(context).simplify(expr)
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
    stated_by::<convert::TextConversion>(function)
        .or_else(|| stated_by::<closure::ClosureFunction>(function))
        .or_else(|| stated_by::<domains::CheckDomain>(function))
        .or_else(|| stated_by::<enums::ToEnum>(function))
        .or_else(|| stated_by::<json::ToJson>(function))
        .or_else(|| stated_by::<quantified::QuantifiedComparison>(function))
        .or_else(|| stated_by::<meridian_fragment::only_one::ScalarSubqueryValue>(function))
        .or_else(|| stated_by::<spread::SpreadConstant>(function))
        .or_else(|| stated_by::<time_bound::TimeBound>(function))
        .or_else(|| stated_by::<typed::StripMetadata>(function))
        .or_else(|| stated_by::<records::RecordFunction>(function))
}
