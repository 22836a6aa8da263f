//! Long lists of ranges of one column, as in `time >= a AND time < b OR time >= c AND time < d OR ...`. No rule of the
//! optimizer gains anything from their terms, so `long_lists` hides them like the values of an IN list.

use std::sync::Arc;

use arrow::datatypes::Schema;
use datafusion::common::{Column, DFSchema, Result, ScalarValue};
use datafusion::execution::SessionState;
use datafusion::logical_expr::utils::{split_binary, split_conjunction};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator, binary_expr};
use datafusion::physical_expr::expressions::{binary, lit};
use datafusion::physical_expr::{PhysicalExpr, conjunction};
use meridian_fragment::is_series_time;

use super::long_chains::joined;
use crate::functions::simplified;

/// Most ranges that the optimizer sees. Each costs it a fifth of a millisecond.
const SHOWN_RANGES_MAX: usize = 8;

/// The comparisons that a value within one range passes.
type RangeEnds = Vec<(Operator, ScalarValue)>;

#[derive(Debug)]
pub(super) struct RangeList(Vec<RangeEnds>);

impl RangeList {
    /// The column and the ranges of a condition on the rows of `input`; `None` unless it is a long list of ranges.
    pub(super) fn find(condition: &Expr, input: &LogicalPlan, base: &SessionState) -> Option<(Column, Self)> {
        let alternatives = split_binary(condition, Operator::Or);
        if alternatives.len() <= SHOWN_RANGES_MAX {
            return None;
        }

        let (column, ..) = as_comparison(split_conjunction(alternatives[0])[0])?;
        let column_type = input.schema().qualified_field_from_column(column).ok()?.1.data_type();
        if !is_series_time(column_type) || !is_stored(column, input) {
            return None;
        }

        let mut ranges = Vec::with_capacity(alternatives.len());
        for alternative in alternatives {
            let mut ends = RangeEnds::new();
            for term in split_conjunction(alternative) {
                let (compared, operator, end) = as_comparison(term)?;
                let end = fold(end, base)?;
                if compared != column || end.is_null() || end.data_type() != *column_type {
                    return None;
                }
                ends.push((operator, end));
            }
            ranges.push(ends);
        }
        Some((column.clone(), Self(ranges)))
    }

    pub(super) fn to_logical(&self, value: &Expr) -> Expr {
        let compare = |(operator, end): &(Operator, ScalarValue)| {
            binary_expr(value.clone(), *operator, Expr::Literal(end.clone(), None))
        };
        let ranges = self.0.iter().map(|ends| joined(ends.iter().map(compare).collect(), Operator::And));
        joined(ranges.collect(), Operator::Or)
    }

    pub(super) fn to_physical(&self, value: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Result<Arc<dyn PhysicalExpr>> {
        join_ranges(&self.0, value, schema)
    }
}

/// A balanced tree, since DataFusion derives the types of both sides at each level.
fn join_ranges(ranges: &[RangeEnds], value: &Arc<dyn PhysicalExpr>, schema: &Schema) -> Result<Arc<dyn PhysicalExpr>> {
    assert!(!ranges.is_empty(), "a list has ranges");
    if let [ends] = ranges {
        let terms = ends.iter().map(|(operator, end)| binary(Arc::clone(value), *operator, lit(end.clone()), schema));
        return Ok(conjunction(terms.collect::<Result<Vec<_>>>()?));
    }

    let (first, second) = ranges.split_at(ranges.len() / 2);
    binary(join_ranges(first, value, schema)?, Operator::Or, join_ranges(second, value, schema)?, schema)
}

fn as_comparison(term: &Expr) -> Option<(&Column, Operator, &Expr)> {
    use Operator::{Gt, GtEq, Lt, LtEq};
    let Expr::BinaryExpr(BinaryExpr { left, op: operator @ (Lt | LtEq | Gt | GtEq), right }) = term else {
        return None;
    };
    Some((left.try_as_col()?, *operator, right.as_ref()))
}

/// The value of a literal, or of a conversion of literals.
fn fold(constant: &Expr, base: &SessionState) -> Option<ScalarValue> {
    let is_conversion = match constant {
        Expr::Literal(value, _) => return Some(value.clone()),
        Expr::Cast(cast) => cast.expr.as_literal().is_some(),
        Expr::ScalarFunction(call) => call.args.iter().all(|argument| argument.as_literal().is_some()),
        _ => false,
    };
    if !is_conversion {
        return None;
    }

    let folded = simplified(base, constant.clone(), &Arc::new(DFSchema::empty())).ok()?;
    folded.as_literal().cloned()
}

/// Whether a column comes unchanged from a table. Comparisons of other columns may be rewritten so that they prune.
fn is_stored(column: &Column, plan: &LogicalPlan) -> bool {
    let Some(position) = plan.schema().maybe_index_of_column(column) else { return false };
    match plan {
        LogicalPlan::TableScan(_) => true,
        LogicalPlan::Filter(filter) => is_stored(column, &filter.input),
        LogicalPlan::SubqueryAlias(alias) => {
            is_stored(&Column::from(alias.input.schema().qualified_field(position)), &alias.input)
        }
        LogicalPlan::Projection(list) => {
            let item = match &list.expr[position] {
                Expr::Alias(alias) => alias.expr.as_ref(),
                item => item,
            };
            item.try_as_col().is_some_and(|source| is_stored(source, &list.input))
        }
        _ => false,
    }
}
