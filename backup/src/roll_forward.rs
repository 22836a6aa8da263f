//! Replays archived steps onto the tables of a restore, before they are published (R55).
//!
//! The tables have their last definitions from the start, so no DDL is repeated. Only the columns differ: a tombstone
//! names its rows by all columns of its time, so a column that is dropped later stays until its last step.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, StreamExt, stream};
use meridian_proto::catalog::Table;
use meridian_proto::schema::Column;
use meridian_proto::wire::StepDescriptor;
use meridian_proto::{ChunkId, ColumnId, Rejection, TableId, TimeUs};
use meridian_store::ArchiveFiles;
use tracing::debug;

use crate::archive::may_pass;
use crate::choose::RestoreSource;
use crate::lease::{TransferLease, lost};
use crate::replay::{ReplayTarget, ReplayTargets, chunks_of, schemas_of};
use crate::runner::BackupRunner;
use crate::sources::in_chain;

const DESCRIPTORS_AT_ONCE: usize = 16;
/// Attempts at one step. A data node's restart fails one.
const ATTEMPTS_MAX: usize = 10;
/// The same while the shards purge the tombstones of earlier steps, to make room for those of this one.
const ATTEMPTS_WITHOUT_MEMORY_MAX: usize = 900;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct RollForward {
    files: ArchiveFiles,
    /// The steps with records of the restored tables, each with the time of the step before it.
    steps: Vec<(StepDescriptor, TimeUs)>,
    /// By the ids of the source's tables.
    histories: BTreeMap<TableId, ColumnHistory>,
}

/// How the columns of a table in the steps differ from its last ones.
#[derive(Default)]
struct ColumnHistory {
    /// The dropped columns, each with the position of the last step that has it.
    dropped: BTreeMap<ColumnId, (Column, usize)>,
}

impl RollForward {
    /// Reads all descriptors, so that a damaged one is found before any chunk is loaded.
    pub async fn read(source: &RestoreSource, tables: &BTreeMap<TableId, Table>) -> Result<Self, Rejection> {
        let files = source.store.archive(source.backup.cluster);
        let reads: Vec<_> = source.steps.iter().map(|name| files.descriptor(name).boxed()).collect();
        let mut descriptors = stream::iter(reads).buffered(DESCRIPTORS_AT_ONCE);
        let (mut steps, mut histories) = (Vec::new(), BTreeMap::<TableId, ColumnHistory>::new());
        let (mut last_good, mut names) = (source.backup.cut().time, source.steps.iter());
        while let Some((descriptor, name)) = descriptors.next().await.zip(names.next()) {
            let descriptor = descriptor.map_err(|rejection| in_chain(rejection, last_good))?;
            let mut schemas = schemas_of(&descriptor)?;
            schemas.retain(|id, _| tables.contains_key(id));
            for (id, schema) in &schemas {
                histories.entry(*id).or_default().note(&tables[id], &schema.columns, steps.len());
            }
            if !schemas.is_empty() {
                steps.push((StepDescriptor { changed: Vec::new(), removed: Vec::new(), ..descriptor }, last_good));
            }
            last_good = name.time;
        }
        drop(descriptors);
        Ok(Self { files, steps, histories })
    }

    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// A table as it is created. Its chunks have one replica until it is published.
    pub fn first_form(&self, source_id: TableId, table: &Table) -> Table {
        let Some(history) = self.histories.get(&source_id) else { return table.clone() };
        let mut first = Table { in_sync_min: 1, ..table.clone() };
        first.schema.columns = history.columns_at(table, 0);
        first.last_column = first.schema.columns.iter().map(|column| column.id).fold(first.last_column, Ord::max);
        first
    }

    /// `chunks` has the table and the new id of each of the source's chunks that is restored.
    pub async fn run(
        &self,
        runner: &BackupRunner,
        lease: &TransferLease,
        tables: &BTreeMap<TableId, Table>,
        chunks: &HashMap<u64, (TableId, ChunkId)>,
    ) -> Result<(), Rejection> {
        for (position, (step, last_good)) in self.steps.iter().enumerate() {
            let (mut stored, mut targets) = (BTreeMap::new(), ReplayTargets::new());
            for source_chunk in chunks_of(step) {
                let Some((source_table, chunk)) = chunks.get(&source_chunk).copied() else { continue };
                let table = match stored.entry(source_table) {
                    Entry::Occupied(known) => known.into_mut(),
                    Entry::Vacant(unknown) => {
                        let (last, history) =
                            (&tables[&source_table], self.histories.get(&source_table).ok_or_else(lost)?);
                        unknown.insert(store_columns(runner, lease, last.id, history.columns_at(last, position)).await?)
                    }
                };
                targets.insert(source_chunk, ReplayTarget { source_table, table: Arc::clone(table), chunk });
            }
            if !targets.is_empty() {
                self.replay(runner, step, targets).await.map_err(|rejection| in_chain(rejection, *last_good))?;
            }
        }
        for id in self.histories.keys() {
            store_columns(runner, lease, tables[id].id, tables[id].schema.columns.clone()).await?;
        }
        Ok(())
    }

    async fn replay(
        &self,
        runner: &BackupRunner,
        step: &StepDescriptor,
        targets: ReplayTargets,
    ) -> Result<(), Rejection> {
        let mut attempts = 1;
        loop {
            match runner.write_step_intents(&self.files, step, targets.clone()).await {
                Err(Rejection::Memory(_)) if attempts < ATTEMPTS_WITHOUT_MEMORY_MAX => {}
                Err(error) if may_pass(&error) && attempts < ATTEMPTS_MAX => {
                    debug!(%error, "retrying replay of archive step")
                }
                written => return written?.commit_everywhere().await,
            }
            attempts += 1;
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }
}

impl ColumnHistory {
    fn note(&mut self, last: &Table, columns: &[Column], position: usize) {
        for column in columns.iter().filter(|column| last.schema.column(column.id).is_none()) {
            // Its name and its type may be taken or gone by now.
            let name = format!("........dropped.{}........", column.id);
            let kept = Column { name, not_null: false, default: None, modifier: None, ..column.clone() };
            self.dropped.insert(column.id, (kept, position));
        }
    }

    fn columns_at(&self, last: &Table, position: usize) -> Vec<Column> {
        // Deleted rows may have NULLs. The chunks of a hypertable are younger than the NOT NULL of its time column.
        let time = last.hypertable().map(|hypertable| hypertable.time_column);
        let relaxed =
            last.schema.columns.iter().map(|column| Column { not_null: Some(column.id) == time, ..column.clone() });
        let dropped = self.dropped.values().filter(|(_, last_step)| *last_step >= position);
        relaxed.chain(dropped.map(|(column, _)| column.clone())).collect()
    }
}

/// Returns the table with these columns.
async fn store_columns(
    runner: &BackupRunner,
    lease: &TransferLease,
    id: TableId,
    columns: Vec<Column>,
) -> Result<Arc<Table>, Rejection> {
    let current = || runner.cluster.catalog.current().table(id).cloned().ok_or_else(lost);
    let table = current()?;
    if table.schema.columns != columns {
        lease.store_columns(&table, columns).await?;
    }
    current()
}
