//! Lets the shards finish aggregates, windows and gap filling, with the filters, partial aggregates and top-N above
//! them. That is right if each group lies on one shard: the groups contain the space keys, and no slot is spread over
//! shards. A shard works slot by slot. The work moves only if fewer rows travel then, or gaps are filled.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::Column;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::windows::{BoundedWindowAggExec, WindowAggExec};
use datafusion::physical_plan::{ExecutionPlan, WindowExpr};
use meridian_fragment::gap_fill::GapFillExec;
use meridian_fragment::{BucketAggregateExec, ChunkScanExec, EachSlotExec, SeriesJoinExec, TreeWalk};
use meridian_fragment::{check_allowed, decode, encode, is_window};
use tracing::debug;

use super::hidden_order::{hides_order, with_separate_projection};
use super::needs::{InputRequirements, ignores_order};
use super::push_down::{TOP_ROWS_MAX, for_shards};
use super::slot_keys::{has_space_keys, in_order, over, space_of};
use crate::aggregates::rebuilt;
use crate::remote_scan::RemoteScanExec;

type Plan = Arc<dyn ExecutionPlan>;

/// Must run after the rules that let shards stop early, whose plans it leaves alone.
pub(super) fn finish_on_shards(plan: Plan, has_hidden_order: bool) -> Result<Plan> {
    let needs = InputRequirements::of_result(&plan);
    rewrite(plan, needs, has_hidden_order).data()
}

fn rewrite(plan: Plan, needs: InputRequirements, has_hidden_order: bool) -> Result<Transformed<Plan>> {
    if !(has_hidden_order && needs.order && hides_order(&plan)) {
        match on_shards(&plan, needs) {
            Ok(Some(moved)) => return needs.restore(&plan, moved).map(Transformed::yes),
            Ok(None) => {}
            Err(error) => debug!(%error, operator = plan.name(), "slots are finished at the gateway"),
        }
    } else if let Some(separate) = with_separate_projection(&plan)? {
        let moved = rewrite(separate, needs, has_hidden_order)?;
        return Ok(if moved.transformed { moved } else { Transformed::no(plan) });
    }
    let needs = needs.below(&plan);
    plan.map_children(|child| rewrite(child, needs, has_hidden_order))
}

/// A part of a plan as a fragment that is right for each slot by itself.
struct SlotFragment<'a> {
    scan: &'a RemoteScanExec,
    rows: Plan,
    /// Whether an operator of the gateway is among those of the fragment.
    has_moved: bool,
    /// Whether the fragment finishes groups, windows or joins, so that an operator above can drop rows.
    finishes: bool,
    /// Whether fewer bytes travel with the fragment than without it.
    is_worth_it: bool,
    /// Whether the fragment reads all rows of a slot before it returns the first.
    blocks: bool,
    /// Whether the fragment has a sort that no operator within it needs.
    ends_sorted: bool,
    /// Whether an aggregate has a sort of all its rows below it.
    sorts_rows: bool,
    fills_gaps: bool,
}

/// The plan with all its work on the shards, except for the final step of an aggregate over all slots.
fn on_shards(plan: &Plan, needs: InputRequirements) -> Result<Option<Plan>> {
    let [input] = plan.children()[..] else { return Ok(None) };
    if let Some(sort) = plan.downcast_ref::<SortExec>() {
        let Some(rows) = sort.fetch().filter(|rows| *rows <= TOP_ROWS_MAX) else { return Ok(None) };
        let Some(slot) = within_slot(input)?.filter(SlotFragment::may_be_reduced) else { return Ok(None) };
        let top = SortExec::new(sort.expr().clone(), slot.each()).with_fetch(Some(rows));
        return slot.scan_of(Arc::new(top)).map(Some);
    }
    let aggregate = plan.downcast_ref::<AggregateExec>();
    if aggregate.is_some_and(|aggregate| *aggregate.mode() == AggregateMode::Partial) {
        return over_all_slots(plan, input, needs);
    }
    if is_exchange(plan) {
        return Ok(None);
    }
    let Some(slot) = within_slot(plan)? else { return over_all_slots(plan, input, needs) };
    // A shard would read a whole slot, where the gateway can stop after the first series.
    let reads_more = needs.first_rows && !slot.blocks && !slot.fills_gaps;
    if !slot.has_moved || !slot.is_worth_it || !slot.may_move() || reads_more {
        return Ok(None);
    }
    // Filled rows may be too many to sort again, so they are merged in the order of all groups.
    let is_merged = slot.fills_gaps && needs.order_of(plan).is_some();
    slot.scan_of(if is_merged { Arc::clone(&slot.rows) } else { slot.each() }).map(Some)
}

