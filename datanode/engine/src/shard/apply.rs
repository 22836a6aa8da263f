//! Applies acknowledged records to a chunk's rows. Primaries, backups and recovery all come through here.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use meridian_proto::{CommandId, Lsn, TransactionId, Ts};

use super::chunk::ChunkState;
use crate::deletion_list::Deletions;
use crate::disk::Disk;
use crate::memtable;
use crate::pace::executor;
use crate::record::{Body, DecisionBody, LogRecord, RowsBody, SpecBody, Standing};
use crate::visibility::Outcome;

impl<D: Disk> ChunkState<D> {
    /// Applies the records that the in-sync set holds, and answers their callers. Returns the number of added rows.
    pub fn apply_ripe(&mut self) -> Result<u64, String> {
        let mut row_count = 0;
        while !self.awaits_flush()
            && !self.awaits_purge()
            && let Some(record) = self.replica.acknowledge()
        {
            self.apply(&record).map_err(|error| error.to_string())?;
            self.pins.note_acknowledged(record.lsn);
            self.pending.answer(record.lsn);
            if let Body::Rows(rows) = &record.body {
                row_count += rows.added.count;
            }
        }
        Ok(row_count)
    }

    /// Whether the next record is an undo, which cannot take rows out of a file that is being written.
    fn awaits_flush(&self) -> bool {
        self.frozen.is_some() && matches!(self.replica.ripe(), Some(LogRecord { body: Body::Undo { .. }, .. }))
    }

    /// Whether the next record is a schema that needs deleted rows to be gone.
    pub fn awaits_purge(&self) -> bool {
        let next = self.replica.ripe().map(|record| &record.body);
        matches!(next, Some(Body::Spec(spec)) if !self.is_prepared_for(&spec.schema))
    }

    fn apply(&mut self, record: &LogRecord) -> Result<(), ArrowError> {
        match &record.body {
            Body::Spec(spec) => self.apply_spec(spec)?,
            Body::Rows(rows) => self.apply_rows(record.lsn, rows)?,
            Body::Decision(DecisionBody { transaction, commit, .. }) | Body::Resolve { transaction, commit } => {
                self.apply_outcome(*transaction, *commit)?;
            }
            Body::Undo { transaction, from } => {
                self.memtable.discard_from(*transaction, *from);
                self.discard_runs(*transaction, *from);
            }
            Body::Compression(_) | Body::Local(_) => {}
        }
        Ok(())
    }

    /// Converts the rows in memory to the spec's schema.
    pub fn apply_spec(&mut self, spec: &SpecBody) -> Result<(), ArrowError> {
        if spec.schema.version == self.schema.version {
            return Ok(());
        }
        self.memtable.convert(&self.schema, &spec.schema)?;
        if let Some(frozen) = &mut self.frozen {
            frozen.convert(&self.schema, &spec.schema)?;
        }
        (self.schema, self.arrow, self.sort) = (Arc::new(spec.schema.clone()), spec.schema.arrow(), spec.sort.clone());
        Ok(())
    }

    fn apply_rows(&mut self, lsn: Lsn, rows: &RowsBody) -> Result<(), ArrowError> {
        let held = self.pending.take_rows(lsn);
        let (batch, bytes) = held.map_or_else(|| self.decode(rows), Ok).map_err(ArrowError::ParseError)?;
        if batch.num_rows() > 0 || rows.deleted.is_some() {
            self.timers.oldest_row.get_or_insert_with(executor::now);
        }
        match rows.standing {
            _ if batch.num_rows() == 0 => Ok(()),
            Standing::Committed(commit) => self.memtable.insert(batch, commit, bytes),
            Standing::Staged { .. } => self.memtable.stage(rows.transaction, rows.command, batch, bytes),
        }
    }

    /// The rows of a record, with their memory. Rows always have the schema of the last spec before them.
    fn decode(&self, rows: &RowsBody) -> Result<(RecordBatch, usize), String> {
        if rows.schema_version != self.schema.version {
            return Err(format!("rows of schema version {} instead of {}", rows.schema_version, self.schema.version));
        }
        let (batch, bytes) = rows.added.decode(&self.arrow)?;
        Ok((batch, memtable::memory_bytes(bytes, self.schema.columns.len())))
    }

    fn apply_outcome(&mut self, transaction: TransactionId, commit: Option<Ts>) -> Result<(), ArrowError> {
        if let Some(frozen) = &mut self.frozen {
            frozen.settle(transaction, commit.map_or(Outcome::Aborted, Outcome::Committed));
        }
        let Some(commit) = commit else {
            self.memtable.discard(transaction);
            self.discard_runs(transaction, CommandId(0));
            return Ok(());
        };
        for run in self.segments.iter().filter(|segment| segment.run.is_some_and(|(of, _)| of == transaction)) {
            run.commit.set(Some(commit));
            self.timers.note_decided();
        }
        let own = self.replica.state().deletions.committed_by(transaction, commit);
        self.memtable.commit(transaction, commit, &Deletions::new(own, &self.schema, self.sort.time))
    }

    fn discard_runs(&mut self, transaction: TransactionId, from: CommandId) {
        let is_discarded = |(of, command)| of == transaction && command >= from;
        for run in self.segments.extract_if(.., |segment| segment.run.is_some_and(is_discarded)) {
            self.files.garbage.push(run);
            self.timers.note_decided();
        }
        let left = self.segments.iter().filter(|segment| segment.run.is_some_and(|(of, _)| of == transaction));
        left.for_each(|run| run.undo(from));
    }
}
