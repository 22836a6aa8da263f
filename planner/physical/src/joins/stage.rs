//! Runs the left side of each join before the rest of the plan, from the top down, and decides by its rows.
//!
//! | left side | the join |
//! |---|---|
//! | no rows | is dropped with its right side, unless that must be returned |
//! | one row | becomes constants |
//! | small | travels to the shards of the right side |
//! | large, in a cluster | is shuffled, and so the side is not run to its end |
//! | fits into memory | is a hash join at the gateway |
//! | larger | is a merge of sorted sides, which spill |
//!
//! If the side has run to its end, its keys restrict the scans of the right side first.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::common::{JoinSide, JoinType, Result};
use datafusion::execution::TaskContext;
use datafusion::physical_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, PhysicalGroupBy};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::execution_plan::reset_plan_states;
use datafusion::physical_plan::joins::{HashJoinExec, PartitionMode};
use datafusion::physical_plan::limit::LocalLimitExec;
use datafusion::physical_plan::materialized_cte::MaterializedCteExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use futures::FutureExt;
use futures::future::BoxFuture;
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef, column, is_volatile};
use meridian_fragment::{BroadcastHashJoinExec, BroadcastInput, TreeWalk};
use meridian_planner_base::settings::SessionSettings;
use meridian_proto::rows::batch_bytes;
use parking_lot::Mutex;
use tokio_util::sync::CancellationToken;

use super::constants::WithConstants;
use super::early_rows::with_early_rows;
use super::mixing::MixingExec;
use super::ranges::{INDEXED_ROWS_MIN, find_range_key, index_ranges};
use super::restrict::to_ends;
use super::restrict::{partners_max, to_keys};
use super::{has_joins, over};
use crate::estimate::CardinalityEstimator;
use crate::heavy::stoppable;
use crate::long_top::with_long_tops;
use crate::number_sort::with_number_sorts;
use crate::range_join::RangeJoinExec;
use crate::remote_scan::RemoteScanExec;
use crate::rules::cte_inputs::for_buffer;
use crate::rules::distribute;
use crate::rules::push_down::{absorbed, push_down};
use crate::rules::series_joins::as_series_join;
use crate::run_merge::with_run_merges;
use crate::shuffle::{
    RowSink, may_spread, pick_left_rows_max, shuffled, shuffled_into, threshold_of, without_portions,
};
use crate::side::{BROADCAST_BYTES_MAX, BROADCAST_ROWS_MAX, JoinLeftInputExec, SideLimits};
use crate::sort_merge::{arranged_like, sort_merge};
use crate::spilling_join::SpillingJoinExec;
use crate::subtotals::with_subtotals;
use crate::timing::timed;

/// Rows of a side that are broadcast whatever the other side has.
const FEW_ROWS: usize = 1024;
/// Most rows that the joins of a fragment make, or try, for one row of the table. More work than that is kept away from
/// the cores that serve writes.
const PARTNERS_MAX: usize = 256;
/// Rows up to which handing them to other threads costs more than it saves.
const ONE_THREAD_ROWS_MAX: f64 = 10_000.0;
/// Rows for each distinct key from which the keys of a subquery are made distinct before a semi or anti join.
const REPEATS_MIN: f64 = 4.0;
/// Factor by which the estimate of a computed side must exceed the limit for a shuffle, so that the side is not tried.
const SURELY_LARGE_FACTOR: f64 = 8.0;

#[derive(Clone, Debug)]
pub struct JoinStageOptions {
    /// `meridian.enable_leaves`.
    pub uses_scan_strategies: bool,
    /// `meridian.enable_join_pushdown`.
    pub pushes_joins: bool,
    /// `meridian.shuffle_threshold`; `None` if nothing is shuffled.
    pub shuffle_threshold: Option<usize>,
    pub cancel: CancellationToken,
}

impl JoinStageOptions {
    #[must_use]
    pub fn new(settings: &SessionSettings, cancel: &CancellationToken) -> Self {
        Self {
            uses_scan_strategies: settings.is_on("meridian.enable_leaves"),
            pushes_joins: settings.is_on("meridian.enable_join_pushdown"),
            shuffle_threshold: threshold_of(settings),
            cancel: cancel.clone(),
        }
    }

