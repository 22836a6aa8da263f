//! Reads the condition of a hash join as that of a join of series: keys, and edges for the time of the inner rows.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinSide, JoinType, NullEquality, Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, CaseExpr, Column, Literal};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{PhysicalExpr, split_conjunction};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::joins::utils::{ColumnIndex, JoinFilter, build_join_schema};
use meridian_fragment::{
    PartnerChoice, PartnerCount, SeriesCondition, TimeEdge, TreeWalk, is_series_key, is_series_time,
};

use crate::rules::slot_keys::place;

type Expression = Arc<dyn PhysicalExpr>;

/// The condition with the outer rows on one side of the join; `None` if a join of series cannot have them there. `time`
/// is the inner column that has the time of its hypertable.
pub(super) fn condition_of(
    join: &HashJoinExec,
    outer: JoinSide,
    time: Option<usize>,
) -> Result<Option<SeriesCondition>> {
    let is_left = outer == JoinSide::Left;
    let kind = if is_left { *join.join_type() } else { join.join_type().swap() };
    let is_plain =
        !join.null_aware && join.null_equality() == NullEquality::NullEqualsNothing && join.fetch().is_none();
    if !is_plain || !matches!(kind, JoinType::Inner | JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti) {
        return Ok(None);
    }
    let (left, right) = (join.left().schema(), join.right().schema());
    let (of_outer, of_inner) = if is_left { (&left, &right) } else { (&right, &left) };
    let position =
        |column: &ColumnIndex| if column.side == outer { column.index } else { of_outer.fields().len() + column.index };
    let columns = build_join_schema(&left, &right, join.join_type()).1;
    let all: Vec<usize> = columns.iter().map(position).collect();
    let time = time.filter(|time| is_series_time(of_inner.field(*time).data_type()));
    let mut on = SeriesCondition {
        kind,
        keys: Vec::new(),
        time: None,
        from: None,
        to: None,
        partners: PartnerChoice::All,
        count: PartnerCount::ONE,
        filter: None,
        filter_columns: Vec::new(),
        output: join.projection.as_ref().map_or_else(|| all.clone(), |kept| kept.iter().map(|at| all[*at]).collect()),
    };
    for (left, right) in join.on().iter().cloned() {
        let (outer, inner) = if is_left { (left, right) } else { (right, left) };
        let inner_type = inner.data_type(of_inner)?;
        if inner_type != outer.data_type(of_outer)? || !is_series_key(&inner_type) {
            return Ok(None);
        }
        if time.is_some() && place(&inner) == time && on.from.is_none() {
            let edge = TimeEdge { time: outer, is_included: true };
            (on.from, on.to) = (Some(edge.clone()), Some(edge));
        } else {
            on.keys.push((outer, inner));
        }
    }
    if let Some(filter) = join.filter() {
        let mut is_covered = false;
        if let Some(time) = time
            && on.from.is_none()
        {
            let edges = find_edges(filter, outer, time)?;
            (on.from, on.to) = (edges.from, edges.to);
            is_covered = edges.is_whole_filter;
        }
        if !is_covered {
            on.filter = Some(Arc::clone(filter.expression()));
            on.filter_columns = filter.column_indices().iter().map(position).collect();
        }
    }
    let time = time.filter(|_| on.from.is_some() || on.to.is_some());
    on.time = time.map(|time| Arc::new(Column::new(of_inner.field(time).name(), time)) as Expression);
    Ok(Some(on))
}

/// The edges that the filter of a join sets for an inner column.
#[derive(Default)]
pub(crate) struct FilterEdges {
    pub from: Option<TimeEdge>,
    pub to: Option<TimeEdge>,
    /// Whether the edges say all that the filter says.
    pub is_whole_filter: bool,
}

