//! Chooses the parts of a plan that run as stages: from the top down, the first ones that can, and for which it pays.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, plan_err};
use datafusion::physical_plan::ExecutionPlanProperties;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::recursive_query::RecursiveQueryExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, is_volatile};
use meridian_fragment::{TreeWalk, check_stage_operator};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::gather::GatherExec;
use super::nodes::ShuffleNodes;
use super::orders::{has_lost_keys, has_own_values, order_of};
use super::sink::{RowSink, without_portions};
use super::sizes::{await_statistics_below, is_large, is_worth_it, rows_of, rows_with_groups};
use super::spread::{is_union, last_step, only_arranges, side_below, spread};
use crate::aggregates::rebuilt;
use crate::remote_scan::RemoteScanExec;
use crate::rules::needs::{InputRequirements, ignores_order};
use crate::side::JoinLeftInputExec;
use crate::spilling_join::SpillingJoinExec;

/// A left side of up to 1 / this part of the right side still comes to the gateway. Its keys may then spare most of
/// the right side's rows, which a shuffle would all send.
const RESTRICTING_PART: f64 = 8.0;
/// Most rows of such a side: 1 Mi x 32 bytes is as much as a task can get with its plan.
const RESTRICTING_ROWS_MAX: usize = 1 << 20;

struct Placer<'a> {
    nodes: ShuffleNodes,
    threshold: usize,
    shuffles_joins: bool,
    cancel: &'a CancellationToken,
}

/// The plan with its large parts on the data nodes. Must run after the rules that fill fragments, which come first.
pub(crate) fn shuffled(
    plan: ExecPlanRef,
    threshold: usize,
    shuffles_joins: bool,
    cancel: &CancellationToken,
) -> Result<ExecPlanRef> {
    let Some(nodes) = ShuffleNodes::pick(&plan) else { return Ok(plan) };
    if !plan.exists(|operator| Ok(is_large(operator, threshold)))? {
        return Ok(plan);
    }
    let needs = InputRequirements::of_result(&plan);
    Placer { nodes, threshold, shuffles_joins, cancel }.rewrite(plan, needs).data()
}

/// Whether the rows of a plan are worth planning again, with a sink.
pub async fn reads_many_rows(plan: &ExecPlanRef, threshold: usize) -> bool {
    if plan.exists(|operator| Ok(operator.is::<GatherExec>())).unwrap_or(false) {
        return true;
    }
    if ShuffleNodes::pick(plan).is_none() {
        return false;
    }

    await_statistics_below(plan, true).await;
    plan.exists(|operator| Ok(operator.is::<RemoteScanExec>() && rows_of(operator) > threshold as f64)).unwrap_or(false)
}

/// The whole plan as stages whose last one inserts its rows; `None` if they are few, or data nodes cannot do that.
pub(crate) fn shuffled_into(
    plan: &ExecPlanRef,
    sink: &RowSink,
    threshold: usize,
    shuffles_joins: bool,
    cancel: &CancellationToken,
) -> Option<ExecPlanRef> {
    let nodes = ShuffleNodes::pick(plan)?;
    if rows_with_groups(plan, None) <= threshold as f64 {
        return None;
    }
    let gather = Placer { nodes, threshold, shuffles_joins, cancel }.gather_into(plan, sink);
    gather.inspect_err(|error| debug!(%error, "the rows of an insert pass through the gateway")).ok()
}

/// The rows of a join's left side above which both sides are shuffled; `None` if they cannot be.
pub(crate) fn pick_left_rows_max(plan: &ExecPlanRef, join: &InMemoryJoin, threshold: usize) -> Option<usize> {
    let right = plan.children()[1];
    ShuffleNodes::pick(right)?;

    let has_keys = !join.on.is_empty() && join.null_aware_keys.is_none();
    let hides_order = plan.output_partitioning().partition_count() == 1 && has_lost_keys(plan);
    if !has_keys || hides_order || join.expressions().any(is_volatile) {
        return None;
    }
    if check_stage_operator(plan.as_ref()).is_err() || !may_spread(right) {
        return None;
    }
    Some(threshold.max(RESTRICTING_ROWS_MAX.min((rows_of(right) / RESTRICTING_PART) as usize)))
}

/// Whether a plan has only operators that stages know. It then has no effects either, and can run twice. Left sides of
/// its joins that have not run yet may be anything, since the gateway will run them.
pub(crate) fn may_spread(plan: &ExecPlanRef) -> bool {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        return scan.cluster_source().is_some();
    }
    if plan.fetch().is_some() {
        return false;
    }

    let inputs = plan.children();
    if let Some(join) = InMemoryJoin::of(plan) {
        let side = side_below(inputs[0]).and_then(|side| side.downcast_ref::<JoinLeftInputExec>());
        let is_known = join.on.is_empty() && side.is_none() || check_stage_operator(plan.as_ref()).is_ok();
        return is_known && side.is_none_or(|side| side.whole().is_some()) && may_spread(inputs[1]);
    }
    let is_known = only_arranges(plan)
        || is_union(plan)
        || plan.is::<SpillingJoinExec>()
        || check_stage_operator(plan.as_ref()).is_ok();
    is_known && inputs.into_iter().all(may_spread)
}

