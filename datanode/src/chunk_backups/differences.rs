//! Writes the differences of the chunks that this node leads into the archive (R53). A shard opens all its differences
//! before it reads one, so a slow store holds back no purge.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::{join, try_join_all};
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use meridian_cluster::CatalogView;
use meridian_engine::pace::breathe;
use meridian_engine::{DeletedRows, DifferenceSpec, Shard};
use meridian_proto::schema::TableSchema;
use meridian_proto::{CatalogVersion, ChunkId, Epoch, Rejection, ShardId, TableId, TransactionId, Ts, wire};
use meridian_store::ArchiveFiles;

use super::background;
use super::capture::{IntentOutcomes, READS_AT_ONCE};
use super::step_records::RecordWriter;
use crate::bridge::{ShardHandle, ShardLane};
use crate::request::ChunkRef;
use crate::service::DataServiceState;

/// Batches that a shard reads ahead of their compression.
const BATCHES_AHEAD: usize = 16;

struct DifferenceCall {
    service: Arc<DataServiceState>,
    files: ArchiveFiles,
    number: u64,
    schemas: HashMap<u32, wire::TableSchema>,
}

/// The chunks of one shard, each with its table.
type ShardChunks = (ShardHandle<Shard>, Vec<(DifferenceSpec, TableId)>);

struct ChangedChunk {
    spec: DifferenceSpec,
    schema: TableSchema,
    outcomes: IntentOutcomes,
}

/// The differences of one shard.
struct ShardDifferences {
    writer: RecordWriter,
    in_doubt: Vec<ChunkId>,
    last_commits: Vec<(ChunkId, Ts)>,
}

enum ChunkChange {
    Tombstone(DeletedRows),
    Rows(RecordBatch),
}

pub(super) async fn run(
    service: Arc<DataServiceState>,
    files: ArchiveFiles,
    request: wire::DifferencesRequest,
) -> Result<wire::DifferencesResponse, Rejection> {
    service.admit()?;
    service.roles.check_snapshot(Ts(request.upto)).await?;
    let shards = chunks_by_shard(&service, &request).await?;
    let schemas = request.tables.into_iter().filter_map(|table| Some((table.table, table.schema?))).collect();
    let call = DifferenceCall { service, files, number: request.number, schemas };
    let writers: Vec<_> = shards.into_values().map(|chunks| call.archive_shard(chunks).boxed()).collect();
    let mut all = RecordWriter::new(call.files.clone(), call.number);
    let mut response = wire::DifferencesResponse::default();
    for shard in try_join_all(writers).await?.into_iter().flatten() {
        response.in_doubt.extend(shard.in_doubt.iter().map(|chunk| chunk.0));
        response.last_commits.extend(shard.last_commits.iter().map(|(chunk, commit)| (chunk.0, commit.0)));
        all.merge(shard.writer).await?;
    }
    response.objects = all.finish().await?;
    Ok(response)
}

async fn chunks_by_shard(
    service: &DataServiceState,
    request: &wire::DifferencesRequest,
) -> Result<BTreeMap<ShardId, ShardChunks>, Rejection> {
    let view = service.roles.view(CatalogVersion(request.catalog_version)).await?;
    let mut shards = BTreeMap::<ShardId, ShardChunks>::new();
    for batch in fence_idle_chunks(service, &view, request).await?.chunks(READS_AT_ONCE) {
        let mut openings = Vec::with_capacity(batch.len());
        for &spec in batch {
            let local = service.roles.locate(&view, ChunkRef { chunk: spec.chunk, epoch: spec.epoch }).await?;
            openings.push(service.roles.take(&local));
            shards.entry(local.shard.shard()).or_insert((local.shard, Vec::new())).1.push((spec, local.chunk.table));
        }
        for opening in openings {
            opening.await?;
        }
    }
    Ok(shards)
}

/// The fast path, in one call for each shard. Returns the chunks that have changed, are not open yet, or give an error.
async fn fence_idle_chunks(
    service: &DataServiceState,
    view: &CatalogView,
    request: &wire::DifferencesRequest,
) -> Result<Vec<DifferenceSpec>, Rejection> {
    let (mut by_shard, mut others) = (BTreeMap::new(), Vec::new());
    for wire::ChunkToArchive { chunk, epoch, is_new } in &request.chunks {
        let (chunk, epoch, since) = (ChunkId(*chunk), Epoch(*epoch), (!is_new).then_some(Ts(request.since)));
        let spec = DifferenceSpec { chunk, epoch, since, upto: Ts(request.upto) };
        match service.roles.shard_of_primary(view, ChunkRef { chunk, epoch }) {
            Some(shard) => by_shard.entry(shard.shard()).or_insert_with(|| (shard, Vec::new())).1.push(spec),
            None => others.push(spec),
        }
    }
    let calls: Vec<_> = by_shard
        .into_values()
        .map(|(shard, chunks)| shard.call(ShardLane::Write, move |shard: Shard| not_idle(shard, chunks)))
        .collect();
    others.extend(try_join_all(calls).await?.concat());
    Ok(others)
}

