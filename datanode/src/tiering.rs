//! The node's part in tiering: rounds that a statement asks for, rounds that purge deleted rows, and the collector of
//! objects that nobody needs (R39, R40, R44).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join3, try_join_all};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::data::is_dead;
use meridian_cluster::{CatalogView, Cluster, MaintenanceOutcome};
use meridian_engine::{Shard, TierOutcome, TieredSegment};
use meridian_proto::catalog::Chunk;
use meridian_proto::sqlstate::{DATA_CORRUPTED, OBJECT_NOT_IN_PREREQUISITE_STATE};
use meridian_proto::{ChunkId, NodeId, Rejection, SegmentId, wire};
use meridian_store::ListedObject;
use tokio::runtime::Handle;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::bridge::ShardLane;
use crate::maintenance::order_of;
use crate::replica_roles::LocalChunk;
use crate::request::check_wire_version;
use crate::service::{DataService, DataServiceState};
use crate::tier::{CachedTier, META_WAIT, find_on};

/// Longest pause after a failed announcement. A node rejoins its tiered chunks this soon after its share is mounted.
const ANNOUNCE_AGAIN: Duration = Duration::from_secs(5);
/// Limits of the pause between two looks for deleted rows in tiered chunks, which is half of the history.
const PURGE_PAUSE: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));
/// Objects that are deleted at a time.
const DELETIONS_AT_ONCE: usize = 16;
/// Least age of a half-written file that is deleted. A running upload writes a part much more often.
const ABANDONED_AFTER: Duration = Duration::from_secs(3600);

impl DataService {
    /// Announces the timeline, purges and collects for as long as the node runs.
    pub(crate) async fn tend_tier(self, tier: CachedTier, history: Duration) {
        let pause = (history / 2).clamp(PURGE_PAUSE.0, PURGE_PAUSE.1);
        join3(self.0.announce_for_ever(&tier), self.0.purge_for_ever(pause), self.0.collect_for_ever(&tier)).await;
    }
}

impl DataServiceState {
    /// Runs a round. A shard runs one at a time, since its new objects lie on the disk until it ends.
    pub(crate) async fn tier_chunk(&self, local: &LocalChunk) -> Result<MaintenanceOutcome, Rejection> {
        let permit = self.rounds[usize::from(local.shard.shard().0)].acquire().await;
        let _permit = permit.map_err(|_| Rejection::Unavailable(format!("node {} is stopping", self.node)))?;
        self.admit()?;
        let order = local.table.hypertable().and_then(|hypertable| order_of(&local.table, hypertable));
        let (cluster, chunk, runtime) = (self.cluster.clone(), Arc::clone(&local.chunk), Handle::current());
        let (id, epoch, floor) = (chunk.id, chunk.epoch, self.commit_floor().await);
        let confirm = async move |objects| {
            let confirmed = runtime.spawn(confirm(cluster, chunk, objects)).await;
            confirmed.map_err(|error| Rejection::Unavailable(error.to_string()))?
        };
        let round = move |shard: Shard| async move {
            let was_tiered = shard.is_tiered(id);
            if shard.chunk_sizes(id).is_some_and(|sizes| sizes.rows > sizes.tiered_rows) {
                shard.raise_floor(id, epoch, floor).await?;
            }
            let changed = shard.tier(id, epoch, order, confirm).await? != TierOutcome::Unchanged;
            Ok(MaintenanceOutcome { changed, was_compressed: was_tiered })
        };
        let maintained = local.shard.call(ShardLane::Scan, round).await?;
        // A copy that was made during the round has the objects' origins and not the record that names them.
        if let Some(tier) = self.tier.as_ref().filter(|_| maintained.changed)
            && let Err(error) = tier.announce().await
        {
            debug!(%error, "could not announce the timeline after tiering");
        }
        Ok(maintained)
    }

