//! Joins hypertables series by series. A join on the space keys of tables whose equal slots lie on the same shards runs
//! there. Range and as-of joins of other inputs use the same operator at the gateway, over rows that shards sort.

pub(crate) mod conditions;

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{JoinSide, JoinType, Result};
use datafusion::physical_expr::{LexOrdering, PhysicalExpr};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::joins::HashJoinExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::sorts::sort_preserving_merge::SortPreservingMergeExec;
use datafusion::physical_plan::{ExecutionPlan, ExecutionPlanProperties};
use meridian_fragment::{EachSlotExec, SeriesCondition, SeriesJoinExec, TreeWalk};
use meridian_fragment::{FragmentRewrite, SeriesOrder, check_allowed, encode, sorted_rows};
use meridian_proto::SqlType;
use meridian_proto::catalog::SpaceDimension;

use self::conditions::condition_of;
use super::needs::InputRequirements;
use super::push_down::for_shards;
use super::scan_strategy::order_of;
use super::series_length::prefers_hash_join;
use super::slot_keys::{dimension_of, in_order, over, read_in_order, source_of, space_of, unsorted};
use crate::remote_scan::RemoteScanExec;

type Plan = Arc<dyn ExecutionPlan>;

/// Moves as-of joins to the shards where that is possible. Filters and projections may stand above their scans or
/// within the fragments.
pub fn place_as_of_joins(plan: Plan) -> Result<Plan> {
    let needs = InputRequirements::of_result(&plan);
    rewrite(plan, needs, false).data()
}

/// A hash join as a join of series; `None` if it is none.
pub(crate) fn as_series_join(plan: &Plan) -> Result<Option<Plan>> {
    // The search below rebuilds every operator. Only a filter can give a range of times to a side of other tables.
    let has_filter = plan.downcast_ref::<HashJoinExec>().is_some_and(|join| join.filter().is_some());
    if plan.children().into_iter().filter(|side| has_only_hypertables(side)).count() < if has_filter { 1 } else { 2 } {
        return Ok(None);
    }
    let needs = InputRequirements::ALL.below(plan);
    let inputs = Arc::clone(plan).map_children(|child| rewrite(child, needs, true))?.data;
    let joined = inputs.downcast_ref::<HashJoinExec>().map(of_hash_join).transpose()?.flatten();
    joined.map(|joined| InputRequirements::ALL.restore(plan, joined)).transpose()
}

fn has_only_hypertables(plan: &Plan) -> bool {
    match plan.children()[..] {
        [] => plan.downcast_ref::<RemoteScanExec>().is_some_and(|scan| scan.table().hypertable().is_some()),
        ref inputs => inputs.iter().copied().all(has_only_hypertables),
    }
}

fn rewrite(plan: Plan, needs: InputRequirements, takes_hash_joins: bool) -> Result<Transformed<Plan>> {
    let below = needs.below(&plan);
    let plan = plan.map_children(|child| rewrite(child, below, takes_hash_joins))?;
    let joined = match (plan.data.downcast_ref::<HashJoinExec>(), plan.data.downcast_ref::<SeriesJoinExec>()) {
        (Some(join), _) if takes_hash_joins => of_hash_join(join)?,
        (_, Some(join)) => of_series_join(join)?,
        _ => None,
    };
    match joined {
        Some(joined) => needs.restore(&plan.data, joined).map(Transformed::yes),
        None => Ok(plan),
    }
}

/// An input of a join that shards can compute for each slot by itself.
struct Side<'a> {
    scan: &'a RemoteScanExec,
    rows: Plan,
}

/// The side, without its exchanges and sorts. It may select and project the rows of a table, or of a join of series.
fn side_of(plan: &Plan) -> Result<Option<Side<'_>>> {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        let rows = if scan.uses_scan_strategies() { unsorted(scan.fragment())? } else { None };
        return Ok(rows.map(|rows| Side { scan, rows }));
    }
    let ([input], None) = (&plan.children()[..], plan.fetch()) else { return Ok(None) };
    let Some(side) = side_of(input)? else { return Ok(None) };
    Ok(match plan.name() {
        "FilterExec" | "ProjectionExec" => Some(Side { rows: over(&for_shards(plan)?, side.rows)?, ..side }),
        "RepartitionExec" | "CoalescePartitionsExec" | "CooperativeExec" => Some(side),
        "SortExec" | "SortPreservingMergeExec" => Some(side),
        // The operators of a side keep their order.
        "BarrierExec" => Some(side),
        _ => None,
    })
}