    /// Makes a plan ready to run whose fragments are complete, and whose joins have had their stages.
    pub fn finish(&self, plan: ExecPlanRef) -> Result<ExecPlanRef> {
        let plan = match self.shuffle_threshold {
            Some(threshold) => shuffled(plan, threshold, self.pushes_joins, &self.cancel)?,
            None => plan,
        };
        let plan = with_number_sorts(with_long_tops(with_subtotals(plan)?)?)?;
        stoppable(with_run_merges(plan)?, &self.cancel)
    }

    /// Like [`Self::finish`], for a plan whose rows the data nodes insert if they can.
    fn finish_with_sink(&self, plan: ExecPlanRef, sink: &RowSink) -> Result<ExecPlanRef> {
        let shuffle = |threshold| shuffled_into(&plan, sink, threshold, self.pushes_joins, &self.cancel);
        match self.shuffle_threshold.and_then(shuffle) {
            Some(gather) => stoppable(gather, &self.cancel),
            None => without_portions(self.finish(plan)?),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum JoinStageMode {
    Run,
    /// EXPLAIN ANALYZE: the plans of all sides are kept.
    Record,
    /// EXPLAIN: no side runs, and estimates decide.
    Describe,
}

pub(super) struct JoinStager {
    pub options: JoinStageOptions,
    pub purpose: JoinStageMode,
    pub context: Arc<TaskContext>,
    /// Plans of the sides that have left the plan, as constants or because they were empty.
    pub folded: Mutex<Vec<ExecPlanRef>>,
    /// Whether early rows were tried in vain. A limit stands in several operators, and each would try them again.
    pub lacks_early_rows: AtomicBool,
}

enum LeftSide {
    Ran(JoinLeftInputExec),
    /// The plan of a side that is to be shuffled. Its own joins have had their stages.
    Large(ExecPlanRef),
}

enum FoldedInput {
    Plan(ExecPlanRef),
    Constants(WithConstants),
}

impl JoinStager {
    /// The plan that remains to be run, with its fragments.
    pub(super) fn finished(&self, plan: ExecPlanRef) -> BoxFuture<'_, Result<ExecPlanRef>> {
        async move { self.complete(self.run_stages(plan).await?) }.boxed()
    }

    /// Like [`Self::finished`], for the whole query of an INSERT.
    pub(super) async fn finished_with_sink(&self, mut plan: ExecPlanRef, sink: &RowSink) -> Result<ExecPlanRef> {
        if has_joins(&plan) {
            plan = self.run_stages(plan).await?;
        }
        let plan = self.options.finish_with_sink(distribute(plan, self.options.uses_scan_strategies)?, sink)?;
        if self.purpose == JoinStageMode::Record { timed(&plan) } else { Ok(plan) }
    }

    /// The plan that remains once the left sides of its joins have run.
    async fn run_stages(&self, plan: ExecPlanRef) -> Result<ExecPlanRef> {
        let plan = self.with_ctes(plan).await?;
        let plan = self.folded(&plan).await?.like(&plan)?;
        self.staged(plan).await
    }

    fn complete(&self, plan: ExecPlanRef) -> Result<ExecPlanRef> {
        let plan = distribute(on_one_thread(&plan)?.unwrap_or(plan), self.options.uses_scan_strategies)?;
        let plan = self.options.finish(plan)?;
        if self.purpose == JoinStageMode::Record { timed(&plan) } else { Ok(plan) }
    }

    /// Finishes the bodies of CTEs that are computed once. The first side that reads one runs it.
    fn with_ctes(&self, plan: ExecPlanRef) -> BoxFuture<'_, Result<ExecPlanRef>> {
        async move {
            let mut inputs: Vec<ExecPlanRef> = plan.children().into_iter().cloned().collect();
            if !has_joins(&plan) {
                return Ok(plan);
            }
            let is_cte = plan.is::<MaterializedCteExec>();
            if is_cte && !inputs[0].is::<JoinLeftInputExec>() {
                inputs[0] = JoinLeftInputExec::later(for_buffer(self.finished(Arc::clone(&inputs[0])).await?));
                // The scans of a CTE run the body that it was last built with.
                over(&plan, inputs.clone())?;
            }
            for input in &mut inputs[usize::from(is_cte)..] {
                *input = self.with_ctes(Arc::clone(input)).await?;
            }
            over(&plan, inputs)
        }
        .boxed()
    }

    /// Runs the sides of joins without keys, such as scalar subqueries. Their constants may restrict any scan below.
    fn folded<'a>(&'a self, plan: &'a ExecPlanRef) -> BoxFuture<'a, Result<FoldedInput>> {
        async move {
            let inputs = plan.children();
            if !has_joins(plan) || !self.options.pushes_joins {
                return Ok(FoldedInput::Plan(Arc::clone(plan)));
            }
            if let [input] = inputs[..] {
                return Ok(match self.folded(input).await? {
                    FoldedInput::Constants(constants) => {
                        constants.below(plan)?.map_or_else(FoldedInput::Plan, FoldedInput::Constants)
                    }
                    FoldedInput::Plan(input) => FoldedInput::Plan(over(plan, vec![input])?),
                });
            }
            let mut done = Vec::with_capacity(inputs.len());
            let join = InMemoryJoin::of(plan).filter(|join| join.on.is_empty() && plan.fetch().is_none());
            for (at, input) in inputs.into_iter().enumerate() {
                let is_side = at == 0 && InMemoryJoin::of(plan).is_some();
                done.push(if is_side { Arc::clone(input) } else { self.folded(input).await?.like(input)? });
            }
            if let Some(join) = join.filter(|_| CardinalityEstimator::default().of(&done[0]).rows <= 1.0) {
                let side = self.run(&done[0]).await?;
                if let Some(constants) = self.constants(&join, &side, &done[1])? {
                    return Ok(FoldedInput::Constants(constants));
                }
                done[0] = side.because("");
            }
            over(plan, done).map(FoldedInput::Plan)
        }
        .boxed()
    }

    fn staged(&self, plan: ExecPlanRef) -> BoxFuture<'_, Result<ExecPlanRef>> {
        async move {
            if let Some(mixing) = plan.downcast_ref::<MixingExec>() {
                return self.staged(Arc::clone(mixing.input())).await;
            }
            if !has_joins(&plan) {
                return Ok(plan);
            }
            if let Some(rows) = self.try_early_rows(&plan).await? {
                return Ok(rows);
            }
            if let Some(join) = InMemoryJoin::of(&plan) {
                if self.options.pushes_joins
                    && let Some(joined) = as_series_join(&plan)?
                {
                    return self.staged(joined).await;
                }
                let joined = self.joined(&plan, join).await?;
                return Ok(plan
                    .fetch()
                    .map_or(Arc::clone(&joined), |rows| Arc::new(LocalLimitExec::new(joined, rows))));
            }
            let mut inputs = Vec::new();
            for input in plan.children() {
                inputs.push(self.staged(Arc::clone(input)).await?);
            }
            over(&plan, inputs)
        }
        .boxed()
    }

