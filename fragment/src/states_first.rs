//! Aggregates before the joins. If an aggregate above broadcast joins takes its arguments from the table alone, and
//! the joins read only columns of series, then the leaf aggregates each series first. The joins get one state for each
//! group instead of its rows. A state that finds two partners is merged twice, as its rows would have counted twice.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::{JoinSide, Result};
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::ColumnIndex;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};

use crate::broadcast_hash::BroadcastHashJoinExec;
use crate::buckets::BucketAggregateExec;
use crate::choose::choose_scan_strategy;
use crate::join::{
    ExecPlanRef, InMemoryJoin, JoinExprRef, column, columns_read, is_volatile, join_filter, position_of, substituted,
};
use crate::scan_strategy::SeriesOrder;

/// The operators from the lowest join upwards. Their expressions read *numbered* columns: first those of `base`, then
/// those that each join adds.
struct Chain<'a> {
    base: &'a ExecPlanRef,
    steps: Vec<Step<'a>>,
    outputs: Vec<JoinExprRef>,
    /// Number of numbered columns.
    width: usize,
}

enum Step<'a> {
    Filter(JoinExprRef),
    /// `first`: the number of the side's first column. The mark follows its last.
    Join {
        node: &'a BroadcastHashJoinExec,
        first: usize,
        keys: Vec<JoinExprRef>,
        filter: Option<JoinExprRef>,
    },
}

/// A fragment that returns the same states as `partial`, the top of a fragment; `None` if the leaf cannot aggregate.
pub fn states_first(partial: &ExecPlanRef, order: &SeriesOrder) -> Result<Option<ExecPlanRef>> {
    let Some(aggregate) = partial.downcast_ref::<AggregateExec>().filter(|aggregate| is_plain(aggregate)) else {
        return Ok(None);
    };
    let Some(chain) = Chain::of(aggregate.input())? else { return Ok(None) };
    let Some(functions) = chain.functions(aggregate)? else { return Ok(None) };
    let groups: Vec<_> =
        aggregate.group_expr().expr().iter().map(|(expr, _)| chain.numbered(expr)).collect::<Result<_>>()?;
    if chain.conditions().chain(&groups).any(is_volatile) {
        return Ok(None);
    }
    let keys = chain.keys(&groups, order);
    let name = |key: &JoinExprRef| key.downcast_ref::<Column>().map_or("bucket", Column::name).to_owned();
    let named = keys.iter().map(|key| (Arc::clone(key), name(key)));
    let first = aggregated(AggregateMode::Partial, named.collect(), &functions, chain.base, chain.base.schema())?;
    let Some(states) = choose_scan_strategy(&first, order)?.filter(|strategy| strategy.is::<BucketAggregateExec>())
    else {
        return Ok(None);
    };

    let state_count = states.schema().fields().len() - keys.len();
    let state = |at| numbered(chain.width + at);
    let mut joined =
        JoinedStates { plan: states, columns: keys.into_iter().chain((0..state_count).map(state)).collect() };
    for step in &chain.steps {
        joined = joined.then(step)?;
    }
    let values = groups.into_iter().chain((0..state_count).map(state)).map(|value| joined.local(&value));
    let names: Vec<_> = partial.schema().fields().iter().map(|field| field.name().clone()).collect();
    let values = values.collect::<Result<Vec<_>>>()?.into_iter().zip(names.iter().cloned());
    let input: ExecPlanRef = Arc::new(ProjectionExec::try_new(values, joined.plan)?);
    let groups = (0..names.len() - state_count).map(|at| (column(&input.schema(), at), names[at].clone())).collect();
    aggregated(AggregateMode::PartialReduce, groups, &functions, &input, chain.base.schema()).map(Some)
}