impl Side<'_> {
    /// The column that has the time of a hypertable.
    fn time(&self) -> Option<usize> {
        (0..self.rows.schema().fields().len()).find(|column| {
            source_of(&self.rows, *column).is_some_and(|(leaf, column)| {
                let table = self.scan.table_of(leaf);
                let time = table.and_then(|table| table.schema.position_of(table.hypertable()?.time_column));
                let field = leaf.table_schema().field(column);
                // The join compares times as numbers, which do not tell uuids apart.
                time == Some(column) && !field.is_nullable() && *field.data_type() != SqlType::Uuid.arrow()
            })
        })
    }

    fn sorted(&self, order: Option<LexOrdering>) -> Result<Plan> {
        let rows = Arc::clone(&self.rows);
        order.map_or_else(|| Ok(Arc::clone(&self.rows)), |order| in_order(self.scan, rows, &order))
    }

    /// The rows of all shards in one order; `None` if they would have to be sorted.
    fn merged(&self, order: &LexOrdering) -> Result<Option<Plan>> {
        let rows = read_in_order(self.scan, &self.rows, order)?;
        let Some(rows) = rows.filter(|rows| is_scan(rows) && check_allowed(rows).is_ok()) else { return Ok(None) };
        Ok(Some(in_one_partition(Arc::new(self.scan.with_fragment(rows)?), Some(order))))
    }

    /// Like `merged`, but sorts the rows that were in order until a data node chose series columns.
    fn merged_or_resorted(&self, order: &LexOrdering) -> Result<Option<Plan>> {
        let (merged, table) = (self.merged(order)?, self.scan.table());
        let series = table.hypertable().and_then(|hypertable| hypertable.series.as_ref());
        if merged.is_some() || !series.is_some_and(|series| series.reason.is_automatic()) {
            return Ok(merged);
        }
        let by_time = SeriesOrder { time: order_of(table, self.scan.targets()).time, ..SeriesOrder::default() };
        if !sorted_rows(&self.rows, order, &by_time)?.is_some_and(|rows| is_scan(&rows) && check_allowed(&rows).is_ok())
        {
            return Ok(None);
        }
        let rows = in_one_partition(Arc::new(self.scan.with_fragment(Arc::clone(&self.rows))?), None);
        Ok(Some(Arc::new(SortExec::new(order.clone(), rows))))
    }
}

fn is_scan(rows: &Plan) -> bool {
    match rows.children()[..] {
        [] => true,
        [input] => matches!(rows.name(), "FilterExec" | "ProjectionExec") && is_scan(input),
        _ => false,
    }
}

fn of_hash_join(join: &HashJoinExec) -> Result<Option<Plan>> {
    let (left, right) = (side_of(join.left())?, side_of(join.right())?);
    let ways = [(JoinSide::Left, join.left(), &left, &right), (JoinSide::Right, join.right(), &right, &left)];
    let mut found = Vec::new();
    for (place, rows, outer, inner) in ways {
        let Some(inner) = inner else { continue };
        found.extend(condition_of(join, place, inner.time())?.map(|on| (rows, outer, inner, on)));
    }
    // Each edge saves pairs. With as many on both sides the left one stays the outer one, which should be the smaller.
    let edges = |on: &SeriesCondition| usize::from(on.from.is_some()) + usize::from(on.to.is_some());
    found.sort_by_key(|(.., on)| std::cmp::Reverse(edges(on)));
    let Some((rows, outer, inner, on)) = found.into_iter().next() else { return Ok(None) };
    // A semi join by keys alone needs only the distinct keys of its inner side.
    if matches!(on.kind, JoinType::LeftSemi | JoinType::LeftAnti) && on.time.is_none() && on.filter.is_none() {
        return Ok(None);
    }
    if let Some(outer) = outer
        && !prefers_hash_join(join, &on, [outer.scan, inner.scan])
        && let Some(scan) = on_shards(outer, inner, &on)?
    {
        return Ok(Some(scan));
    }
    let [outer_order, Some(order)] = SeriesJoinExec::orders(&on) else { return Ok(None) };
    if edges(&on) < 2 || on.equal_time().is_some() {
        return Ok(None);
    }
    let Some(inner) = inner.merged_or_resorted(&order)? else { return Ok(None) };
    let merged = outer.as_ref().zip(outer_order.as_ref()).map(|(outer, order)| outer.merged(order)).transpose()?;
    let outer = merged.flatten().unwrap_or_else(|| {
        let rows = in_one_partition(Arc::clone(rows), None);
        outer_order.into_iter().fold(rows, |rows, order| Arc::new(SortExec::new(order, rows)))
    });
    Ok(Some(Arc::new(SeriesJoinExec::try_new(outer, inner, on)?.narrowing_by(narrowed))))
}

