//! Writes backups of the chunks that this node leads into the store (R35). A shard captures all its chunks before it
//! uploads one, so a slow store blocks no purge.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::{join, try_join_all};
use futures::{FutureExt, StreamExt, stream};
use meridian_engine::objects::is_object;
use meridian_engine::{CaptureFacts, ChunkCapture, ChunkForm, LocalDisk, Shard, TransactionOutcome};
use meridian_proto::wire::image_report::News;
use meridian_proto::wire::{ChunkImage, ImageSegment};
use meridian_proto::{
    CatalogVersion, ChunkId, ClusterId, ColumnId, Epoch, NodeId, Rejection, SegmentId, ShardId, TransactionId, Ts, wire,
};
use meridian_store::BlobStore;

use super::background;
use super::reports::{CHUNKS_AT_ONCE, ReportSender};
use crate::bridge::{ShardHandle, ShardLane};
use crate::request::ChunkRef;
use crate::service::{DataServiceState, RecordChunkAnswer};

/// Chunks of a node whose reads begin at a time. Each may wait for a group commit.
pub(super) const READS_AT_ONCE: usize = 32;
/// Bytes of a chunk that are uploaded between two reports.
const REPORT_BYTES: u64 = 8 << 20;

/// The facts that hold for all chunks of a call.
#[derive(Clone)]
struct Call {
    store: BlobStore,
    reports: ReportSender,
    cluster: ClusterId,
    node: NodeId,
    number: u64,
    snapshot: Ts,
    columns: Arc<HashMap<u32, wire::CutColumns>>,
}

/// A chunk whose read has begun.
struct StartedCapture {
    request: wire::ChunkToCapture,
    outcomes: IntentOutcomes,
}

/// The answers of the record chunks about the write intents of a chunk.
#[derive(Default)]
pub(super) struct IntentOutcomes {
    pub commits: Vec<(TransactionId, Ts)>,
    /// Whether a record chunk is lost, and so was not asked (R80).
    pub is_in_doubt: bool,
}

enum CapturePlan {
    Nothing(ChunkImage),
    Capture(ShardHandle<Shard>, StartedCapture),
}

/// A captured chunk on its way from the shard to the store.
struct ChunkUpload {
    /// The chunk backup, without the objects that are still to be written.
    chunk_backup: ChunkImage,
    manifest: Bytes,
    parts: flume::Receiver<Result<CapturedPart, Rejection>>,
}

enum CapturedPart {
    Contents(Bytes),
    /// The end of a segment, with the offset of its footer.
    End(u64),
}

pub(super) async fn run(
    service: Arc<DataServiceState>,
    store: BlobStore,
    request: wire::CaptureRequest,
    reports: ReportSender,
) -> Result<(), Rejection> {
    let wire::CaptureRequest { catalog_version, number, snapshot, chunks, columns, .. } = request;
    let (cluster, node, snapshot) = (service.cluster_id, service.node, Ts(snapshot));
    service.roles.check_snapshot(snapshot).await?;
    let call = Call { store, reports, cluster, node, number, snapshot, columns: Arc::new(columns) };
    let begin = |requested_chunk: wire::ChunkToCapture| {
        let service = Arc::clone(&service);
        async move {
            (
                ChunkId(requested_chunk.chunk),
                service.begin_capture(CatalogVersion(catalog_version), requested_chunk, snapshot).await,
            )
        }
    };
    let mut begun = stream::iter(chunks).map(begin).buffer_unordered(READS_AT_ONCE).boxed();
    let mut by_shard: BTreeMap<ShardId, (ShardHandle<Shard>, Vec<StartedCapture>)> = BTreeMap::new();
    while let Some((chunk, need)) = begun.next().await {
        match need {
            Ok(CapturePlan::Capture(shard, begun)) => {
                by_shard.entry(shard.shard()).or_insert((shard, Vec::new())).1.push(begun)
            }
            Ok(CapturePlan::Nothing(chunk_backup)) => call.reports.tell(chunk, News::Captured(chunk_backup)).await,
            Err(rejection) => call.reports.finish(chunk, Err(rejection)).await,
        }
    }
    let shards: Vec<_> =
        by_shard.into_values().map(|(shard, chunks)| call.clone().capture_shard(shard, chunks)).collect();
    try_join_all(shards).await.map(drop)
}

