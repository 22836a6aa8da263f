//! Warns of nodes whose time zone rules differ from the leader's. Such nodes may put one row into different days.

use meridian_proto::zone::ZoneDatabase;
use meridian_proto::{NodeId, wire};
use tracing::warn;

use super::RunningMember;

impl RunningMember {
    /// Warns once for each start of a node, before its heartbeat replaces the last one.
    pub(super) fn compare_time_zone_rules(&self, report: &wire::NodeReport) {
        let (node, theirs, ours) = (NodeId(report.node), &report.time_zone_rules, &ZoneDatabase::get().version);
        if theirs.is_empty() || theirs == ours {
            return;
        }
        if self.observed.reports().get(&node).is_some_and(|last| last.incarnation == report.incarnation) {
            return;
        }
        let name = self.group.read(|state| state.catalog.node(node).map(|known| known.name.clone()));
        let name = name.unwrap_or_else(|| node.to_string());
        warn!(
            "node {name} has the time zone rules {theirs}, this node has {ours}: install the same tzdata on all \
             machines and restart their nodes"
        );
    }
}
