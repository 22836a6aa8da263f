//! Writes the records of one step as one transaction, without triggers, locks or checks (R55). Tombstones that do not
//! fit into memory at once go first, in transactions of their own.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::error::ArrowError;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use meridian_cluster::transaction::{StatementStamp, Transaction};
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::rows::decode_rows;
use meridian_proto::schema::{Column, TableSchema, nullable_schema};
use meridian_proto::wire::{DeletedRows, StepDescriptor, StepRecord, StepRecords, StoredObject};
use meridian_proto::{ChunkId, CommandId, Rejection, TableId};
use meridian_store::ArchiveFiles;

use crate::runner::{BackupRunner, deadline};

/// Objects that are read and decompressed ahead of their writes, each with some 4 MiB in the store.
const OBJECTS_AHEAD: usize = 2;
/// Size of a row's hash in a tombstone.
const HASH_BYTES: usize = size_of::<u128>();
/// Rejections after which a part of a tombstone is halved. Each one makes its shard purge the earlier parts.
const REJECTIONS_PER_HALVING: usize = 3;
/// Rejections in a row after which the memory is taken to be held by something else. A record has 2^18 hashes at most.
const REJECTIONS_MAX: usize = 20 * REJECTIONS_PER_HALVING;
/// Pause after a rejection, in which the outcome of the part before reaches its chunk.
const REJECTION_PAUSE: Duration = Duration::from_millis(20);

/// The records of a step that are read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RecordKinds {
    All,
    Tombstones,
    Rows,
}

/// Where the records of one of the source's chunks go.
#[derive(Clone)]
pub(crate) struct ReplayTarget {
    pub source_table: TableId,
    pub table: Arc<Table>,
    pub chunk: ChunkId,
}

/// By the ids of the source's chunks. The records of other chunks are left out.
pub(crate) type ReplayTargets = HashMap<u64, ReplayTarget>;

struct RecordDecoder {
    kinds: RecordKinds,
    targets: ReplayTargets,
    /// The columns at the step's cut, by the ids of the source's tables.
    schemas: HashMap<TableId, TableSchema>,
}

type DecodedRecord = (ReplayTarget, Option<DeletedRows>, RecordBatch);

impl BackupRunner {
    /// Returns the transaction when all its write intents are durable.
    pub(crate) async fn write_step_intents(
        &self,
        files: &ArchiveFiles,
        step: &StepDescriptor,
        targets: ReplayTargets,
        kinds: RecordKinds,
    ) -> Result<Transaction, Rejection> {
        let objects = objects_for(step, &targets);
        let decoder = Arc::new(RecordDecoder { kinds, targets, schemas: schemas_of(step)? });
        let stamp = self.replay_stamp().await?;
        let mut transaction = self.transactions.begin_replay();
        let reads: Vec<_> =
            objects.into_iter().map(|object| Arc::clone(&decoder).read(files.clone(), object).boxed()).collect();
        let mut reads = stream::iter(reads).buffered(OBJECTS_AHEAD);
        let written = async {
            while let Some(records) = reads.try_next().await? {
                for (target, tombstone, rows) in records {
                    transaction.send_replayed((&target.table, target.chunk), tombstone, rows, stamp).await?;
                }
            }
            transaction.wait_for_answers().await
        };
        match written.await {
            Ok(()) => Ok(transaction),
            Err(rejection) => {
                transaction.abort().await;
                Err(rejection)
            }
        }
    }

    /// Applies the tombstones of a step in parts that fit into the shards' memory. That can be repeated for as long as
    /// the step's rows were not added. Each part commits only if the `condition` holds.
    pub(crate) async fn delete_in_parts(
        &self,
        files: &ArchiveFiles,
        step: &StepDescriptor,
        targets: ReplayTargets,
        condition: Option<&MetaCommand>,
    ) -> Result<(), Rejection> {
        let objects = objects_for(step, &targets);
        let decoder = Arc::new(RecordDecoder { kinds: RecordKinds::Tombstones, targets, schemas: HashMap::new() });
        let mut hashes_max = usize::MAX / HASH_BYTES;
        for object in objects {
            for (target, tombstone, _) in Arc::clone(&decoder).read(files.clone(), object).await? {
                if let Some(tombstone) = tombstone {
                    hashes_max = self.delete_named(&target, tombstone, hashes_max, condition).await?;
                }
            }
        }
        Ok(())
    }

    /// Returns the number of hashes that have fitted.
    async fn delete_named(
        &self,
        target: &ReplayTarget,
        mut tombstone: DeletedRows,
        mut hashes_max: usize,
        condition: Option<&MetaCommand>,
    ) -> Result<usize, Rejection> {
        let hashes = std::mem::take(&mut tombstone.hashes);
        let mut start = 0;
        let mut rejections = 0;
        loop {
            let end = start + (hashes.len() - start).min(hashes_max * HASH_BYTES);
            let part = DeletedRows { hashes: hashes[start..end].to_vec(), ..tombstone.clone() };
            match self.delete_part(target, part, condition).await {
                Ok(()) if end == hashes.len() => return Ok(hashes_max),
                Ok(()) => (start, rejections) = (end, 0),
                Err(Rejection::Memory(_)) if rejections < REJECTIONS_MAX => {
                    rejections += 1;
                    if rejections.is_multiple_of(REJECTIONS_PER_HALVING) && end > start {
                        hashes_max = ((end - start) / HASH_BYTES).div_ceil(2);
                    }
                    tokio::time::sleep(REJECTION_PAUSE).await;
                }
                Err(rejection) => return Err(rejection),
            }
        }
    }