impl Placer<'_> {
    fn rewrite(&self, plan: ExecPlanRef, needs: InputRequirements) -> Result<Transformed<ExecPlanRef>> {
        // Each step of a recursion would pay the fixed cost of a shuffle.
        if plan.is::<RecursiveQueryExec>() {
            return Ok(Transformed::no(plan));
        }
        match self.move_to_stages(&plan, needs) {
            Ok(Some(moved)) => return needs.restore(&plan, moved).map(Transformed::yes),
            Ok(None) => {}
            Err(error) => debug!(%error, operator = plan.name(), "an operator stays at the gateway"),
        }

        // Such a sort leaves a part of the order to the partitions of its input.
        let passes_order_on = needs.order && plan.is::<SortExec>() && has_own_values(&plan);
        let below = needs.below(&plan);
        let below = InputRequirements { order: below.order || passes_order_on, ..below };
        plan.map_children(|input| self.rewrite(input, below))
    }

    fn move_to_stages(&self, plan: &ExecPlanRef, needs: InputRequirements) -> Result<Option<ExecPlanRef>> {
        if !may_end_stage(plan, needs) {
            return Ok(None);
        }
        if is_worth_it(plan, self.threshold) {
            let moved = self.gather(plan, needs.order);
            if moved.is_ok() || !plan.is::<AggregateExec>() {
                return moved.map(Some);
            }
        }

        // An aggregate of one step with few groups leaves only its last step to the gateway.
        let Some(whole) = plan.downcast_ref::<AggregateExec>() else { return Ok(None) };
        let is_one_step = matches!(whole.mode(), AggregateMode::Single | AggregateMode::SinglePartitioned);
        if !is_one_step || !ignores_order(whole) || !is_worth_it(whole.input(), self.threshold) {
            return Ok(None);
        }
        let first = rebuilt(whole, AggregateMode::Partial, Arc::clone(whole.input()))?;
        last_step(whole, self.gather(&first, false)?).map(Some)
    }

    fn check_movable(&self, plan: &ExecPlanRef) -> Result<()> {
        if !self.shuffles_joins && plan.exists(|operator| Ok(InMemoryJoin::of(operator).is_some()))? {
            return plan_err!("meridian.enable_join_pushdown is off");
        }
        if plan.schema().fields().is_empty() {
            return plan_err!("rows without columns cannot be sent");
        }
        Ok(())
    }

    fn gather_into(&self, plan: &ExecPlanRef, sink: &RowSink) -> Result<ExecPlanRef> {
        self.check_movable(plan)?;
        if sink.table.hypertable().is_none() && order_of(plan)?.is_some() {
            return plan_err!("a plain table keeps the order of its rows");
        }

        let lane = spread(plan)?.plan;
        let sink = Some(sink.encode(&lane)?);
        let replaced = without_portions(Arc::clone(plan))?;
        Ok(Arc::new(GatherExec::new(&replaced, &lane, None, sink, self.nodes.clone(), self.cancel.clone())))
    }

    fn gather(&self, plan: &ExecPlanRef, needs_order: bool) -> Result<ExecPlanRef> {
        self.check_movable(plan)?;

        let known_order = if needs_order || plan.fetch().is_some() { order_of(plan)?.cloned() } else { None };
        let (lane, order) = match plan.downcast_ref::<SortExec>() {
            Some(sort) if sort.fetch().is_some() => {
                (spread(sort.input())?.first(sort.expr().clone(), sort.fetch())?, Some(sort.expr().clone()))
            }
            _ => (spread(plan)?.sorted(known_order.clone())?, known_order),
        };
        Ok(Arc::new(GatherExec::new(plan, &lane.plan, order, None, self.nodes.clone(), self.cancel.clone())))
    }
}

fn may_end_stage(plan: &ExecPlanRef, needs: InputRequirements) -> bool {
    // The gateway would divide the rows again, and then sort each part.
    let is_divided = needs.partitions && plan.output_partitioning().partition_count() > 1;
    if let Some(sort) = plan.downcast_ref::<SortExec>() {
        return !is_divided && sort.fetch().is_none_or(|rows| u32::try_from(rows).is_ok());
    }

    // Only the gateway can leave out the errors of rows beyond a limit.
    let is_before_limit = needs.first_rows && (plan.is::<ProjectionExec>() || plan.is::<FilterExec>());
    !only_arranges(plan) && !is_before_limit && plan.fetch().is_none()
}