impl DataServiceState {
    /// A capture is a read at the snapshot (R4), and looks up the commit records of intents with that snapshot (R12).
    async fn begin_capture(
        &self,
        version: CatalogVersion,
        request: wire::ChunkToCapture,
        snapshot: Ts,
    ) -> Result<CapturePlan, Rejection> {
        let reference @ ChunkRef { chunk, epoch } =
            ChunkRef { chunk: ChunkId(request.chunk), epoch: Epoch(request.epoch) };
        let (shard, is_dropped) = match self.local_chunk(version, reference).await {
            Err(Rejection::Dropping(_)) => match self.shard_of_dropped(chunk).await? {
                Some(shard) => (shard, true),
                None => return Ok(CapturePlan::Nothing(ChunkImage { chunk: chunk.0, ..ChunkImage::default() })),
            },
            local => (local?.shard, false),
        };
        let since = request.earlier.as_ref().map(|chunk_backup| Ts(chunk_backup.snapshot));
        let begin = move |shard: Shard| async move {
            let intents = shard.begin_read(chunk, epoch, snapshot).await?;
            Ok((intents, since.map(|since| shard.unchanged_form(chunk, epoch, since)).transpose()?.flatten()))
        };
        let (intents, form) = shard.call(ShardLane::Write, begin).await?;
        if let Some(earlier) = request.earlier.as_ref().filter(|earlier| form == Some(form_of(earlier))) {
            return Ok(CapturePlan::Nothing(earlier.clone()));
        }
        let outcomes = self.commits_of_intents((&shard, reference), intents, snapshot, is_dropped).await?;
        Ok(CapturePlan::Capture(shard, StartedCapture { request, outcomes }))
    }

    /// Asks the record chunks of write intents for their commits (R12).
    pub(super) async fn commits_of_intents(
        &self,
        (shard, reference): (&ShardHandle<Shard>, ChunkRef),
        intents: Vec<(TransactionId, ChunkId)>,
        snapshot: Ts,
        is_dropped: bool,
    ) -> Result<IntentOutcomes, Rejection> {
        let view = self.cluster.catalog.current();
        let mut outcomes = IntentOutcomes::default();
        for (transaction, record_chunk) in intents {
            if view.chunk(record_chunk).or_else(|| view.dropping(record_chunk)).is_some_and(|chunk| view.is_lost(chunk))
            {
                outcomes.is_in_doubt = true;
                continue;
            }
            match self.ask_about_intent(shard, &[reference], (transaction, record_chunk), snapshot).await {
                Ok(RecordChunkAnswer::Outcome(TransactionOutcome::Committed { commit, .. })) => {
                    outcomes.commits.push((transaction, commit))
                }
                Ok(RecordChunkAnswer::Outcome(_)) => {}
                // Nobody tells a dropped chunk an outcome (R14), so the outcome is lost with the commit record.
                Ok(RecordChunkAnswer::ChunkDropped) | Err(Rejection::OutcomeUnknown(_)) if is_dropped => {
                    return Err(Rejection::Snapshot { snapshot, reason: "it was dropped during a commit".to_owned() });
                }
                Ok(RecordChunkAnswer::ChunkDropped) => {
                    self.presume_aborted(shard, reference, transaction).await?;
                    return Err(Rejection::Unavailable(format!(
                        "the commit record of transaction {transaction} is lost"
                    )));
                }
                Err(rejection) => return Err(rejection.not_applied()),
            }
        }
        Ok(outcomes)
    }

    /// `None` for a chunk that never had a row.
    async fn shard_of_dropped(&self, chunk: ChunkId) -> Result<Option<ShardHandle<Shard>>, Rejection> {
        self.roles.take_dropped(chunk).await?;
        for shard in self.roles.shards() {
            if shard.call(ShardLane::Write, move |shard: Shard| async move { Ok(shard.role(chunk).is_some()) }).await? {
                return Ok(Some(shard.clone()));
            }
        }
        // Files are deleted only after the view has lost their chunk (R15).
        self.roles.take_dropped(chunk).await.map(|()| None)
    }
}

