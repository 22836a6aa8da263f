//! An UPDATE or DELETE on one shard. Its fragment finds the old rows and computes the new ones. They are collected by
//! chunk, and offered to the gateway in rounds. The next round begins when the gateway has had all of them written.

use std::collections::{BTreeMap, VecDeque};
use std::fmt::Display;
use std::mem::take;
use std::sync::Arc;

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::execution::memory_pool::MemoryReservation;
use futures::future::join_all;
use futures::stream;
use meridian_cluster::duplicates::DuplicateRows;
use meridian_cluster::scan::with_schema;
use meridian_cluster::split::{CellRows, split};
use meridian_cluster::{CatalogView, RowLockMode, RowLocks, ScanPart, ScanParts};
use meridian_engine::DeletedRows;
use meridian_engine::nulls::concat_rows;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;
use meridian_proto::row_hash::{numbers_of_times, row_hashes, sort_distinct};
use meridian_proto::rows::{batch_bytes, encode_rows};
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{ChunkId, Rejection, TransactionId, Ts, wire};
use tokio::sync::oneshot;
use tracing::debug;

use crate::pending_rows::{PendingKey, PendingRows};
use crate::reads::ScanResults;
use crate::request::ScanCall;
use crate::service::DataServiceState;
use crate::statement_error::rejection_of;

/// Size of the found rows at which a round ends. Twice as much stays well below the 64 MiB of a write.
const ROUND_BYTES: usize = 8 << 20;
/// Memory of a deleted row beside its identity: its hash, sorted and in order, its lock, and the two locks of a key.
const DELETED_ROW_BYTES: usize = 56;

/// A running change. Dropping it ends the scan and discards the rows that are not written.
struct Change {
    service: Arc<DataServiceState>,
    call: ScanCall,
    layout: wire::RowChange,
    transaction: TransactionId,
    table: Arc<Table>,
    view: Arc<CatalogView>,
    results: ScanResults,
    phase: Phase,
    /// Rows of the scan that are not collected yet, each with the memory that they will take.
    slices: VecDeque<(RecordBatch, usize)>,
    round: Round,
    offered: Vec<(PendingKey, oneshot::Receiver<()>)>,
    duplicates: DuplicateRows,
    memory: MemoryReservation,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Phase {
    Picking,
    /// The chunks are read again, in search of duplicate rows that were not picked.
    Sparing,
    Done,
}

#[derive(Default)]
struct Round {
    chunks: BTreeMap<ChunkId, CollectedRows>,
    row_count: u64,
    bytes: usize,
}

/// Rows that are collected to become [`PendingRows`]. Each list has a part for each batch, since a list that grows is
/// copied again and again.
#[derive(Default)]
struct CollectedRows {
    hashes: Vec<Vec<u128>>,
    cover: TimeCover,
    locks: Vec<RowLocks>,
    identities: Vec<RecordBatch>,
    inserted: Vec<RecordBatch>,
    replaced_count: usize,
}

impl DataServiceState {
    pub(crate) async fn change(
        self: &Arc<Self>,
        call: ScanCall,
        layout: wire::RowChange,
    ) -> Result<ScanParts, Rejection> {
        let (transaction, _) = call.own.ok_or_else(|| malformed("no transaction"))?;
        let view = self.roles.view(call.version).await?;
        let results = self.scan(call.clone()).await?;
        let change = Box::new(Change {
            service: Arc::clone(self),
            call,
            layout,
            transaction,
            table: Arc::clone(&results.table),
            view,
            results,
            phase: Phase::Picking,
            slices: VecDeque::new(),
            round: Round::default(),
            offered: Vec::new(),
            duplicates: DuplicateRows::default(),
            memory: self.pending.reservation(),
        });
        Ok(Box::pin(stream::try_unfold(change, |mut change| async move {
            Ok(change.next().await?.map(|part| (part, change)))
        })))
    }
}

impl Change {
    async fn next(&mut self) -> Result<Option<ScanPart>, Rejection> {
        self.wait_until_written().await?;
        if self.phase == Phase::Done {
            return Ok(None);
        }

        while self.phase != Phase::Done && self.round.bytes < ROUND_BYTES {
            let part = match self.slices.pop_front() {
                Some((rows, bytes)) => self.collect(&rows, bytes)?,
                None => self.read().await?,
            };
            if part.is_some() {
                return Ok(part);
            }
        }
        self.offer().map(|round| Some(ScanPart::Round(round)))
    }

    async fn wait_until_written(&mut self) -> Result<(), Rejection> {
        if self.offered.is_empty() {
            return Ok(());
        }

        let chunks: Vec<ChunkId> = self.offered.iter().map(|((_, chunk, _), _)| *chunk).collect();
        let node = self.service.node;
        let mut views = self.service.cluster.catalog.subscribe();
        let leads_all =
            |view: &CatalogView| chunks.iter().all(|id| view.chunk(*id).is_some_and(|chunk| chunk.primary == node));
        // A new primary may answer the write. The rows would then stay here for ever.
        let deposed = async { views.wait_for(|view| !leads_all(view)).await.is_ok() };

        tokio::select! {
            biased;
            _ = join_all(self.offered.iter_mut().map(|(_, removed)| removed)) => {}
            true = deposed => return Err(Rejection::Conflict("a chunk was moved or dropped".to_owned())),
        }
        self.offered.clear();
        Ok(())
    }

