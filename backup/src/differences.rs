//! Has the primaries of all chunks write their differences between two cuts, all nodes at once (R53).

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use meridian_cluster::channel::MESSAGE_BYTES_MAX;
use meridian_cluster::data::is_dead;
use meridian_proto::catalog::{Chunk, Table};
use meridian_proto::wire::archive_client::ArchiveClient;
use meridian_proto::wire::{
    ChunkToArchive, DeletedRows, DifferencesRequest, DifferencesResponse, StaleChunk, StepObject, StepRecord,
    StepRecords, StepTable,
};
use meridian_proto::{ChunkId, NodeId, Rejection, TableId, Ts, WIRE_VERSION};
use meridian_store::ArchiveFiles;

use crate::cut::BackupCut;
use crate::runner::BackupRunner;
use crate::step::ArchivedStep;

/// The rows of a step.
pub(crate) struct StepDifferences {
    pub objects: Vec<StepObject>,
    /// The tables that have records.
    pub tables: Vec<StepTable>,
    /// In the order of their ids.
    pub stale: Vec<StaleChunk>,
    /// For each table that may have changed, a timestamp at or above its last commit.
    pub last_commits: BTreeMap<TableId, Ts>,
}

/// What a step does with each chunk of its cut (R80).
#[derive(Default)]
struct DifferencePlan {
    /// The chunks with their tables, by their primary and the snapshot of their archived rows.
    reads: BTreeMap<(NodeId, u64), (Vec<ChunkToArchive>, Vec<TableId>)>,
    /// The chunks whose archived rows are all replaced.
    replaced: Vec<u64>,
    stale: BTreeMap<u64, StaleChunk>,
}

impl DifferencePlan {
    fn new(head: &ArchivedStep, cut: &BackupCut) -> Self {
        let view = &cut.view;
        let stale_before: BTreeMap<u64, StaleChunk> =
            head.descriptor.stale.iter().map(|stale| (stale.chunk, *stale)).collect();
        let has_lost =
            !stale_before.is_empty() && view.chunks().chain(view.all_dropping()).any(|chunk| view.is_lost(chunk));
        let has_same_chunks = head.catalog.has_chunks_of(view);
        let (since, time) = (head.cut().snapshot.0, head.name.time.0);

        let mut plan = Self::default();
        for chunk in cut.chunks() {
            let id = chunk.id.0;
            let is_new = !has_same_chunks && head.catalog.chunk(chunk.id).is_none();
            let before = stale_before.get(&id).copied();
            if view.is_lost(chunk) {
                let stale = match before {
                    Some(stale) if stale.is_in_doubt => StaleChunk { time, is_in_doubt: false, ..stale },
                    Some(stale) => stale,
                    None if is_new => StaleChunk { chunk: id, ..StaleChunk::default() },
                    None => StaleChunk { chunk: id, since, time, is_in_doubt: false },
                };
                plan.stale.insert(id, stale);
                continue;
            }

            match before {
                Some(stale) if stale.is_in_doubt && has_lost => {
                    plan.stale.insert(id, stale);
                    plan.read(chunk, since, false);
                }
                Some(stale) if stale.since == 0 => {
                    plan.replaced.push(id);
                    plan.read(chunk, since, true);
                }
                Some(stale) => plan.read(chunk, stale.since, false),
                None => plan.read(chunk, since, is_new),
            }
        }
        plan
    }

    fn read(&mut self, chunk: &Chunk, since: u64, is_new: bool) {
        let (chunks, tables) = self.reads.entry((chunk.primary, since)).or_default();
        chunks.push(ChunkToArchive { chunk: chunk.id.0, epoch: chunk.epoch.0, is_new });
        if tables.last() != Some(&chunk.table) {
            tables.push(chunk.table);
        }
    }
}

