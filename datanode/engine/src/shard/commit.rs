//! The commit loop: writes all waiting records as one batch, and tells their replicas that they are durable.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::rc::Rc;
use std::time::{Duration, Instant};

use meridian_proto::durations::DurationHistogram;
use meridian_proto::{Lsn, Rejection};
use tracing::{error, warn};

use super::Inner;
use super::chunk::ShardChunk;
use super::lifecycle::ShardPhase;
use super::pending::AckWaiter;
use super::space::read_only;
use crate::disk::{Disk, DiskError};
use crate::error::EngineError;
use crate::pace::{ShardSignal, executor, wait_at_most};
use crate::record::LogRecord;

/// Size of one batch, about. A batch of 8 MiB takes 5-8 ms to write, and the next one waits for it.
const BATCH_BYTES_MAX: usize = 8 << 20;
/// Longest wait of an outcome for another record's sync. A client that loads batch after batch is back by then.
const DEFERRAL_MAX: Duration = Duration::from_millis(50);

/// Records on their way into the log.
pub struct CommitQueue<D: Disk> {
    records: RefCell<VecDeque<(LogRecord, RecordAuthor<D>)>>,
    pub filled: ShardSignal,
    /// Set while a request runs whose records and messages no client waits for.
    pub is_deferring: Cell<bool>,
    /// Time of the next sync, while the queue has only deferred records.
    deferred_until: Cell<Option<Instant>>,
    /// Whether the log ends with a marker.
    pub is_marked: Cell<bool>,
    marker_wanted: Cell<bool>,
    /// Number of batches with records that this process has written, and that number before the log's last erasure.
    pub batch_count: Cell<u64>,
    pub erased_batch_count: Cell<Option<u64>>,
    /// Raised when no log file is ready to follow the active one.
    pub ready_wanted: ShardSignal,
    /// Times that batches took to be written and synced.
    pub syncs: RefCell<DurationHistogram>,
}

/// The party that learns whether a record became durable.
pub enum RecordAuthor<D: Disk> {
    Replica(Rc<ShardChunk<D>>),
    /// The shard itself, which removes or receives a chunk.
    Shard(AckWaiter),
}

impl<D: Disk> Default for CommitQueue<D> {
    fn default() -> Self {
        Self {
            records: RefCell::default(),
            filled: ShardSignal::default(),
            is_deferring: Cell::new(false),
            deferred_until: Cell::new(None),
            is_marked: Cell::new(false),
            marker_wanted: Cell::new(false),
            batch_count: Cell::new(0),
            erased_batch_count: Cell::new(None),
            ready_wanted: ShardSignal::default(),
            syncs: RefCell::default(),
        }
    }
}

impl<D: Disk> CommitQueue<D> {
    /// Has the deferred records synced now, since a caller may be waiting for them.
    pub fn hurry(&self) {
        if !self.is_deferring.get() && self.deferred_until.take().is_some() {
            self.filled.raise();
        }
    }

    /// Has a marker written, even if the log ends with one.
    pub fn request_marker(&self) {
        self.is_marked.set(false);
        self.marker_wanted.set(true);
        self.filled.raise();
    }

    fn deferral_left(&self) -> Option<Duration> {
        self.deferred_until.get()?.checked_duration_since(executor::now()).filter(|left| !left.is_zero())
    }
}

impl<D: Disk> Inner<D> {
    pub fn enqueue(&self, record: LogRecord, author: RecordAuthor<D>) {
        let mut records = self.commits.records.borrow_mut();
        if !self.commits.is_deferring.get() {
            self.commits.deferred_until.set(None);
        } else if records.is_empty() {
            self.commits.deferred_until.set(Some(executor::now() + DEFERRAL_MAX));
        }

        records.push_back((record, author));
        self.commits.filled.raise();
    }

    pub async fn commit_loop(self: Rc<Self>) {
        if let Err(error) = self.commit_until_closed().await {
            self.fail(error);
        }
    }

    async fn commit_until_closed(&self) -> Result<(), EngineError> {
        while self.life.failure().is_none() {
            let filled = self.commits.filled.next();
            if self.life.is_running()
                && let Some(left) = self.commits.deferral_left()
            {
                wait_at_most(filled, left).await;
                continue;
            }

            self.outbox.hurry();
            let (records, authors) = self.take_batch();
            if !records.is_empty() {
                self.commit(&records, authors).await?;
            } else if !self.life.is_running() {
                return self.write_marker().await;
            } else if self.commits.marker_wanted.take() {
                self.write_marker().await?;
            } else {
                filled.await;
            }
        }
        Ok(())
    }

