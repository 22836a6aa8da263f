//! Replication between data nodes. The engine decides what its replicas say; this module carries it.
//!
//! A shard's messages leave through one stream for each other node (`links`) and arrive at that node's `service`. Its
//! `proposals` go to the meta group. A lagging replica that the log cannot reach gets the chunk's files (`copies`). A
//! damaged replica is replaced (`healing`), after a read or the `scrub` has found it.
//!
//! Modules in order; each uses only those above it.

mod throttle;

mod rates;

mod messages;
mod peers;

mod healing;
mod links;
mod proposals;

mod copies;
mod scrub;
mod tier_scrub;

mod service;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::{OptionFuture, join, join4};
use meridian_cluster::Cluster;
use meridian_cluster::channel::MESSAGE_BYTES_MAX;
use meridian_engine::Shard;
use meridian_engine::replica::{OutboxEntry, PeerMessage, ReplicaRole};
use meridian_proto::wire::replication_server::ReplicationServer;
use meridian_proto::{ChunkId, NodeId, Rejection, wire};

use self::copies::CopyScheduler;
use self::links::PeerLinks;
use self::peers::{ReplicationPeers, ShutdownPhase};
use self::proposals::InSyncProposals;
use self::tier_scrub::TierScrub;
use crate::bridge::ShardLane;
use crate::disk_figures::disk_figures;
use crate::identity::DataNodeIdentity;
use crate::indexes;
use crate::replica_roles::ReplicaRoles;
use crate::series_proposals::propose_for_ever;
use crate::tier::CachedTier;
use crate::watchdog::Watchdog;

pub use self::healing::ReplicaHealer;
pub use self::service::ReplicationService;

/// Limits of the work in the background.
#[derive(Clone, Copy, Debug)]
pub struct ReplicationOptions {
    /// Bytes a second of all copies that the node sends, and again of those that it receives; 0: no limit.
    /// `None`: a rate that follows the disk.
    pub copy_rate: Option<u64>,
    /// Bytes a second that the scrub reads; 0: no scrub. `None`: a rate that follows the disk.
    pub scrub_rate: Option<u64>,
    /// Pause between two passes of the scrub.
    pub scrub_pause: Duration,
}

pub struct NodeReplication {
    options: ReplicationOptions,
    directory: PathBuf,
    peers: Arc<ReplicationPeers>,
    tier: Option<CachedTier>,
    tier_scrub: Option<TierScrub>,
    links: PeerLinks,
    proposals: InSyncProposals,
    copies: Arc<CopyScheduler>,
    pub healer: Arc<ReplicaHealer>,
    /// Whether the node is about to stop, and no longer answers as a lagging replica.
    is_leaving: AtomicBool,
}

impl NodeReplication {
    pub fn new(
        identity: &DataNodeIdentity,
        tier: Option<CachedTier>,
        cluster: Cluster,
        roles: Arc<ReplicaRoles>,
        watchdog: Arc<Watchdog>,
        options: ReplicationOptions,
        directory: PathBuf,
    ) -> Arc<Self> {
        let copy_rate =
            options.copy_rate.unwrap_or_else(|| rates::copy_rate(disk_figures(&directory).unwrap_or_default()));
        let peers = Arc::new(ReplicationPeers::new(identity.node, identity.cluster, cluster, roles));
        let healer = Arc::new(ReplicaHealer::new(Arc::clone(&peers)));
        let copies = Arc::new(CopyScheduler::new(Arc::clone(&peers), Arc::clone(&healer), copy_rate));
        let tier_scrub = tier.clone().map(|tier| TierScrub::new(Arc::clone(&peers), tier));
        let links = PeerLinks::new(Arc::clone(&peers));
        let (proposals, is_leaving) = (InSyncProposals::new(watchdog), AtomicBool::new(false));
        Arc::new(Self { options, directory, peers, tier, tier_scrub, links, proposals, copies, healer, is_leaving })
    }