    pub(crate) async fn find_objects(&self, request: wire::FindObjectsRequest) -> Result<(), Rejection> {
        check_wire_version(request.wire_version)?;
        let name = self.cluster.catalog.current().node(self.node).map_or_default(|node| node.name.clone());
        let misconfigured = |what: &str| Rejection::Catalog {
            sqlstate: OBJECT_NOT_IN_PREREQUISITE_STATE.to_owned(),
            message: format!("data node {name} {what}"),
            hint: Some("Set tier.url on every data node to the same shared directory or S3 prefix.".to_owned()),
        };
        let tier = self.tier.as_ref().ok_or_else(|| misconfigured("has no tier.url"))?;
        let object =
            |(segment, bytes)| TieredSegment { chunk: ChunkId(request.chunk), segment: SegmentId(segment), bytes };
        match try_join_all(request.objects.into_iter().map(|named| tier.find(object(named)))).await {
            Err(rejection) if rejection.sqlstate() == DATA_CORRUPTED => {
                Err(misconfigured(&format!("does not see what another node has written to the tier: {rejection}")))
            }
            Err(rejection) => Err(Rejection::Statement {
                sqlstate: rejection.sqlstate().to_owned(),
                message: format!("data node {name}: {rejection}"),
            }),
            Ok(_) => Ok(()),
        }
    }

    async fn purge_for_ever(&self, pause: Duration) {
        loop {
            tokio::time::sleep(pause).await;
            for shard in self.roles.shards() {
                let due =
                    shard.call(ShardLane::Control, |shard: Shard| async move { Ok(shard.chunks_awaiting_round()) });
                for chunk in due.await.unwrap_or_default() {
                    let Ok(local) = self.led(&self.cluster.catalog.current(), chunk).await else { continue };
                    match self.tier_chunk(&local).await {
                        Ok(_) => info!(task = "tier purge", %chunk, "removed deleted rows from the tier"),
                        Err(error) => info!(%chunk, %error, "could not purge tiered chunk"),
                    }
                }
            }
        }
    }

    /// The chunk after its promotion, if this node is its primary.
    async fn led(&self, view: &CatalogView, id: ChunkId) -> Result<LocalChunk, Rejection> {
        let led =
            view.chunk(id).filter(|chunk| self.roles.leads(chunk)).and_then(|chunk| self.roles.place(view, chunk));
        let local = led.ok_or(Rejection::NotPrimary { chunk: id, known: view.version() })?;
        self.roles.take(&local).await.map(|()| local)
    }

    /// A copy's collector waits for the grace, and so hears of a running cluster before it deletes anything.
    async fn announce_for_ever(&self, tier: &CachedTier) {
        let (period, mut has_failed) = (tier.grace() / 2, false);
        loop {
            let announced = self.announce(tier).await;
            match &announced {
                Ok(()) => {}
                Err(error) if has_failed => {
                    tracing::debug!(%error, "could not announce the timeline in the tier again")
                }
                Err(error) => warn!(%error, "could not announce the timeline in the tier"),
            }
            has_failed = announced.is_err();
            // The collector or a round may find the share gone meanwhile.
            let due = Instant::now() + period;
            loop {
                tokio::time::sleep_until(due.min(Instant::now() + ANNOUNCE_AGAIN)).await;
                if has_failed || !tier.is_mounted() || Instant::now() >= due {
                    break;
                }
            }
        }
    }

    async fn announce(&self, tier: &CachedTier) -> Result<(), Rejection> {
        tier.announce().await?;
        if tier.timelines().await?.is_forked() {
            let cluster = self.cluster_id;
            let warning = tier.run(move |store| async move { Ok(store.fork_warning(cluster)) }).await?;
            warn!("{warning}");
        }
        Ok(())
    }

