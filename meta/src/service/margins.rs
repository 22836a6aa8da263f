//! How close the chunks are to rejecting writes, and what the loss of each zone would do to them.

use std::collections::BTreeSet;

use meridian_proto::catalog::{Chunk, NodeState};
use meridian_proto::wire;

use crate::catalog::Catalog;

#[derive(Default)]
pub struct ReplicaMargins {
    /// Chunks that are available, but below their table's minimum of in-sync replicas.
    pub read_only: u64,
    /// Chunks that the loss of one more replica would make read-only.
    pub at_minimum: u64,
    pub zone_losses: Vec<wire::ZoneLoss>,
}

impl ReplicaMargins {
    pub fn of(catalog: &Catalog) -> Self {
        let zones: BTreeSet<_> = catalog.nodes().map(|node| &node.flags.zone).filter(|zone| !zone.is_empty()).collect();
        let losses = zones.into_iter().map(|zone| wire::ZoneLoss { zone: zone.clone(), ..Default::default() });
        let mut margins = Self { zone_losses: losses.collect(), ..Self::default() };
        for chunk in catalog.chunks() {
            if let Some(table) = catalog.table(chunk.table).filter(|table| !catalog.is_being_restored(table)) {
                margins.count(catalog, chunk, table.in_sync_min.into());
            }
        }
        margins
    }

    fn count(&mut self, catalog: &Catalog, chunk: &Chunk, in_sync_min: usize) {
        let replicas = chunk.in_sync.iter().filter(|node| !chunk.suspects.contains(node));
        let replicas = replicas.filter_map(|node| catalog.node(*node)).filter(|node| node.state == NodeState::Live);
        let count = replicas.clone().count();
        self.read_only += u64::from((1..in_sync_min).contains(&count));
        self.at_minimum += u64::from(in_sync_min > 1 && count == in_sync_min);
        for loss in &mut self.zone_losses {
            let left = replicas.clone().filter(|node| !node.flags.is_stopping && node.flags.zone != loss.zone).count();
            loss.unavailable += u64::from(left == 0);
            loss.read_only += u64::from((1..in_sync_min).contains(&left));
        }
    }
}
