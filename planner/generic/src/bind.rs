//! Turns a cached plan into the plan of one statement. Plan parameters get values, scans get the statement's chunks,
//! and operators move into fragments. DataFusion's properties of the operators are valid for all values, and are
//! reused. Operators with state of a single run are created anew.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::aggregates::AggregateExec;
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{
    CrossJoinExec, HashJoinExec, NestedLoopJoinExec, NestedLoopJoinExecBuilder, SortMergeJoinExec,
};
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::union::{InterleaveExec, UnionExec};
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use meridian_fragment::{BarrierExec, FirstRowsExec, SeriesJoinExec, TreeWalk, is_known_scalar};
use meridian_planner_logical::functions::is_lasting;
use meridian_planner_logical::functions::plan_parameter::number_of;
use meridian_planner_logical::serial::SerialExec;
use meridian_planner_physical::aggregates::rebuilt;
use meridian_planner_physical::joins::has_joins;
use meridian_planner_physical::keyed::KeyedExec;
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_planner_physical::rules::after_push_down;
use meridian_planner_physical::rules::push_down::absorbed;
use meridian_planner_physical::rules::series_joins::place_as_of_joins;

use crate::bound_expressions::{bound, has_plan_parameter};
use crate::generic_rows::GenericRowsExec;
use crate::generic_scan::{GenericScanExec, PlanBindings};

/// The plan for one statement. `None` if its scans have other numbers of partitions than `plan` was made for.
/// Operators of a plan with joins stay at the gateway, until its stages have run.
pub(crate) fn bind(plan: &Arc<dyn ExecutionPlan>, bindings: &PlanBindings) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    if has_joins(plan) {
        return bound_plan(plan, bindings, false);
    }
    match bound_plan(plan, bindings, true)? {
        Some(plan) if !plan.is::<KeyedExec>() => after_push_down(place_as_of_joins(plan)?).map(Some),
        plan => Ok(plan),
    }
}

fn bound_plan(
    plan: &Arc<dyn ExecutionPlan>,
    bindings: &PlanBindings,
    pushes: bool,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    if let Some(scan) = plan.downcast_ref::<GenericScanExec>() {
        return scan.bind(bindings);
    }
    if let Some(rows) = plan.downcast_ref::<GenericRowsExec>() {
        return rows.bind(&bindings.rows).map(Some);
    }
    let mut children = Vec::with_capacity(plan.children().len());
    for child in plan.children() {
        match bound_plan(child, bindings, pushes)? {
            Some(child) => children.push(child),
            None => return Ok(None),
        }
    }
    if let [child] = children.as_slice()
        && pushes
        && bindings.takes_fast_path
        && let Some(keyed) = keyed(plan, child, &bindings.values)?
    {
        return Ok(Some(Arc::new(keyed)));
    }
    let plan = with_values(plan, &bindings.values)?;
    if let [child] = children.as_slice()
        && pushes
        && let Some(scan) = child.downcast_ref::<RemoteScanExec>()
        && let Some(absorbed) = absorbed(&plan, scan, ChildrenPropertiesMode::Keep)?
    {
        return Ok(Some(absorbed));
    }
    over(plan, children).map(Some)
}

/// The operator and its child as one, if they read a row by its key.
fn keyed(
    plan: &Arc<dyn ExecutionPlan>,
    child: &Arc<dyn ExecutionPlan>,
    values: &[ScalarValue],
) -> Result<Option<KeyedExec>> {
    if let Some(filter) = plan.downcast_ref::<FilterExec>().filter(|filter| KeyedExec::fits(filter, child.as_ref())) {
        let predicate = bound(filter.predicate(), values, &child.schema())?;
        return Ok(Some(KeyedExec::new(filter, predicate, Arc::clone(child))));
    }
    let Some((projection, keyed)) = plan.downcast_ref::<ProjectionExec>().zip(child.downcast_ref::<KeyedExec>()) else {
        return Ok(None);
    };
    let values = projection.expr().iter().map(|item| bound(&item.expr, values, &child.schema()));
    Ok(Some(keyed.projected(projection, values.collect::<Result<_>>()?)))
}

/// The operator with these children, ready for one run.
fn over(plan: Arc<dyn ExecutionPlan>, mut children: Vec<Arc<dyn ExecutionPlan>>) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>()
        && !aggregate.dynamic_expressions_produced().is_empty()
        && let Some(input) = children.pop()
    {
        // The aggregate shares dynamic filters with its copies, so it is created anew.
        return rebuilt(aggregate, *aggregate.mode(), input);
    }
    // Sorts and hash joins share such state, too, but can reset it.
    let shares = plan.is::<SortExec>() || plan.is::<HashJoinExec>();
    let plan = plan.replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))?;
    if shares { plan.reset_state() } else { Ok(plan) }
}