    /// Garbage waits for one pause, so that scans on former primaries can end and other timelines can show up.
    async fn collect_for_ever(&self, tier: &CachedTier) {
        loop {
            let garbage = self.find_garbage(tier).await.unwrap_or_else(|error| {
                warn!(%error, "could not search the tier for garbage");
                Vec::new()
            });
            tokio::time::sleep(tier.grace()).await;
            let garbage = keep_exclusive(tier, garbage).await.unwrap_or_else(|error| {
                warn!(%error, "skipped garbage collection: could not read the tier's timelines");
                Vec::new()
            });
            let (count, cluster) = (garbage.len(), self.cluster_id);
            let deleted = tier.run(move |store| async move {
                let delete = |object| {
                    let store = store.clone();
                    async move { store.delete_tiered(object).await }
                };
                stream::iter(garbage).map(Ok).try_for_each_concurrent(DELETIONS_AT_ONCE, delete).await?;
                store.sweep_tiered(cluster, ABANDONED_AFTER).await;
                Ok(())
            });
            match deleted.await {
                Ok(()) if count > 0 => {
                    info!(task = "tier collection", objects = count, "deleted unreferenced tier objects")
                }
                Ok(()) => {}
                Err(error) => warn!(%error, "could not delete garbage in the tier"),
            }
        }
    }

    /// R40: the listing comes before the view. A primary that this view confirms knows the fate of all listed objects.
    async fn find_garbage(&self, tier: &CachedTier) -> Result<Vec<ListedObject>, Rejection> {
        tier.check_mounted().await?;
        let (cluster, mut by_chunk) = (self.cluster_id, BTreeMap::<ChunkId, Vec<ListedObject>>::new());
        for listed in tier.run(move |store| async move { store.list_tiered(cluster).await }).await? {
            by_chunk.entry(listed.object.chunk).or_default().push(listed);
        }
        if by_chunk.is_empty() {
            return Ok(Vec::new());
        }
        let deadline = Instant::now() + META_WAIT;
        let (_, version) = self.cluster.meta.timestamp(deadline).await?;
        let view = self.cluster.catalog.wait_for(version, deadline).await?;
        let live: Vec<NodeId> = view.data_nodes().map(|node| node.id).filter(|node| !is_dead(&view, *node)).collect();
        let mut garbage = Vec::new();
        for (id, objects) in by_chunk {
            match view.chunk(id) {
                None if view.dropping(id).is_none()
                    && live.get(id.0 as usize % live.len().max(1)) == Some(&self.node) =>
                {
                    garbage.extend(objects);
                }
                // A replica that is behind may still name older objects.
                Some(chunk) if chunk.is_placed() && chunk.lagging.is_empty() => {
                    let Ok(local) = self.led(&view, id).await else { continue };
                    let epoch = chunk.epoch;
                    let needed = local
                        .shard
                        .call(ShardLane::Write, move |shard: Shard| async move { shard.needed_objects(id, epoch) });
                    let Ok(needed) = needed.await else { continue };
                    garbage.extend(objects.into_iter().filter(|listed| !needed.contains(&listed.object.segment)));
                }
                _ => {}
            }
        }
        keep_exclusive(tier, garbage).await
    }
}

/// The garbage of this timeline that no other timeline can name (R44).
async fn keep_exclusive(tier: &CachedTier, mut garbage: Vec<ListedObject>) -> Result<Vec<ListedObject>, Rejection> {
    if !garbage.is_empty() {
        let timelines = tier.timelines().await?;
        garbage.retain(|listed| timelines.is_exclusive(listed.origin));
    }
    Ok(garbage)
}

/// Fails unless the other replicas find the objects. A directory that only this node has would hold the only copy. A
/// chunk without other replicas asks any live node, since it may be moved there.
async fn confirm(cluster: Cluster, chunk: Arc<Chunk>, objects: Vec<TieredSegment>) -> Result<(), Rejection> {
    let ask = |node| find_on(&cluster, node, chunk.id, &objects);
    let others = chunk.in_sync.iter().copied().filter(|node| *node != chunk.primary);
    if !try_join_all(others.map(ask)).await?.is_empty() {
        return Ok(());
    }
    let view = cluster.catalog.current();
    let witness = view.data_nodes().map(|node| node.id).find(|node| *node != chunk.primary && !is_dead(&view, *node));
    let Some(witness) = witness else { return Ok(()) };
    match ask(witness).await {
        Err(Rejection::Unavailable(_) | Rejection::NodeDown(_)) => Ok(()),
        found => found,
    }
}
