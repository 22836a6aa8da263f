//! The shard's side of a chunk's pending records: their decoded rows, the callers that wait for them, and the log files
//! that must stay for them.

use std::collections::{BTreeMap, VecDeque};

use arrow::array::RecordBatch;
use futures::channel::oneshot;
use meridian_proto::{Lsn, Rejection};

use super::early::EarlyWrites;
use crate::record::{LocalRecord, LogRecord, RecordBody};
use crate::replica::{ReplicaReply, ReplicaWrite};

pub type AckWaiter = oneshot::Sender<Result<(), Rejection>>;

/// An answer that holds once its record is acknowledged.
pub struct StartedRequest<T> {
    pub answer: T,
    receiver: Option<oneshot::Receiver<Result<(), Rejection>>>,
}

#[derive(Default)]
pub struct PendingRecords {
    /// Memory of each record's rows, with the batch if this replica has decoded it already.
    rows: BTreeMap<Lsn, (Option<RecordBatch>, usize)>,
    bytes: usize,
    /// Memory that each record's tombstone will take once it is listed.
    tombstones: BTreeMap<Lsn, usize>,
    tombstone_bytes: usize,
    waiters: BTreeMap<Lsn, Vec<AckWaiter>>,
    pub early: EarlyWrites,
}

/// The oldest log files with records of a chunk that no manifest covers. Files are released oldest first.
#[derive(Default)]
pub struct LogPins {
    /// File of each record that is durable and not acknowledged. No flush frees these (R8).
    pending: VecDeque<(Lsn, u64)>,
    pub unflushed: Option<u64>,
    /// File that the manifest being written will free.
    pub flushing: Option<u64>,
}

impl<T> StartedRequest<T> {
    pub fn waiting(answer: T) -> (AckWaiter, Self) {
        let (waiter, receiver) = oneshot::channel();
        (waiter, Self { answer, receiver: Some(receiver) })
    }

    pub async fn finish(self) -> Result<T, Rejection> {
        if let Some(receiver) = self.receiver {
            receiver.await.map_err(|_| Rejection::OutcomeUnknown("the shard has failed".to_owned()))??;
        }
        Ok(self.answer)
    }
}

impl PendingRecords {
    pub fn start<T>(&mut self, step: ReplicaReply<T>) -> StartedRequest<T> {
        match step {
            ReplicaReply::Done(answer) => StartedRequest { answer, receiver: None },
            ReplicaReply::Wait { lsn, answer } => {
                let (waiter, started) = StartedRequest::waiting(answer);
                self.waiters.entry(lsn).or_default().push(waiter);
                started
            }
        }
    }

    pub fn answer(&mut self, acknowledged: Lsn) {
        for waiter in self.waiters.remove(&acknowledged).unwrap_or_default() {
            // The send fails when the caller is gone.
            let _ = waiter.send(Ok(()));
        }
    }

    pub fn reject_after(&mut self, lsn: Lsn, rejection: &Rejection) {
        self.early.drop_guards_after(lsn);
        for waiter in self.waiters.split_off(&lsn.next()).into_values().flatten() {
            let _ = waiter.send(Err(rejection.clone()));
        }
    }

    /// Counts the rows of a record, unless they are counted already.
    pub fn hold_rows(&mut self, lsn: Lsn, batch: Option<RecordBatch>, bytes: usize) {
        self.rows.entry(lsn).or_insert_with(|| {
            self.bytes += bytes;
            (batch, bytes)
        });
    }

    /// Counts the tombstone of a record, until [`Self::take_rows`] or a cut.
    pub fn hold_tombstone(&mut self, lsn: Lsn, bytes: usize) {
        self.tombstone_bytes += bytes;
        self.tombstone_bytes -= self.tombstones.insert(lsn, bytes).unwrap_or(0);
    }

    pub fn take_rows(&mut self, lsn: Lsn) -> Option<(RecordBatch, usize)> {
        self.early.remove(lsn);
        self.tombstone_bytes -= self.tombstones.remove(&lsn).unwrap_or(0);

        let (batch, bytes) = self.rows.remove(&lsn)?;
        self.bytes -= bytes;
        Some((batch?, bytes))
    }

    /// The rows of each record; `None` for rows that this replica has not decoded.
    pub fn batches(&self) -> impl DoubleEndedIterator<Item = (Lsn, Option<&RecordBatch>)> {
        self.rows.iter().map(|(lsn, (batch, _))| (*lsn, batch.as_ref()))
    }

    /// Shows the write that was appended last to the readers of its transaction (R86). Returns its position.
    pub fn note_early(&mut self, write: &ReplicaWrite) -> Lsn {
        let (lsn, rows) = self.batches().next_back().expect("the write was just appended");
        let rows = rows.expect("a primary has decoded the rows that it appends").clone();
        self.early.add(lsn, write, rows);
        lsn
    }

    pub fn drop_rows_after(&mut self, lsn: Lsn) {
        self.early.remove_after(lsn);
        self.bytes -= self.rows.split_off(&lsn.next()).values().map(|(_, bytes)| bytes).sum::<usize>();
        self.tombstone_bytes -= self.tombstones.split_off(&lsn.next()).values().sum::<usize>();
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn tombstone_bytes(&self) -> usize {
        self.tombstone_bytes
    }
}

impl LogPins {
    /// Notes a replicated record or a cut that is durable in this file. Both void earlier records above them.
    pub fn note_durable(&mut self, record: &LogRecord, file: u64) {
        if record.body == RecordBody::Local(LocalRecord::Cut) {
            return self.cut(record.lsn);
        }
        self.cut(Lsn(record.lsn.0 - 1));
        self.pending.push_back((record.lsn, file));
    }

    pub fn cut(&mut self, upto: Lsn) {
        self.pending.truncate(self.pending.partition_point(|(lsn, _)| *lsn <= upto));
    }

    pub fn note_acknowledged(&mut self, lsn: Lsn) {
        let (durable, file) = self.pending.pop_front().expect("an acknowledged record is durable");
        assert_eq!(durable, lsn, "records are acknowledged in order");
        self.unflushed.get_or_insert(file);
    }

    pub fn oldest(&self) -> Option<u64> {
        [self.flushing, self.unflushed, self.pending.front().map(|(_, file)| *file)].into_iter().flatten().min()
    }
}
