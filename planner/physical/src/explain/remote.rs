//! The nodes of a remote scan and of its fragment's leaves: what runs on shards, where, and how much came back.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use datafusion::logical_expr::Operator;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use meridian_cluster::CatalogView;
use meridian_fragment::BroadcastHashJoinExec;
use meridian_fragment::{ChunkScanExec, OperatorTiming, ScanBound, ScanStrategy, SortColumn};
use serde_json::{Value, json};

use super::node::{ColumnLabel, ExplainNode, identifier};
use super::sql::ExprPrinter;
use crate::joins::StagedExec;
use crate::operators::facts_of;
use crate::remote_scan::RemoteScanExec;
use crate::shuffle::{GatherExec, StageInputExec};
use crate::side::JoinLeftInputExec;
use crate::source::PartitionTraffic;
use crate::timing::OperatorActuals;

type Plan = Arc<dyn ExecutionPlan>;

/// All operators of a plan and of its fragments, each before its inputs.
pub(super) fn operators_of(plan: &Plan) -> Vec<&Plan> {
    let (mut found, mut rest) = (Vec::new(), vec![plan]);
    while let Some(plan) = rest.pop() {
        found.push(plan);
        rest.extend(plan.children().into_iter().rev());
        rest.extend(hidden_in(plan));
        rest.extend(plan.downcast_ref::<RemoteScanExec>().map(RemoteScanExec::fragment));
    }
    found
}

/// The plans that an operator keeps from the rules: the stages of a query, and the side of a join. The last one has
/// the rows.
pub(super) fn hidden_in(plan: &Plan) -> Vec<&Plan> {
    if let Some(staged) = plan.downcast_ref::<StagedExec>() {
        return staged
            .recording()
            .map_or(vec![staged.plan()], |recording| recording.folded.iter().chain([&recording.plan]).collect());
    }
    if let Some(gather) = plan.downcast_ref::<GatherExec>() {
        return vec![gather.root()];
    }
    if let Some(input) = plan.downcast_ref::<StageInputExec>() {
        return vec![&input.source];
    }
    let broadcast = plan.downcast_ref::<BroadcastHashJoinExec>().and_then(|join| join.side().plan.as_ref());
    broadcast.or_else(|| plan.downcast_ref::<JoinLeftInputExec>()?.plan()).into_iter().collect()
}

pub(super) fn leaves_of(plan: &Plan) -> Vec<&ChunkScanExec> {
    operators_of(plan).into_iter().filter_map(|operator| operator.downcast_ref()).collect()
}

pub(super) fn scan_node(scan: &RemoteScanExec, view: &CatalogView, has_run: bool, shows_reads: bool) -> ExplainNode {
    let (mut node, targets) = (ExplainNode::new("Remote Scan").on_table(&scan.table().name), scan.targets());
    node.add("Pushed", pushed(scan.fragment()).join(", "));
    node.add("Chunks", json!({ "scanned": targets.chunk_count(), "pruned": targets.chunks_pruned }));
    let mut nodes: BTreeMap<String, (usize, Vec<&PartitionTraffic>)> = BTreeMap::new();
    for (target, traffic) in targets.targets.iter().zip(scan.traffic()) {
        let name = view.node(target.node).map_or_else(|| target.node.to_string(), |node| node.name.clone());
        let (chunks, shards) = nodes.entry(name).or_default();
        *chunks += target.chunks.len();
        shards.push(traffic);
    }
    let line = |(name, (chunks, shards)): (String, (usize, Vec<&PartitionTraffic>))| {
        let mut counts = vec![("Node", json!(name)), ("shards", json!(shards.len())), ("chunks", json!(chunks))];
        if has_run {
            counts.extend(measured(&shards, shows_reads));
        }
        counts.into_iter().collect::<Value>()
    };
    node.add("Data Node", nodes.into_iter().map(line).collect::<Vec<_>>());
    node
}

fn pushed(fragment: &Plan) -> Vec<&'static str> {
    let mut words = Vec::new();
    let mut rest = vec![fragment];
    while let Some(plan) = rest.pop() {
        rest.extend(plan.children().into_iter().rev());
        let mode = plan.downcast_ref::<AggregateExec>().map(AggregateExec::mode);
        let is_partial = matches!(mode, Some(AggregateMode::Partial | AggregateMode::PartialReduce));
        let word = if is_partial { Some("partial aggregate") } else { facts_of(plan.as_ref()).pushed };
        words.extend(word.filter(|word| !words.contains(word)));
    }
    if meridian_fragment::leaves_of(fragment)
        .iter()
        .any(|leaf| leaf.projection().len() < leaf.table_schema().fields().len())
    {
        words.push("columns");
    }
    words
}

fn count(counter: &AtomicU64) -> u64 {
    counter.load(Ordering::Relaxed)
}

