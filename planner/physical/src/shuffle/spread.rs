//! Rebuilds a part of the gateway's plan as the operators of one lane. The lanes together return the part's rows.
//!
//! An operator that needs all rows of a key gets a shuffle below it, unless those rows are in one lane already. Sorts
//! are left out at first, and an operator that needs an order gets a sort of its own after that shuffle. An error means
//! that data nodes cannot run the part.

use std::sync::Arc;

use datafusion::common::{JoinSide, JoinType, Result, plan_err};
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::union::{InterleaveExec, UnionExec};
use datafusion::physical_plan::{ExecutionPlanProperties, WindowExpr};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef, column, is_volatile, position_of};
use meridian_fragment::{
    BroadcastHashJoinExec, BroadcastInput, FirstRowsExec, FirstRowsMode, check_stage_operator, decode_operator,
    encode_operator,
};
use meridian_proto::rows::batch_bytes;

use super::input::{InputKind, StageInputExec, unite};
use super::orders::order_of;
use super::sizes::rows_of;
use crate::aggregates::rebuilt;
use crate::remote_scan::RemoteScanExec;
use crate::rules::needs::{ignores_order, shows_order};
use crate::rules::whole_slots::window_functions;
use crate::side::{BROADCAST_BYTES_MAX, BROADCAST_ROWS_MAX, JoinLeftInputExec};
use crate::spilling_join::SpillingJoinExec;

/// Most bytes of the gateway's rows that one task gets with its plan, in order to shuffle them.
const SENT_BYTES_MAX: usize = 32 << 20;

pub(super) struct Spread {
    /// The operators of a lane, over [`StageInputExec`]s.
    pub plan: ExecPlanRef,
    /// The columns whose hash has chosen the lane of each row; none if that is unknown.
    keys: Vec<usize>,
}

pub(super) fn spread(plan: &ExecPlanRef) -> Result<Spread> {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        if scan.cluster_source().is_none() {
            return plan_err!("only the gateway can read this scan");
        }
        return Ok(Spread::anywhere(StageInputExec::of(InputKind::Scan, plan)));
    }
    if plan.fetch().is_some() {
        return plan_err!("a limit counts the rows of all lanes");
    }

    match plan.children()[..] {
        [input] if only_arranges(plan) => spread(input),
        [input] => spread_unary(plan, input),
        [left, right] if let Some(join) = plan.downcast_ref::<SpillingJoinExec>() => {
            shuffle_join(join.join(), spread(left)?, spread(right)?)
        }
        [left, right] if let Some(join) = InMemoryJoin::of(plan) => join_with_side(&join, left, spread(right)?),
        ref inputs if is_union(plan) => {
            let inputs = inputs.iter().map(|input| Ok(spread(input)?.plan));
            Ok(Spread::anywhere(unite(inputs.collect::<Result<_>>()?)?))
        }
        _ => plan_err!("a stage cannot hold {}", plan.name()),
    }
}

/// Whether an operator returns the rows of its input, in another order or in other partitions at most.
pub(super) fn only_arranges(plan: &ExecPlanRef) -> bool {
    let names = ["BarrierExec", "CoalescePartitionsExec", "CooperativeExec", "MixingExec", "RepartitionExec"];
    names.contains(&plan.name()) || plan.name() == "SortPreservingMergeExec" || plan.is::<SortExec>()
}

pub(super) fn is_union(plan: &ExecPlanRef) -> bool {
    plan.is::<UnionExec>() || plan.is::<InterleaveExec>()
}

/// The left input of a join, if it has run at the gateway.
pub(super) fn side_below(plan: &ExecPlanRef) -> Option<&ExecPlanRef> {
    match plan.children()[..] {
        [] if plan.is::<JoinLeftInputExec>() => Some(plan),
        [input] if only_arranges(plan) && plan.fetch().is_none() => side_below(input),
        _ => None,
    }
}

