//! Applies acknowledged records to a chunk's rows. Primaries, other replicas and recovery all come through here.

use std::rc::Rc;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::error::ArrowError;
use meridian_proto::{CommandId, Lsn, TransactionId, Ts};

use super::chunk::ChunkState;
use super::live_segment::LiveSegment;
use crate::disk::Disk;
use crate::memtable;
use crate::pace::executor;
use crate::record::{AddedRows, CommitState, DecisionBody, LogRecord, RecordBody, RowsBody, SpecBody, TierV1, sparse};
use crate::tombstone_list::TombstoneFilter;
use crate::visibility::IntentOutcome;

impl<D: Disk> ChunkState<D> {
    /// Applies the records that the in-sync set holds, and answers their callers. Returns the number of added rows.
    pub fn apply_replicated(&mut self) -> Result<u64, String> {
        let mut row_count = 0;
        while !self.is_held_back()
            && let Some(record) = self.replica.acknowledge()
        {
            self.apply(&record).map_err(|error| error.to_string())?;
            self.pins.note_acknowledged(record.lsn);
            self.pending.answer(record.lsn);

            if let Some((transaction, _)) = record.body.outcome() {
                self.footprints.forget(transaction);
            }
            if let RecordBody::Rows(rows) = &record.body {
                row_count += rows.added.count;
            }
        }
        Ok(row_count)
    }

    /// Whether the next record must wait for work on the chunk's files.
    fn is_held_back(&self) -> bool {
        let is_busy = self.frozen.is_some() || self.is_rewritten;
        match self.replica.next_replicated().map(|record| &record.body) {
            // An undo cannot take rows out of a file that is being written.
            Some(RecordBody::Undo { .. }) => self.frozen.is_some(),
            Some(RecordBody::Tier(_)) => is_busy,
            // A tier record makes the purge needless, and the objects that the purge would read may be gone.
            _ => self.awaits_purge() && (is_busy || !self.replica.has_replicated_tier_record()),
        }
    }

    /// Whether the next record is a schema that needs deleted rows to be gone.
    pub fn awaits_purge(&self) -> bool {
        let next = self.replica.next_replicated().map(|record| &record.body);
        matches!(next, Some(RecordBody::Spec(spec)) if !self.is_prepared_for(&spec.schema))
    }

    fn apply(&mut self, record: &LogRecord) -> Result<(), ArrowError> {
        match &record.body {
            RecordBody::Spec(spec) => self.apply_spec(spec)?,
            RecordBody::Rows(rows) => self.apply_rows(record.lsn, rows)?,
            RecordBody::Decision(DecisionBody { transaction, commit, .. })
            | RecordBody::Resolve { transaction, commit } => {
                self.apply_outcome(*transaction, *commit)?;
            }
            RecordBody::Undo { transaction, from } => {
                self.memtable.discard_from(*transaction, *from);
                self.discard_runs(*transaction, *from);
            }
            RecordBody::Tier(tier) => self.apply_tier(tier),
            RecordBody::Compression(_) | RecordBody::Floor(_) | RecordBody::Local(_) => {}
        }
        Ok(())
    }

    /// Converts the rows in memory to the spec's schema.
    pub fn apply_spec(&mut self, spec: &SpecBody) -> Result<(), ArrowError> {
        if spec.schema.version == self.schema.version {
            return Ok(());
        }

        // A restored chunk changes its table when it takes the place of a lost one (R81).
        self.table = spec.table;
        self.note_tombstone_schema();

        self.memtable.convert(&self.schema, &spec.schema)?;
        if let Some(frozen) = &mut self.frozen {
            frozen.convert(&self.schema, &spec.schema)?;
        }

        self.schema = Arc::new(spec.schema.clone());
        self.arrow = spec.schema.arrow();
        self.sort = spec.sort.clone();
        Ok(())
    }