/// Binds the plan parameters in an operator's own expressions.
fn with_values(plan: &Arc<dyn ExecutionPlan>, values: &[ScalarValue]) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let predicate = bound(filter.predicate(), values, &filter.input().schema())?;
        if Arc::ptr_eq(&predicate, filter.predicate()) {
            return Ok(Arc::clone(plan));
        }
        return Ok(Arc::new(FilterExecBuilder::from(filter).with_predicate(predicate).build()?));
    }
    if !has_plan_parameters(plan)? {
        return Ok(Arc::clone(plan));
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let schema = projection.input().schema();
        let exprs = projection.expr().iter().map(|item| {
            let expr = bound(&item.expr, values, &schema)?;
            Ok(ProjectionExpr { expr, alias: item.alias.clone() })
        });
        let exprs = exprs.collect::<Result<Vec<_>>>()?;
        return Ok(Arc::new(ProjectionExec::try_new(exprs, Arc::clone(projection.input()))?));
    }
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let filter = join.filter().map(|filter| bound_filter(filter, values)).transpose()?;
        return join.builder().with_filter(filter).build_exec();
    }
    if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
        let filter = join.filter().map(|filter| bound_filter(filter, values)).transpose()?;
        return Ok(Arc::new(NestedLoopJoinExecBuilder::from(join).with_filter(filter).build()?));
    }
    internal_err!("plan parameters in {}", plan.name())
}

fn bound_filter(filter: &JoinFilter, values: &[ScalarValue]) -> Result<JoinFilter> {
    let expression = bound(filter.expression(), values, filter.schema())?;
    Ok(JoinFilter::new(expression, filter.column_indices().to_vec(), Arc::clone(filter.schema())))
}

fn has_plan_parameters(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    let mut found = false;
    plan.apply_expressions(&mut |expr| {
        found |= has_plan_parameter(expr)?;
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

/// Rejects a plan that cannot be cached. There are three reasons: operators that would share state between runs, plan
/// parameters that cannot be bound, and functions that are valid for one statement only.
pub(crate) fn check_cacheable(plan: &Arc<dyn ExecutionPlan>) -> Result<()> {
    if plan.is::<GenericScanExec>() || plan.is::<GenericRowsExec>() {
        return Ok(());
    }
    if !is_known(plan) {
        return plan_err!("{} cannot be cached", plan.name());
    }
    plan.apply_expressions(&mut |expr| expr.apply(check_function))?;
    if has_plan_parameters(plan)? && !can_bind_plan_parameters(plan)? {
        return plan_err!("{} cannot be cached with plan parameters", plan.name());
    }
    plan.children().into_iter().try_for_each(check_cacheable)
}

fn is_known(plan: &Arc<dyn ExecutionPlan>) -> bool {
    let is_row_by_row = plan.is::<FilterExec>() || plan.is::<ProjectionExec>() || plan.is::<CooperativeExec>();
    let moves = plan.is::<RepartitionExec>()
        || plan.is::<CoalescePartitionsExec>()
        || plan.is::<SortPreservingMergeExec>()
        || plan.is::<SerialExec>()
        || plan.is::<BarrierExec>()
        || plan.is::<UnionExec>()
        || plan.is::<InterleaveExec>();
    let gathers = plan.is::<AggregateExec>()
        || plan.is::<FirstRowsExec>()
        || plan.is::<SortExec>()
        || plan.is::<GlobalLimitExec>()
        || plan.is::<LocalLimitExec>()
        || plan.is::<WindowAggExec>()
        || plan.is::<BoundedWindowAggExec>();
    let joins = plan.is::<HashJoinExec>()
        || plan.is::<NestedLoopJoinExec>()
        || plan.is::<SortMergeJoinExec>()
        || plan.is::<SeriesJoinExec>()
        || plan.is::<CrossJoinExec>();
    is_row_by_row || moves || gathers || joins || plan.is::<PlaceholderRowExec>() || plan.is::<EmptyExec>()
}

fn can_bind_plan_parameters(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let mut keys = join.on().iter().flat_map(|(left, right)| [left, right]);
        return keys.try_fold(true, |whole, key| Ok(whole && !has_plan_parameter(key)?));
    }
    Ok(plan.is::<FilterExec>() || plan.is::<ProjectionExec>() || plan.is::<NestedLoopJoinExec>())
}

fn check_function(expr: &Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion> {
    if let Some(function) = expr.downcast_ref::<ScalarFunctionExpr>() {
        let function = function.fun();
        if number_of(function).is_none() && !is_known_scalar(function) && !is_lasting(function) {
            return plan_err!("{} cannot be cached", function.name());
        }
    }
    Ok(TreeNodeRecursion::Continue)
}