/// Moves the first step of an aggregate whose groups span slots.
fn over_all_slots(plan: &Plan, input: &Plan, needs: InputRequirements) -> Result<Option<Plan>> {
    use AggregateMode::{Final, Partial, Single, SinglePartitioned};
    let Some(aggregate) = plan.downcast_ref::<AggregateExec>() else { return Ok(None) };
    let is_unordered = aggregate.aggr_expr().iter().all(|function| function.order_bys().is_empty())
        && (ignores_order(aggregate) || input.properties().output_ordering().is_none());
    let stops_early = needs.first_rows && !matches!(aggregate.group_clustering_mode(), GroupClusteringMode::None);
    let is_first_step = matches!(aggregate.mode(), Partial | Single | SinglePartitioned);
    if !is_first_step || !is_unordered || stops_early || aggregate.limit_options().is_some() {
        return Ok(None);
    }
    let Some(slot) = within_slot(input)?.filter(SlotFragment::may_be_reduced) else { return Ok(None) };
    let states = slot.scan_of(rebuilt(aggregate, Partial, slot.each())?)?;
    if *aggregate.mode() == Partial {
        return Ok(Some(states));
    }
    let (groups, functions) = (aggregate.group_expr().as_final(), aggregate.aggr_expr().to_vec());
    let (filters, states) = (vec![None; functions.len()], Arc::new(CoalescePartitionsExec::new(states)));
    Ok(Some(Arc::new(AggregateExec::try_new(Final, groups, functions, filters, states, aggregate.input_schema())?)))
}

fn is_exchange(plan: &Plan) -> bool {
    matches!(plan.name(), "RepartitionExec" | "CoalescePartitionsExec" | "CooperativeExec" | "SortPreservingMergeExec")
}

fn within_slot(plan: &Plan) -> Result<Option<SlotFragment<'_>>> {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        let has_slots = scan.targets().has_whole_keys && !space_of(scan.table()).is_empty();
        return if has_slots { of_fragment(scan, scan.fragment()) } else { Ok(None) };
    }
    let ([input], None) = (&plan.children()[..], plan.fetch()) else { return Ok(None) };
    match within_slot(input)? {
        Some(slot) if is_exchange(plan) => Ok(Some(slot)),
        Some(slot) => Ok(slot.below(plan)?.map(|slot| SlotFragment { has_moved: true, ..slot })),
        None => Ok(None),
    }
}

/// The operators that a scan has already.
fn of_fragment<'a>(scan: &'a RemoteScanExec, plan: &Plan) -> Result<Option<SlotFragment<'a>>> {
    let each = plan.downcast_ref::<EachSlotExec>().map(EachSlotExec::input);
    if each.is_some() || plan.is::<ChunkScanExec>() || plan.is::<BucketAggregateExec>() || plan.is::<SeriesJoinExec>() {
        return Ok(Some(SlotFragment {
            scan,
            rows: Arc::clone(each.unwrap_or(plan)),
            has_moved: false,
            finishes: each.is_some(),
            is_worth_it: each.is_some(),
            blocks: plan.is::<BucketAggregateExec>(),
            ends_sorted: false,
            sorts_rows: false,
            fills_gaps: each.is_some_and(|rows| rows.exists(|node| Ok(node.is::<GapFillExec>())).unwrap_or(true)),
        }));
    }
    let ([input], None) = (&plan.children()[..], plan.fetch()) else { return Ok(None) };
    of_fragment(scan, input)?.map_or(Ok(None), |slot| slot.below(plan))
}