impl Call {
    async fn capture_shard(self, shard: ShardHandle<Shard>, chunks: Vec<StartedCapture>) -> Result<(), Rejection> {
        let ((sender, outgoing), call) = (flume::bounded(0), self.clone());
        let read = shard.call(ShardLane::Scan, move |shard: Shard| call.read_on(shard, chunks, sender));
        let call = &self;
        let upload =
            outgoing.into_stream().boxed().for_each_concurrent(CHUNKS_AT_ONCE, |outgoing: ChunkUpload| async move {
                let chunk = ChunkId(outgoing.chunk_backup.chunk);
                let uploaded = background::run(call.clone().upload(outgoing)).await;
                call.reports.finish(chunk, uploaded.map(News::Captured)).await;
            });
        join(read.boxed(), upload.boxed()).await.0
    }

    /// Runs on the shard.
    async fn read_on(
        self,
        shard: Shard,
        chunks: Vec<StartedCapture>,
        outgoing: flume::Sender<ChunkUpload>,
    ) -> Result<(), Rejection> {
        let (call, shard, outgoing) = (&self, &shard, &outgoing);
        let wanted = stream::iter(chunks).take_while(|_| std::future::ready(!outgoing.is_disconnected()));
        let captures = wanted.map(|begun| async move {
            match call.capture(shard, &begun).await {
                Ok(captured) => return Some(captured),
                Err(rejection) => call.reports.finish(ChunkId(begun.request.chunk), Err(rejection)).await,
            }
            None
        });
        let captures: Vec<_> = captures.buffer_unordered(CHUNKS_AT_ONCE).collect().await;
        let sends = stream::iter(captures.into_iter().flatten());
        sends
            .for_each_concurrent(CHUNKS_AT_ONCE, |(capture, chunk_backup)| send(capture, chunk_backup, outgoing))
            .await;
        Ok(())
    }

    async fn capture(
        &self,
        shard: &Shard,
        begun: &StartedCapture,
    ) -> Result<(ChunkCapture<LocalDisk>, ChunkImage), Rejection> {
        let (requested_chunk, snapshot) = (&begun.request, self.snapshot);
        let capture = shard
            .capture(ChunkId(requested_chunk.chunk), Epoch(requested_chunk.epoch), snapshot, &begun.outcomes.commits)
            .await?;
        let facts = capture.facts();
        let cut = self
            .columns
            .get(&requested_chunk.table)
            .ok_or_else(|| Rejection::Protocol("a chunk without columns".to_owned()))?;
        let is_gone = |id: &u32| !facts.columns.iter().any(|column| u32::from(column.0) == *id);
        if facts.schema_version.0 > cut.schema_version && cut.ids.iter().any(is_gone) {
            return Err(Rejection::Snapshot { snapshot, reason: "a column was dropped since".to_owned() });
        }
        let mut chunk_backup = self.chunk_backup_of(requested_chunk, &facts);
        // The intent may turn out to have committed below the snapshot, so no later backup may keep this chunk backup.
        if begun.outcomes.is_in_doubt {
            chunk_backup.snapshot = 0;
        }
        let unsent = chunk_backup.segments.iter().zip(&facts.segments).filter(|(segment, _)| segment.object.is_none());
        self.reports
            .tell(ChunkId(requested_chunk.chunk), News::BytesDue(unsent.map(|(_, (_, bytes))| bytes).sum()))
            .await;
        Ok((capture, chunk_backup))
    }