    /// Takes the next part of the scan. Statistics are passed on.
    async fn read(&mut self) -> Result<Option<ScanPart>, Rejection> {
        match self.results.next().await? {
            Some(ScanPart::Rows(rows)) if self.phase == Phase::Picking => {
                let bytes = batch_bytes(&project(&rows, &self.layout.new_columns)?)
                    + batch_bytes(&project(&rows, &shed_positions(&self.table, &self.layout))?)
                    + rows.num_rows() * DELETED_ROW_BYTES;
                self.queue(&rows, bytes);
            }
            Some(ScanPart::Rows(rows)) => {
                let is_spared = self.duplicates.spared(&hashes_of(&self.table, &rows)?);
                let spared = filter_record_batch(&rows, &is_spared).map_err(malformed)?;
                self.queue(&spared, batch_bytes(&spared));
            }
            Some(statistics) => return Ok(Some(statistics)),
            None if self.phase == Phase::Picking && !self.duplicates.is_empty() => {
                let mut call = self.call.clone();
                while let Some(input) = call.plan.children().pop().map(Arc::clone) {
                    call.plan = input;
                }
                self.results = self.service.scan(call).await?;
                self.phase = Phase::Sparing;
            }
            None => self.phase = Phase::Done,
        }
        Ok(None)
    }

    /// Cuts rows into slices that fit into a round.
    fn queue(&mut self, rows: &RecordBatch, bytes: usize) {
        let count = bytes / ROUND_BYTES + 1;
        let total = rows.num_rows();
        let length = total.div_ceil(count).max(1);
        let slice = |start: usize| (rows.slice(start, length.min(total - start)), bytes / count.min(total));
        self.slices.extend((0..total).step_by(length).map(slice));
    }

    /// Adds rows to the round. Returns their columns for RETURNING, or a violation.
    fn collect(&mut self, rows: &RecordBatch, bytes: usize) -> Result<Option<ScanPart>, Rejection> {
        self.round.bytes += bytes;
        self.memory
            .try_resize(self.round.bytes + self.duplicates.memory_bytes())
            .map_err(|error| rejection_of(&error))?;

        if self.phase == Phase::Sparing {
            for (chunk, rows) in self.by_chunk(rows)? {
                self.round.chunks.entry(chunk).or_default().inserted.push(rows);
            }
            return Ok(None);
        }

        if let violation @ Some(_) = self.violation(rows)? {
            self.phase = Phase::Done;
            return Ok(Some(ScanPart::Round(wire::Round { violation, is_last: true, ..wire::Round::default() })));
        }

        // The gateway keeps an UPDATE that sets a key.
        let mode = if self.layout.new_columns.is_empty() { RowLockMode::Delete } else { RowLockMode::Update };
        let mode = mode.in_cluster(self.view.cluster_version());
        for (chunk, rows) in self.by_chunk(rows)? {
            let hashes = hashes_of(&self.table, &rows)?;
            if self.layout.spares_twins {
                self.duplicates.note_picked(&hashes);
            }
            self.round.chunks.entry(chunk).or_default().add(&self.table, &self.layout, mode, &rows, hashes)?;
        }

        self.round.row_count += rows.num_rows() as u64;
        let returned = &self.layout.returned;
        if returned.is_empty() {
            return Ok(None);
        }
        Ok(Some(ScanPart::Rows(project(rows, returned)?)))
    }

    /// The first new row that violates a constraint, encoded.
    fn violation(&self, rows: &RecordBatch) -> Result<Option<Vec<u8>>, Rejection> {
        let Some(position) = self.layout.is_valid else { return Ok(None) };
        let is_valid = rows.columns().get(position as usize).and_then(|column| column.as_boolean_opt());
        let is_valid = is_valid.ok_or_else(|| malformed("no boolean column"))?;
        let Some(row) = is_valid.iter().position(|is_valid| is_valid == Some(false)) else { return Ok(None) };
        Ok(Some(encode_rows(&project(&rows.slice(row, 1), &self.layout.new_columns)?)?.to_vec()))
    }

    fn by_chunk(&self, rows: &RecordBatch) -> Result<Vec<(ChunkId, RecordBatch)>, Rejection> {
        if rows.num_columns() < self.table.schema.columns.len() {
            return Err(malformed("too few columns"));
        }
        if let [only] = self.call.chunks[..] {
            return Ok(vec![(only.chunk, rows.clone())]);
        }

        let locate = |part: CellRows| match self.view.chunk_at(part.cell) {
            Some(chunk) => Ok((chunk.id, part.rows)),
            None => Err(Rejection::Conflict(format!("table {} was changed", self.table.name))),
        };
        split(&self.table, rows)?.into_iter().map(locate).collect()
    }

