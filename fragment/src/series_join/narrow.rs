//! The outer rows of a join of series are read first. If they are few, the inner scan gets their keys and times as a
//! condition, and skips all other series and row groups. If they are many, it gets the times that their filter allows.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, RecordBatch};
use arrow::compute::{concat, sort_to_indices};
use arrow::datatypes::Schema;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, in_list, lit};
use datafusion::physical_expr::{PhysicalExpr, conjunction_opt};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::{ChildrenPropertiesMode, ExecutionPlan, ReplaceChildrenOptions};

use super::condition::{PartnerChoice, SeriesCondition, TimeEdge};
use super::sides::OuterRows;
use crate::bound::{ScanBound, bounds_of};
use crate::scan_strategy::{SeriesOrder, is_exact};
use crate::trace::{derived, trace, with_leaf};

type Plan = Arc<dyn ExecutionPlan>;
type Expression = Arc<dyn PhysicalExpr>;

/// Gives the scan of an inner side another fragment, with the same columns and order. `None` if there is no such scan,
/// or no other fragment.
pub type NarrowFn = fn(&Plan, FragmentRewrite<'_>) -> Result<Option<Plan>>;
/// Gets a scan's fragment, and the order of its table's segments if the scan may use strategies.
pub type FragmentRewrite<'a> = &'a dyn Fn(&Plan, Option<&SeriesOrder>) -> Result<Option<Plan>>;

/// Most keys that a condition lists. Each row group's directory of series is tested against the list.
const KEYS_MAX: usize = 1024;

/// A condition that all partners of the outer rows satisfy.
pub(super) fn condition_of(
    on: &SeriesCondition,
    outer: &VecDeque<OuterRows>,
    inner: &Schema,
) -> Result<Option<Expression>> {
    let mut terms = Vec::new();
    for (place, (_, key)) in on.keys.iter().enumerate().filter(|(_, (_, key))| key.is::<Column>()) {
        let values: Vec<_> = outer.iter().map(|rows| rows.runs.values[place].as_ref()).collect();
        terms.extend(terms_of_key(key, &concat(&values)?, inner)?);
    }
    if let Some(time) = on.time.as_ref().filter(|time| time.is::<Column>()) {
        let ranges = outer.iter().flat_map(|rows| rows.from.iter().zip(&rows.to)).filter(|(from, to)| from <= to);
        let (from, to) = ranges.fold((i64::MAX, i64::MIN), |all, (from, to)| (all.0.min(*from), all.1.max(*to)));
        for (edge, op, value) in [(&on.from, Operator::GtEq, from), (&on.to, Operator::LtEq, to)] {
            // An edge beyond the range of the type gives no bound.
            if let (Some(_), Ok(value)) = (edge, ScalarValue::Int64(Some(value)).cast_to(&time.data_type(inner)?)) {
                terms.push(compared(time, op, value));
            }
        }
    }
    Ok(conjunction_opt(terms))
}

/// A condition that the partners of all rows of `outer` satisfy, known from its filters alone.
pub(super) fn condition_of_filters(on: &SeriesCondition, outer: &Plan) -> Option<Expression> {
    let time = on.time.as_ref().filter(|time| time.is::<Column>())?;
    let (outer, bounds) = filter_bounds(outer)?;
    let mut terms = Vec::new();
    for ScanBound { column, min, max } in &bounds {
        for (edge, op, end) in [(&on.from, Operator::GtEq, min), (&on.to, Operator::LtEq, max)] {
            let value = edge.as_ref().zip(end.as_ref()).and_then(|(edge, end)| edge_at(edge, outer, *column, end));
            terms.extend(value.map(|value| compared(time, op, value)));
        }
    }
    conjunction_opt(terms)
}

/// For an as-of join: the least upper edge of the outer rows, or for earliest partners their greatest lower edge.
pub(super) fn border_of(on: &SeriesCondition, outer: &VecDeque<OuterRows>, inner: &Schema) -> Option<ScalarValue> {
    let ranges = outer.iter().flat_map(|rows| rows.from.iter().zip(&rows.to)).filter(|(from, to)| from <= to);
    let border = match on.partners {
        PartnerChoice::All => return None,
        PartnerChoice::Latest => ranges.map(|(_, to)| *to).min()?,
        PartnerChoice::Earliest => ranges.map(|(from, _)| *from).max()?,
    };
    ScalarValue::Int64(Some(border)).cast_to(&on.time.as_ref()?.data_type(inner).ok()?).ok()
}

/// The same, known from the filters of `outer` alone.
pub(super) fn border_of_filters(on: &SeriesCondition, outer: &Plan) -> Option<ScalarValue> {
    let (outer, bounds) = filter_bounds(outer)?;
    bounds.iter().find_map(|bound| match on.partners {
        PartnerChoice::All => None,
        PartnerChoice::Latest => edge_at(on.to.as_ref()?, outer, bound.column, bound.min.as_ref()?),
        PartnerChoice::Earliest => edge_at(on.from.as_ref()?, outer, bound.column, bound.max.as_ref()?),
    })
}

/// The scan below the sorts of `outer`, and the bounds of its filters.
fn filter_bounds(outer: &Plan) -> Option<(&Plan, Vec<ScanBound>)> {
    if let Some(input) = sorted_input(outer) {
        return filter_bounds(input);
    }
    let predicates = trace(outer)?.predicates;
    let bounds = predicates.iter().flat_map(|(predicate, columns)| bounds_of(predicate, &positions_of(columns)));
    Some((outer, bounds.collect()))
}

/// The edge of a row that has `value` in this column of the table. `None` unless the edge depends on that column alone,
/// and never falls as it rises.
fn edge_at(edge: &TimeEdge, outer: &Plan, column: usize, value: &ScalarValue) -> Option<ScalarValue> {
    let edge = derived(&edge.time, outer).filter(|edge| edge.column == column && edge.has_only_steps)?;
    edge.steps.filter(|steps| steps.is_exact() && *steps.column_type() == value.data_type())?;
    let row = RecordBatch::try_from_iter([("time", value.to_array().ok()?)]).ok()?;
    // No row need have this value, so an overflow is no error.
    let times = edge.expr.evaluate(&row).and_then(|times| times.into_array(1)).ok()?;
    ScalarValue::try_from_array(&times, 0).ok().filter(|time| !time.is_null())
}

fn positions_of(columns: &[Option<usize>]) -> Vec<usize> {
    columns.iter().map(|column| column.unwrap_or(usize::MAX)).collect()
}

/// The input of an operator that only sorts or paces all its rows.
fn sorted_input(plan: &Plan) -> Option<&Plan> {
    match (&plan.children()[..], plan.name(), plan.fetch()) {
        ([input], "SortExec" | "Paced", None) => Some(*input),
        _ => None,
    }
}

fn terms_of_key(key: &Expression, values: &ArrayRef, inner: &Schema) -> Result<Vec<Expression>> {
    let count = values.len() - values.null_count();
    if count == 0 || !is_exact(values.data_type()) {
        return Ok(Vec::new());
    }
    // NULLs sort first.
    let order = sort_to_indices(values, None, None)?;
    let value = |place: usize| ScalarValue::try_from_array(values, order.value(values.null_count() + place) as usize);
    let mut terms = vec![compared(key, Operator::GtEq, value(0)?), compared(key, Operator::LtEq, value(count - 1)?)];
    if (2..=KEYS_MAX).contains(&count) {
        let listed = (0..count).map(|place| value(place).map(lit)).collect::<Result<_>>()?;
        terms.push(in_list(Arc::clone(key), listed, &false, inner)?);
    }
    Ok(terms)
}

fn compared(column: &Expression, op: Operator, value: ScalarValue) -> Expression {
    Arc::new(BinaryExpr::new(Arc::clone(column), op, lit(value)))
}

/// A part of a fragment with the bounds of `condition` in its leaf, and the same with the condition as a filter. `None`
/// if the part does more than to select and to sort rows.
pub(super) fn with_condition(plan: &Plan, condition: &Expression) -> Result<Option<(Plan, Plan)>> {
    if let Some(trace) = trace(plan) {
        let positions = positions_of(&trace.columns);
        let bounds = bounds_of(condition, &positions).into_iter().filter(|bound| trace.leaf.fits(bound)).collect();
        let bounded = with_leaf(plan, trace.leaf.with_bounds(bounds)?)?;
        let filtered = Arc::new(FilterExec::try_new(Arc::clone(condition), Arc::clone(&bounded))?);
        return Ok(Some((bounded, filtered)));
    }
    let Some(input) = sorted_input(plan) else { return Ok(None) };
    let Some((bounded, filtered)) = with_condition(input, condition)? else { return Ok(None) };
    let over = |input| {
        Arc::clone(plan).replace_children(vec![input], ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))
    };
    Ok(Some((over(bounded)?, over(filtered)?)))
}
