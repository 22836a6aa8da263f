//! Divides the members of a round whose chunks have one replica. The loss of such a commit record's node leaves the
//! outcome open, and its write intents unreadable. So a member shares a commit record only on a node of its own (R66).

use meridian_proto::NodeId;

/// The nodes that have the commit records of one round.
#[derive(Default)]
pub struct RecordNodes(Vec<NodeId>);

impl RecordNodes {
    /// The node for a member that needs these, of which there is at least one.
    pub fn pick(&mut self, needed: &[NodeId]) -> NodeId {
        if let Some(shared) = self.0.iter().find(|node| needed.contains(node)) {
            return *shared;
        }
        self.0.push(needed[0]);
        needed[0]
    }
}