    /// The rows of a limit over joins, if the first rows of their sides give enough.
    async fn try_early_rows(&self, plan: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
        let may_run = self.options.pushes_joins && self.purpose != JoinStageMode::Describe;
        if !may_run || self.lacks_early_rows.load(Ordering::Relaxed) {
            return Ok(None);
        }
        let Some(attempt) = with_early_rows(plan)? else { return Ok(None) };

        let rows = self.collect(self.finished(attempt).await?, SideLimits::WHOLE).await?;
        if rows.whole().is_some() && Some(rows.rows()) == plan.fetch() {
            return Ok(Some(rows.because("")));
        }
        self.lacks_early_rows.store(true, Ordering::Relaxed);
        Ok(None)
    }

    async fn joined(&self, plan: &ExecPlanRef, mut join: InMemoryJoin) -> Result<ExecPlanRef> {
        let is_partitioned =
            plan.downcast_ref::<HashJoinExec>().is_some_and(|join| join.mode == PartitionMode::Partitioned);
        let (left, mut right) = (plan.children()[0], Arc::clone(plan.children()[1]));
        let may_push = self.options.pushes_joins;
        let distinct = if may_push && !is_partitioned { distinct_keys(&mut join, JoinSide::Left, left)? } else { None };
        let left_rows = distinct.as_ref().unwrap_or_else(|| without_exchanges(left));
        let side = match self.run_unless_large(plan, &join, left_rows).await? {
            LeftSide::Ran(side) => side,
            LeftSide::Large(left) => {
                let right = distinct_keys(&mut join, JoinSide::Right, &right)?.unwrap_or(right);
                let right = Arc::clone(without_exchanges(&self.staged(right).await?));
                return arranged_like(plan, Arc::new(SpillingJoinExec::try_new(join, left, right)?));
            }
        };
        let Some(rows) = side.whole().cloned() else {
            let (side, right) = (side.because("its sides do not fit into memory"), self.staged(right).await?);
            return match sort_merge(&join, &side, without_exchanges(&right))? {
                Some(merged) => arranged_like(plan, merged),
                None => join.over(side, right, PartitionMode::CollectLeft),
            };
        };
        let has_no_key = join.on.is_empty();
        if may_push && let Some(key) = find_range_key(&join, &rows, &right.schema())? {
            join.on.push(key);
        }
        let keys: Vec<_> =
            join.on.iter().map(|(key, _)| key.evaluate(&rows)?.into_array(rows.num_rows())).collect::<Result<_>>()?;
        if may_push && self.purpose != JoinStageMode::Describe && join.drops_unmatched(JoinSide::Right) {
            if rows.num_rows() == 0 {
                self.note_folded(&side);
                return arranged_like(plan, Arc::new(EmptyExec::new(plan.schema())));
            }
            if let Some(constants) = self.constants(&join, &side, &right)? {
                return self.staged(constants.like(plan)?).await;
            }
            for ((_, key), values) in join.on.iter().zip(&keys).filter(|_| !join.nulls_equal) {
                right = to_keys(&right, key, values)?;
            }
            right = to_ends(right, &join, &rows)?;
        }
        if may_push && !is_partitioned {
            right = distinct_keys(&mut join, JoinSide::Right, &right)?.unwrap_or(right);
        }
        let right = self.staged(right).await?;
        let reason = match self.broadcast(
            &join,
            &side,
            (rows.clone(), &keys),
            if is_partitioned { without_exchanges(&right) } else { &right },
        )? {
            Ok(pushed) if is_partitioned => return arranged_like(plan, pushed),
            Ok(pushed) => return Ok(pushed),
            Err(reason) => reason,
        };
        if may_push
            && has_no_key
            && partners_max(&keys, rows.num_rows())? >= INDEXED_ROWS_MIN
            && let Some(indexed) = index_ranges(&join, &rows, &right.schema())?
        {
            let joined = RangeJoinExec::new(side.because(reason), right, Arc::new(indexed), plan.schema());
            return arranged_like(plan, Arc::new(joined));
        }
        if is_partitioned {
            return join.over(arranged_like(left, side.because(reason))?, right, PartitionMode::Partitioned);
        }
        join.over(side.because(reason), right, PartitionMode::CollectLeft)
    }