impl BackupRunner {
    /// Writes the rows of the step from `head` to `cut`.
    pub(crate) async fn write_differences(
        &self,
        files: &ArchiveFiles,
        head: &ArchivedStep,
        cut: &BackupCut,
    ) -> Result<StepDifferences, Rejection> {
        let DifferencePlan { reads, replaced, mut stale } = DifferencePlan::new(head, cut);
        let number = head.name.number + 1;
        let calls = reads.into_iter().map(|((node, since), (chunks, tables))| {
            let request = DifferencesRequest {
                wire_version: WIRE_VERSION,
                catalog_version: cut.view.version().0,
                number,
                since,
                upto: cut.time_entry.snapshot.0,
                tables: stored_tables(cut, tables),
                chunks,
                key_id: files.key_id(),
            };
            self.ask_for_differences(node, request, cut)
        });
        let responses = try_join_all(calls.collect::<Vec<_>>()).await?;

        let table_of = |chunk: u64| Some(cut.view.chunk(ChunkId(chunk))?.table);
        let mut objects = Vec::new();
        let mut last_commits = BTreeMap::<TableId, Ts>::new();
        for response in responses {
            objects.extend(response.objects);
            for chunk in response.in_doubt {
                stale.insert(chunk, StaleChunk { chunk, is_in_doubt: true, ..StaleChunk::default() });
            }
            for (chunk, commit) in response.last_commits {
                if let Some(table) = table_of(chunk) {
                    let last = last_commits.entry(table).or_default();
                    *last = Ts(commit).max(*last);
                }
            }
        }
        if !replaced.is_empty() {
            objects.push(write_emptying(files, number, replaced).await?);
        }

        let tables: BTreeSet<_> =
            objects.iter().flat_map(|object| &object.chunks).filter_map(|id| table_of(*id)).collect();
        let tables = stored_tables(cut, tables);
        Ok(StepDifferences { objects, tables, stale: stale.into_values().collect(), last_commits })
    }

    async fn ask_for_differences(
        &self,
        node: NodeId,
        request: DifferencesRequest,
        cut: &BackupCut,
    ) -> Result<DifferencesResponse, Rejection> {
        let channel = self.cluster.channels.node_channel(node, &self.cluster.address_of(node)?);
        let mut client = ArchiveClient::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let mut views = self.cluster.catalog.subscribe();
        // A node that hangs closes no connection.
        let has_died = async { drop(views.wait_for(|view| is_dead(view, node)).await) };
        let name = cut.view.node(node).map_or_else(|| node.to_string(), |known| known.name.clone());
        tokio::select! {
            biased;
            () = has_died => Err(Rejection::NodeDown(format!("data node {name} is down{}", first_chunk_on(cut, node)))),
            answer = client.write_differences(request) => match answer.map_err(Rejection::from_status) {
                Ok(answer) => Ok(answer.into_inner()),
                Err(Rejection::Statement { sqlstate, message }) => {
                    Err(Rejection::Statement { sqlstate, message: format!("data node {name}: {message}") })
                }
                Err(rejection) => Err(rejection),
            },
        }
    }
}

/// Writes an object with a tombstone for all rows of each chunk.
async fn write_emptying(files: &ArchiveFiles, number: u64, chunks: Vec<u64>) -> Result<StepObject, Rejection> {
    let tombstone = Some(DeletedRows { all: true, ..DeletedRows::default() });
    let record = |chunk: &u64| StepRecord { chunk: *chunk, tombstone: tombstone.clone(), ..StepRecord::default() };
    let records = StepRecords { records: chunks.iter().map(record).collect() };
    Ok(StepObject { object: Some(files.write(number, &records).await?), chunks })
}

fn stored_tables(cut: &BackupCut, ids: impl IntoIterator<Item = TableId>) -> Vec<StepTable> {
    let stored = |table: &Table| StepTable { table: table.id.0, schema: Some(table.schema.clone().into()) };
    ids.into_iter().filter_map(|id| Some(stored(cut.view.table(id)?))).collect()
}

fn first_chunk_on(cut: &BackupCut, node: NodeId) -> String {
    let chunk = cut.chunks().find(|chunk| chunk.primary == node);
    let named = chunk.and_then(|chunk| Some((chunk.id, cut.view.table(chunk.table)?)));
    named.map_or_else(String::new, |(id, table)| {
        format!(", and chunk {id} of table \"{}.{}\" has no other primary", table.namespace, table.name)
    })
}
