//! Replaces a damaged replica. Replicas compact on their own, so no other one has the same page. The replica leaves
//! the in-sync set and gets a copy of the whole chunk, but only after another replica has verified all of its files.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join;
use meridian_client::cluster::channel::Traffic;
use meridian_client::cluster::data::is_dead;
use meridian_engine::Shard;
use meridian_proto::{ChunkId, NodeId, Refusal, wire};
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, error, warn};

use super::peers::Peers;
use super::throttle::Throttle;
use crate::bridge::{Lane, ShardHandle};
use crate::office::Seat;
use crate::request::ChunkRef;

const DISCARD_WAIT: Duration = Duration::from_secs(10);
/// Pause after the catalog has refused to give up an outdated replica.
const REFUSED_PAUSE: Duration = Duration::from_secs(1);
/// Interval at which damage is healed that a rewrite has met, or for which there was no good replica before.
const RETRY_EVERY: Duration = Duration::from_secs(300);

pub struct Healer {
    peers: Arc<Peers>,
    /// Locked while a chunk is healed, since many reads meet the same damage at once.
    turn: tokio::sync::Mutex<()>,
    outdated: Mutex<BTreeSet<ChunkId>>,
    noted: Notify,
}

impl Healer {
    pub fn new(peers: Arc<Peers>) -> Self {
        Self { peers, turn: tokio::sync::Mutex::default(), outdated: Mutex::default(), noted: Notify::new() }
    }

    /// Notes a replica that lacks acknowledged records.
    pub fn note_outdated(&self, chunk: ChunkId) {
        self.outdated.lock().unwrap_or_else(PoisonError::into_inner).insert(chunk);
        self.noted.notify_one();
    }

    pub async fn heal_for_ever(&self) {
        loop {
            if tokio::time::timeout(RETRY_EVERY, self.noted.notified()).await.is_ok() {
                self.discard_outdated().await;
                continue;
            }
            for shard in self.peers.office.shards() {
                for chunk in doubted(shard).await {
                    self.heal(chunk).await;
                }
            }
        }
    }

    /// Heals the damage that a scan has met. True if one of its chunks has another primary now.
    pub async fn heal_for_scan(&self, shard: &ShardHandle<Shard>, chunks: &[ChunkRef]) -> bool {
        for chunk in doubted(shard).await {
            if chunks.iter().any(|read| read.chunk == chunk) {
                self.heal(chunk).await;
            }
        }
        let view = self.peers.view();
        chunks.iter().filter_map(|read| view.chunk(read.chunk)).any(|chunk| chunk.primary != self.peers.node)
    }

    /// Gives up this node's replica if it is damaged and another one is not.
    pub async fn heal(&self, chunk: ChunkId) {
        let _turn = self.turn.lock().await;
        let Some(seat) = self.spare_replica(chunk) else { return };
        let Err(Refusal::Corruption(damage)) = verify(&seat, &Throttle::new(0)).await else { return };
        match self.replace(&seat).await {
            Ok(()) => warn!(%chunk, damage, "a damaged replica is replaced by a copy"),
            Err(error) => error!(%chunk, damage, %error, "a damaged replica cannot be replaced now"),
        }
    }

    /// This node's replica, if it is one of several in sync.
    fn spare_replica(&self, chunk: ChunkId) -> Option<Seat> {
        let view = self.peers.view();
        let chunk = view.chunk(chunk).filter(|of| of.in_sync.len() > 1 && of.in_sync.contains(&self.peers.node))?;
        self.peers.office.place(&view, chunk)
    }

    async fn replace(&self, seat: &Seat) -> Result<(), Refusal> {
        let (chunk, mut verified) = (seat.chunk.id, Ok(()));
        for node in &seat.chunk.in_sync {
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
        seat.shard.call(Lane::Replication, condemn).await?;
        self.discard(chunk).await
    }

    async fn verify_at(&self, node: NodeId, chunk: ChunkId) -> Result<(), Refusal> {
        let mut client = self.peers.client(node, Traffic::Calls)?;
        let request = wire::VerifyChunkRequest { envelope: Some(self.peers.envelope(node)), chunk: chunk.0 };
        let call = async move { client.verify_chunk(request).await.map(drop).map_err(Refusal::from_status) };
        self.peers.as_long_as(|view| !is_dead(view, node), call).await
    }

    async fn discard_outdated(&self) {
        let mut outdated = std::mem::take(&mut *self.outdated.lock().unwrap_or_else(PoisonError::into_inner));
        let view = self.peers.view();
        outdated.retain(|id| {
            view.chunk(*id).or_else(|| view.dropping(*id)).is_some_and(|of| of.in_sync.contains(&self.peers.node))
        });
        for chunk in outdated {
            warn!(%chunk, "this replica lacks acknowledged rows; the data folder is an old copy");
            if let Err(error) = self.discard(chunk).await {
                debug!(%chunk, %error, "the replica is not given up yet");
                tokio::time::sleep(REFUSED_PAUSE).await;
            }
        }
    }

    async fn discard(&self, chunk: ChunkId) -> Result<(), Refusal> {
        let (cluster, deadline) = (&self.peers.cluster, Instant::now() + DISCARD_WAIT);
        let version = cluster.meta.discard_copy(chunk, self.peers.node, deadline).await?;
        cluster.catalog.wait_for(version, deadline).await.map(drop)
    }
}

/// Verifies all checksums of a replica. Dropping the future ends the work on the shard.
pub async fn verify(seat: &Seat, throttle: &Throttle) -> Result<(), Refusal> {
    let (chunk, (sender, reads)) = (seat.chunk.id, flume::bounded::<u64>(1));
    let verify = move |shard: Shard| async move {
        shard.verify_chunk(chunk, &async |bytes| sender.send_async(bytes).await.map_err(|_| Refusal::Canceled)).await
    };
    let pace = async move {
        while let Ok(bytes) = reads.recv_async().await {
            throttle.pass(bytes).await;
        }
    };
    join(seat.shard.call(Lane::Scan, verify), pace).await.0
}

async fn doubted(shard: &ShardHandle<Shard>) -> Vec<ChunkId> {
    let listed = shard.call(Lane::Replication, |shard: Shard| async move { Ok(shard.doubted_chunks()) });
    listed.await.unwrap_or_default()
}
