//! The operators and functions of citext lie in the schema `public`. Where the search path lacks it, as in a dump,
//! PostgreSQL would silently take those of texts for a name without its schema.

use crate::registry::{FunctionOverload, TypePattern};
use crate::tree::{BoundExpr, BoundQuery, ExprKind, SublinkKind};
use crate::types::CITEXT;

pub(super) const SCHEMA: &str = "public";

/// Whether a query has an operator or a function of citext.
#[must_use]
pub fn calls_citext(query: &BoundQuery) -> bool {
    let mut has_aggregate = false;
    query.visit(&mut |level| {
        let mut aggregates = level.aggregates.iter().chain(level.windows.iter().map(|window| &window.function));
        has_aggregate |= aggregates.any(|aggregate| is_of_citext(&aggregate.call.function));
    });

    has_aggregate
        || query.any(&mut |part, _| match &part.node {
            ExprKind::Call(call) | ExprKind::Quantified { call, .. } => is_of_citext(&call.function),
            ExprKind::In(all) => are_citexts(all),
            ExprKind::Between { parts, .. } => are_citexts(parts.as_slice()),
            ExprKind::Subquery(SublinkKind::Quantified { values, .. }, _) => are_citexts(values),
            _ => false,
        })
}

/// The schema of a user's routine, or of a function or an operator of citext.
pub(super) fn schema_of(function: &FunctionOverload) -> Option<&str> {
    function.schema.as_deref().or(is_of_citext(function).then_some(SCHEMA))
}

/// The schema of the operators that compare these values.
pub(super) fn schema_of_comparison(operands: &[BoundExpr]) -> Option<&'static str> {
    are_citexts(operands).then_some(SCHEMA)
}

pub(super) fn operator_in(schema: Option<&str>, symbol: &str) -> String {
    schema.map_or_else(|| symbol.to_owned(), |schema| format!("OPERATOR({schema}.{symbol})"))
}

fn is_of_citext(function: &FunctionOverload) -> bool {
    let is_citext = |pattern: &TypePattern| matches!(pattern, TypePattern::Exact(own) if *own == CITEXT);
    function.schema.is_none() && function.parameters.iter().any(|parameter| is_citext(&parameter.value_type))
}

fn are_citexts(operands: &[BoundExpr]) -> bool {
    !operands.is_empty() && operands.iter().all(|operand| operand.value_type == CITEXT)
}
