//! Replaces the aggregate as which DISTINCT ON is planned. If all its functions take the first value in the same order,
//! each group is a single row. Then whole rows are passed on, instead of a state for each column.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::coop::CooperativeExec;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::limit::GlobalLimitExec;
use datafusion::physical_plan::projection::{ProjectionExec, ProjectionExpr};
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties, Partitioning, ReplaceChildrenOptions};
use meridian_fragment::{FirstRowsExec, FirstRowsMode, KeySort, TreeWalk};

/// Must run before the rule that moves operators into fragments.
pub fn first_rows(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    plan.transform_up(|plan| {
        let replaced = match plan.downcast_ref::<AggregateExec>() {
            Some(aggregate) => replaced(aggregate)?,
            None => sorted(&plan)?,
        };
        Ok(replaced.map_or_else(|| Transformed::no(plan), Transformed::yes))
    })
    .data()
}

/// The parts of an aggregate that takes one row of each group.
struct FirstRowAggregate {
    keys: Vec<Arc<dyn PhysicalExpr>>,
    order: Vec<PhysicalSortExpr>,
    /// Expressions over the chosen row.
    values: Vec<Arc<dyn PhysicalExpr>>,
}

impl FirstRowAggregate {
    fn first_rows(&self, mode: FirstRowsMode, input: Arc<dyn ExecutionPlan>) -> Option<Arc<dyn ExecutionPlan>> {
        let first = FirstRowsExec::try_new(mode, self.keys.clone(), self.order.clone(), input);
        first.ok().map(|first| Arc::new(first) as _)
    }
}

fn replaced(aggregate: &AggregateExec) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    use AggregateMode::{Final, FinalPartitioned, Single, SinglePartitioned};
    let whole = match aggregate.mode() {
        Single | SinglePartitioned => first_row_aggregate(aggregate).and_then(|spec| {
            let whole = spec.first_rows(FirstRowsMode::Whole, Arc::clone(aggregate.input()))?;
            Some((whole, spec))
        }),
        // In a single partition. Several partitions, each with more keys than memory holds, would take the memory from
        // one another.
        Final | FinalPartitioned => first_of_parts(aggregate.input())?.and_then(|(parts, spec)| {
            let whole = spec.first_rows(FirstRowsMode::Whole, in_one_partition(&parts))?;
            Some((whole, spec))
        }),
        _ => None,
    };
    let Some((whole, spec)) = whole else { return Ok(None) };
    let schema = aggregate.schema();
    let exprs = spec.keys.into_iter().chain(spec.values).zip(schema.fields());
    let exprs = exprs.map(|(expr, field)| ProjectionExpr { expr, alias: field.name().clone() });
    let rows = Arc::new(ProjectionExec::try_new(exprs, whole)?);
    spread_as_before(rows, aggregate.input()).map(Some)
}

/// Restores the partitioning of the groups, on which operators above may depend.
fn spread_as_before(rows: Arc<dyn ExecutionPlan>, groups: &Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    // The rows begin with the same key columns as the groups, so the partitioning expressions stay valid.
    match groups.downcast_ref::<RepartitionExec>().map(RepartitionExec::partitioning) {
        Some(keys @ Partitioning::Hash(_, 2..)) => Ok(Arc::new(RepartitionExec::try_new(rows, keys.clone())?)),
        _ => Ok(rows),
    }
}

fn first_row_aggregate(aggregate: &AggregateExec) -> Option<FirstRowAggregate> {
    let group = aggregate.group_expr();
    let is_plain = !group.has_grouping_set()
        && aggregate.filter_expr().iter().all(Option::is_none)
        && aggregate.limit_options().is_none();
    let order = aggregate.aggr_expr().first()?.order_bys();
    let value = |function: &Arc<AggregateFunctionExpr>| {
        let is_first = function.fun().name() == "first_value"
            && function.order_bys() == order
            && !function.is_distinct()
            && !function.ignore_nulls()
            && !function.is_reversed();
        match function.expressions().as_slice() {
            [value] if is_first && !is_volatile(value) => Some(Arc::clone(value)),
            _ => None,
        }
    };
    let values = aggregate.aggr_expr().iter().map(value).collect::<Option<_>>()?;
    is_plain.then(|| FirstRowAggregate { keys: group.input_exprs(), order: order.to_vec(), values })
}

fn is_volatile(expr: &Arc<dyn PhysicalExpr>) -> bool {
    expr.exists(|node| Ok(node.is_volatile_node())).unwrap_or(true)
}

