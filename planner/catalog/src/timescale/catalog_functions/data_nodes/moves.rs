//! `move_chunk` and `copy_chunk`. They return when the chunk has arrived; a canceled call leaves the move running.

use std::time::Duration;

use meridian_cluster::Cluster;
use meridian_planner_base::error::SqlError;
use meridian_proto::placement::{MoveChunk, PlacementCommand};
use meridian_proto::sqlstate::{
    DATA_CORRUPTED, INVALID_NAME, INVALID_PARAMETER_VALUE, OBJECT_NOT_IN_PREREQUISITE_STATE,
    TRANSACTION_RESOLUTION_UNKNOWN,
};
use meridian_proto::{ChunkId, wire};
use tokio::time::Instant;

use super::{CALL_WAIT, NAME_BYTES_MAX};
use crate::relation::TableOrChunk;
use crate::timescale::catalog_functions::{Answer, CatalogCall, nothing};

/// Shortest pause between two checks for damage: one heartbeat.
const POLL_INTERVAL_MIN: Duration = Duration::from_millis(500);

pub(super) async fn transfer(keeps_source: bool, mut call: CatalogCall) -> Answer {
    let relation = call.text()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "invalid chunk"))?;
    let TableOrChunk::Chunk(table, chunk) = call.catalog.relation(&relation)? else {
        return Err(SqlError::new(INVALID_PARAMETER_VALUE, format!("\"{relation}\" is not a chunk")));
    };
    call.catalog.check_table_owner(&table)?;
    let (source, destination) = (call.node()?.id, call.node()?.id);
    let operation = call.text()?.unwrap_or_else(|| format!("ts_copy_{}_{}", chunk.epoch, chunk.id));
    let is_plain = operation.chars().all(|c| matches!(c, 'a'..='z' | '0'..='9' | '_'));
    if !is_plain || !(1..=NAME_BYTES_MAX).contains(&operation.len()) {
        return Err(SqlError::new(INVALID_NAME, format!("invalid operation_id \"{operation}\""))
            .with_hint("Use up to 63 lower case letters, digits and underscores."));
    }
    let request = MoveChunk { chunk: chunk.id, source, destination, keeps_source, operation };
    call.place_now(PlacementCommand::MoveChunk(request.clone())).await?;
    let cluster = call.catalog.maintenance.cluster()?;
    tokio::select! {
        arrived = wait_for_arrival(cluster, &request) => return arrived.map(|()| nothing()),
        () = wait_until_blocked(cluster, chunk.id) => {}
    }
    call.place_now(PlacementCommand::CancelMove { operation: request.operation }).await?;
    Err(SqlError::new(DATA_CORRUPTED, format!("chunk {} is damaged and cannot be copied", chunk.id))
        .with_hint("See meridian_information.damage."))
}

/// Asks the meta leader less and less often, since each answer takes a pass over all chunks.
async fn wait_until_blocked(cluster: &Cluster, chunk: ChunkId) {
    let is_blocked = |moving: &wire::MoveStatus| moving.chunk == chunk.0 && moving.state() == wire::MoveState::Blocked;
    let started = Instant::now();
    loop {
        tokio::time::sleep(POLL_INTERVAL_MIN.max(started.elapsed() / 4)).await;
        let status = cluster.meta.placement_status(Instant::now() + CALL_WAIT).await;
        if status
            .ok()
            .and_then(|status| status.placement)
            .is_some_and(|placement| placement.moves.iter().any(is_blocked))
        {
            return;
        }
    }
}

async fn wait_for_arrival(cluster: &Cluster, request: &MoveChunk) -> Result<(), SqlError> {
    let unknown = || {
        SqlError::new(
            TRANSACTION_RESOLUTION_UNKNOWN,
            format!("operation \"{}\" has begun, but its end is not known", request.operation),
        )
    };
    cluster.confirmed_view(Instant::now() + CALL_WAIT).await.map_err(|_| unknown())?;
    let mut views = cluster.catalog.subscribe();
    loop {
        let chunk = views.borrow_and_update().chunk(request.chunk).cloned();
        match chunk.filter(|chunk| chunk.wanted.contains(&request.destination)) {
            Some(chunk) if chunk.is_placed() => return Ok(()),
            Some(_) => views.changed().await.map_err(|_| unknown())?,
            None => {
                return Err(SqlError::new(
                    OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("operation \"{}\" was canceled", request.operation),
                ));
            }
        }
    }
}

pub(super) async fn clean_up(mut call: CatalogCall) -> Answer {
    call.check_superuser()?;
    let operation =
        call.text()?.ok_or_else(|| SqlError::new(INVALID_PARAMETER_VALUE, "operation_id cannot be NULL"))?;
    call.place_now(PlacementCommand::CancelMove { operation }).await?;
    Ok(nothing())
}
