//! EXPLAIN: turns a plan into a tree of nodes as PostgreSQL shows them. Each remote part lists its data nodes, and has
//! the operators that run on their shards below it.
//!
//! Modules in order; each uses only those above it.

mod node;
mod formats;
mod sql;
mod costs;
mod details;
mod remote;
mod stages;

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_cluster::CatalogView;
use meridian_fragment::BroadcastHashJoinExec;
use meridian_fragment::ChunkScanExec;
use meridian_proto::catalog::Table;
use serde_json::json;

pub use self::formats::{CacheUse, ExplainDocument};
pub use self::node::ExplainNode;
use self::node::{ColumnLabel, CostEstimate, identifier};
use self::sql::ExprPrinter;
pub use self::sql::ValueFormatter;
use crate::estimate::CardinalityEstimator;
use crate::joins::placement_of;
use crate::operators::facts_of;
use crate::range_join::RangeJoinExec;
use crate::remote_scan::RemoteScanExec;
use crate::run_merge::count_rows_in_runs;
use crate::shuffle::{GatherExec, InputKind, StageInputExec};
use crate::spilling_join::SpillingJoinExec;
pub use crate::timing::OperatorActuals;
use crate::timing::actual_of;

type Plan = Arc<dyn ExecutionPlan>;

/// The parts of a node that are shown.
#[derive(Clone, Copy, Debug, Default)]
pub struct ExplainSections {
    pub costs: bool,
    /// Measured rows, of a plan that has run.
    pub actuals: bool,
    /// The data that shards have read from their files.
    pub reads: bool,
    /// The columns of each node, and the tables of all columns.
    pub outputs: bool,
    /// Whether constants are left out, since they may come from rows that the role cannot read.
    pub hides_constants: bool,
}

/// Draws the plans of one statement.
pub struct ExplainBuilder<'a> {
    view: &'a CatalogView,
    shown: ExplainSections,
    text_of: Option<ValueFormatter<'a>>,
    /// Whether columns are written with their tables.
    qualifies: bool,
    /// The number of scans so far, by the name of their table.
    scans: HashMap<String, usize>,
    bytes_received: u64,
    /// The gathers whose stages are being drawn, the innermost last.
    gathers: Vec<GatherExec>,
}

impl<'a> ExplainBuilder<'a> {
    /// `plans` are all plans that will be drawn.
    pub fn new(view: &'a CatalogView, shown: ExplainSections, text_of: ValueFormatter<'a>, plans: &[&Plan]) -> Self {
        let qualifies = shown.outputs || plans.iter().map(|plan| remote::leaves_of(plan).len()).sum::<usize>() > 1;
        let text_of = (!shown.hides_constants).then_some(text_of);
        Self { view, shown, text_of, qualifies, scans: HashMap::new(), bytes_received: 0, gathers: Vec::new() }
    }

    /// The bytes that data nodes have sent for the plans so far.
    pub fn bytes_received(&self) -> u64 {
        self.bytes_received
    }

    pub fn query(&mut self, plan: &Plan) -> ExplainNode {
        self.draw(plan, None)
    }

    /// The rows of an INSERT that stand in its text.
    pub fn values(&self, rows: usize) -> ExplainNode {
        let mut node = ExplainNode::new(if rows == 1 { "Result" } else { "Values Scan" });
        node.estimate = self.shown.costs.then(|| costs::of_constants(rows));
        node.actual = self.shown.actuals.then(|| OperatorActuals::untimed(rows as u64));
        node
    }

    /// An INSERT, UPDATE, DELETE or MERGE, or one action of a MERGE. `operation` is its word, such as `Insert`.
    pub fn write(
        &self,
        operation: &str,
        table: &str,
        sources: Vec<ExplainNode>,
        actual: Option<OperatorActuals>,
    ) -> ExplainNode {
        let mut node = ExplainNode::new("ModifyTable").with_key("Operation", operation).on_table(table);
        node.title = format!("{operation} on {}", identifier(table));
        node.estimate = self.shown.costs.then(|| costs::of_write(&sources));
        ExplainNode { actual, children: sources, ..node }
    }