    async fn commit(&self, records: &[LogRecord], authors: Vec<RecordAuthor<D>>) -> Result<(), EngineError> {
        if self.is_read_only() && !self.wal.has_room(records) {
            // Rejected without a try: filling a new file with zeros until the disk is full takes long.
            self.give_up(authors, &read_only());
            return Ok(());
        }

        let started = Instant::now();
        let committed = self.wal.commit(records).await;
        self.commits.syncs.borrow_mut().note(started.elapsed(), 1);

        match committed {
            Ok(file) => self.report_durable(records, authors, file),
            Err(error) if error.is_disk_full() => {
                self.note_space(&error);
                self.give_up(authors, &error.into());
            }
            Err(error) => return Err(error),
        }
        Ok(())
    }

    async fn write_marker(&self) -> Result<(), EngineError> {
        if self.commits.is_marked.replace(true) {
            return Ok(());
        }

        match self.wal.write_marker().await {
            Err(error) if !error.is_disk_full() => Err(error),
            _ => Ok(()),
        }
    }

    fn take_batch(&self) -> (Vec<LogRecord>, Vec<RecordAuthor<D>>) {
        let mut queue = self.commits.records.borrow_mut();
        let mut count = 0;
        let mut bytes = 0;
        while let Some((record, _)) = queue.get(count) {
            bytes += record.bytes();
            if count > 0 && bytes > BATCH_BYTES_MAX {
                break;
            }
            count += 1;
        }

        queue.drain(..count).unzip()
    }

    fn report_durable(&self, records: &[LogRecord], authors: Vec<RecordAuthor<D>>, file: u64) {
        assert_eq!(records.len(), authors.len(), "each record has one author");
        self.commits.is_marked.set(false);
        self.commits.batch_count.update(|count| count + 1);

        let mut chunks = Vec::with_capacity(records.len());
        for (record, author) in records.iter().zip(authors) {
            match author {
                RecordAuthor::Replica(chunk) => {
                    chunk.state.borrow_mut().pins.note_durable(record, file);
                    chunk.state.borrow_mut().replica.synced();
                    chunks.push(chunk);
                }
                RecordAuthor::Shard(waiter) => {
                    self.removals.note_logged(record.chunk, file);
                    // The send fails when the caller is gone.
                    let _ = waiter.send(Ok(()));
                }
            }
        }

        for chunk in &chunks {
            self.resume(chunk);
        }
        self.flush_if_due();
        if self.wal.wants_ready() {
            self.commits.ready_wanted.raise();
        }
    }

    /// Rejects the batch and everything queued behind it: none of it is in the log.
    fn give_up(&self, authors: Vec<RecordAuthor<D>>, rejection: &Rejection) {
        let behind = self.commits.records.take().into_iter().map(|(_, author)| author);
        let mut chunks = BTreeMap::new();
        for author in authors.into_iter().chain(behind) {
            match author {
                RecordAuthor::Replica(chunk) => drop(chunks.insert(chunk.id, chunk)),
                RecordAuthor::Shard(waiter) => drop(waiter.send(Err(rejection.clone()))),
            }
        }

        for chunk in chunks.values() {
            self.drive(chunk, |state| {
                state.replica.log_rejected(rejection);
                state.pending.drop_rows_after(state.replica.appended());
            });
        }

        self.memory.freed.raise();
    }

    /// Ends the shard when the error is a failed sync; gives it back for the caller.
    pub fn fail_if_unsynced(&self, error: EngineError) -> EngineError {
        if let EngineError::Disk(DiskError::SyncFailed { path, source }) = error {
            let again = std::io::Error::new(source.kind(), source.to_string());
            let copy = DiskError::SyncFailed { path: path.clone(), source: again };
            self.fail(DiskError::SyncFailed { path, source }.into());
            return copy.into();
        }
        error
    }

    /// Ends the shard, since nobody knows what the disk holds. Waiting callers learn only that the outcome is unknown.
    pub fn fail(&self, error: EngineError) {
        error!(shard = %self.options.shard, %error, "shard stopped after a fatal error");
        let unknown = Rejection::OutcomeUnknown(error.to_string());
        self.life.enter(ShardPhase::Failed(Rc::new(error)));

        self.commits.records.borrow_mut().clear();
        for chunk in self.chunks.borrow().values() {
            chunk.state.borrow_mut().pending.reject_after(Lsn(0), &unknown);
        }
        self.memory.freed.raise();
    }

    /// Keeps a log file ready, so that writers do not wait when the active one is full.
    pub async fn ready_loop(self: Rc<Self>) {
        while self.life.is_running() {
            let wanted = self.commits.ready_wanted.next();
            if self.wal.wants_ready()
                && let Err(error) = self.wal.make_ready().await
            {
                // Retried after the next batch. If a new file is needed before, the writers get the error.
                self.note_background(error, "could not preallocate a WAL file");
            }
            wanted.await;
        }
    }

    /// Reports the failure of a background task. Only a failed sync ends the shard.
    pub fn note_background(&self, error: EngineError, what: &'static str) {
        if matches!(error, EngineError::Disk(DiskError::SyncFailed { .. })) {
            self.fail(error);
        } else {
            self.note_space(&error);
            warn!(shard = %self.options.shard, %error, "{what}");
        }
    }
}
