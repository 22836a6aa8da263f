//! Gives tables more slots when data nodes have joined or chunks have grown large (R67).

use meridian_proto::{CatalogVersion, ChunkId};

use super::{ObservedNodes, attempt};
use crate::raft::RaftGroup;

#[derive(Default)]
pub(super) struct SlotDriver {
    /// The input of the last plan, if that had nothing to do.
    idle_at: Option<(CatalogVersion, Vec<ChunkId>)>,
}

impl SlotDriver {
    pub(super) async fn follow_load(&mut self, group: &RaftGroup, observed: &ObservedNodes) {
        let mut large: Vec<ChunkId> =
            observed.reports().values().flat_map(|report| report.large_chunks.clone()).map(ChunkId).collect();
        large.sort_unstable();
        let input = (group.read(|state| state.catalog.version()), large);
        if self.idle_at.as_ref() == Some(&input) {
            return;
        }

        let commands = group.read(|state| state.catalog.plan_slots(&input.1));
        self.idle_at = commands.is_empty().then_some(input);
        for command in commands {
            attempt(group, command).await;
        }
    }
}