    fn offer(&mut self) -> Result<wire::Round, Rejection> {
        let Round { chunks, row_count, bytes } = take(&mut self.round);
        debug!(query = self.call.query, chunks = chunks.len(), row_count, bytes, "rows to change found");
        for (chunk, found) in chunks {
            let pending = found.finish(&self.table, self.call.snapshot)?;
            self.offered.push(self.service.pending.insert(self.transaction, chunk, pending));
        }

        let portions =
            self.offered.iter().map(|((_, chunk, id), _)| wire::Portion { chunk: chunk.0, id: *id }).collect();
        Ok(wire::Round { portions, row_count, is_last: self.phase == Phase::Done, violation: None })
    }
}

impl Drop for Change {
    fn drop(&mut self) {
        self.service.pending.remove(self.offered.iter().map(|(key, _)| *key));
    }
}

impl CollectedRows {
    fn add(
        &mut self,
        table: &Table,
        layout: &wire::RowChange,
        mode: RowLockMode,
        rows: &RecordBatch,
        hashes: Vec<u128>,
    ) -> Result<(), Rejection> {
        self.locks.push(mode.locks_of_rows(table, rows, &hashes)?);
        self.hashes.push(hashes);
        if let Some(time) = table.hypertable().and_then(|hypertable| table.schema.position_of(hypertable.time_column)) {
            let times = numbers_of_times(rows.column(time)).map_err(malformed)?;
            self.cover.extend(TimeCover::of(&times).ranges());
        }

        self.identities.push(project(rows, &shed_positions(table, layout))?);
        if !layout.new_columns.is_empty() {
            self.inserted.push(project(rows, &layout.new_columns)?);
            self.replaced_count += rows.num_rows();
        }
        Ok(())
    }

    fn finish(self, table: &Table, snapshot: Ts) -> Result<PendingRows, Rejection> {
        let Self { hashes, cover, locks, identities, inserted, replaced_count } = self;
        let hashes = Arc::new(hashes.concat());
        let sorted = sort_distinct(hashes.iter().copied());

        let mut deleted = None;
        if !sorted.is_empty() {
            deleted = Some((Arc::new(DeletedRows { time: cover.hull(), cover, hashes: Some(sorted) }), snapshot));
        }

        let schema = table.schema.arrow();
        let inserted = encode_rows(&concatenate(&inserted, &schema)?)?;
        let of_identities = identities.first().map_or_else(|| Arc::new(Schema::empty()), RecordBatch::schema);
        let identities = concatenate(&identities, &of_identities)?;
        Ok(PendingRows { deleted, inserted, locks, hashes, replaced_count, identities, schema })
    }
}

/// The columns that the gateway gets of a changed row. Without a key, these are the columns of RETURNING: the gateway
/// must take the outdated row out of its result.
fn shed_positions(table: &Table, layout: &wire::RowChange) -> Vec<u32> {
    let identity = identity_positions(table);
    if identity.is_empty() { layout.returned.clone() } else { identity }
}

/// The columns of the primary key, or else of the first unique key of plain columns. The gateway expects these (R20).
fn identity_positions(table: &Table) -> Vec<u32> {
    let is_plain = |constraint: &&Constraint| constraint.key().is_some_and(|key| key.is_plain());
    let key = table.primary_key().or_else(|| table.constraints.iter().find(is_plain));
    let columns = key.into_iter().flat_map(|constraint| &constraint.columns);
    columns.filter_map(|id| table.schema.position_of(*id)).map(|at| at as u32).collect()
}

fn concatenate(batches: &[RecordBatch], schema: &SchemaRef) -> Result<RecordBatch, Rejection> {
    if batches.is_empty() {
        return Ok(RecordBatch::new_empty(Arc::clone(schema)));
    }

    let batches = batches.iter().map(|rows| with_schema(rows, schema)).collect::<Result<Vec<_>, _>>()?;
    let (rows, _) = concat_rows(&batches.iter().collect::<Vec<_>>()).map_err(malformed)?;
    Ok(rows)
}

/// The hashes of rows whose first columns are the table's.
fn hashes_of(table: &Table, rows: &RecordBatch) -> Result<Vec<u128>, Rejection> {
    row_hashes(&table.schema.columns, rows.columns(), rows.num_rows()).map_err(malformed)
}

fn project(rows: &RecordBatch, positions: &[u32]) -> Result<RecordBatch, Rejection> {
    rows.project(&positions.iter().map(|position| *position as usize).collect::<Vec<_>>()).map_err(malformed)
}

fn malformed(reason: impl Display) -> Rejection {
    Rejection::Protocol(format!("a change does not fit its plan: {reason}"))
}