fn spread_unary(plan: &ExecPlanRef, input: &ExecPlanRef) -> Result<Spread> {
    if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
        return spread_aggregate(plan, aggregate);
    }
    if let Some(functions) = window_functions(plan) {
        return spread_window(plan, functions, input);
    }

    let rows = spread(input)?;
    if let Some(first) = plan.downcast_ref::<FirstRowsExec>() {
        // Of equal rows the earliest is taken, so a sorted subquery decides which.
        let order = order_of(input)?.cloned();
        return match first.mode() {
            FirstRowsMode::Part if order.is_none() => rows.below(plan),
            FirstRowsMode::Part => plan_err!("first rows of sorted parts"),
            FirstRowsMode::Whole => rows.grouped_by(first.keys())?.sorted(order)?.below(plan),
        };
    }
    if plan.is::<FilterExec>() || plan.is::<ProjectionExec>() {
        return rows.below(plan);
    }
    plan_err!("a stage cannot hold {}", plan.name())
}

fn spread_aggregate(plan: &ExecPlanRef, aggregate: &AggregateExec) -> Result<Spread> {
    use AggregateMode::{Final, FinalPartitioned, Partial, PartialReduce, Single, SinglePartitioned};

    if aggregate.limit_options().is_some() {
        return plan_err!("an aggregate with a limit can stop early at the gateway");
    }
    let input = aggregate.input();
    let groups = aggregate.group_expr();
    let is_last_step = matches!(aggregate.mode(), Final | FinalPartitioned);
    let order = if is_last_step || ignores_order(aggregate) { None } else { order_of(input)?.cloned() };

    match aggregate.mode() {
        Partial if order.is_none() || merges_in_order(aggregate) => spread(input)?.sorted(order)?.below(plan),
        Final | FinalPartitioned => {
            let last = rebuilt(aggregate, Final, Arc::clone(input))?;
            spread(input)?.grouped_by(&groups.input_exprs())?.below(&last)
        }
        Single | SinglePartitioned if order.is_none() => {
            let first = rebuilt(aggregate, Partial, Arc::clone(input))?;
            spread(&last_step(aggregate, first)?)
        }
        Single | SinglePartitioned if !groups.has_grouping_set() => {
            let whole = rebuilt(aggregate, Single, Arc::clone(input))?;
            spread(input)?.grouped_by(&groups.input_exprs())?.sorted(order)?.below(&whole)
        }
        Partial | PartialReduce | Single | SinglePartitioned => plan_err!("an aggregate shows the order of all rows"),
    }
}

/// Whether the last step restores the order of each function that shows one.
fn merges_in_order(aggregate: &AggregateExec) -> bool {
    aggregate.aggr_expr().iter().all(|function| !function.order_bys().is_empty() || !shows_order(function))
}

/// The step that finishes the states of an aggregate of a single step.
pub(super) fn last_step(whole: &AggregateExec, states: ExecPlanRef) -> Result<ExecPlanRef> {
    let groups = whole.group_expr().as_final();
    let functions = whole.aggr_expr().to_vec();
    let filters = vec![None; functions.len()];

    let states = Arc::new(CoalescePartitionsExec::new(states));
    let last = AggregateExec::try_new(AggregateMode::Final, groups, functions, filters, states, whole.input_schema());
    Ok(Arc::new(last?))
}

fn spread_window(plan: &ExecPlanRef, functions: &[Arc<dyn WindowExpr>], input: &ExecPlanRef) -> Result<Spread> {
    let is_common = |key: &&JoinExprRef| functions.iter().all(|function| function.partition_by().contains(key));
    let common: Vec<_> = functions[0].partition_by().iter().filter(is_common).cloned().collect();

    // The gateway's plan does not sort by keys that it knows to be constant. A lane does not know that.
    let known = input.equivalence_properties();
    let (mut order, _) = known.find_longest_permutation(functions[0].partition_by())?;
    order.extend(functions[0].partition_by().iter().cloned().map(PhysicalSortExpr::new_default));
    let longest = functions.iter().map(|function| function.order_by()).max_by_key(|keys| keys.len());
    order.extend(longest.into_iter().flatten().chain(order_of(input)?.into_iter().flatten()).cloned());

    let rows = spread(input)?.grouped_by(&common)?.sorted(LexOrdering::new(order))?.below(plan)?;
    if !is_in_required_order(&rows.plan)? {
        return plan_err!("the functions of a window need different orders");
    }
    Ok(rows)
}

