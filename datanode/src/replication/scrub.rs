//! Reads all replicas slowly, so that damage is found while another replica is still good. Queries read only primaries.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use meridian_proto::{ChunkId, Rejection};
use tracing::{debug, error, info};

use super::healing::{ReplicaHealer, verify};
use super::peers::ReplicationPeers;
use super::throttle::ByteThrottle;

/// Longest time from the start to the first pass.
pub(super) const FIRST_AFTER: Duration = Duration::from_secs(600);
/// Bytes that are counted for each chunk, for its manifest and footers.
const CHUNK_BYTES: u64 = 64 << 10;

/// `rate` gives the bytes a second of each pass; with 0 nothing is read.
pub async fn scrub_for_ever(peers: &ReplicationPeers, healer: &ReplicaHealer, rate: impl Fn() -> u64, pause: Duration) {
    if rate() == 0 {
        return;
    }
    tokio::time::sleep(pause.min(FIRST_AFTER)).await;
    loop {
        scrub(peers, healer, &ByteThrottle::new(rate())).await;
        tokio::time::sleep(pause).await;
    }
}

async fn scrub(peers: &ReplicationPeers, healer: &ReplicaHealer, throttle: &ByteThrottle) {
    let mut chunks: Vec<ChunkId> = peers.view().chunks_on(peers.node).map(|chunk| chunk.id).collect();
    // The order is random: a node that restarts before its pass ends would otherwise never reach its last chunks.
    let order = RandomState::new();
    chunks.sort_by_cached_key(|chunk| order.hash_one(chunk));
    let mut damaged = 0;
    for chunk in &chunks {
        throttle.pass(CHUNK_BYTES).await;
        let view = peers.view();
        let Some(local) = view.chunk(*chunk).and_then(|chunk| peers.roles.place(&view, chunk)) else { continue };
        match verify(&local, throttle).await {
            Ok(()) => {}
            Err(Rejection::Corruption(damage)) => {
                error!(%chunk, damage, "the scrub has found damage");
                damaged += 1;
                healer.heal(*chunk).await;
            }
            Err(error) => debug!(%chunk, %error, "could not scrub chunk"),
        }
    }
    info!(task = "scrub", chunks = chunks.len(), damaged, "scrubbed replicas");
}
