//! The boundary of a policy or a view with `security_barrier`. A reader's expression sees only the rows that pass it,
//! unless it is leakproof: it has no effects, and fails on no value. Leakproof conditions move into the view, where
//! they prune. DataFusion's rules move no other expression through an operator that they do not know.

use std::collections::{BTreeSet, HashSet};
use std::fmt;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DFSchemaRef, Result, internal_err};
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction, split_conjunction_owned};
use datafusion::logical_expr::{
    Distinct, Expr, ExprSchemable, Extension, Filter, LogicalPlan, Operator, UserDefinedLogicalNodeCore,
};
use meridian_fragment::TreeWalk;
use meridian_planner_binder::deeper;

use super::bare_columns::{implied_range, is_step_of_time};
use super::guards::fails_itself;
use crate::functions::late_call::is_foldable_late_call;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Hash)]
pub(crate) struct SecurityBarrier {
    input: Arc<LogicalPlan>,
    /// Conditions that have moved below, so that the optimizer's next pass does not add an implied one again.
    passed: Vec<Expr>,
    is_policy: bool,
}

impl SecurityBarrier {
    pub(crate) fn above(input: LogicalPlan) -> LogicalPlan {
        Self { input: Arc::new(input), passed: Vec::new(), is_policy: false }.into_plan()
    }

    pub(crate) fn above_policy(input: LogicalPlan) -> LogicalPlan {
        Self { input: Arc::new(input), passed: Vec::new(), is_policy: true }.into_plan()
    }

    pub(crate) fn of(plan: &LogicalPlan) -> Option<&Self> {
        if let LogicalPlan::Extension(extension) = plan { extension.node.as_any().downcast_ref() } else { None }
    }

    fn into_plan(self) -> LogicalPlan {
        LogicalPlan::Extension(Extension { node: Arc::new(self) })
    }

    fn lets_pass(&self, condition: &Expr) -> bool {
        is_leakproof_once_bound(condition, self.input.schema())
            && are_safe_to_inline(&self.input, &condition.column_refs())
    }
}

/// Moves leakproof conditions below a barrier; `None` unless the plan filters a barrier. DataFusion would let any
/// condition without columns pass, and a volatile one could count the hidden rows.
pub(super) fn filter_below_barrier(plan: &LogicalPlan) -> Option<Transformed<LogicalPlan>> {
    let (mut input, mut filters) = (plan, Vec::new());
    while let LogicalPlan::Filter(filter) = input {
        filters.push(&filter.predicate);
        input = &filter.input;
    }
    let barrier = SecurityBarrier::of(input).filter(|_| !filters.is_empty())?;
    let terms = filters.iter().rev().copied().flat_map(split_conjunction).cloned();
    let (mut moving, staying): (Vec<_>, Vec<_>) = terms.partition(|term| barrier.lets_pass(term));
    let ranges = staying.iter().filter_map(|term| implied_range(term, input.schema()));
    let is_new = |range: &Expr| !barrier.passed.contains(range) && barrier.lets_pass(range);
    moving.extend(ranges.flat_map(split_conjunction_owned).filter(is_new));
    if moving.is_empty() && filters.len() == 1 {
        return Some(Transformed::no(plan.clone()));
    }
    let passed = [barrier.passed.as_slice(), &moving].concat();
    let input = Arc::new(filtered(LogicalPlan::clone(&barrier.input), moving));
    Some(Transformed::yes(filtered(SecurityBarrier { input, passed, ..*barrier }.into_plan(), staying)))
}

/// Removes each barrier of a policy that holds nothing back from a filtered scan. The plan is then that of the written
/// condition, with all its fast paths. `is_exposed`: a condition above might leak.
pub(crate) fn without_idle_barriers(plan: LogicalPlan, is_exposed: bool) -> Result<Transformed<LogicalPlan>> {
    if let Some(barrier) = SecurityBarrier::of(&plan)
        .filter(|barrier| barrier.is_policy && !is_exposed && is_filtered_scan(&barrier.input))
    {
        return Ok(Transformed::yes(LogicalPlan::clone(&barrier.input)));
    }
    let is_exposed = is_exposed
        || matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::Join(_) | LogicalPlan::Extension(_)) && {
            let schema = merge_schema(&plan.inputs());
            !plan.expressions().iter().all(|condition| is_leakproof(condition, &schema))
        };
    deeper(|| plan.map_children(|input| without_idle_barriers(input, is_exposed)))
}

fn is_filtered_scan(mut plan: &LogicalPlan) -> bool {
    while matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::Projection(_) | LogicalPlan::Limit(_)) {
        plan = plan.inputs()[0];
    }
    matches!(plan, LogicalPlan::TableScan(_) | LogicalPlan::EmptyRelation(_))
}

/// Also accepts parts such as `now() - interval '1 day'` in a cached plan. A scan below a barrier is not bound unless
/// they have become constants.
fn is_leakproof_once_bound(expr: &Expr, schema: &DFSchema) -> bool {
    let search = expr.apply(|part| {
        Ok(if is_leakproof_itself(part, schema) {
            TreeNodeRecursion::Continue
        } else if !part.any_column_refs() && becomes_constant(part)? {
            TreeNodeRecursion::Jump
        } else {
            TreeNodeRecursion::Stop
        })
    });
    !expr.is_volatile() && search.is_ok_and(|end| end != TreeNodeRecursion::Stop)
}