    async fn run(&self, side: &ExecPlanRef) -> Result<JoinLeftInputExec> {
        if let Some(ran) = side.downcast_ref::<JoinLeftInputExec>() {
            return Ok(ran.clone());
        }
        self.collect(self.finished(Arc::clone(side)).await?, SideLimits::WHOLE).await
    }

    /// Runs the left side of a join, but gives it up if it has so many rows that both sides are better shuffled.
    async fn run_unless_large(&self, plan: &ExecPlanRef, join: &InMemoryJoin, left: &ExecPlanRef) -> Result<LeftSide> {
        let threshold = if self.options.pushes_joins { self.options.shuffle_threshold } else { None };
        let Some(rows_max) = threshold.and_then(|threshold| pick_left_rows_max(plan, join, threshold)) else {
            return self.run(left).await.map(LeftSide::Ran);
        };

        let left = self.run_stages(Arc::clone(left)).await?;
        if !may_spread(&left) {
            return self.collect(self.complete(left)?, SideLimits::WHOLE).await.map(LeftSide::Ran);
        }

        // The first rows of a scan cost little, and its estimate may be far off. Those of a computed side cost all.
        let is_computed =
            left.exists(|operator| Ok(operator.is::<AggregateExec>() || operator.children().len() > 1))?;
        let excess = CardinalityEstimator::default().of(&left).rows / rows_max.max(1) as f64;
        let is_described = self.purpose == JoinStageMode::Describe;
        if is_described && excess > 1.0 || is_computed && excess > SURELY_LARGE_FACTOR {
            return Ok(LeftSide::Large(left));
        }

        let attempt = self.complete(reset_plan_states(Arc::clone(&left))?)?;
        let side = self.collect(attempt, SideLimits { rows_max, ..SideLimits::WHOLE }).await?;
        Ok(if side.whole().is_some() { LeftSide::Ran(side) } else { LeftSide::Large(left) })
    }

