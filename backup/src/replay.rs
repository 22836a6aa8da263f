//! Writes the records of one step as one transaction, without triggers, locks or checks (R55).

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, new_null_array};
use arrow::error::ArrowError;
use futures::{FutureExt, StreamExt, TryStreamExt, stream};
use meridian_cluster::transaction::{StatementStamp, Transaction};
use meridian_proto::catalog::Table;
use meridian_proto::rows::decode_rows;
use meridian_proto::schema::{Column, TableSchema, nullable_schema};
use meridian_proto::wire::{DeletedRows, StepDescriptor, StepRecord, StepRecords, StoredObject};
use meridian_proto::{ChunkId, CommandId, Rejection, TableId};
use meridian_store::ArchiveFiles;

use crate::runner::{BackupRunner, deadline};

/// Objects that are read and decompressed ahead of their writes, each with some 4 MiB in the store.
const OBJECTS_AHEAD: usize = 2;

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
    ) -> Result<Transaction, Rejection> {
        let is_wanted = |chunk: &u64| targets.contains_key(chunk);
        let objects = step.objects.iter().filter(|object| object.chunks.iter().any(is_wanted));
        let objects: Vec<StoredObject> = objects.filter_map(|object| object.object.clone()).collect();
        let decoder = Arc::new(RecordDecoder { targets, schemas: schemas_of(step)? });
        let (snapshot, version) = self.cluster.meta.timestamp(deadline()).await?;
        // With one command for all records, no tombstone hides a row of its own step (R19).
        let stamp = StatementStamp { snapshot, version, command: CommandId(1) };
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
            transaction.wait_durable().await
        };
        match written.await {
            Ok(()) => Ok(transaction),
            Err(rejection) => {
                transaction.abort().await;
                Err(rejection)
            }
        }
    }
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
        let columns = &target.table.schema.columns;
        if record.tombstone.is_some() {
            return Ok(Some((target.clone(), record.tombstone, RecordBatch::new_empty(nullable_schema(columns)))));
        }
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