    pub fn service(&self) -> ReplicationServer<ReplicationService> {
        let service = ReplicationService::new(Arc::clone(&self.peers), Arc::clone(&self.copies));
        ReplicationServer::new(service).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// Does the work on which writes depend. It ends only after a failure.
    pub async fn serve_writes(self: Arc<Self>) {
        let mut shards = Vec::new();
        for shard in self.peers.roles.shards() {
            let replication = Arc::clone(&self);
            shards.push(Box::pin(shard.call(ShardLane::Control, move |shard: Shard| replication.serve_shard(shard))));
        }
        tokio::select! {
            // The shards stop one by one, and the others still need new epochs.
            Some(_) = self.peers.until(ShutdownPhase::Draining, futures::future::select_all(shards)) => {}
            () = self.proposals.send_for_ever(&self.peers) => {}
            () = Arc::clone(&self.peers.roles).follow_catalog() => {}
            () = indexes::follow(&self.peers.cluster.catalog, self.peers.roles.shards()) => {}
            () = propose_for_ever(&self.peers.cluster, &self.peers.roles) => {}
        }
    }

    /// Copies, heals and scrubs for as long as the node runs. Two copies are sent at a time: a small one mostly waits
    /// for the disks.
    pub async fn repair(self: Arc<Self>) {
        let ReplicationOptions { scrub_rate, scrub_pause, .. } = self.options;
        let rate =
            || scrub_rate.unwrap_or_else(|| rates::scrub_rate(disk_figures(&self.directory).unwrap_or_default()));
        let of_tier = OptionFuture::from(self.tier_scrub.as_ref().map(|scrub| scrub.scrub_for_ever(scrub_pause)));
        let scrub = join(scrub::scrub_for_ever(&self.peers, &self.healer, rate, scrub_pause), of_tier);
        join4(self.copies.send_for_ever(), self.copies.send_for_ever(), self.healer.heal_for_ever(), scrub).await;
    }

    /// The damage on the disk and in the tier that no replica can heal.
    pub fn damage(&self) -> Vec<wire::DamagedCopy> {
        self.healer.report().into_iter().chain(self.tier_scrub.iter().flat_map(TierScrub::report)).collect()
    }

    pub fn copy_progress(&self) -> Vec<wire::CopyProgress> {
        self.copies.progress()
    }

    /// Silences this node's lagging replicas. A primary waits for one that is nearly caught up (R7).
    pub fn stop_following(&self) {
        self.is_leaving.store(true, Ordering::Relaxed);
    }

    fn has_left(&self, chunk: ChunkId) -> bool {
        self.is_leaving.load(Ordering::Relaxed)
            && self.peers.view().chunk(chunk).is_some_and(|chunk| !chunk.in_sync.contains(&self.peers.node))
    }

    /// A lagging replica that cannot read its chunk's objects reports no progress, and so joins no in-sync set (R39).
    fn lacks_tier(&self, shard: &Shard, chunk: ChunkId) -> bool {
        !self.tier.as_ref().is_some_and(CachedTier::is_mounted)
            && shard.role(chunk) == Some(ReplicaRole::Lagging)
            && shard.names_objects(chunk)
    }

    /// Ends the long work that other nodes have asked for. Running writes are still replicated.
    pub fn drain(&self) {
        self.peers.enter(ShutdownPhase::Draining);
    }

    pub fn stop(&self) {
        self.peers.enter(ShutdownPhase::Stopped);
    }

    /// Gives ticks, and empties the outbox. Runs on the shard.
    async fn serve_shard(self: Arc<Self>, shard: Shard) -> Result<(), Rejection> {
        join(shard.tick_until_closed(), self.empty_outbox(&shard)).await;
        Ok(())
    }

    async fn empty_outbox(&self, shard: &Shard) {
        loop {
            let mut by_node = BTreeMap::<NodeId, Vec<_>>::new();
            for (chunk, outgoing) in shard.outgoing().await {
                match outgoing {
                    OutboxEntry::Message { .. } if self.has_left(chunk) => {}
                    OutboxEntry::Message { message: PeerMessage::Progress(_), .. } if self.lacks_tier(shard, chunk) => {
                    }
                    OutboxEntry::Message { to, message } => by_node.entry(to).or_default().push((chunk, message)),
                    OutboxEntry::Proposal(proposal) => self.proposals.note(chunk, proposal),
                    OutboxEntry::Copy { to, epoch } => self.copies.note(chunk, to, epoch),
                    OutboxEntry::Outdated => {
                        shard.condemn(chunk);
                        self.healer.note_outdated(chunk);
                    }
                }
            }
            for (to, messages) in by_node {
                self.links.send(to, messages);
            }
        }
    }
}