    async fn collect(&self, plan: ExecPlanRef, limits: SideLimits) -> Result<JoinLeftInputExec> {
        match self.purpose {
            JoinStageMode::Run => Ok(JoinLeftInputExec::run(plan, limits, &self.context).await?.without_plan()),
            JoinStageMode::Record => JoinLeftInputExec::run(plan, limits, &self.context).await,
            JoinStageMode::Describe => Ok(JoinLeftInputExec::not_run(plan, &self.context)),
        }
    }

    fn constants(
        &self,
        join: &InMemoryJoin,
        side: &JoinLeftInputExec,
        right: &ExecPlanRef,
    ) -> Result<Option<WithConstants>> {
        let constants = side.whole().map(|row| WithConstants::of(join, row, right)).transpose()?.flatten();
        Ok(constants.inspect(|_| self.note_folded(side)))
    }

    fn note_folded(&self, side: &JoinLeftInputExec) {
        self.folded.lock().extend(side.plan().cloned());
    }

    /// The scan of the right side with the join in its fragment, or the reason against that.
    fn broadcast(
        &self,
        join: &InMemoryJoin,
        side: &JoinLeftInputExec,
        (rows, keys): (RecordBatch, &[ArrayRef]),
        right: &ExecPlanRef,
    ) -> Result<std::result::Result<ExecPlanRef, &'static str>> {
        let guessed = side
            .plan()
            .filter(|_| self.purpose == JoinStageMode::Describe)
            .map(|plan| CardinalityEstimator::default().of(plan));
        let count = guessed.as_ref().map_or(rows.num_rows(), |estimate| estimate.rows as usize);
        if !self.options.pushes_joins {
            return Ok(Err("meridian.enable_join_pushdown is off"));
        } else if !join.follows_right() {
            return Ok(Err("rows of the smaller side are returned once for all shards"));
        } else if count > BROADCAST_ROWS_MAX || batch_bytes(&rows) > BROADCAST_BYTES_MAX {
            return Ok(Err("both sides are too large to be broadcast"));
        }
        let pushed = push_down(Arc::clone(right))?;
        let Some(scan) = pushed.downcast_ref::<RemoteScanExec>() else {
            return Ok(Err("the larger side is computed on the access node"));
        };
        let sent = count * scan.targets().targets.len();
        if count > FEW_ROWS && sent as f64 > CardinalityEstimator::default().of(&pushed).rows {
            return Ok(Err("a broadcast would send more rows than it saves"));
        }
        let partners_max = match guessed {
            Some(estimate) => {
                count / join.on.iter().map(|(key, _)| estimate.distinct_of(key)).product::<f64>().max(1.0) as usize
            }
            None => partners_max(keys, count)?,
        };
        if partners_max.saturating_mul(partners_in(scan.fragment())) > PARTNERS_MAX {
            return Ok(Err("a row may have too many partners"));
        }
        let side = BroadcastInput { rows, partners_max, plan: side.plan().cloned() };
        let node: ExecPlanRef = Arc::new(BroadcastHashJoinExec::try_new(side, join.clone(), Arc::clone(&pushed))?);
        Ok(absorbed(&node, scan, ChildrenPropertiesMode::Recompute)?.ok_or("it computes something that shards cannot"))
    }
}