fn is_plain(aggregate: &AggregateExec) -> bool {
    *aggregate.mode() == AggregateMode::Partial
        && !aggregate.group_expr().has_grouping_set()
        && !aggregate.aggr_expr().is_empty()
        && aggregate.filter_expr().iter().all(Option::is_none)
        && aggregate.properties().output_ordering().is_none()
        && aggregate.input().output_ordering().is_none()
}

fn aggregated(
    mode: AggregateMode,
    groups: Vec<(JoinExprRef, String)>,
    functions: &[Arc<AggregateFunctionExpr>],
    input: &ExecPlanRef,
    rows: SchemaRef,
) -> Result<ExecPlanRef> {
    let (groups, filters) = (PhysicalGroupBy::new_single(groups), vec![None; functions.len()]);
    Ok(Arc::new(AggregateExec::try_new(mode, groups, functions.to_vec(), filters, Arc::clone(input), rows)?))
}

fn numbered(number: usize) -> JoinExprRef {
    Arc::new(Column::new("", number))
}

impl<'a> Chain<'a> {
    /// `None` unless the plan has only filters, projections and joins down to its lowest join.
    fn of(plan: &'a ExecPlanRef) -> Result<Option<Self>> {
        let [input] = plan.children()[..] else { return Ok(None) };
        let below = Self::of(input)?;
        if let Some(node) = plan.downcast_ref::<BroadcastHashJoinExec>() {
            let outputs: Vec<_> = (0..input.schema().fields().len()).map(|at| column(&input.schema(), at)).collect();
            let alone = || Self { base: input, steps: Vec::new(), width: outputs.len(), outputs };
            return below.unwrap_or_else(alone).joined(node).map(Some);
        }
        let Some(mut chain) = below.filter(|_| plan.fetch().is_none()) else { return Ok(None) };
        if let Some(filter) = plan.downcast_ref::<FilterExec>() {
            chain.steps.push(Step::Filter(chain.numbered(filter.predicate())?));
            if let Some(projection) = filter.projection() {
                chain.outputs = projection.iter().map(|at| Arc::clone(&chain.outputs[*at])).collect();
            }
            return Ok(Some(chain));
        }
        let Some(projection) = plan.downcast_ref::<ProjectionExec>() else { return Ok(None) };
        chain.outputs =
            projection.expr().iter().map(|projected| chain.numbered(&projected.expr)).collect::<Result<_>>()?;
        Ok(Some(chain))
    }

    fn joined(mut self, node: &'a BroadcastHashJoinExec) -> Result<Self> {
        let (join, side, first) = (node.join(), node.side().rows.schema(), self.width);
        let value = |column: &ColumnIndex| match column.side {
            JoinSide::Left => numbered(first + column.index),
            JoinSide::Right => Arc::clone(&self.outputs[column.index]),
            JoinSide::None => numbered(first + side.fields().len()),
        };
        let keys = join.on.iter().map(|(_, key)| self.numbered(key)).collect::<Result<_>>()?;
        let filter = join.filter_over(value)?;
        self.outputs = join.columns(&side, &node.input().schema()).iter().map(value).collect();
        self.steps.push(Step::Join { node, first, keys, filter });
        self.width += side.fields().len() + 1;
        Ok(self)
    }

    fn numbered(&self, expr: &JoinExprRef) -> Result<JoinExprRef> {
        substituted(expr, &|at| Arc::clone(&self.outputs[at]))
    }

    fn is_of_base(&self, expr: &JoinExprRef) -> bool {
        columns_read(expr).iter().all(|at| *at < self.base.schema().fields().len())
    }

    /// The aggregate's functions over `base`; `None` if one of them reads a side.
    fn functions(&self, aggregate: &AggregateExec) -> Result<Option<Vec<Arc<AggregateFunctionExpr>>>> {
        let mut functions = Vec::new();
        for function in aggregate.aggr_expr() {
            let arguments: Vec<_> =
                function.expressions().iter().map(|argument| self.numbered(argument)).collect::<Result<_>>()?;
            let is_of_base = arguments.iter().all(|argument| self.is_of_base(argument));
            match function.with_new_expressions(arguments, Vec::new()).filter(|_| is_of_base) {
                Some(function) => functions.push(Arc::new(function)),
                None => return Ok(None),
            }
        }
        Ok(Some(functions))
    }

