//! A write: check for a duplicate or a rejection, wait for memory, decode the rows, encode them for the log, append.

use std::any::Any;
use std::rc::Rc;

use arrow::array::RecordBatch;
use meridian_proto::release::ClusterVersion;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::rows::decode_rows;
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{ChunkId, Epoch, Lsn, Rejection, TransactionId, Ts};

use super::Shard;
use super::chunk::{ChunkState, ShardChunk};
use super::early::AnswerTiming;
use super::options::WriteAck;
use super::pending::StartedRequest;
use super::space::read_only;
use crate::disk::Disk;
use crate::memtable;
use crate::record::{AddedRows, sparse};
use crate::replica::{ReplicaReply, ReplicaWrite, WriteAnswer};

/// Most bytes of rows in one write: what fits into a log record beside its head, and the wire's limit.
const WRITE_BYTES_MAX: usize = 64 << 20;

/// A write that has passed all checks and has its place in the log. A crash can still take it away.
pub struct AppendedWrite<D: Disk> {
    chunk: Rc<ShardChunk<D>>,
    started: StartedRequest<WriteAnswer>,
    /// The record's position, if its transaction can read it before the sync.
    early: Option<Lsn>,
}

impl<D: Disk> Shard<D> {
    /// Appends rows; they are acknowledged when it returns. A repeated write gets the answer of its original (R10).
    pub async fn write(&self, write: ReplicaWrite) -> Result<WriteAck, Rejection> {
        self.append(write).await?.acknowledged().await
    }

    /// Lets the shard write the formats of this version. Until the first call it writes only the oldest ones (R43).
    pub fn set_cluster_version(&self, version: ClusterVersion) {
        self.inner().cluster_version.set(version);
    }

    /// Whether the log has this write already (R10).
    pub fn has_write(&self, write: &ReplicaWrite) -> Result<bool, Rejection> {
        Ok(self.inner().chunk(write.chunk)?.state.borrow().replica.known(write)?.is_some())
    }

    /// The first half of [`Self::write`], which waits for no disk.
    pub async fn append(&self, write: ReplicaWrite) -> Result<AppendedWrite<D>, Rejection> {
        self.wait_for_room(&write).await?;
        self.append_now(&write, &[])
    }

    /// Returns when the shard has memory and disk space for the write.
    pub async fn wait_for_room(&self, write: &ReplicaWrite) -> Result<(), Rejection> {
        let inner = self.inner();
        inner.check_alive()?;
        let chunk = inner.chunk(write.chunk)?;
        let is_duplicate = chunk.state.borrow().replica.known(write)?.is_some();
        if is_duplicate {
            return Ok(());
        }

        if write.rows.len() > WRITE_BYTES_MAX {
            let message = format!("a row of {} bytes is too long, {WRITE_BYTES_MAX} are allowed", write.rows.len());
            return Err(Rejection::Statement { sqlstate: PROGRAM_LIMIT_EXCEEDED.to_owned(), message });
        }
        if inner.is_read_only() {
            return Err(read_only());
        }

        inner.wait_for_memory(write.transaction, write.rows.len()).await?;
        Ok(())
    }

    /// Appends a write after [`Self::wait_for_room`]. In `kept_columns` each deleted row equals an added one.
    pub fn append_now(&self, write: &ReplicaWrite, kept_columns: &[u32]) -> Result<AppendedWrite<D>, Rejection> {
        let chunk = self.inner().chunk(write.chunk)?;
        // Checked only now, since writes that wait together would all find the same room.
        if let Some(deleted) = write.deleted.as_deref()
            && !self.has_write(write)?
        {
            self.inner().check_room_for(deleted)?;
        }

        let version = self.inner().cluster_version.get();
        let started = self.inner().start(&chunk, |state| state.write(write, kept_columns, version))?;
        Ok(AppendedWrite { chunk, started, early: None })
    }