impl SlotFragment<'_> {
    /// The fragment with one more operator; `None` if that needs rows of other slots.
    fn below(self, plan: &Plan) -> Result<Option<Self>> {
        if let Some(aggregate) = plan.downcast_ref::<AggregateExec>() {
            return self.grouped(plan, aggregate);
        }
        if let Some(gaps) = plan.downcast_ref::<GapFillExec>() {
            return self.filled(plan, gaps);
        }
        let input = Arc::clone(&self.rows);
        if let Some(sort) = plan.downcast_ref::<SortExec>() {
            let rows = in_order(self.scan, input, sort.expr())?;
            let ends_sorted = rows.is::<SortExec>();
            return Ok(Some(Self { rows, ends_sorted, blocks: self.blocks || ends_sorted, ..self }));
        }
        let is_by_keys = |function: &Arc<dyn WindowExpr>| has_space_keys(self.scan, &input, function.partition_by());
        let (is_window, is_filter) = (is_window(plan.as_ref()), plan.name() == "FilterExec");
        let fits = match window_functions(plan) {
            Some(functions) => functions.iter().all(is_by_keys),
            None => is_filter || matches!(plan.name(), "ProjectionExec" | "BroadcastHashJoin"),
        };
        if !fits {
            return Ok(None);
        }
        Ok(Some(Self {
            rows: over(&for_shards(plan)?, input)?,
            finishes: self.finishes || is_window,
            is_worth_it: self.is_worth_it || self.finishes && is_filter,
            ends_sorted: self.ends_sorted && !is_window,
            ..self
        }))
    }

    fn grouped(self, plan: &Plan, aggregate: &AggregateExec) -> Result<Option<Self>> {
        use AggregateMode::{Final, FinalPartitioned, Partial, Single, SinglePartitioned};
        let groups = aggregate.group_expr();
        let is_whole = !groups.has_grouping_set() && has_space_keys(self.scan, &self.rows, &groups.input_exprs());
        let input = Arc::clone(&self.rows);
        let rows = match (aggregate.mode(), self.rows.downcast_ref::<AggregateExec>()) {
            _ if !is_whole || aggregate.limit_options().is_some() => return Ok(None),
            (Partial, _) => over(plan, input)?,
            (Final | FinalPartitioned, Some(first)) => rebuilt(first, Single, Arc::clone(first.input()))?,
            (Final | FinalPartitioned, None) => rebuilt(aggregate, Final, input)?,
            (Single | SinglePartitioned, _) => rebuilt(aggregate, Single, input)?,
            _ => return Ok(None),
        };
        let is_last = *aggregate.mode() != Partial;
        let mut states = aggregate.aggr_expr().iter().flat_map(|function| function.state_fields()).flatten();
        let holds_rows = is_last && states.any(|state| state.data_type().is_nested());
        Ok(Some(Self {
            finishes: self.finishes || is_last,
            is_worth_it: self.is_worth_it || self.finishes || holds_rows,
            blocks: self.blocks || rows.properties().output_ordering().is_none(),
            sorts_rows: self.sorts_rows || self.ends_sorted,
            ends_sorted: false,
            rows,
            ..self
        }))
    }

    fn filled(self, plan: &Plan, gaps: &GapFillExec) -> Result<Option<Self>> {
        let schema = self.rows.schema();
        let column = |key: &usize| Arc::new(Column::new(schema.field(*key).name(), *key)) as Arc<dyn PhysicalExpr>;
        let keys: Vec<_> = gaps.filling().keys.iter().map(column).collect();
        if self.sorts_rows || !has_space_keys(self.scan, &self.rows, &keys) {
            return Ok(None);
        }
        let rows = over(plan, in_order(self.scan, Arc::clone(&self.rows), gaps.order())?)?;
        Ok(Some(Self { rows, finishes: true, is_worth_it: true, ends_sorted: false, fills_gaps: true, ..self }))
    }

    /// Whether the fragment may move below a top-N or a partial aggregate.
    fn may_be_reduced(&self) -> bool {
        self.finishes && self.may_move()
    }

    fn may_move(&self) -> bool {
        !self.ends_sorted && (self.scan.uses_scan_strategies() || self.fills_gaps)
    }

    fn each(&self) -> Plan {
        Arc::new(EachSlotExec::new(Arc::clone(&self.rows)))
    }

    /// The scan with this fragment. An error means that shards cannot run it.
    fn scan_of(&self, fragment: Plan) -> Result<Plan> {
        check_allowed(&fragment)?;
        // A decoded window rejects its input unless DataFusion can derive the order again.
        if self.fills_gaps || fragment.exists(|node| Ok(is_window(node.as_ref())))? {
            decode(&encode(&fragment)?)?;
        }
        Ok(Arc::new(self.scan.with_fragment(fragment)?))
    }
}

pub(crate) fn window_functions(plan: &Plan) -> Option<&[Arc<dyn WindowExpr>]> {
    let bounded = plan.downcast_ref::<BoundedWindowAggExec>().map(BoundedWindowAggExec::window_expr);
    bounded.or_else(|| plan.downcast_ref::<WindowAggExec>().map(WindowAggExec::window_expr))
}
