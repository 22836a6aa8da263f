//! Chooses the data nodes that take part in a shuffle.

use std::sync::Arc;

use meridian_cluster::Cluster;
use meridian_fragment::join::ExecPlanRef;
use meridian_proto::NodeId;
use meridian_proto::catalog::Node;
use meridian_proto::release::{ClusterVersion, Release};

use crate::remote_scan::RemoteScanExec;

/// Most lanes of all nodes together, unless the nodes are more. Each task collects a batch for each of them:
/// 256 x 8192 rows x 50 bytes = 100 MiB.
const LANES_MAX: usize = 256;

#[derive(Clone)]
pub(super) struct ShuffleNodes {
    pub cluster: Cluster,
    pub ids: Vec<NodeId>,
    /// Lanes of each task.
    pub lane_count: usize,
}

impl ShuffleNodes {
    /// `None` if the plan reads no table, or if its cluster shuffles nothing.
    pub fn pick(plan: &ExecPlanRef) -> Option<Self> {
        Self::of(&first_scan(plan)?.cluster_source()?.cluster)
    }

    /// `None` if fewer than two nodes are fit, or if releases are mixed (R73).
    fn of(cluster: &Cluster) -> Option<Self> {
        let view = cluster.catalog.current();
        view.live_data_nodes().nth(1)?;

        let is_mixed = view.live_data_nodes().any(|node| node.release != *Release::own());
        if is_mixed || view.cluster_version() < ClusterVersion::THIRD {
            return None;
        }

        // The others read the shards of a node that would delay them, or that cannot spill.
        let is_fit = |node: &&Arc<Node>| !(node.flags.is_slow || node.flags.is_stopping || node.flags.is_full);
        let fit: Vec<_> = view.live_data_nodes().filter(is_fit).collect();
        if fit.len() < 2 {
            return None;
        }

        let shard_count = fit.iter().map(|node| usize::from(node.shards)).min()?;
        let lane_count = shard_count.min(LANES_MAX / fit.len()).max(1);
        Some(Self { cluster: cluster.clone(), ids: fit.iter().map(|node| node.id).collect(), lane_count })
    }

    /// The task that reads the target at a position of its scan. That is the task on the target's node, if it has one.
    pub fn task_for(&self, node: NodeId, position: usize) -> usize {
        self.ids.iter().position(|id| *id == node).unwrap_or(position % self.ids.len())
    }
}

/// Whether the cluster has nodes for a shuffle now.
#[must_use]
pub fn can_shuffle(cluster: &Cluster) -> bool {
    ShuffleNodes::of(cluster).is_some()
}

fn first_scan(plan: &ExecPlanRef) -> Option<&RemoteScanExec> {
    plan.downcast_ref().or_else(|| plan.children().into_iter().find_map(first_scan))
}
