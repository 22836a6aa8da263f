//! Searches the tier for damage. All replicas of a chunk share its objects, so only the primary reads them, and no
//! replica can heal one. The search runs apart from that of the disk, which a slow store must not hold back.

use std::collections::BTreeMap;
use std::hash::{BuildHasher, RandomState};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join3;
use meridian_engine::{Shard, TieredSegment};
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::DATA_CORRUPTED;
use meridian_proto::{ChunkId, Rejection, SegmentId, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::time::{Instant, sleep};
use tracing::{error, info, warn};

use super::healing::REPORTED_MAX;
use super::peers::ReplicationPeers;
use super::scrub::FIRST_AFTER;
use super::throttle::ByteThrottle;
use crate::bridge::{ShardHandle, ShardLane};
use crate::tier::{CachedTier, META_WAIT};

/// Pause between two looks for objects in which a query has met damage.
const LOOK_EVERY: Duration = Duration::from_secs(1);
/// Longest time after which a damaged object is read again, since an operator may have put it back.
const RECHECK_AFTER: Duration = Duration::from_secs(600);

pub struct TierScrub {
    peers: Arc<ReplicationPeers>,
    tier: CachedTier,
    damaged: Mutex<DamagedObjects>,
}

type DamagedObjects = BTreeMap<(ChunkId, SegmentId), (TieredSegment, String)>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Depth {
    Sizes,
    Checksums,
}

impl TierScrub {
    pub fn new(peers: Arc<ReplicationPeers>, tier: CachedTier) -> Self {
        Self { peers, tier, damaged: Mutex::default() }
    }

    /// Sizes have passes of their own, since reading all bytes may take weeks.
    pub async fn scrub_for_ever(&self, pause: Duration) {
        join3(
            self.pass_for_ever(Depth::Sizes, pause),
            self.pass_for_ever(Depth::Checksums, pause),
            self.follow_up(pause),
        )
        .await;
    }

    /// One damaged object of each chunk, for the heartbeat.
    pub fn report(&self) -> Vec<wire::DamagedCopy> {
        // A leader of 0.2.0 would stop the repairs of these chunks.
        if self.peers.view().cluster_version() < ClusterVersion::SECOND {
            return Vec::new();
        }
        let (damaged, node) = (self.damaged(), self.peers.node.0);
        let by_chunk: BTreeMap<_, _> = damaged.values().map(|(object, detail)| (object.chunk.0, detail)).collect();
        let reported = by_chunk.into_iter().take(REPORTED_MAX);
        reported
            .map(|(chunk, detail)| wire::DamagedCopy { chunk, node, detail: detail.clone(), is_in_tier: true })
            .collect()
    }

    async fn pass_for_ever(&self, depth: Depth, pause: Duration) {
        if depth == Depth::Checksums && self.tier.scrub_rate() == 0 {
            return;
        }
        sleep(pause.min(FIRST_AFTER)).await;
        loop {
            self.pass(depth).await;
            sleep(pause).await;
        }
    }

    async fn pass(&self, depth: Depth) {
        let mut chunks: Vec<ChunkId> = self.peers.view().chunks_on(self.peers.node).map(|chunk| chunk.id).collect();
        // A node that restarts before its pass ends would otherwise never reach its last chunks.
        let order = RandomState::new();
        chunks.sort_by_cached_key(|chunk| order.hash_one(chunk));
        let throttle = ByteThrottle::new(if depth == Depth::Checksums { self.tier.scrub_rate() } else { 0 });
        let (mut objects, mut unchecked, mut failure) = (0_u64, 0_u64, None);
        for chunk in chunks {
            for object in self.objects_of(chunk).await {
                if let Err(error) = self.check(object, depth).await {
                    (unchecked, failure) = (unchecked + 1, Some(error));
                }
                objects += 1;
                throttle.pass(object.bytes).await;
            }
        }
        let damaged = self.damaged().len();
        match failure {
            Some(error) => {
                warn!(?depth, objects, damaged, unchecked, %error, "the scrub could not read all of the tier")
            }
            None => info!(task = "tier scrub", ?depth, objects, damaged, "scrubbed the tier"),
        }
    }

    /// Checks the objects that queries have failed on, and now and then those that are known to be damaged.
    async fn follow_up(&self, pause: Duration) {
        let mut rechecked = Instant::now();
        loop {
            sleep(LOOK_EVERY).await;
            let mut due = self.tier.take_suspects();
            due.retain(|object| !self.damaged().contains_key(&(object.chunk, object.segment)));
            if rechecked.elapsed() >= pause.min(RECHECK_AFTER) {
                rechecked = Instant::now();
                due.extend(self.damaged().values().map(|(object, _)| *object));
            }
            for object in due {
                if let Err(error) = self.check(object, Depth::Checksums).await {
                    warn!(chunk = %object.chunk, %error, "a suspect object of the tier could not be read");
                }
            }
        }
    }

    /// Notes whether the object is damaged. Fails if the store has not told.
    async fn check(&self, object: TieredSegment, depth: Depth) -> Result<(), Rejection> {
        let checked = match (depth, self.led_shard(object.chunk)) {
            (_, None) => Ok(()),
            (Depth::Sizes, _) => self.tier.find(object).await,
            (Depth::Checksums, Some(shard)) => {
                let objects = self.tier.uncached();
                shard
                    .call(
                        ShardLane::Scan,
                        move |shard: Shard| async move { shard.verify_object(&objects, object).await },
                    )
                    .await
            }
        };
        let key = (object.chunk, object.segment);
        if checked.is_err() && !self.damaged().contains_key(&key) {
            // After a pause, this node's view may still have a chunk whose objects another node has collected (R40).
            self.peers.cluster.confirmed_view(Instant::now() + META_WAIT).await?;
        }
        // The chunk may have replaced the object meanwhile, and the collector deleted it.
        let is_needed = checked.is_err() && self.objects_of(object.chunk).await.contains(&object);
        match checked {
            Err(damage) if is_needed && damage.sqlstate() == DATA_CORRUPTED => {
                if self.damaged().insert(key, (object, damage.to_string())).is_none() {
                    error!(chunk = %object.chunk, %damage, "the scrub has found damage in the tier");
                }
            }
            Err(rejection) if is_needed => return Err(rejection),
            Ok(()) if depth == Depth::Sizes => {}
            _ => drop(self.damaged().remove(&key)),
        }
        Ok(())
    }

    /// The chunk's objects, if this node leads it.
    async fn objects_of(&self, chunk: ChunkId) -> Vec<TieredSegment> {
        let Some(shard) = self.led_shard(chunk) else { return Vec::new() };
        shard
            .call(ShardLane::Replication, move |shard: Shard| async move { shard.tiered_objects(chunk) })
            .await
            .unwrap_or_default()
    }

    fn led_shard(&self, chunk: ChunkId) -> Option<ShardHandle<Shard>> {
        let view = self.peers.view();
        let led = view.chunk(chunk).filter(|chunk| chunk.primary == self.peers.node)?;
        Some(self.peers.roles.place(&view, led)?.shard)
    }

    fn damaged(&self) -> MutexGuard<'_, DamagedObjects> {
        self.damaged.lock()
    }
}
