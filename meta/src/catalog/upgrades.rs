//! The cluster version (R43). It only rises, and only when every node runs a release that has the new one.

use meridian_proto::Rejection;
use meridian_proto::catalog::{Node, NodeState};
use meridian_proto::command::CommandReply;
use meridian_proto::release::{CLUSTER_VERSION, ClusterVersion};
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;

use super::{Catalog, CommandOutcome};

impl Catalog {
    #[must_use]
    pub fn cluster_version(&self) -> ClusterVersion {
        ClusterVersion::of_setting(self.setting(CLUSTER_VERSION))
    }

    pub(super) fn raise_version(&mut self, version: ClusterVersion) -> CommandOutcome {
        let current = self.cluster_version();
        if version <= current {
            return Ok(CommandReply::Done);
        }
        // No node of a release without cluster versions can take part, so none needs a way back.
        let nodes = self.nodes().filter(|_| current != ClusterVersion::NONE);
        let obstacles: Vec<String> = nodes.filter_map(|node| obstacle(node, version)).collect();
        if !obstacles.is_empty() {
            let message = format!("the cluster stays at version {current}: {}", obstacles.join(", "));
            return Err(Rejection::catalog(OBJECT_NOT_IN_PREREQUISITE_STATE, message));
        }
        self.set_setting(CLUSTER_VERSION.to_owned(), Some(version.to_string()))
    }
}

fn obstacle(node: &Node, version: ClusterVersion) -> Option<String> {
    let (role, name) = (node.role.name(), &node.name);
    // The operator may be putting the old release back on a node that is down.
    if node.state == NodeState::Dead || node.flags.is_stopping {
        return Some(format!("{role} node {name} is {}", node.condition()));
    }
    (node.release.version < version).then(|| format!("{role} node {name} runs {}", node.release.number))
}