/// Whether the input of a window is sorted as each of its functions needs it.
fn is_in_required_order(window: &ExecPlanRef) -> Result<bool> {
    let known = window.children()[0].equivalence_properties();
    for function in window_functions(window).unwrap_or_default() {
        let (mut order, _) = known.find_longest_permutation(function.partition_by())?;
        order.extend(function.order_by().iter().cloned());
        if let Some(order) = LexOrdering::new(order)
            && !known.ordering_satisfy(order)?
        {
            return Ok(false);
        }
    }
    Ok(true)
}

/// A join whose left side has run at the gateway. Its rows go to all lanes if they are few, and else are shuffled.
fn join_with_side(join: &InMemoryJoin, left: &ExecPlanRef, right: Spread) -> Result<Spread> {
    let left = side_below(left);
    let side = left.and_then(|left| left.downcast_ref::<JoinLeftInputExec>());
    let (Some(left), Some(side), Some(rows)) = (left, side, side.and_then(JoinLeftInputExec::whole)) else {
        return plan_err!("the left side of a join is still running");
    };

    // For EXPLAIN no side has run.
    let row_count = if rows.num_rows() == 0 { rows_of(left) as usize } else { rows.num_rows() };
    if join.follows_right() && row_count <= BROADCAST_ROWS_MAX && batch_bytes(rows) <= BROADCAST_BYTES_MAX {
        let broadcast = BroadcastInput { rows: rows.clone(), partners_max: row_count, plan: side.plan().cloned() };
        let keys = keys_after_join(join, JoinSide::Right, &right.keys, [left, &right.plan]);
        let plan: ExecPlanRef = Arc::new(BroadcastHashJoinExec::try_new(broadcast, join.clone(), right.plan)?);
        check_stage_operator(plan.as_ref())?;
        return Ok(Spread { plan, keys });
    }

    if batch_bytes(rows) > SENT_BYTES_MAX {
        return plan_err!("the left side of a join is too large to be sent");
    }
    shuffle_join(join, Spread::anywhere(StageInputExec::of(InputKind::Rows(rows.clone()), left)), right)
}

fn shuffle_join(join: &InMemoryJoin, left: Spread, right: Spread) -> Result<Spread> {
    for (of_left, of_right) in &join.on {
        if of_left.data_type(&left.plan.schema())? != of_right.data_type(&right.plan.schema())? {
            return plan_err!("equal keys of different types have different hashes");
        }
    }

    let (left_keys, right_keys): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
    let left = left.hashed_by(&left_keys)?;
    let right = right.hashed_by(&right_keys)?;

    let mut keys = keys_after_join(join, JoinSide::Left, &left.keys, [&left.plan, &right.plan]);
    if keys.is_empty() {
        keys = keys_after_join(join, JoinSide::Right, &right.keys, [&left.plan, &right.plan]);
    }
    let joined = SpillingJoinExec::try_new(join.clone(), left.plan, right.plan)?;
    encode_operator(&joined.model()?)?;
    Ok(Spread { plan: Arc::new(joined), keys })
}

/// The positions of one side's keys in the rows of a join; none if the join drops one, or may make them NULL.
fn keys_after_join(join: &InMemoryJoin, side: JoinSide, keys: &[usize], inputs: [&ExecPlanRef; 2]) -> Vec<usize> {
    let kind = if side == JoinSide::Left { join.kind } else { join.kind.swap() };
    if matches!(kind, JoinType::Right | JoinType::Full) {
        return Vec::new();
    }
    let columns = join.columns(&inputs[0].schema(), &inputs[1].schema());
    let sources: Vec<_> = columns.iter().map(|column| (column.side == side).then_some(column.index)).collect();
    follow_keys(keys, &sources)
}

/// `sources` has, for each column of an operator, the column of its input that it repeats.
fn follow_keys(keys: &[usize], sources: &[Option<usize>]) -> Vec<usize> {
    let followed = keys.iter().map(|key| sources.iter().position(|source| *source == Some(*key)));
    followed.collect::<Option<_>>().unwrap_or_default()
}