/// Replaces the partial aggregate below the operators that merge its partitions.
fn first_of_parts(plan: &Arc<dyn ExecutionPlan>) -> Result<Option<(Arc<dyn ExecutionPlan>, FirstRowAggregate)>> {
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        let spec = first_row_aggregate(aggregate).filter(|_| *aggregate.mode() == AggregateMode::Partial);
        return Ok(spec.and_then(|spec| {
            let part = spec.first_rows(FirstRowsMode::Part, Arc::clone(aggregate.input()))?;
            Some((part, spec))
        }));
    }
    let repartition = plan.downcast_ref::<RepartitionExec>();
    if !plan.is::<CoalescePartitionsExec>() && !plan.is::<CooperativeExec>() && repartition.is_none() {
        return Ok(None);
    }
    let ([input], None) = (&plan.children()[..], plan.fetch()) else { return Ok(None) };
    let Some((parts, spec)) = first_of_parts(input)? else { return Ok(None) };
    let Some(repartition) = repartition else {
        let options = ReplaceChildrenOptions::new(ChildrenPropertiesMode::Recompute);
        return Ok(Some((Arc::clone(plan).replace_children(vec![parts], options)?, spec)));
    };
    let is_by_keys = matches!(repartition.partitioning(), Partitioning::Hash(..)) && !repartition.preserve_order();
    Ok(is_by_keys.then_some((parts, spec)))
}

/// Removes a sort by keys above first rows, which can return their rows sorted if they are in one partition.
fn sorted(plan: &Arc<dyn ExecutionPlan>) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let (sort, fetch) = match plan.downcast_ref::<SortPreservingMergeExec>() {
        Some(merge) => (merge.input().downcast_ref::<SortExec>(), merge.fetch()),
        None => (plan.downcast_ref::<SortExec>(), None),
    };
    let Some(sort) = sort else { return Ok(None) };
    if plan.output_partitioning().partition_count() > 1 {
        return Ok(None);
    }
    let Some(sorted) = sorted_below(sort.input(), sort.expr())? else { return Ok(None) };
    let fetch = fetch.or(sort.fetch());
    Ok(Some(match fetch {
        Some(_) => Arc::new(GlobalLimitExec::new(sorted, 0, fetch)),
        None => sorted,
    }))
}

fn sorted_below(plan: &Arc<dyn ExecutionPlan>, sorts: &[PhysicalSortExpr]) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
        let below = |sort: &PhysicalSortExpr| {
            let column = sort.expr.downcast_ref::<Column>()?;
            let expr = Arc::clone(&projection.expr().get(column.index())?.expr);
            Some(PhysicalSortExpr { expr, options: sort.options })
        };
        let Some(sorts) = sorts.iter().map(below).collect::<Option<Vec<_>>>() else { return Ok(None) };
        let Some(sorted) = sorted_below(projection.input(), &sorts)? else { return Ok(None) };
        return Ok(Some(Arc::new(ProjectionExec::try_new(projection.expr().to_vec(), sorted)?)));
    }
    // The result is one sorted partition, so a repartition below it is useless.
    if let Some(repartition) = plan.downcast_ref::<RepartitionExec>() {
        return sorted_below(repartition.input(), sorts);
    }
    let first = plan.downcast_ref::<FirstRowsExec>().filter(|first| first.mode() == FirstRowsMode::Whole);
    let Some(first) = first else { return Ok(None) };
    let key = |sort: &PhysicalSortExpr| {
        let key = first.keys().iter().position(|key| key.eq(&sort.expr))?;
        Some(KeySort { key, options: sort.options })
    };
    let Some(sorted_by) = sorts.iter().map(key).collect::<Option<Vec<_>>>() else { return Ok(None) };
    let (keys, order) = (first.keys().to_vec(), first.order().to_vec());
    let whole = FirstRowsExec::try_new(FirstRowsMode::Whole, keys, order, in_one_partition(first.input()))?;
    Ok(Some(Arc::new(whole.sorted(sorted_by)?)))
}

fn in_one_partition(parts: &Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    if parts.output_partitioning().partition_count() > 1 {
        return Arc::new(CoalescePartitionsExec::new(Arc::clone(parts)));
    }
    match parts.downcast_ref::<FirstRowsExec>() {
        // With a single partition, the partial step is not needed.
        Some(part) => Arc::clone(part.input()),
        None => Arc::clone(parts),
    }
}
