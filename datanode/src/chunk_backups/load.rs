//! Fills the new chunks of a restore from their backups (R37).

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::{join, join_all};
use futures::{FutureExt, StreamExt, stream};
use meridian_engine::manifest::ManifestOwner;
use meridian_engine::{RestoreInput, RestorePart, Shard};
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::wire::ChunkImage;
use meridian_proto::wire::image_report::News;
use meridian_proto::{CatalogVersion, ChunkId, ClusterId, Epoch, NodeId, Rejection, ShardId, Ts, wire};
use meridian_store::{BlobStore, objects_of};
use tracing::warn;

use super::background;
use super::reports::{CHUNKS_AT_ONCE, ReportSender};
use crate::bridge::ShardLane;
use crate::replica_roles::LocalChunk;
use crate::request::ChunkRef;
use crate::service::DataServiceState;

/// The facts that hold for all chunks of a call.
struct Call {
    service: Arc<DataServiceState>,
    store: BlobStore,
    reports: ReportSender,
    /// The cluster that the backup is of.
    cluster: ClusterId,
    cut: Ts,
}

pub(super) async fn run(
    service: Arc<DataServiceState>,
    store: BlobStore,
    request: wire::LoadRequest,
    reports: ReportSender,
) -> Result<(), Rejection> {
    service.admit()?;
    let view = service.roles.view(CatalogVersion(request.catalog_version)).await?;
    let mut by_shard: BTreeMap<ShardId, Vec<(LocalChunk, ChunkImage)>> = BTreeMap::new();
    for wire::ChunkToLoad { chunk, epoch, image: chunk_backup } in request.chunks {
        let local = service.roles.locate(&view, ChunkRef { chunk: ChunkId(chunk), epoch: Epoch(epoch) }).await?;
        let pending_ddl = pending_ddl_of(&local.table.namespace).and_then(|oid| view.pending_ddl(oid));
        let chunk_backup =
            chunk_backup.filter(|_| pending_ddl.is_some_and(|pending_ddl| pending_ddl.transfer.is_some()));
        let chunk_backup =
            chunk_backup.ok_or_else(|| Rejection::Conflict(format!("chunk {chunk} is not being restored")))?;
        by_shard.entry(local.shard.shard()).or_default().push((local, chunk_backup));
    }
    let call =
        Arc::new(Call { service, store, reports, cluster: request.cluster_id.parse()?, cut: Ts(request.snapshot) });
    let load = |(local, chunk_backup): (LocalChunk, ChunkImage)| {
        let call = Arc::clone(&call);
        async move {
            let loaded = call.load(&local, &chunk_backup).await;
            if loaded.is_ok() && chunk_backup.is_tiered {
                call.tier_again(&local).await;
            }
            call.reports.finish(local.chunk.id, loaded.map(|()| News::Loaded(wire::Done {}))).await;
        }
    };
    let mut shards = Vec::new();
    for chunks in by_shard.into_values() {
        shards.push(stream::iter(chunks).for_each_concurrent(CHUNKS_AT_ONCE, load).boxed());
    }
    join_all(shards).await;
    Ok(())
}

impl Call {
    async fn load(self: &Arc<Self>, local: &LocalChunk, chunk_backup: &ChunkImage) -> Result<(), Rejection> {
        let (id, cut) = (local.chunk.id, self.cut);
        if local.shard.call(ShardLane::Write, move |shard: Shard| async move { Ok(shard.is_restored(id, cut)) }).await?
        {
            let bytes = objects_of(chunk_backup).map(|object| object.bytes).sum();
            self.reports.tell(id, News::BytesDone(bytes)).await;
            return Ok(());
        }
        let manifest = self.store.read(self.cluster, &chunk_backup.manifest.clone().unwrap_or_default()).await?;
        self.reports.tell(local.chunk.id, News::BytesDone(manifest.len() as u64)).await;
        let source = ManifestOwner {
            cluster: self.cluster,
            node: NodeId(chunk_backup.node),
            chunk: ChunkId(chunk_backup.chunk),
        };
        let (spec, head) = (local.spec(Ts(0)), RestoreInput { source, manifest: manifest.into(), cut: self.cut });
        let ((sender, parts), roles) = (flume::bounded::<RestorePart>(1), Arc::clone(&self.service.roles));
        let write = move |shard: Shard| async move {
            let chunk = spec.chunk;
            // A request may have opened the chunk while it was empty.
            shard.restore_chunk(spec, head, parts.into_stream()).await.inspect(|()| roles.forget(chunk))
        };
        let (written, read) = join(
            local.shard.call(ShardLane::Scan, write),
            background::run(Arc::clone(self).download(local.chunk.id, chunk_backup.clone(), sender)),
        )
        .await;
        read.and(written).map_err(|rejection| match rejection {
            // No other replica can help, and no other try.
            Rejection::Corruption(damage) => {
                let message = format!("the backup is damaged: {damage}");
                Rejection::Statement { sqlstate: meridian_proto::sqlstate::DATA_CORRUPTED.to_owned(), message }
            }
            rejection => rejection,
        })
    }

    /// Frees the disk at once, since the tiered chunks of a cluster may not fit on its disks together. Without a tier
    /// that works, the rows stay where they are.
    async fn tier_again(&self, local: &LocalChunk) {
        if self.service.tier.is_some()
            && let Err(error) = async {
                self.service.roles.take(local).await?;
                self.service.tier_chunk(local).await
            }
            .await
        {
            warn!(chunk = %local.chunk.id, %error, "a restored chunk was not tiered");
        }
    }

    /// Ends without an error when the shard takes no more parts, since the shard's answer has the reason.
    async fn download(
        self: Arc<Self>,
        chunk: ChunkId,
        chunk_backup: ChunkImage,
        parts: flume::Sender<RestorePart>,
    ) -> Result<(), Rejection> {
        for segment in &chunk_backup.segments {
            let object = segment.object.clone().unwrap_or_default();
            let mut download = self.store.download(self.cluster, &object);
            let mut contents = download.next().await?;
            let footer_offset = segment.footer_offset.min(object.bytes);
            let tail = match &contents {
                Some(whole) if whole.len() as u64 == object.bytes => whole.slice(footer_offset as usize..),
                _ => download.unchecked(footer_offset..object.bytes).await?,
            };
            if parts.send_async(RestorePart::Tail(tail)).await.is_err() {
                return Ok(());
            }
            while let Some(bytes) = contents {
                self.reports.tell(chunk, News::BytesDone(bytes.len() as u64)).await;
                if parts.send_async(RestorePart::Contents(bytes)).await.is_err() {
                    return Ok(());
                }
                contents = download.next().await?;
            }
        }
        Ok(())
    }
}