    /// Replaces all rows by the objects. The files stay until the next manifest no longer names them.
    fn apply_tier(&mut self, tier: &TierV1) {
        drop(self.memtable.freeze());

        let objects: Vec<_> = tier.objects.iter().cloned().map(LiveSegment::new).map(Rc::new).collect();
        for object in &objects {
            object.is_resolved.set(false);
        }
        self.files.objects_held.retain(|object| object.strong_count() > 0);
        self.files.objects_held.extend(objects.iter().map(Rc::downgrade));

        self.files.garbage.extend(std::mem::replace(&mut self.segments, objects));
        self.files.compression.clone_from(&tier.compression);

        let listed = &self.replica.state().tombstones;
        self.timers.purge_marker.take_if(|(_, marked)| marked.iter().all(|lsn| listed.get(*lsn).is_none()));

        self.timers.oldest_row = None;
        self.timers.written_at = None;
        self.timers.note_decided();
    }

    fn apply_rows(&mut self, lsn: Lsn, rows: &RowsBody) -> Result<(), ArrowError> {
        let (batch, bytes) = match self.pending.take_rows(lsn) {
            Some(held) => held,
            None => self.decode(rows).map_err(ArrowError::ParseError)?,
        };

        if batch.num_rows() > 0 || rows.deleted.is_some() {
            self.timers.oldest_row.get_or_insert_with(executor::now);
            self.timers.written_at = if self.is_tiered() { Some(executor::now()) } else { None };
        }

        if batch.num_rows() == 0 {
            return Ok(());
        }
        match rows.commit_state {
            CommitState::Committed(commit) => self.memtable.insert(batch, commit, bytes),
            CommitState::Intent { .. } => self.memtable.insert_intent(rows.transaction, rows.command, batch, bytes),
        }
    }

    /// The rows of a record, with their memory. Rows always have the schema of the last spec before them.
    fn decode(&self, rows: &RowsBody) -> Result<(RecordBatch, usize), String> {
        if rows.schema_version != self.schema.version {
            return Err(format!("rows of schema version {} instead of {}", rows.schema_version, self.schema.version));
        }

        self.decode_added(&rows.added)
    }

    /// Rows of the present schema, with their memory.
    pub fn decode_added(&self, added: &AddedRows) -> Result<(RecordBatch, usize), String> {
        let (batch, bytes) = added.decode(&self.arrow)?;
        let array_count = if added.is_sparse() { sparse::count_filled(&batch) } else { batch.num_columns() };
        Ok((batch, memtable::memory_bytes(bytes, array_count)))
    }

    fn apply_outcome(&mut self, transaction: TransactionId, commit: Option<Ts>) -> Result<(), ArrowError> {
        if let Some(frozen) = &mut self.frozen {
            frozen.resolve(transaction, commit.map_or(IntentOutcome::Aborted, IntentOutcome::Committed));
        }

        let Some(commit) = commit else {
            self.memtable.discard(transaction);
            self.discard_runs(transaction, CommandId(0));
            return Ok(());
        };

        for run in self.segments.iter().filter(|segment| segment.run.is_some_and(|(writer, _)| writer == transaction)) {
            run.commit.set(Some(commit));
            self.timers.note_decided();
        }

        let own = self.replica.state().tombstones.committed_by(transaction, commit);
        self.memtable.commit(transaction, commit, &TombstoneFilter::new(own, &self.schema, self.sort.time))
    }

    fn discard_runs(&mut self, transaction: TransactionId, from: CommandId) {
        let is_discarded = |(writer, command)| writer == transaction && command >= from;
        for run in self.segments.extract_if(.., |segment| segment.run.is_some_and(is_discarded)) {
            self.files.garbage.push(run);
            self.timers.note_decided();
        }

        let left = self.segments.iter().filter(|segment| segment.run.is_some_and(|(writer, _)| writer == transaction));
        for run in left {
            run.undo(from);
        }
    }
}