/// An as-of join, whose inputs DataFusion has sorted, or a join that this rule has made before.
fn of_series_join(join: &SeriesJoinExec) -> Result<Option<Plan>> {
    let (Some(inner), on) = (side_of(join.inner())?, join.condition()) else { return Ok(None) };
    if let Some(outer) = side_of(join.outer())?
        && let Some(scan) = on_shards(&outer, &inner, on)?
    {
        return Ok(Some(scan));
    }
    let [_, Some(order)] = SeriesJoinExec::orders(on) else { return Ok(None) };
    let inner = inner.merged(&order)?.unwrap_or_else(|| Arc::clone(join.inner()));
    let join = SeriesJoinExec::try_new(Arc::clone(join.outer()), inner, on.clone())?;
    Ok(Some(Arc::new(join.narrowing_by(narrowed))))
}

/// The join as one scan of both sides; `None` unless all partners of a row are in its slot, and that on one shard.
fn on_shards(outer: &Side<'_>, inner: &Side<'_>, on: &SeriesCondition) -> Result<Option<Plan>> {
    let (space, inner_space) = (space_of(outer.scan.table()), space_of(inner.scan.table()));
    let sql_type =
        |side: &Side<'_>, column| side.scan.table().schema.column(column).map(|column| column.sql_type.clone());
    let is_alike = |(of_outer, of_inner): (&SpaceDimension, &SpaceDimension)| {
        sql_type(outer, of_outer.column) == sql_type(inner, of_inner.column)
    };
    let dimension = |(of_outer, of_inner): &(Arc<dyn PhysicalExpr>, Arc<dyn PhysicalExpr>)| {
        let dimension = dimension_of(outer.scan, &outer.rows, of_outer)?;
        (dimension_of(inner.scan, &inner.rows, of_inner) == Some(dimension)).then_some(dimension)
    };
    let joined: Vec<usize> = on.keys.iter().filter_map(dimension).collect();
    let is_by_slot = !space.is_empty()
        && space.len() == inner_space.len()
        && space.iter().zip(inner_space).all(is_alike)
        && (0..space.len()).all(|dimension| joined.contains(&dimension));
    let Some(targets) = is_by_slot.then(|| outer.scan.targets().joined(inner.scan.targets())).flatten() else {
        return Ok(None);
    };
    let mut on = on.clone();
    on.keys.sort_by_key(|key| dimension(key).unwrap_or(usize::MAX));
    let [outer_order, inner_order] = SeriesJoinExec::orders(&on);
    let join = SeriesJoinExec::try_new(outer.sorted(outer_order)?, inner.sorted(inner_order)?, on)?;
    let fragment: Plan = Arc::new(EachSlotExec::new(Arc::new(join)));
    if encode(&fragment).is_err() {
        return Ok(None);
    }
    Ok(Some(Arc::new(outer.scan.joined_with(inner.scan, targets, fragment)?)))
}

fn in_one_partition(parts: Plan, order: Option<&LexOrdering>) -> Plan {
    match order {
        _ if parts.output_partitioning().partition_count() == 1 => parts,
        Some(order) => Arc::new(SortPreservingMergeExec::new(order.clone(), parts)),
        None => Arc::new(CoalescePartitionsExec::new(parts)),
    }
}

/// The inner side of a join at the gateway, whose shards run another fragment.
fn narrowed(plan: &Plan, rewrite: FragmentRewrite<'_>) -> Result<Option<Plan>> {
    if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
        let order = scan.uses_scan_strategies().then(|| order_of(scan.table(), scan.targets()));
        let Some(fragment) = rewrite(scan.fragment(), order.as_ref())? else { return Ok(None) };
        return Ok(Some(Arc::new(scan.in_place(for_shards(&fragment)?)?)));
    }
    match (&plan.children()[..], plan.name(), plan.fetch()) {
        ([input], "SortPreservingMergeExec" | "SortExec" | "CoalescePartitionsExec", None) => {
            narrowed(input, rewrite)?.map(|input| over(plan, input)).transpose()
        }
        _ => Ok(None),
    }
}