    /// Like [`Self::append_now`], for a caller that can take its answer before the sync (R86).
    pub fn append_early(&self, write: &ReplicaWrite, kept_columns: &[u32]) -> Result<AppendedWrite<D>, Rejection> {
        let inner = self.inner();
        let timing = inner.chunk(write.chunk)?.state.borrow().pending.early.pick_timing(write);
        if timing == AnswerTiming::AfterSync || self.has_write(write)? {
            return self.append_now(write, kept_columns);
        }

        inner.commits.is_deferring.set(timing == AnswerTiming::EarlyAndDeferred);
        let appended = self.append_now(write, kept_columns);
        inner.commits.is_deferring.set(false);

        let appended = appended?;
        let lsn = appended.chunk.state.borrow_mut().pending.note_early(write);
        Ok(AppendedWrite { early: Some(lsn), ..appended })
    }

    /// Waits until a write intent is acknowledged, and returns `max_read`. Rejects an intent with fewer write batches.
    pub async fn confirm_intent(
        &self,
        chunk: ChunkId,
        epoch: Epoch,
        transaction: TransactionId,
        batch_count: u32,
    ) -> Result<Ts, Rejection> {
        let inner = self.inner();
        let chunk = inner.chunk(chunk)?;
        inner.start(&chunk, |state| state.replica.confirm_intent(epoch, transaction, batch_count))?.finish().await?;

        // R4: read only now, when the intent is visible.
        Ok(chunk.state.borrow().replica.max_read())
    }
}

impl<D: Disk> AppendedWrite<D> {
    #[must_use]
    pub fn row_count(&self) -> u64 {
        self.started.answer.row_count
    }

    #[must_use]
    pub fn is_early(&self) -> bool {
        self.early.is_some()
    }

    /// The answer to an early write. The shard keeps `guard` for as long as [`Self::acknowledged`] would wait.
    #[must_use]
    pub fn answer_early(self, guard: Box<dyn Any>) -> WriteAck {
        let lsn = self.early.expect("only an early write is answered before its sync");
        let mut state = self.chunk.state.borrow_mut();
        state.pending.early.keep(lsn, guard);
        WriteAck { commit: None, max_read: state.replica.max_read(), row_count: self.row_count(), is_early: true }
    }

    pub async fn acknowledged(self) -> Result<WriteAck, Rejection> {
        let WriteAnswer { commit, row_count } = self.started.finish().await?;
        // R4: read only now, when the intent is visible. An earlier reader has raised the value, a later one finds the
        // intent.
        let max_read = self.chunk.state.borrow().replica.max_read();
        Ok(WriteAck { commit, max_read, row_count, is_early: false })
    }
}

impl<D: Disk> ChunkState<D> {
    fn write(
        &mut self,
        write: &ReplicaWrite,
        kept_columns: &[u32],
        version: ClusterVersion,
    ) -> Result<ReplicaReply<WriteAnswer>, Rejection> {
        // While the write waited for memory, its original or a new schema may have arrived.
        if let Some(step) = self.replica.known(write)? {
            return Ok(step);
        }
        if write.schema_version != self.schema.version {
            return Err(Rejection::SchemaVersion { asked: write.schema_version, current: self.schema.version });
        }

        let batch = decode_rows(&write.rows, &self.arrow)?;
        let cover = self.time_cover(&batch).unwrap_or_default();
        let added = AddedRows::encode(&batch, &write.rows, cover.hull(), version);
        let (batch, bytes) = if added.is_sparse() && 2 * sparse::count_filled(&batch) <= batch.num_columns() {
            // The arrays of the wire's batch would keep all its bytes, which are mostly those of empty columns.
            self.decode_added(&added).map_err(Rejection::Protocol)?
        } else {
            let bytes = memtable::memory_bytes(write.rows.len(), batch.num_columns());
            (batch, bytes)
        };
        let step = self.replica.write(write, AddedRows { cover, ..added })?;

        self.note_newest_times(&batch);
        self.footprints.note(write, &batch, kept_columns);
        self.pending.hold_rows(self.replica.appended(), Some(batch), bytes);
        Ok(step)
    }

    fn time_cover(&self, batch: &RecordBatch) -> Option<TimeCover> {
        let position = self.schema.columns.iter().position(|column| Some(column.id) == self.sort.time)?;
        let times = numbers_of_times(batch.column(position)).ok()?;
        Some(TimeCover::of(&times))
    }
}
