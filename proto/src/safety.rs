//! Whether a node may be lost right now, by the status of the meta leader.

use crate::wire;

impl wire::PlacementStatus {
    /// Whether all chunks stay available when any one data node fails.
    #[must_use]
    pub fn may_lose_data_node(&self) -> bool {
        self.last_copies.is_empty() && self.unavailable == 0 && self.damaged.is_empty()
    }
}

impl wire::StatusResponse {
    /// Numbers of voters that are alive and not stopping, and of all.
    #[must_use]
    pub fn voters(&self) -> (usize, usize) {
        let voters: Vec<u64> = self.members.iter().filter(|member| member.voter).map(|member| member.node).collect();
        let nodes = self.nodes.iter().filter_map(|status| status.node.as_ref());
        let staying = nodes.filter(|node| node.state() == wire::NodeState::Live && !node.is_stopping);
        (staying.filter(|node| voters.contains(&node.id)).count(), voters.len())
    }

    #[must_use]
    pub fn may_lose_access_node(&self) -> bool {
        let (live, all) = self.voters();
        live > all / 2 + 1
    }
}