/// A subquery gets its value only while the plan runs. The part would then fail if a hidden row reaches it.
fn becomes_constant(part: &Expr) -> Result<bool> {
    let is_known_late = |inner: &Expr| {
        matches!(
            inner,
            Expr::ScalarSubquery(_) | Expr::Exists(_) | Expr::InSubquery(_) | Expr::OuterReferenceColumn(..)
        )
    };
    Ok(part.exists(|inner| Ok(is_bound_later(inner)))? && !part.exists(|inner| Ok(is_known_late(inner)))?)
}

fn is_bound_later(expr: &Expr) -> bool {
    matches!(expr, Expr::Placeholder(_)) || is_foldable_late_call(expr)
}

fn filtered(input: LogicalPlan, terms: Vec<Expr>) -> LogicalPlan {
    match conjunction(terms) {
        Some(predicate) => LogicalPlan::Filter(Filter::new(predicate, Arc::new(input))),
        None => input,
    }
}

fn is_leakproof(expr: &Expr, schema: &DFSchema) -> bool {
    !expr.is_volatile() && matches!(expr.exists(|part| Ok(!is_leakproof_itself(part, schema))), Ok(false))
}

/// Patterns are not listed: a wrong one fails only if a row reaches it, which tells that the row exists.
fn is_leakproof_itself(expr: &Expr, schema: &DFSchema) -> bool {
    use Operator::{And, Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq, Or, Plus};
    match expr {
        // Floats are compared after `+ 0`, which turns minus zero into zero.
        Expr::BinaryExpr(sum) if sum.op == Plus => expr.get_type(schema).is_ok_and(|result| result.is_floating()),
        Expr::BinaryExpr(binary) => {
            matches!(binary.op, And | Or | Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
        }
        Expr::Cast(cast) => !cast.field.data_type().is_string() && !fails_itself(expr, schema),
        Expr::ScalarFunction(_) => !fails_itself(expr, schema),
        Expr::Alias(_) | Expr::Column(_) | Expr::Literal(..) | Expr::Placeholder(_) => true,
        Expr::Not(_) | Expr::Case(_) => true,
        Expr::Between(_) | Expr::InList(_) | Expr::IsNull(_) | Expr::IsNotNull(_) => true,
        Expr::IsTrue(_) | Expr::IsNotTrue(_) | Expr::IsFalse(_) | Expr::IsNotFalse(_) => true,
        _ => false,
    }
}

/// Whether the definitions of these columns may be evaluated on hidden rows. A condition that moves down takes them
/// along, so `n > 0` would leak through a view that selects `text::int AS n`.
fn are_safe_to_inline(plan: &LogicalPlan, columns: &HashSet<&Column>) -> bool {
    let positions = columns.iter().filter_map(|column| plan.schema().maybe_index_of_column(column)).collect();
    are_safe_at(plan, &positions)
}

fn are_safe_at(plan: &LogicalPlan, positions: &BTreeSet<usize>) -> bool {
    let are_safe = |definitions: &[Expr], input: &LogicalPlan| {
        let chosen = positions.iter().filter_map(|position| definitions.get(*position));
        let is_safe = |definition: &Expr| {
            is_leakproof(definition, input.schema()) || is_step_of_time(&definition.clone().unalias(), input.schema())
        };
        chosen.clone().all(is_safe) && are_safe_to_inline(input, &chosen.flat_map(Expr::column_refs).collect())
    };
    deeper(|| match plan {
        _ if positions.is_empty() => true,
        LogicalPlan::Projection(projection) => are_safe(&projection.expr, &projection.input),
        LogicalPlan::Distinct(Distinct::On(distinct)) => are_safe(&distinct.select_expr, &distinct.input),
        LogicalPlan::Aggregate(aggregate) => {
            !matches!(aggregate.group_expr[..], [Expr::GroupingSet(_)])
                && are_safe(&aggregate.group_expr, &aggregate.input)
        }
        LogicalPlan::SubqueryAlias(_) | LogicalPlan::Union(_) => {
            plan.inputs().into_iter().all(|input| are_safe_at(input, positions))
        }
        LogicalPlan::Subquery(lateral) => are_safe_at(&lateral.subquery, positions),
        _ => {
            let all = plan.schema().columns();
            let columns = positions.iter().filter_map(|position| all.get(*position)).collect();
            plan.inputs().into_iter().all(|input| are_safe_to_inline(input, &columns))
        }
    })
}

impl UserDefinedLogicalNodeCore for SecurityBarrier {
    fn name(&self) -> &'static str {
        "SecurityBarrier"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        self.input.schema()
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("security barrier")
    }

    fn with_exprs_and_inputs(&self, _exprs: Vec<Expr>, inputs: Vec<LogicalPlan>) -> Result<Self> {
        let Ok([input]) = <[LogicalPlan; 1]>::try_from(inputs) else { return internal_err!("a barrier has one input") };
        Ok(Self { input: Arc::new(input), passed: self.passed.clone(), ..*self })
    }

    fn necessary_children_exprs(&self, output_columns: &[usize]) -> Option<Vec<Vec<usize>>> {
        Some(vec![output_columns.to_vec()])
    }

    fn supports_limit_pushdown(&self) -> bool {
        true
    }
}