    /// The chunk backup, with the objects that an earlier one has. Tiered segments are the same on all replicas.
    fn chunk_backup_of(&self, requested_chunk: &wire::ChunkToCapture, facts: &CaptureFacts) -> ChunkImage {
        let (arrived_file, arrived_offset) = facts.arrived_at;
        let is_same = |image: &&ChunkImage| {
            (image.node, image.arrived_file, image.arrived_offset) == (self.node.0, arrived_file, arrived_offset)
        };
        let is_same = requested_chunk.earlier.iter().any(|earlier| is_same(&earlier));
        let earlier = requested_chunk
            .earlier
            .iter()
            .flat_map(|earlier| &earlier.segments)
            .filter(|entry| is_same || is_object(SegmentId(entry.segment)));
        let earlier: HashMap<_, _> =
            earlier.map(|entry| ((entry.segment, entry.object.as_ref().map(|object| object.bytes)), entry)).collect();
        let segments = facts.segments.iter().map(|(id, bytes)| match earlier.get(&(id.0, Some(*bytes))) {
            Some(known) => ImageSegment::clone(known),
            None => ImageSegment { segment: id.0, ..ImageSegment::default() },
        });
        let ChunkForm { is_compressed, has_uncompressed_rows, has_tombstones, is_tiered } = facts.form;
        ChunkImage {
            chunk: requested_chunk.chunk,
            node: self.node.0,
            arrived_file,
            arrived_offset,
            snapshot: self.snapshot.0,
            horizon: facts.gc_horizon.0,
            manifest: None,
            segments: segments.collect(),
            last_column: facts.columns.iter().max().map_or(0, |ColumnId(id)| u32::from(*id)),
            is_compressed,
            has_uncompressed_rows,
            has_deletions: has_tombstones,
            is_tiered,
        }
    }

    async fn upload(
        self,
        ChunkUpload { mut chunk_backup, manifest, parts }: ChunkUpload,
    ) -> Result<ChunkImage, Rejection> {
        let chunk = ChunkId(chunk_backup.chunk);
        let stopped = |_| Rejection::Unavailable("the shard has stopped".to_owned());
        let segments = async {
            let mut untold = 0;
            for segment in chunk_backup.segments.iter_mut().filter(|segment| segment.object.is_none()) {
                let mut upload = self.store.upload(self.cluster, self.number)?;
                segment.footer_offset = loop {
                    match parts.recv_async().await.map_err(stopped)?? {
                        CapturedPart::End(footer_offset) => break footer_offset,
                        CapturedPart::Contents(bytes) => {
                            untold += bytes.len() as u64;
                            upload.write(bytes).await?;
                            if untold >= REPORT_BYTES {
                                self.reports.tell(chunk, News::BytesDone(std::mem::take(&mut untold))).await;
                            }
                        }
                    }
                };
                segment.object = Some(upload.finish().await?);
            }
            self.reports.tell(chunk, News::BytesDone(untold)).await;
            Ok(())
        };
        let ((), manifest) = futures::try_join!(segments, self.store.write(self.cluster, self.number, manifest))?;
        Ok(ChunkImage { manifest: Some(manifest), ..chunk_backup })
    }
}

/// Reads the segments that the store lacks, until nobody takes them. Runs on the shard.
async fn send(capture: ChunkCapture<LocalDisk>, chunk_backup: ChunkImage, outgoing: &flume::Sender<ChunkUpload>) {
    /// Reads of 512 KiB that wait while a part is written.
    const READS_AHEAD: usize = 16;
    let unsent =
        chunk_backup.segments.iter().zip(capture.facts().segments).filter(|(segment, _)| segment.object.is_none());
    let (unsent, (sender, parts)): (Vec<_>, _) = (unsent.map(|(_, file)| file).collect(), flume::bounded(READS_AHEAD));
    if outgoing.send_async(ChunkUpload { chunk_backup, manifest: capture.manifest(), parts }).await.is_err() {
        return;
    }
    let read = async {
        for (segment, file_bytes) in unsent {
            let mut file = capture.open(segment, file_bytes).await?;
            while let Some(bytes) = file.next().await? {
                sender.send_async(Ok(CapturedPart::Contents(bytes))).await.map_err(|_| Rejection::Canceled)?;
            }
            sender.send_async(Ok(CapturedPart::End(file.footer_offset))).await.map_err(|_| Rejection::Canceled)?;
        }
        Ok(())
    };
    if let Err(rejection) = read.await {
        drop(sender.send_async(Err(rejection)).await);
    }
}

fn form_of(chunk_backup: &ChunkImage) -> ChunkForm {
    let ChunkImage { is_compressed, has_uncompressed_rows, has_deletions: has_tombstones, is_tiered, .. } =
        *chunk_backup;
    ChunkForm { is_compressed, has_uncompressed_rows, has_tombstones, is_tiered }
}
