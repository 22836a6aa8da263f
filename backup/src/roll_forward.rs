//! Replays archived steps onto the tables of a restore, before they are published (R55).
//!
//! The tables have their last definitions from the start, so no DDL is repeated. Only the columns differ: a tombstone
//! names its rows by all columns of its time, so a column that is dropped later stays until its last step.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::archive::StepName;
use meridian_proto::catalog::Table;
use meridian_proto::schema::Column;
use meridian_proto::wire::StepDescriptor;
use meridian_proto::{ChunkId, ColumnId, Rejection, TableId};
use meridian_store::VerifyDepth;
use tracing::debug;

use crate::archive::may_pass;
use crate::choose::RestoreSource;
use crate::flaws::read_confirmed;
use crate::lease::{TransferLease, lost};
use crate::replay::{RecordKinds, ReplayTarget, ReplayTargets, chunks_of, objects_for, schemas_of};
use crate::runner::{BackupRunner, is_damage};

/// Attempts at one step. A data node's restart fails one.
const ATTEMPTS_MAX: usize = 10;
/// The same while rows arrive faster than the shards flush them.
const ATTEMPTS_WITHOUT_MEMORY_MAX: usize = 900;
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub(crate) struct RollForward<'a> {
    source: &'a RestoreSource,
    /// The steps with records of the restored tables.
    steps: Vec<(StepName, StepDescriptor)>,
    /// By the ids of the source's tables.
    histories: BTreeMap<TableId, ColumnHistory>,
}

/// How the columns of a table in the steps differ from its last ones.
#[derive(Default)]
struct ColumnHistory {
    /// The dropped columns, each with the position of the last step that has it.
    dropped: BTreeMap<ColumnId, (Column, usize)>,
}

impl<'a> RollForward<'a> {
    /// Reads all descriptors, so that a damaged one is found before any chunk is loaded.
    pub async fn read(source: &'a RestoreSource, tables: &BTreeMap<TableId, Table>) -> Result<Self, Rejection> {
        let mut steps = Vec::new();
        let mut histories = BTreeMap::<TableId, ColumnHistory>::new();
        let note = |name: StepName, descriptor: StepDescriptor| {
            let mut schemas = schemas_of(&descriptor)?;
            schemas.retain(|id, _| tables.contains_key(id));
            for (id, schema) in &schemas {
                histories.entry(*id).or_default().note(&tables[id], &schema.columns, steps.len());
            }
            if !schemas.is_empty() {
                let StepDescriptor { tables, objects, .. } = descriptor;
                steps.push((name, StepDescriptor { tables, objects, ..StepDescriptor::default() }));
            }
            Ok(())
        };
        source.read_descriptors(note).await?;
        Ok(Self { source, steps, histories })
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
        for (position, (name, step)) in self.steps.iter().enumerate() {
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
                self.replay(runner, name, step, targets).await?;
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
        name: &StepName,
        step: &StepDescriptor,
        targets: ReplayTargets,
    ) -> Result<(), Rejection> {
        let files = self.source.files();
        let mut attempts = 1;
        let mut memory_failures = 0;
        loop {
            let written = async {
                // After the first failure the shards have purged the tombstones of earlier steps.
                if memory_failures < 2 {
                    return runner.write_step_intents(&files, step, targets.clone(), RecordKinds::All).await;
                }
                runner.delete_in_parts(&files, step, targets.clone(), None).await?;
                runner.write_step_intents(&files, step, targets.clone(), RecordKinds::Rows).await
            };
            match written.await {
                Err(Rejection::Memory(_)) if attempts < ATTEMPTS_WITHOUT_MEMORY_MAX => memory_failures += 1,
                Err(error) if may_pass(&error) && attempts < ATTEMPTS_MAX => {
                    debug!(%error, "retrying replay of archive step");
                    tokio::time::sleep(RETRY_PAUSE).await;
                }
                Err(error) if is_damage(&error) && attempts < ATTEMPTS_MAX => {
                    self.check_objects(name, step, &targets).await?
                }
                written => return written?.commit_everywhere().await,
            }
            if memory_failures > 2 {
                tokio::time::sleep(RETRY_PAUSE).await;
            }
            attempts += 1;
        }
    }

    /// Fails if an object of the step is missing or damaged for good.
    async fn check_objects(
        &self,
        name: &StepName,
        step: &StepDescriptor,
        targets: &ReplayTargets,
    ) -> Result<(), Rejection> {
        let (source, files) = (self.source, self.source.files());
        for object in objects_for(step, targets) {
            let checked =
                read_confirmed(&source.store, &source.backup, || files.check(&object, VerifyDepth::Full)).await?;
            checked.map_err(|flaw| source.note_damaged_step(name, &flaw))?;
        }
        Ok(())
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
