//! The nodes at which a stage ends: where it runs, and how much each data node has sent.

use meridian_cluster::CatalogView;
use meridian_proto::NodeId;
use serde_json::{Value, json};

use super::node::ExplainNode;
use crate::shuffle::{GatherExec, PlannedStage};

/// `rows` below the node that brings them to the gateway.
pub(super) fn gather_node(gather: &GatherExec, rows: ExplainNode, view: &CatalogView) -> ExplainNode {
    let mut node = rows.below(if gather.is_merged() { "Gather Merge" } else { "Gather" });
    node.add("Data Nodes", gather.nodes().iter().map(|id| name_of(*id, view)).collect::<Vec<_>>());
    node.add("Lanes per Node", gather.lane_count());
    if gather.has_sink() {
        node.add("Inserted By", "data nodes");
    }
    node.add("Taken Back", gather.failure());

    if let Some(last) = gather.stages().last() {
        describe_stage(&mut node, last, gather, view);
    }
    node
}

/// `rows` below the node that sends them to the lanes of the next stage.
pub(super) fn shuffle_node(
    keys: &[usize],
    rows: ExplainNode,
    stage: &PlannedStage,
    gather: &GatherExec,
    view: &CatalogView,
) -> ExplainNode {
    let keys: Vec<_> = keys.iter().filter_map(|key| Some(rows.output.get(*key)?.sql.clone())).collect();
    let mut node = rows.below("Shuffle");
    node.add("Shuffle Key", keys);
    describe_stage(&mut node, stage, gather, view);
    node
}

fn describe_stage(node: &mut ExplainNode, stage: &PlannedStage, gather: &GatherExec, view: &CatalogView) {
    node.add("Stage", stage.number);

    let mut lines = Vec::new();
    for output in stage.outputs() {
        let name = name_of(gather.nodes()[output.task], view);
        let counts = [("Node", json!(name)), ("rows", json!(output.rows)), ("bytes", json!(output.bytes))];
        lines.push(counts.into_iter().collect::<Value>());
    }
    node.add("Sent By", lines);
}

fn name_of(id: NodeId, view: &CatalogView) -> String {
    view.node(id).map_or_else(|| id.to_string(), |node| node.name.clone())
}