    fn conditions(&self) -> impl Iterator<Item = &JoinExprRef> {
        self.steps.iter().flat_map(|step| match step {
            Step::Filter(condition) => std::slice::from_ref(condition).iter().chain(&None),
            Step::Join { keys, filter, .. } => keys.iter().chain(filter),
        })
    }

    /// The values of `base` that the steps and the groups depend on. A group of the time stays whole, since it may be
    /// a bucket.
    fn keys(&self, groups: &[JoinExprRef], order: &SeriesOrder) -> Vec<JoinExprRef> {
        let (schema, sources) = (self.base.schema(), crate::trace::trace(self.base).map(|trace| trace.columns));
        let is_series = |at: &usize| {
            sources.as_ref().and_then(|sources| sources[*at]).is_some_and(|column| order.segment_by.contains(&column))
        };
        let is_whole = |group: &&JoinExprRef| self.is_of_base(group) && !columns_read(group).iter().all(is_series);
        let (whole, others): (Vec<_>, Vec<_>) = groups.iter().partition(is_whole);
        let read = self.conditions().chain(others).flat_map(columns_read).filter(|at| *at < schema.fields().len());
        let mut keys: Vec<JoinExprRef> = Vec::new();
        for key in read.map(|at| column(&schema, at)).chain(whole.into_iter().cloned()) {
            if !keys.contains(&key) {
                keys.push(key);
            }
        }
        keys
    }
}

/// The states after some steps.
struct JoinedStates {
    plan: ExecPlanRef,
    /// The value of each column, over numbered columns.
    columns: Vec<JoinExprRef>,
}

impl JoinedStates {
    fn place(&self, number: usize) -> usize {
        self.columns.iter().take_while(|column| position_of(column) != Some(number)).count()
    }

    fn local(&self, expr: &JoinExprRef) -> Result<JoinExprRef> {
        let schema = self.plan.schema();
        match self.columns.iter().position(|column| column == expr) {
            Some(at) => Ok(column(&schema, at)),
            None => substituted(expr, &|number| column(&schema, self.place(number))),
        }
    }

    fn then(self, step: &Step<'_>) -> Result<Self> {
        let (node, first, keys, filter) = match step {
            Step::Filter(condition) => {
                let plan = Arc::new(FilterExec::try_new(self.local(condition)?, Arc::clone(&self.plan))?);
                return Ok(Self { plan, ..self });
            }
            Step::Join { node, first, keys, filter } => (node, *first, keys, filter),
        };
        let (side, input) = (node.side().rows.schema(), self.plan.schema());
        let source = |number: usize| match number.checked_sub(first) {
            Some(index) => ColumnIndex { index, side: JoinSide::Left },
            None => ColumnIndex { index: self.place(number), side: JoinSide::Right },
        };
        let pair = |((left, _), key): (&(JoinExprRef, JoinExprRef), _)| Ok((Arc::clone(left), self.local(key)?));
        let join = InMemoryJoin {
            on: node.join().on.iter().zip(keys).map(pair).collect::<Result<_>>()?,
            filter: filter.as_ref().map(|filter| join_filter(filter, (&side, &input), &source)).transpose()?,
            projection: None,
            ..node.join().clone()
        };
        let value = |column: &ColumnIndex| match column.side {
            JoinSide::Left => numbered(first + column.index),
            JoinSide::Right => Arc::clone(&self.columns[column.index]),
            JoinSide::None => numbered(first + side.fields().len()),
        };
        let columns = join.columns(&side, &input).iter().map(value).collect();
        Ok(Self { plan: Arc::new(BroadcastHashJoinExec::try_new(node.side().clone(), join, self.plan)?), columns })
    }
}
