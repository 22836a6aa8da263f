//! Turns a cached plan into the plan of one statement. Plan parameters get values, scans get the statement's chunks,
//! and operators move into fragments. DataFusion's properties of the operators are valid for all values, and are
//! reused. Operators with state of a single run are created anew.

use std::sync::Arc;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, internal_err};
use datafusion::datasource::source::DataSourceExec;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, PhysicalGroupBy};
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
use datafusion::physical_plan::unnest::UnnestExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, ReplaceChildrenOptions};
use meridian_fragment::{BarrierExec, FirstRowsExec, SeriesJoinExec, TreeWalk, is_known_scalar};
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::is_lasting;
use meridian_planner_logical::serial::SerialExec;
use meridian_planner_physical::aggregates::{rebuilt, with_expressions};
use meridian_planner_physical::joins::{MixingExec, has_joins};
use meridian_planner_physical::keyed::KeyedExec;
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_planner_physical::rules::after_push_down;
use meridian_planner_physical::rules::push_down::absorbed;
use meridian_planner_physical::rules::series_joins::place_as_of_joins;

use crate::bound_expressions::{StatementValues, is_stand_in, needs_binding};
use crate::generic_rows::GenericRowsExec;
use crate::generic_scan::{GenericScanExec, PlanBindings};
use crate::point_join::PointJoin;
use crate::point_plan::PointPlan;

/// The plan for one statement. `None` if its scans have other numbers of partitions than `plan` was made for.
/// Operators of a plan with joins stay at the gateway, until its stages have run.
pub(crate) fn bind(plan: &Arc<dyn ExecutionPlan>, bindings: &PlanBindings) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    if let Some(point) = plan.downcast_ref::<PointJoin>() {
        return match point.bind(bindings, &|part| bound_plan(part, bindings, true))? {
            Some(keyed) => Ok(Some(Arc::new(keyed))),
            None => bind(point.general(), bindings),
        };
    }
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
    if let Some(point) = plan.downcast_ref::<PointPlan>() {
        return match point.bind(bindings, |part| bound_plan(part, bindings, pushes))? {
            Some(keyed) => Ok(Some(Arc::new(keyed))),
            None => bound_plan(point.general(), bindings, pushes),
        };
    }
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
fn with_values(plan: &Arc<dyn ExecutionPlan>, values: &StatementValues) -> Result<Arc<dyn ExecutionPlan>> {
    if let Some(filter) = plan.downcast_ref::<FilterExec>() {
        let predicate = values.bind(filter.predicate(), &filter.input().schema())?;
        if Arc::ptr_eq(&predicate, filter.predicate()) {
            return Ok(Arc::clone(plan));
        }
        return Ok(Arc::new(FilterExecBuilder::from(filter).with_predicate(predicate).build()?));
    }
    if !has_stand_ins(plan)? {
        return Ok(Arc::clone(plan));
    }
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let schema = projection.input().schema();
        let exprs = projection.expr().iter().map(|item| {
            let expr = values.bind(&item.expr, &schema)?;
            Ok(ProjectionExpr { expr, alias: item.alias.clone() })
        });
        let exprs = exprs.collect::<Result<Vec<_>>>()?;
        return Ok(Arc::new(ProjectionExec::try_new(exprs, Arc::clone(projection.input()))?));
    }
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        return bound_aggregate(aggregate, values);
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

