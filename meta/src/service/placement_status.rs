//! The health of the chunks and their moves, for views and commands.

use std::cmp::Reverse;

use meridian_proto::catalog::ChunkState;
use meridian_proto::{ChunkId, NodeId, wire};

use super::RunningMember;
use super::margins::ReplicaMargins;
use crate::catalog::Catalog;
use crate::catalog::plan::{HeartbeatFacts, PlacementPlan, PlannedMove};

/// Most moves in an answer: 10,000 x 60 bytes = 0.6 MB.
const MOVES_MAX: usize = 10_000;

impl RunningMember {
    /// Only the leader answers, since it alone hears the nodes.
    pub(super) async fn placement_status(&self) -> Option<wire::PlacementStatus> {
        if !self.group.is_undoubted_leader() {
            return None;
        }
        let catalog = self.group.read(|state| state.catalog.clone());
        let replicas: Vec<_> = self.observed.reports().values().flat_map(|report| report.copies.clone()).collect();
        let damaged = self.observed.reports().values().flat_map(|report| report.damaged.clone()).collect();
        let large: Vec<_> =
            self.observed.reports().values().flat_map(|report| report.large_chunks.clone()).map(ChunkId).collect();
        tokio::task::spawn_blocking(move || status(&catalog, &replicas, damaged, &large)).await.ok()
    }
}

fn status(
    catalog: &Catalog,
    replicas: &[wire::CopyProgress],
    mut damaged: Vec<wire::DamagedCopy>,
    large_chunks: &[ChunkId],
) -> wire::PlacementStatus {
    // The last heartbeat of a dead node may name replicas that were replaced since.
    damaged.retain(|copy| {
        catalog
            .any_chunk(ChunkId(copy.chunk))
            .is_some_and(|chunk| chunk.state == ChunkState::Active && chunk.in_sync.contains(&NodeId(copy.node)))
    });
    let heard = HeartbeatFacts {
        damaged: damaged
            .iter()
            .filter(|copy| !copy.is_in_tier)
            .map(|copy| (ChunkId(copy.chunk), NodeId(copy.node)))
            .collect(),
        ..HeartbeatFacts::default()
    };
    // Paused moves are listed too, so that an operator can look at them first.
    let PlacementPlan { health, mut moves, .. } = catalog.plan(&heard, true);
    // A mere change of the preferred primary is no move.
    moves.retain(|planned| {
        planned.target.len() != planned.chunk.in_sync.len()
            || !without(&planned.target, &planned.chunk.in_sync).is_empty()
    });
    moves.sort_by_key(|planned| Reverse(planned.state));
    let ReplicaMargins { read_only, at_minimum, zone_losses } = ReplicaMargins::of(catalog);
    wire::PlacementStatus {
        chunks: health.chunks,
        under_replicated: health.under_replicated,
        unavailable: health.unavailable,
        last_copies: health.last_replicas.into_iter().map(|(node, count)| (node.0, count)).collect(),
        moves: moves.iter().take(MOVES_MAX).map(|planned| move_status(catalog, planned, replicas)).collect(),
        move_count: moves.len() as u64,
        is_balancing_paused: catalog.is_balancing_paused(),
        unkeyed_tables: catalog.unkeyed_tables(large_chunks),
        damaged,
        read_only,
        at_minimum,
        zone_losses,
    }
}

fn move_status(catalog: &Catalog, planned: &PlannedMove, replicas: &[wire::CopyProgress]) -> wire::MoveStatus {
    let to = without(&planned.target, &planned.chunk.in_sync);
    let copy_to =
        |target: &u64| replicas.iter().find(|copy| (copy.chunk, copy.target) == (planned.chunk.id.0, *target));
    let progress: Vec<_> = to.iter().filter_map(copy_to).collect();
    wire::MoveStatus {
        chunk: planned.chunk.id.0,
        table: catalog
            .table(planned.chunk.table)
            .map(|table| format!("{}.{}", table.namespace, table.name))
            .unwrap_or_default(),
        reason: planned.reason.name().to_owned(),
        from: without(&planned.chunk.in_sync, &planned.target),
        // The leader's plan differs from this one while balancing is paused.
        state: if progress.is_empty() { planned.state } else { wire::MoveState::Running }.into(),
        bytes_done: progress.iter().map(|copy| copy.bytes_done).sum(),
        bytes_total: progress.iter().map(|copy| copy.bytes_total).sum(),
        to,
    }
}

fn without(nodes: &[NodeId], others: &[NodeId]) -> Vec<u64> {
    nodes.iter().filter(|node| !others.contains(node)).map(|node| node.0).collect()
}
