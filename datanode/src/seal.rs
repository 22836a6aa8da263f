//! Seals: an empty chunk is closed for writes in its epoch, before a catalog change removes it (R17).
//!
//! A writer passes the chunk's gate and holds its pass until its rows are durable or rejected. Sealing closes the gate
//! and waits until all passes are returned. Then it checks the chunk: no row can be added in this epoch any more. The
//! catalog change names the epoch. If a newer epoch has ended the seal in the meantime, the change is rejected. So
//! correctness does not depend on a clock. The time after which this node ends a seal only limits how long a gateway
//! that died can block writers.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::Cluster;
use meridian_engine::{ScanSpec, Shard};
use meridian_proto::command::MetaCommand;
use meridian_proto::wire::SealState;
use meridian_proto::{Rejection, Ts};
use tokio::time::Instant;
use tracing::{info, warn};

use crate::bridge::ShardLane;
use crate::gates::WriteGates;
use crate::replica_roles::LocalChunk;
use crate::request::ChunkRef;

/// Longest wait for the end of transactions that have rows in the chunk.
const UNDECIDED_WAIT: Duration = Duration::from_secs(2);
const LOOK_PAUSE: Duration = Duration::from_millis(20);
/// Time within which the catalog change must follow its seal.
const CHANGE_WAIT: Duration = Duration::from_secs(10);
/// Timeout for one attempt to have an epoch raised. Attempts are repeated.
const REOPEN_WAIT: Duration = Duration::from_secs(5);

/// Seals the chunk in its epoch if it is empty. This future must run to its end, even if the caller is gone.
pub async fn seal(gates: Arc<WriteGates>, cluster: Cluster, local: LocalChunk) -> Result<SealState, Rejection> {
    let chunk = ChunkRef { chunk: local.chunk.id, epoch: local.chunk.epoch };
    let gate = gates.gate(chunk.chunk);
    let closed = {
        let mut gate = gate.write().await;
        gate.close(chunk.epoch).then_some(()).ok_or(gate.epoch)
    };
    if let Err(current) = closed {
        return Err(Rejection::StaleEpoch { chunk: chunk.chunk, asked: chunk.epoch, current });
    }
    let looked = look_until_decided(&cluster, &local, chunk).await;
    let seals = matches!(looked, Ok(SealState::Sealed));
    gate.write().await.leave(chunk.epoch, seals);
    if seals {
        info!(chunk = %chunk.chunk, epoch = %chunk.epoch, "sealed chunk");
        tokio::spawn(end_seal(cluster, chunk));
    }
    looked
}

async fn look_until_decided(cluster: &Cluster, local: &LocalChunk, chunk: ChunkRef) -> Result<SealState, Rejection> {
    let deadline = Instant::now() + UNDECIDED_WAIT;
    // A commit passes no gate, so intents must end before the timestamp. One could commit above it otherwise.
    let has_intents = move |shard: Shard| async move { Ok(!shard.intents_of(chunk.chunk).is_empty()) };
    while local.shard.call(ShardLane::Write, has_intents).await? {
        if Instant::now() + LOOK_PAUSE >= deadline {
            return Ok(SealState::Undecided);
        }
        tokio::time::sleep(LOOK_PAUSE).await;
    }
    // The timestamp is asked for while no writer is inside, so every commit lies at or below it (R4).
    let (snapshot, _) = cluster.meta.timestamp(deadline + UNDECIDED_WAIT).await?;
    let is_filled = local.shard.call(ShardLane::Write, move |shard: Shard| has_rows(shard, chunk, snapshot)).await?;
    Ok(if is_filled { SealState::Rows } else { SealState::Sealed })
}

/// Whether the snapshot sees a row. Deleted rows that await their purge do not count. Runs on the shard.
async fn has_rows(shard: Shard, chunk: ChunkRef, snapshot: Ts) -> Result<bool, Rejection> {
    let ChunkRef { chunk, epoch } = chunk;
    shard.begin_read(chunk, epoch, snapshot).await?;
    let scan = ScanSpec {
        chunk,
        epoch,
        snapshot,
        // Any column will do; every table has one.
        columns: vec![0],
        bounds: Vec::new(),
        any_of: vec![],
        own: None,
        resolved: Vec::new(),
        batch_rows: 1,
    };
    let mut rows = shard.scan(scan)?;
    while let Some(batch) = rows.next_batch().await {
        if batch?.num_rows() > 0 {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Has the epoch raised if no catalog change has followed the seal.
async fn end_seal(cluster: Cluster, chunk: ChunkRef) {
    let ChunkRef { chunk, epoch } = chunk;
    loop {
        tokio::time::sleep(CHANGE_WAIT).await;
        if cluster.catalog.current().chunk(chunk).is_none_or(|known| known.epoch != epoch) {
            return;
        }
        let command = MetaCommand::ReopenChunk { chunk, epoch };
        if let Err(error) = cluster.meta.propose(command, Instant::now() + REOPEN_WAIT).await {
            warn!(%chunk, %error, "the chunk is still sealed");
        }
    }
}