pub(crate) fn find_edges(filter: &JoinFilter, outer: JoinSide, time: usize) -> Result<FilterEdges> {
    let (sources, mut terms) = (filter.column_indices(), Vec::new());
    add_terms(filter.expression(), &mut terms);
    let is_of_outer =
        |expr: &Expression| collect_columns(expr).iter().all(|column| sources[column.index()].side == outer);
    // An edge is computed for every outer row, so a term such as `width <> 0` could not keep it from failing.
    if terms.iter().any(|term| is_of_outer(term)) || filter.expression().exists(|part| Ok(part.is_volatile_node()))? {
        return Ok(FilterEdges::default());
    }
    let is_time =
        |expr: &Expression| place(expr).is_some_and(|at| sources[at].side != outer && sources[at].index == time);
    let mut found = FilterEdges { is_whole_filter: true, ..FilterEdges::default() };
    for term in terms {
        let compared = term.downcast_ref::<BinaryExpr>().and_then(|binary| match (binary.left(), binary.right()) {
            (time, value) if is_time(time) && is_of_outer(value) => Some((time, *binary.op(), value)),
            (value, time) if is_time(time) && is_of_outer(value) => Some((time, binary.op().swap()?, value)),
            _ => None,
        });
        let (edge, (time, op, value)) = match compared {
            Some(parts @ (_, Operator::Gt | Operator::GtEq, _)) => (&mut found.from, parts),
            Some(parts @ (_, Operator::Lt | Operator::LtEq, _)) => (&mut found.to, parts),
            _ => {
                found.is_whole_filter = false;
                continue;
            }
        };
        if edge.is_some() || time.data_type(filter.schema())? != value.data_type(filter.schema())? {
            found.is_whole_filter = false;
            continue;
        }
        let of_outer_row = Arc::clone(value).transform_up(|part| {
            let Some(column) = part.downcast_ref::<Column>() else { return Ok(Transformed::no(part)) };
            Ok(Transformed::yes(Arc::new(Column::new(column.name(), sources[column.index()].index)) as Expression))
        });
        *edge =
            Some(TimeEdge { time: of_outer_row.data()?, is_included: matches!(op, Operator::GtEq | Operator::LtEq) });
    }
    Ok(found)
}

/// Adds terms that are all true exactly if the condition and the earlier terms are. The planner has put terms that may
/// fail into a CASE, in one of the two forms of `guards.rs`.
pub(crate) fn add_terms<'a>(condition: &'a Expression, terms: &mut Vec<&'a Expression>) {
    for term in split_conjunction(condition) {
        let case = term.downcast_ref::<CaseExpr>();
        match case.map(|case| (case.expr(), case.when_then_expr(), case.else_expr())) {
            Some((None, [(guard, guarded)], _)) if follows(guard, terms) => add_terms(guarded, terms),
            Some((Some(guard), [(no, nothing), (yes, guarded)], Some(unknown)))
                if is(no, Some(false)) && is(nothing, Some(false)) && is(yes, Some(true)) && is_never_true(unknown) =>
            {
                add_terms(guard, terms);
                add_terms(guarded, terms);
            }
            _ => terms.push(term),
        }
    }
}

/// Whether a guard has the form `x IS TRUE`, for an `x` that is true where the terms are.
fn follows(guard: &Expression, terms: &[&Expression]) -> bool {
    let Some(guard) = guard.downcast_ref::<BinaryExpr>() else { return false };
    let mut parts = Vec::new();
    add_terms(guard.left(), &mut parts);
    *guard.op() == Operator::IsNotDistinctFrom
        && is(guard.right(), Some(true))
        && parts.iter().all(|part| terms.contains(part))
}

fn is_never_true(expr: &Expression) -> bool {
    split_conjunction(expr).into_iter().any(|term| is(term, None) || is(term, Some(false)))
}

fn is(expr: &Expression, value: Option<bool>) -> bool {
    expr.downcast_ref::<Literal>().is_some_and(|literal| *literal.value() == ScalarValue::Boolean(value))
}