impl FoldedInput {
    fn like(self, model: &ExecPlanRef) -> Result<ExecPlanRef> {
        match self {
            Self::Plan(plan) => Ok(plan),
            Self::Constants(constants) => constants.like(model),
        }
    }
}

/// For the subquery of a semi or anti join whose keys repeat: a plan of the distinct keys, which `join` then reads.
/// Keys of series are found without a look at their rows.
fn distinct_keys(join: &mut InMemoryJoin, side: JoinSide, plan: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
    let kind = if side == JoinSide::Right { join.kind } else { join.kind.swap() };
    let is_subquery = matches!(kind, JoinType::LeftSemi | JoinType::LeftAnti | JoinType::LeftMark);
    let mut keys: Vec<&mut JoinExprRef> =
        join.on.iter_mut().map(|(left, right)| if side == JoinSide::Left { left } else { right }).collect();
    if !is_subquery || join.filter.is_some() || keys.is_empty() || keys.iter().any(|key| is_volatile(key)) {
        return Ok(None);
    }
    let (plan, schema) = (without_exchanges(plan), plan.schema());
    let estimate = CardinalityEstimator::default().of(plan);
    if keys.iter().map(|key| estimate.distinct_of(key)).product::<f64>() * REPEATS_MIN > estimate.rows {
        return Ok(None);
    }
    let named = keys.iter().enumerate().map(|(at, key)| (Arc::clone(key), format!("key{at}")));
    let groups = PhysicalGroupBy::new_single(named.collect());
    let step = |mode, groups, input| AggregateExec::try_new(mode, groups, vec![], vec![], input, Arc::clone(&schema));
    let parts = Arc::new(step(AggregateMode::Partial, groups.clone(), Arc::clone(plan))?);
    let distinct: ExecPlanRef =
        Arc::new(step(AggregateMode::Final, groups.as_final(), Arc::new(CoalescePartitionsExec::new(parts)))?);
    for (at, key) in keys.iter_mut().enumerate() {
        **key = column(&distinct.schema(), at);
    }
    Ok(Some(distinct))
}

/// The plan without the operators at its top that only spread its rows over partitions, or gather them.
fn without_exchanges(plan: &ExecPlanRef) -> &ExecPlanRef {
    match plan.children()[..] {
        [input] if (plan.is::<RepartitionExec>() || plan.is::<CoalescePartitionsExec>()) && plan.fetch().is_none() => {
            without_exchanges(input)
        }
        _ => plan,
    }
}

/// The plan without its exchanges; `None` unless it reads few rows from one shard, and nothing else.
fn on_one_thread(plan: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
    match plan.children()[..] {
        [] => {
            let is_alone = plan.is::<RemoteScanExec>() && plan.output_partitioning().partition_count() == 1;
            Ok((is_alone && CardinalityEstimator::default().of(plan).rows <= ONE_THREAD_ROWS_MAX)
                .then(|| Arc::clone(plan)))
        }
        [input] if plan.is::<RepartitionExec>() => on_one_thread(input),
        [input] => on_one_thread(input)?.map(|input| over(plan, vec![input])).transpose(),
        _ => Ok(None),
    }
}

/// Most rows that the joins of a fragment make of one row.
fn partners_in(fragment: &ExecPlanRef) -> usize {
    let own = fragment.downcast_ref::<BroadcastHashJoinExec>().map_or(1, |join| join.side().partners_max.max(1));
    fragment.children().into_iter().map(partners_in).fold(own, usize::saturating_mul)
}