/// The counts of one data node's shards together.
fn measured(shards: &[&PartitionTraffic], shows_reads: bool) -> Vec<(&'static str, Value)> {
    let sum = |counter: fn(&PartitionTraffic) -> u64| shards.iter().map(|shard| counter(shard)).sum::<u64>();
    let mut counts = vec![
        ("rows scanned", sum(|shard| shard.remote().rows_scanned)),
        ("segments scanned", sum(|shard| shard.remote().segments_scanned)),
        ("segments pruned", sum(|shard| shard.remote().segments_pruned)),
    ];
    let tiered = sum(|shard| shard.remote().segments_tiered);
    counts.extend((tiered > 0).then_some(("tiered segments scanned", tiered)));
    if shows_reads {
        counts.push(("row groups scanned", sum(|shard| shard.remote().row_groups_scanned)));
        counts.push(("row groups pruned", sum(|shard| shard.remote().row_groups_pruned)));
        counts.push(("bytes read", sum(|shard| shard.remote().bytes_read)));
    }
    let filtered = sum(|shard| shard.remote().row_groups_filtered);
    counts.extend((filtered > 0).then_some(("row groups skipped by indexes", filtered)));
    counts.push(("rows returned", sum(|shard| count(&shard.rows))));
    // Within one process, rows are handed over without encoding.
    counts.extend([("bytes", sum(|shard| count(&shard.bytes)))].into_iter().filter(|(_, bytes)| *bytes > 0));
    let mut counts: Vec<_> = counts.into_iter().map(|(name, count)| (name, json!(count))).collect();
    let time_us = shards.iter().map(|shard| count(&shard.elapsed_us)).max().unwrap_or_default();
    counts.push(("ms", json!((time_us as f64 / 10.0).round() / 100.0)));
    let retries = sum(|shard| count(&shard.retries));
    counts.extend((retries > 0).then(|| ("retries", json!(retries))));
    counts
}

pub(super) fn bytes_received(scan: &RemoteScanExec) -> u64 {
    scan.traffic().iter().map(|shard| count(&shard.bytes)).sum()
}

/// The rows of all shards, and the time of the slowest. A shard that is stopped early, as by a LIMIT, reports no time.
pub(super) fn actual_of_fragment(scan: &RemoteScanExec) -> OperatorActuals {
    let rows = scan.traffic().iter().map(|shard| count(&shard.rows)).sum();
    let slowest_us = scan.traffic().iter().map(|shard| shard.remote().elapsed_us).max().filter(|us| *us > 0);
    slowest_us.map_or(OperatorActuals::untimed(rows), |us| OperatorActuals::within(rows, Duration::from_micros(us)))
}

/// The measurements of an operator within a fragment. A leaf that has none shows the rows that it scanned.
pub(super) fn actual_on_shards(plan: &Plan, scan: &RemoteScanExec) -> Option<OperatorActuals> {
    measured_on_shards(plan, scan).or_else(|| {
        let rows = scan.traffic().iter().map(|shard| shard.remote().rows_scanned).sum();
        let is_only_leaf = plan.is::<ChunkScanExec>() && meridian_fragment::leaves_of(scan.fragment()).len() == 1;
        is_only_leaf.then(|| OperatorActuals::untimed(rows))
    })
}

/// `None` unless each shard has run the whole fragment to its end.
fn measured_on_shards(plan: &Plan, scan: &RemoteScanExec) -> Option<OperatorActuals> {
    let (mut operators, mut rest) = (Vec::new(), vec![scan.fragment()]);
    while let Some(operator) = rest.pop() {
        operators.push(operator);
        rest.extend(operator.children().into_iter().rev());
    }
    let place = operators.iter().position(|operator| Arc::ptr_eq(operator, plan))?;
    let of_shard = |shard: &Arc<PartitionTraffic>| {
        let own = Some(shard.remote().operators).filter(|all| all.len() == operators.len())?[place];
        let (first, total) = (Duration::from_micros(own.first_us), Duration::from_micros(own.total_us));
        // The runs for the slots of a shard are parts of one loop.
        Some(OperatorTiming { loops: own.runs.min(1), rows: own.rows, first, total })
    };
    let shards = scan.traffic().iter().map(of_shard).collect::<Option<Vec<_>>>()?;
    Some(OperatorTiming::together(shards.into_iter())).filter(|all| all.loops > 0).map(OperatorActuals::from)
}

pub(super) fn leaf_node(leaf: &ChunkScanExec, sql: &ExprPrinter<'_>) -> ExplainNode {
    let mut node = ExplainNode::new(facts_of(leaf).title.unwrap_or(leaf.name()));
    let name = |column: &usize| identifier(leaf.table_schema().field(*column).name());
    let names = |columns: &[usize]| columns.iter().map(name).collect::<Vec<_>>();
    match leaf.strategy() {
        ScanStrategy::Series(series) => node.add("Series Key", names(&series.key)),
        ScanStrategy::Sorted(order) => {
            let key = |by: &SortColumn| {
                let (way, nulls) =
                    (if by.descending { "DESC" } else { "ASC" }, if by.nulls_first { "FIRST" } else { "LAST" });
                format!("{} {way} NULLS {nulls}", name(&by.column))
            };
            node.add("Merge Order", order.iter().map(key).collect::<Vec<_>>());
        }
        _ => {}
    }
    let columns = names(leaf.projection());
    node.add("Columns", columns.clone());
    let conditions = |ScanBound { column, min, max }: &ScanBound| {
        let sql = sql.beside_field(leaf.table_schema().field(*column));
        let is_point = min.is_some() && min == max;
        let ends = [(if is_point { Operator::Eq } else { Operator::GtEq }, min), (Operator::LtEq, max)];
        let ends = ends.into_iter().take(if is_point { 1 } else { 2 });
        ends.filter_map(|(op, end)| Some(sql.comparison(&name(column), op, end.as_ref()?))).collect::<Vec<_>>()
    };
    node.add("Bounds", leaf.bounds().iter().flat_map(conditions).collect::<Vec<_>>().join(" AND "));
    let schema = leaf.schema();
    let output = schema.fields().iter().zip(columns).map(|(field, sql)| ColumnLabel { field: Arc::clone(field), sql });
    ExplainNode { output: output.collect(), ..node }
}