fn bound_aggregate(aggregate: &AggregateExec, values: &StatementValues) -> Result<Arc<dyn ExecutionPlan>> {
    // The functions of a final step still name the columns of the first step's input.
    let (input, first_input) = (aggregate.input().schema(), aggregate.input_schema());
    let bind_all = |exprs: Vec<Arc<dyn PhysicalExpr>>| {
        exprs.iter().map(|expr| values.bind(expr, &first_input)).collect::<Result<Vec<_>>>()
    };
    let bind_function = |function: &Arc<AggregateFunctionExpr>| {
        let exprs = function.all_expressions();
        let bound = function.with_new_expressions(bind_all(exprs.args)?, bind_all(exprs.order_by_exprs)?);
        bound.map(Arc::new).map_or_else(|| internal_err!("{} has lost an argument", function.name()), Ok)
    };
    let functions = aggregate.aggr_expr().iter().map(bind_function).collect::<Result<_>>()?;

    let bind_filter = |filter: &Option<Arc<dyn PhysicalExpr>>| {
        filter.as_ref().map(|filter| values.bind(filter, &first_input)).transpose()
    };
    let filters = aggregate.filter_expr().iter().map(bind_filter).collect::<Result<_>>()?;

    let group = aggregate.group_expr();
    let keys = group.expr().iter().map(|(key, name)| Ok((values.bind(key, &input)?, name.clone())));
    let keys = keys.collect::<Result<_>>()?;
    let group =
        PhysicalGroupBy::new(keys, group.null_expr().to_vec(), group.groups().to_vec(), group.has_grouping_set());
    with_expressions(aggregate, group, functions, filters)
}

fn bound_filter(filter: &JoinFilter, values: &StatementValues) -> Result<JoinFilter> {
    let expression = values.bind(filter.expression(), filter.schema())?;
    Ok(JoinFilter::new(expression, filter.column_indices().to_vec(), Arc::clone(filter.schema())))
}

fn has_stand_ins(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    let mut found = false;
    plan.apply_expressions(&mut |expr| {
        found |= needs_binding(expr)?;
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })?;
    Ok(found)
}

/// Rejects a plan that cannot be cached. There are three reasons: operators that would share state between runs, plan
/// parameters that cannot be bound, and functions that are valid for one statement only.
pub(crate) fn check_cacheable(plan: &Arc<dyn ExecutionPlan>) -> Result<(), SqlError> {
    if plan.is::<GenericScanExec>() || plan.is::<GenericRowsExec>() {
        return Ok(());
    }
    if !is_known(plan) {
        return Err(SqlError::unsupported(format!("the operator {} serves one run only", plan.name())));
    }

    let mut fleeting = None;
    plan.apply_expressions(&mut |expr| {
        expr.apply(|part| {
            fleeting = fleeting_function(part).map(str::to_owned);
            Ok(if fleeting.is_some() { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })
    })?;
    if let Some(name) = fleeting {
        return Err(SqlError::unsupported(format!("the plan calls {name}")));
    }
    if has_stand_ins(plan)? && !can_bind(plan)? {
        return Err(SqlError::unsupported(format!("the operator {} has a value of one statement", plan.name())));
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
        || plan.is::<MixingExec>()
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
    // The only source in a generic plan is a list of VALUES.
    let is_leaf = plan.is::<PlaceholderRowExec>() || plan.is::<EmptyExec>() || plan.is::<DataSourceExec>();
    is_row_by_row || moves || gathers || joins || is_leaf || plan.is::<UnnestExec>()
}

fn can_bind(plan: &Arc<dyn ExecutionPlan>) -> Result<bool> {
    if let Some(join) = plan.downcast_ref::<HashJoinExec>() {
        let mut keys = join.on().iter().flat_map(|(left, right)| [left, right]);
        return keys.try_fold(true, |whole, key| Ok(whole && !needs_binding(key)?));
    }
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        // A function with other arguments would forget that its order was reversed.
        return Ok(!aggregate.aggr_expr().iter().any(|function| function.is_reversed()));
    }
    Ok(plan.is::<FilterExec>() || plan.is::<ProjectionExec>() || plan.is::<NestedLoopJoinExec>())
}

/// The name of a function that belongs to one statement.
fn fleeting_function(expr: &Arc<dyn PhysicalExpr>) -> Option<&str> {
    let function = expr.downcast_ref::<ScalarFunctionExpr>()?.fun();
    (!is_stand_in(function) && !is_known_scalar(function) && !is_lasting(function)).then(|| function.name())
}