fn sources_of(operator: &ExecPlanRef) -> Vec<Option<usize>> {
    if let Some(projection) = operator.downcast_ref::<ProjectionExec>() {
        return projection.expr().iter().map(|item| position_of(&item.expr)).collect();
    }
    if let Some(aggregate) = operator.downcast_ref::<AggregateExec>() {
        let groups = aggregate.group_expr();
        let keys = if groups.has_grouping_set() { &[][..] } else { groups.expr() };
        return keys.iter().map(|(key, _)| position_of(key)).collect();
    }
    match operator.downcast_ref::<FilterExec>().and_then(|filter| filter.projection().as_deref()) {
        Some(projection) => projection.iter().copied().map(Some).collect(),
        None => (0..operator.children()[0].schema().fields().len()).map(Some).collect(),
    }
}

impl Spread {
    fn anywhere(plan: ExecPlanRef) -> Self {
        Self { plan, keys: Vec::new() }
    }

    /// The rows of `operator` over these, as a data node will decode it.
    fn below(self, operator: &ExecPlanRef) -> Result<Self> {
        let plan = decode_operator(&encode_operator(operator)?, &[self.plan])?;

        let types_of = |plan: &ExecPlanRef| {
            plan.schema().fields().iter().map(|field| field.data_type().clone()).collect::<Vec<_>>()
        };
        if types_of(&plan) != types_of(operator) {
            return plan_err!("{} would have other types on a data node", operator.name());
        }
        Ok(Self { keys: follow_keys(&self.keys, &sources_of(&plan)), plan })
    }

    pub fn sorted(self, order: Option<LexOrdering>) -> Result<Self> {
        let Some(order) = order else { return Ok(self) };
        if self.plan.equivalence_properties().ordering_satisfy(order.iter().cloned())? {
            return Ok(self);
        }
        self.first(order, None)
    }

    /// The first rows of each lane in an order.
    pub fn first(self, order: LexOrdering, fetch: Option<usize>) -> Result<Self> {
        // The lanes sort by these keys, and the gateway computes them again to merge.
        if order.iter().any(|key| is_volatile(&key.expr)) {
            return plan_err!("a sort by a volatile key");
        }
        let sort: ExecPlanRef = Arc::new(SortExec::new(order, Arc::clone(&self.plan)).with_fetch(fetch));
        self.below(&sort)
    }

    /// The rows with all those in one lane that agree in these values.
    fn grouped_by(self, values: &[JoinExprRef]) -> Result<Self> {
        let is_among = |key: &usize| values.iter().any(|value| position_of(value) == Some(*key));
        if !self.keys.is_empty() && self.keys.iter().all(is_among) {
            return Ok(self);
        }
        self.hashed_by(values)
    }

    /// The rows in the lanes that the hash of exactly these values chooses.
    fn hashed_by(self, values: &[JoinExprRef]) -> Result<Self> {
        if values.is_empty() || values.iter().any(is_volatile) {
            return plan_err!("a shuffle needs keys that can be computed twice");
        }
        let Some(keys) = values.iter().map(position_of).collect::<Option<Vec<_>>>() else {
            return self.hashed_by_computed(values);
        };
        if keys == self.keys {
            return Ok(self);
        }
        Ok(Self { plan: StageInputExec::of(InputKind::Shuffle(keys.clone()), &self.plan), keys })
    }

    /// A shuffle hashes only columns, so computed keys travel as further ones.
    fn hashed_by_computed(self, values: &[JoinExprRef]) -> Result<Self> {
        let schema = self.plan.schema();
        let named = |position: usize| (column(&schema, position), schema.field(position).name().clone());
        let own: Vec<_> = (0..schema.fields().len()).map(named).collect();

        let mut all = own.clone();
        let mut positions = Vec::new();
        for value in values {
            positions.push(position_of(value).unwrap_or(all.len()));
            if position_of(value).is_none() {
                all.push((Arc::clone(value), format!("meridian.key{}", all.len())));
            }
        }

        let widened = self.project(all)?;
        let keys: Vec<_> = positions.iter().map(|position| column(&widened.plan.schema(), *position)).collect();
        widened.hashed_by(&keys)?.project(own)
    }

    fn project(self, columns: Vec<(JoinExprRef, String)>) -> Result<Self> {
        let projection: ExecPlanRef = Arc::new(ProjectionExec::try_new(columns, Arc::clone(&self.plan))?);
        self.below(&projection)
    }
}
