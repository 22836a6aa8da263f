//! Write intents that were answered before their sync (R86). Until they are acknowledged, only their own transaction
//! reads them, and no cache learns of them. So a cut of the log has nothing to take back but the entries here.

use std::any::Any;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::error::ArrowError;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ColumnId, CommandId, Lsn, TransactionId};

use crate::nulls::concat_rows;
use crate::replica::{ReplicaWrite, WriteMode};
use crate::tombstone::{CandidateRows, RowOrigin, RowTombstone};
use crate::tombstone_list::ListedTombstone;
use crate::visibility::ReaderView;

/// Early writes of a transaction in a chunk, and their bytes. Each of its reads goes through all of them.
const WRITES_MAX: usize = 64;
const BYTES_MAX: usize = 1 << 20;
/// The sync starts at a quarter of these limits, so that the transaction can go on while it runs.
const DEFERRED_SHARE_INVERSE: usize = 4;

#[derive(Default)]
pub struct EarlyWrites(BTreeMap<Lsn, EarlyWrite>);

struct EarlyWrite {
    transaction: TransactionId,
    command: CommandId,
    rows: RecordBatch,
    tombstone: Option<Rc<RowTombstone>>,
    bytes: usize,
    /// A value that the caller would have kept while it waited for the acknowledgement.
    guard: Option<Box<dyn Any>>,
}

/// When a write is answered and synced.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AnswerTiming {
    /// At once. The record waits a moment for the sync of a later one.
    EarlyAndDeferred,
    Early,
    AfterSync,
}

impl EarlyWrites {
    pub fn pick_timing(&self, write: &ReplicaWrite) -> AnswerTiming {
        // A tombstone without hashes may have to hide an object that cannot be read.
        let names_rows = write.deleted.as_ref().is_none_or(|deleted| deleted.hashes.is_some());
        if write.mode == WriteMode::OnePhase || !names_rows {
            return AnswerTiming::AfterSync;
        }

        let mut count = 1;
        let mut bytes = bytes_of(write);
        for earlier in self.0.values().filter(|earlier| earlier.transaction == write.transaction) {
            count += 1;
            bytes += earlier.bytes;
        }

        if count > WRITES_MAX || bytes > BYTES_MAX {
            AnswerTiming::AfterSync
        } else if count * DEFERRED_SHARE_INVERSE > WRITES_MAX || bytes * DEFERRED_SHARE_INVERSE > BYTES_MAX {
            AnswerTiming::Early
        } else {
            AnswerTiming::EarlyAndDeferred
        }
    }

    pub fn add(&mut self, lsn: Lsn, write: &ReplicaWrite, rows: RecordBatch) {
        let ReplicaWrite { transaction, command, snapshot, .. } = *write;
        let tombstone = write
            .deleted
            .as_ref()
            .map(|deleted| Rc::new(RowTombstone::new(transaction, command, snapshot, Arc::clone(deleted), None)));

        self.0.insert(lsn, EarlyWrite { transaction, command, rows, tombstone, bytes: bytes_of(write), guard: None });
    }

    /// Keeps a value until the record is acknowledged or rejected.
    pub fn keep(&mut self, lsn: Lsn, guard: Box<dyn Any>) {
        if let Some(write) = self.0.get_mut(&lsn) {
            write.guard = Some(guard);
        }
    }

    pub fn drop_guards_after(&mut self, lsn: Lsn) {
        for (_, write) in self.0.range_mut(lsn.next()..) {
            write.guard = None;
        }
    }

    pub fn remove(&mut self, lsn: Lsn) {
        self.0.remove(&lsn);
    }

    pub fn remove_after(&mut self, lsn: Lsn) {
        self.0.split_off(&lsn.next());
    }

    /// Whether the record is an early write that the reader sees.
    pub fn is_seen(&self, lsn: Lsn, view: &ReaderView) -> bool {
        self.0.get(&lsn).is_some_and(|write| write.is_seen(view))
    }

    /// The tombstones that a reader sees.
    pub fn tombstones(&self, view: &ReaderView) -> Vec<ListedTombstone> {
        self.seen(view).filter_map(|(lsn, write)| Some((*lsn, Rc::clone(write.tombstone.as_ref()?)))).collect()
    }

    /// The rows that a reader sees, with all columns. No acknowledged tombstone hides any of them: a tombstone follows
    /// the rows of its transaction that it names.
    pub fn rows(
        &self,
        view: &ReaderView,
        schema: &TableSchema,
        time: Option<ColumnId>,
    ) -> Result<Option<RecordBatch>, ArrowError> {
        let mut batches = Vec::new();
        let mut origins = Vec::new();
        for (_, write) in self.seen(view).filter(|(_, write)| write.rows.num_rows() > 0) {
            let origin = RowOrigin::Intent(write.transaction, write.command, None);
            origins.extend(std::iter::repeat_n(origin, write.rows.num_rows()));
            batches.push(&write.rows);
        }

        let rows = match batches[..] {
            [] => return Ok(None),
            [only] => only.clone(),
            _ => concat_rows(&batches)?.0,
        };

        let mut candidates = CandidateRows::try_new(&rows, schema, time)?;
        let mut is_left = vec![true; rows.num_rows()];
        for tombstone in self.seen(view).filter_map(|(_, write)| write.tombstone.as_ref()) {
            for row in candidates.hits(tombstone, |row| origins[row])? {
                is_left[row as usize] = false;
            }
        }

        if !is_left.contains(&true) {
            return Ok(None);
        }
        if !is_left.contains(&false) {
            return Ok(Some(rows));
        }
        filter_record_batch(&rows, &BooleanArray::from(is_left)).map(Some)
    }

    fn seen(&self, view: &ReaderView) -> impl Iterator<Item = (&Lsn, &EarlyWrite)> {
        self.0.iter().filter(|(_, write)| write.is_seen(view))
    }
}

impl EarlyWrite {
    fn is_seen(&self, view: &ReaderView) -> bool {
        view.own.is_some_and(|(reader, before)| reader == self.transaction && self.command < before)
    }
}

fn bytes_of(write: &ReplicaWrite) -> usize {
    write.rows.len() + write.deleted.as_ref().map_or(0, |deleted| deleted.memory_bytes())
}