    async fn delete_part(
        &self,
        target: &ReplayTarget,
        part: DeletedRows,
        condition: Option<&MetaCommand>,
    ) -> Result<(), Rejection> {
        let stamp = self.replay_stamp().await?;
        let mut transaction = self.transactions.begin_replay();
        let written = async {
            transaction.send_replayed((&target.table, target.chunk), Some(part), no_rows(&target.table), stamp).await?;
            transaction.wait_for_answers().await
        };
        if let Err(rejection) = written.await {
            transaction.abort().await;
            return Err(rejection);
        }

        let Some(condition) = condition else { return transaction.commit_everywhere().await };
        let pending_ddl = self.transactions.open_pending_ddl(self.node).await?;
        transaction.commit_with(pending_ddl, vec![condition.clone()]).await
    }

    async fn replay_stamp(&self) -> Result<StatementStamp, Rejection> {
        let (snapshot, version) = self.cluster.meta.timestamp(deadline()).await?;
        // With one command for all records, no tombstone hides a row of its own step (R19).
        Ok(StatementStamp { snapshot, version, command: CommandId(1) })
    }
}

/// Reads all objects of a step, and so finds their damage. Returns whether they have a tombstone.
pub(crate) async fn has_tombstones(files: &ArchiveFiles, step: &StepDescriptor) -> Result<bool, Rejection> {
    let mut has_any = false;
    for object in &step.objects {
        let StepRecords { records } = files.read(&object.object.clone().unwrap_or_default()).await?;
        has_any |= records.iter().any(|record| record.tombstone.is_some());
    }
    Ok(has_any)
}

/// The objects of a step that have records for these targets.
pub(crate) fn objects_for(step: &StepDescriptor, targets: &ReplayTargets) -> Vec<StoredObject> {
    let objects = step.objects.iter().filter(|object| object.chunks.iter().any(|chunk| targets.contains_key(chunk)));
    objects.filter_map(|object| object.object.clone()).collect()
}

fn no_rows(table: &Table) -> RecordBatch {
    RecordBatch::new_empty(nullable_schema(&table.schema.columns))
}

impl RecordDecoder {
    /// Works in a task of its own, so that it goes on while the caller waits for room to write.
    async fn read(self: Arc<Self>, files: ArchiveFiles, object: StoredObject) -> Result<Vec<DecodedRecord>, Rejection> {
        let stopped = |_| Rejection::Unavailable("the node is stopping".to_owned());
        let task = tokio::spawn(async move {
            let StepRecords { records } = files.read(&object).await?;
            let decode = move || records.into_iter().filter_map(|record| self.decode(record).transpose()).collect();
            tokio::task::spawn_blocking(decode).await.map_err(stopped)?
        });
        task.await.map_err(stopped)?
    }

    fn decode(&self, record: StepRecord) -> Result<Option<DecodedRecord>, Rejection> {
        let Some(target) = self.targets.get(&record.chunk) else { return Ok(None) };
        let kind = if record.tombstone.is_some() { RecordKinds::Tombstones } else { RecordKinds::Rows };
        if self.kinds != RecordKinds::All && self.kinds != kind {
            return Ok(None);
        }
        if kind == RecordKinds::Tombstones {
            return Ok(Some((target.clone(), record.tombstone, no_rows(&target.table))));
        }

        let columns = &target.table.schema.columns;
        let schema = self.schemas.get(&target.source_table).ok_or_else(|| unreadable("its table has no columns"))?;
        let plain_bytes = usize::try_from(record.plain_bytes).map_err(unreadable)?;
        let plain = zstd::bulk::decompress(&record.rows, plain_bytes).map_err(unreadable)?;
        let rows = decode_rows(&plain.into(), &nullable_schema(&schema.columns))?;
        Ok(Some((target.clone(), None, with_columns(&rows, schema, columns).map_err(unreadable)?)))
    }
}

pub(crate) fn schemas_of(step: &StepDescriptor) -> Result<HashMap<TableId, TableSchema>, Rejection> {
    let stored = step.tables.iter().filter_map(|table| Some((TableId(table.table), table.schema.clone()?)));
    stored.map(|(table, schema)| Ok((table, schema.try_into()?))).collect()
}

/// The ids of the chunks that have records.
pub(crate) fn chunks_of(step: &StepDescriptor) -> impl Iterator<Item = u64> {
    step.objects.iter().flat_map(|object| object.chunks.iter().copied())
}

/// A column that is added later has the value that it gives to earlier rows, so each row keeps its hash (R19).
fn with_columns(rows: &RecordBatch, schema: &TableSchema, columns: &[Column]) -> Result<RecordBatch, ArrowError> {
    let values = |column: &Column| match (schema.position_of(column.id), &column.missing) {
        (Some(position), _) => Ok(Arc::clone(rows.column(position))),
        (None, Some(missing)) => missing.repeat(rows.num_rows()),
        (None, None) => Ok(new_null_array(&column.sql_type.arrow(), rows.num_rows())),
    };
    RecordBatch::try_new(nullable_schema(columns), columns.iter().map(values).collect::<Result<Vec<ArrayRef>, _>>()?)
}

fn unreadable(reason: impl std::fmt::Display) -> Rejection {
    Rejection::Protocol(format!("could not read a record of the archive: {reason}"))
}
