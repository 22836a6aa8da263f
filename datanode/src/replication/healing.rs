//! Replaces a damaged replica. Replicas compact on their own, so no other one has the same page. The replica leaves
//! the in-sync set and gets a copy of the whole chunk, but only after another replica has verified all of its files.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use meridian_cluster::channel::TrafficClass;
use meridian_cluster::data::is_dead;
use meridian_engine::Shard;
use meridian_proto::{ChunkId, Epoch, NodeId, Rejection, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::peers::ReplicationPeers;
use super::throttle::ByteThrottle;
use crate::bridge::{ShardHandle, ShardLane};
use crate::replica_roles::LocalChunk;
use crate::request::ChunkRef;

const DISCARD_WAIT: Duration = Duration::from_secs(10);
/// Pause after the catalog has rejected giving up an outdated replica.
const REJECTED_PAUSE: Duration = Duration::from_secs(1);
/// Interval at which damage is healed that a rewrite has met, or for which there was no good replica before.
const RETRY_EVERY: Duration = Duration::from_secs(300);
/// Interval at which damaged chunks are checked for a new epoch, which may have brought a good replica.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Most damaged replicas in a heartbeat: 256 x 200 bytes = 50 KB.
pub(super) const REPORTED_MAX: usize = 256;

pub struct ReplicaHealer {
    peers: Arc<ReplicationPeers>,
    /// Locked while a chunk is healed, since many reads meet the same damage at once.
    healing: tokio::sync::Mutex<()>,
    outdated: Mutex<BTreeSet<ChunkId>>,
    noted: Notify,
    damaged: Mutex<BTreeMap<ChunkId, Damage>>,
}

/// Damage that no other replica could heal.
struct Damage {
    /// The chunk's epoch at the last attempt.
    epoch: Epoch,
    detail: String,
}

impl ReplicaHealer {
    pub fn new(peers: Arc<ReplicationPeers>) -> Self {
        Self {
            peers,
            healing: tokio::sync::Mutex::default(),
            outdated: Mutex::default(),
            noted: Notify::new(),
            damaged: Mutex::default(),
        }
    }

    /// Notes a replica that lacks acknowledged records.
    pub fn note_outdated(&self, chunk: ChunkId) {
        self.outdated.lock().insert(chunk);
        self.noted.notify_one();
    }

    pub fn is_damaged(&self, chunk: ChunkId) -> bool {
        self.damaged().contains_key(&chunk)
    }

    /// The damage that could not be healed, for the heartbeat.
    pub fn report(&self) -> Vec<wire::DamagedCopy> {
        let node = self.peers.node.0;
        let copy = |(chunk, damage): (&ChunkId, &Damage)| wire::DamagedCopy {
            chunk: chunk.0,
            node,
            detail: damage.detail.clone(),
            is_in_tier: false,
        };
        self.damaged().iter().take(REPORTED_MAX).map(copy).collect()
    }

    pub async fn heal_for_ever(&self) {
        let mut retried = Instant::now();
        loop {
            if tokio::time::timeout(LOOK_EVERY, self.noted.notified()).await.is_ok() {
                self.discard_outdated().await;
            }
            let mut due: BTreeSet<ChunkId> = self.damaged().keys().copied().collect();
            due.retain(|chunk| !self.is_tried(*chunk));
            if retried.elapsed() >= RETRY_EVERY {
                retried = Instant::now();
                due.extend(self.damaged().keys());
                for shard in self.peers.roles.shards() {
                    due.extend(suspect_chunks(shard).await);
                }
            }
            for chunk in due {
                self.heal(chunk).await;
            }
        }
    }

    /// Heals the damage that a scan has met. True if one of its chunks has another primary now.
    pub async fn heal_for_scan(&self, shard: &ShardHandle<Shard>, chunks: &[ChunkRef]) -> bool {
        for chunk in suspect_chunks(shard).await {
            let is_alone = self.peers.view().chunk(chunk).is_some_and(|known| known.in_sync.len() == 1);
            if chunks.iter().any(|read| read.chunk == chunk) && !(is_alone && self.is_damaged(chunk)) {
                self.heal(chunk).await;
            }
        }
        let view = self.peers.view();
        chunks.iter().filter_map(|read| view.chunk(read.chunk)).any(|chunk| chunk.primary != self.peers.node)
    }

    /// Gives up this node's replica if it is damaged and another one is not. Damage that stays is noted.
    pub async fn heal(&self, chunk: ChunkId) {
        let _guard = self.healing.lock().await;
        match self.try_to_heal(chunk).await {
            Some(damage) => self.damaged().insert(chunk, damage),
            None => self.damaged().remove(&chunk),
        };
    }

    async fn try_to_heal(&self, chunk: ChunkId) -> Option<Damage> {
        let view = self.peers.view();
        let known = view.chunk(chunk).filter(|chunk| chunk.in_sync.contains(&self.peers.node))?;
        let local = self.peers.roles.place(&view, known)?;
        let Err(Rejection::Corruption(damage)) = verify(&local, &ByteThrottle::new(0)).await else { return None };
        let Err(error) = self.replace(&local).await else {
            warn!(%chunk, damage, "a damaged replica is replaced by a copy");
            return None;
        };
        error!(%chunk, damage, %error, "a damaged replica cannot be replaced now");
        Some(Damage { epoch: known.epoch, detail: damage })
    }

    /// Whether healing has failed with the replicas that the chunk has now.
    fn is_tried(&self, chunk: ChunkId) -> bool {
        let epoch = self.peers.view().chunk(chunk).map(|known| known.epoch);
        self.damaged().get(&chunk).is_some_and(|damage| Some(damage.epoch) == epoch)
    }

    fn damaged(&self) -> MutexGuard<'_, BTreeMap<ChunkId, Damage>> {
        self.damaged.lock()
    }

    async fn replace(&self, local: &LocalChunk) -> Result<(), Rejection> {
        let (chunk, mut verified) =
            (local.chunk.id, Err(Rejection::Unavailable("no other replica is in sync".to_owned())));
        for node in &local.chunk.in_sync {
            if *node != self.peers.node {
                verified = self.verify_at(*node, chunk).await;
                if verified.is_ok() {
                    break;
                }
            }
        }
        verified?;
        let condemn = move |shard: Shard| async move {
            shard.condemn(chunk);
            Ok(())
        };
        local.shard.call(ShardLane::Replication, condemn).await?;
        self.discard(chunk).await
    }

    async fn verify_at(&self, node: NodeId, chunk: ChunkId) -> Result<(), Rejection> {
        let mut client = self.peers.client(node, TrafficClass::Calls)?;
        let request = wire::VerifyChunkRequest { envelope: Some(self.peers.envelope(node)), chunk: chunk.0 };
        let call = async move { client.verify_chunk(request).await.map(drop).map_err(Rejection::from_status) };
        self.peers.as_long_as(|view| !is_dead(view, node), call).await
    }

    async fn discard_outdated(&self) {
        let mut outdated = std::mem::take(&mut *self.outdated.lock());
        let view = self.peers.view();
        outdated.retain(|id| {
            view.chunk(*id).or_else(|| view.dropping(*id)).is_some_and(|chunk| chunk.in_sync.contains(&self.peers.node))
        });
        for chunk in outdated {
            warn!(%chunk, "this replica lacks acknowledged rows; the data directory is an old copy");
            if let Err(error) = self.discard(chunk).await {
                debug!(%chunk, %error, "could not leave the in-sync set yet");
                tokio::time::sleep(REJECTED_PAUSE).await;
            }
        }
    }

    async fn discard(&self, chunk: ChunkId) -> Result<(), Rejection> {
        let (cluster, deadline) = (&self.peers.cluster, Instant::now() + DISCARD_WAIT);
        let version = cluster.meta.discard_replica(chunk, self.peers.node, deadline).await?;
        cluster.catalog.wait_for(version, deadline).await.map(drop)
    }
}

/// Verifies all checksums of a replica. Dropping the future ends the work on the shard.
pub async fn verify(local: &LocalChunk, throttle: &ByteThrottle) -> Result<(), Rejection> {
    let (chunk, (sender, reads)) = (local.chunk.id, flume::bounded::<u64>(1));
    let verify = move |shard: Shard| async move {
        shard.verify_chunk(chunk, &async |bytes| sender.send_async(bytes).await.map_err(|_| Rejection::Canceled)).await
    };
    let pace = async move {
        while let Ok(bytes) = reads.recv_async().await {
            throttle.pass(bytes).await;
        }
    };
    join(local.shard.call(ShardLane::Scan, verify), pace).await.0
}

async fn suspect_chunks(shard: &ShardHandle<Shard>) -> Vec<ChunkId> {
    let listed = shard.call(ShardLane::Replication, |shard: Shard| async move { Ok(shard.suspect_chunks()) });
    listed.await.unwrap_or_default()
}