    /// `within` is the scan whose fragment the operator belongs to.
    fn draw(&mut self, plan: &Plan, within: Option<&RemoteScanExec>) -> ExplainNode {
        if let Some(node) = self.end_of_stage(plan) {
            return node;
        }
        let mut children: Vec<ExplainNode> =
            remote::hidden_in(plan).into_iter().map(|own| self.draw(own, None)).collect();
        if plan.children().is_empty()
            && let Some(mut node) = children.pop()
        {
            node.children.splice(..0, children.into_iter().map(|side| side.below("InitPlan")));
            return node;
        }
        children.extend(plan.children().into_iter().map(|child| self.draw(child, within)));
        let inputs: Vec<&[ColumnLabel]> = children.iter().map(|child| child.output.as_slice()).collect();
        let mut node = if let Some(scan) = plan.downcast_ref::<RemoteScanExec>() {
            let mut fragment = self.draw(scan.fragment(), Some(scan));
            fragment.actual = self.shown.actuals.then(|| remote::actual_of_fragment(scan));
            self.bytes_received += remote::bytes_received(scan);
            let node = remote::scan_node(scan, self.view, self.shown.actuals, self.shown.reads);
            let output = fragment.output.clone();
            children = vec![fragment];
            ExplainNode { output, ..node }
        } else if let Some(leaf) = plan.downcast_ref::<ChunkScanExec>() {
            self.leaf(leaf, within)
        } else {
            details::describe(plan, &ExprPrinter::new(&inputs, self.text_of))
        };
        // Readers of PostgreSQL's plans expect no operators that only move rows or compute columns.
        if (facts_of(plan.as_ref()).is_exchange || plan.is::<ProjectionExec>())
            && let Some(child) = children.pop()
        {
            return ExplainNode { output: node.output, ..child };
        }
        let in_stage = self.gathers.iter().flat_map(GatherExec::stages).find_map(|stage| stage.work_of(plan));
        node.add("Placement", placement_of(plan, within.is_some(), in_stage.is_some()));
        let estimator =
            within.map_or_else(CardinalityEstimator::default, |scan| CardinalityEstimator::default().within(scan));
        node.estimate = self.shown.costs.then(|| costs::estimate(plan, estimator.of(plan).rows.round(), &children));
        if self.shown.actuals {
            node.actual = within.map_or_else(|| actual_of(plan), |scan| remote::actual_on_shards(plan, scan));
            // A join of series runs a narrower scan in place of this one, which counts its traffic here.
            if let Some(scan) = plan.downcast_ref().filter(|_| node.actual.is_some_and(|actual| actual.loops == 0)) {
                node.actual =
                    Some(remote::actual_of_fragment(scan)).filter(|actual| actual.times.is_some()).or(node.actual);
            }
            let mut spilled = plan.metrics().and_then(|metrics| metrics.spilled_bytes()).map(|bytes| bytes as u64);
            if let Some((timing, bytes)) = in_stage {
                node.actual = (timing.loops > 0).then(|| timing.into());
                spilled = Some(bytes);
            }
            let spilled = spilled.filter(|bytes| *bytes > 0);
            node.details.extend(spilled.map(|bytes| ("Bytes Spilled".to_owned(), json!(bytes))));
            node.add("Rows in Whole Runs", count_rows_in_runs(plan.as_ref()));
        }
        ExplainNode { children: in_postgresqls_order(plan, children), ..node }
    }

    /// The node of an operator that gets its rows from a stage; `None` for any other.
    fn end_of_stage(&mut self, plan: &Plan) -> Option<ExplainNode> {
        if let Some(gather) = plan.downcast_ref::<GatherExec>() {
            self.gathers.push(gather.clone());
            let rows = self.draw(gather.root(), None);
            self.gathers.pop();

            self.bytes_received += gather.stages().last()?.outputs().iter().map(|output| output.bytes).sum::<u64>();
            let node = stages::gather_node(gather, rows, self.view);
            return Some(ExplainNode { actual: if self.shown.actuals { actual_of(plan) } else { None }, ..node });
        }

        let input = plan.downcast_ref::<StageInputExec>()?;
        let gather = self.gathers.last()?.clone();
        let mut rows = self.draw(&input.source, None);
        match &input.kind {
            InputKind::Shuffle(keys) => {
                let stage = gather.stages().iter().find(|stage| Arc::ptr_eq(stage.root(), &input.source))?;
                rows = stages::shuffle_node(keys, rows, stage, &gather, self.view);
            }
            InputKind::Scan if self.shown.actuals => {
                let (timing, _) = gather.stages().iter().find_map(|stage| stage.work_of(plan))?;
                rows.actual = (timing.loops > 0).then(|| timing.into());
            }
            InputKind::Scan | InputKind::Rows(_) => {}
        }
        Some(rows)
    }

    fn leaf(&mut self, leaf: &ChunkScanExec, within: Option<&RemoteScanExec>) -> ExplainNode {
        let own = within.map(RemoteScanExec::table).filter(|table| table.id == leaf.table());
        let table = own.or_else(|| self.view.table(leaf.table()));
        let name = table.map_or_else(|| leaf.table().to_string(), |table| table.name.clone());
        let earlier = self.scans.entry(name.clone()).or_default();
        let alias = if *earlier == 0 { name.clone() } else { format!("{name}_{earlier}") };
        *earlier += 1;
        let mut node = remote::leaf_node(leaf, &ExprPrinter::new(&[], self.text_of)).on_table(&name);
        if alias != name {
            node.title = format!("{} {}", node.title, identifier(&alias));
        }
        if self.qualifies {
            node.output.iter_mut().for_each(|label| label.sql = format!("{}.{}", identifier(&alias), label.sql));
        }
        node.with_key("Alias", &alias)
    }
}

/// PostgreSQL shows the side that a join keeps in memory last, below a node that says so. DataFusion has it first.
fn in_postgresqls_order(plan: &Plan, mut children: Vec<ExplainNode>) -> Vec<ExplainNode> {
    let is_loop = plan.is::<NestedLoopJoinExec>() || plan.is::<CrossJoinExec>() || plan.is::<RangeJoinExec>();
    let is_broadcast = plan.is::<BroadcastHashJoinExec>() && children.len() == 2;
    if is_loop || is_broadcast || plan.is::<HashJoinExec>() || plan.is::<SpillingJoinExec>() {
        let what = if is_loop {
            "Materialize"
        } else if is_broadcast {
            "Broadcast"
        } else {
            "Hash"
        };
        let mut kept = children.remove(0).below(what);
        kept.estimate = kept.estimate.map(|estimate| CostEstimate { startup_cost: estimate.total_cost, ..estimate });
        children.push(kept);
    }
    children
}

/// The tables that a plan reads.
pub fn tables_of(plan: &Plan) -> Vec<Arc<Table>> {
    let scans = remote::operators_of(plan).into_iter().filter_map(|operator| operator.downcast_ref::<RemoteScanExec>());
    scans.map(|scan| Arc::clone(scan.table())).collect()
}