/// Runs on the shard.
async fn not_idle(shard: Shard, chunks: Vec<DifferenceSpec>) -> Result<Vec<DifferenceSpec>, Rejection> {
    let mut others = Vec::new();
    for some in chunks.chunks(READS_AT_ONCE) {
        breathe().await;
        others.extend(some.iter().filter(|spec| shard.fence_if_idle(**spec) != Ok(true)));
    }
    Ok(others)
}

impl DifferenceCall {
    /// `None` if no chunk has changed.
    async fn archive_shard(&self, (shard, chunks): ShardChunks) -> Result<Option<ShardDifferences>, Rejection> {
        let begun = shard.call(ShardLane::Write, move |shard: Shard| begin_reads(shard, chunks)).await?;
        let resolves: Vec<_> = begun.into_iter().map(|chunk| self.resolve(&shard, chunk).boxed()).collect();
        let changed: Vec<_> = stream::iter(resolves).buffer_unordered(READS_AT_ONCE).try_collect().await?;
        if changed.is_empty() {
            return Ok(None);
        }
        let in_doubt =
            changed.iter().filter(|chunk| chunk.outcomes.is_in_doubt).map(|chunk| chunk.spec.chunk).collect();
        let (sender, changes) = flume::bounded(BATCHES_AHEAD);
        let read = shard.call(ShardLane::Scan, move |shard: Shard| read_changes(shard, changed, sender));
        let write =
            background::run_for_archive(write_changes(RecordWriter::new(self.files.clone(), self.number), changes));
        let (read, written) = join(read, write).await;
        Ok(Some(ShardDifferences { writer: written?, in_doubt, last_commits: read? }))
    }

    async fn resolve(&self, shard: &ShardHandle<Shard>, begun: BegunRead) -> Result<ChangedChunk, Rejection> {
        let (spec, table, intents) = begun;
        let schema = self.schemas.get(&table.0).cloned();
        let schema = schema.ok_or_else(|| Rejection::Protocol(format!("table {table} has no columns")))?.try_into()?;
        let chunk = ChunkRef { chunk: spec.chunk, epoch: spec.epoch };
        let outcomes = self.service.commits_of_intents((shard, chunk), intents, spec.upto, false).await?;
        Ok(ChangedChunk { spec, schema, outcomes })
    }
}

/// A chunk that may have changed, with its table and its write intents.
type BegunRead = (DifferenceSpec, TableId, Vec<(TransactionId, ChunkId)>);

/// Runs on the shard.
async fn begin_reads(shard: Shard, chunks: Vec<(DifferenceSpec, TableId)>) -> Result<Vec<BegunRead>, Rejection> {
    let shard = &shard;
    let begun = stream::iter(chunks).map(|(spec, table)| async move {
        Ok(shard.begin_difference(spec).await?.map(|intents| (spec, table, intents)))
    });
    begun.buffer_unordered(READS_AT_ONCE).try_filter_map(|begun| std::future::ready(Ok(begun))).try_collect().await
}

/// Runs on the shard. Returns the last commit of each chunk.
async fn read_changes(
    shard: Shard,
    chunks: Vec<ChangedChunk>,
    changes: flume::Sender<(ChunkId, ChunkChange)>,
) -> Result<Vec<(ChunkId, Ts)>, Rejection> {
    let open = |chunk: &ChangedChunk| shard.difference(chunk.spec, &chunk.schema.columns, &chunk.outcomes.commits);
    let differences = chunks.iter().map(open).collect::<Result<Vec<_>, _>>()?;
    let mut last_commits = Vec::with_capacity(chunks.len());
    for (chunk, mut difference) in chunks.iter().zip(differences) {
        last_commits.push((chunk.spec.chunk, difference.last_commit()));
        let send = |change| changes.send_async((chunk.spec.chunk, change));
        for tombstone in difference.tombstones() {
            send(ChunkChange::Tombstone(tombstone.clone())).await.map_err(|_| Rejection::Canceled)?;
        }
        while let Some(rows) = difference.next().await? {
            if rows.num_rows() > 0 {
                send(ChunkChange::Rows(rows)).await.map_err(|_| Rejection::Canceled)?;
            }
        }
    }
    Ok(last_commits)
}

async fn write_changes(
    mut writer: RecordWriter,
    changes: flume::Receiver<(ChunkId, ChunkChange)>,
) -> Result<RecordWriter, Rejection> {
    while let Ok((chunk, change)) = changes.recv_async().await {
        match change {
            ChunkChange::Tombstone(tombstone) => writer.add_tombstone(chunk, &tombstone).await?,
            ChunkChange::Rows(rows) => writer.add_rows(chunk, rows).await?,
        }
    }
    writer.end_shard().await.map(|()| writer)
}
