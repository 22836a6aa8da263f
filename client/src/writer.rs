//! The writer. Its rows wait in a queue, from which a few tasks send batches. Each task is a producer of its own with
//! one batch in flight, so the server needs only a producer's latest sequence to recognize a retry.

mod queue;

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch};
use arrow::compute::{concat_batches, take};
use arrow::datatypes::DataType;
use meridian_types::sqlstate::{INSUFFICIENT_RESOURCES, PROGRAM_LIMIT_EXCEEDED, QUERY_CANCELED};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use tracing::warn;

use self::queue::{BatchQueue, QueuedBatch};
use crate::endpoints::EndpointPool;
use crate::error::{Error, Result};
use crate::options::WriterOptions;
use crate::row::Row;
use crate::v1::{BatchId, IngestRequest, IngestResponse, encode_batch};

/// Rejected rows that wait for a flush. Writes are rejected beyond it, so that unread errors cannot fill the memory.
const REJECTED_MAX: usize = 100_000;

/// Inserts rows into one table in the background, each exactly once. Rows are durable when [`Self::flush`] or
/// [`Self::close`] has returned.
///
/// A bad row is skipped and listed in the next [`Report`]. Any other error that outlasts the retries stops the writer:
/// all further calls return it, and [`Self::abort`] hands the unsent rows back.
pub struct Writer(Arc<Shared>);

/// The fate of the rows since the previous report.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[must_use = "rows may have been rejected"]
pub struct Report {
    pub rows_written: u64,
    /// Skipped rows, in the order in which they were given.
    pub rejected: Vec<Rejected>,
}

/// A row with a bad value or a violated constraint.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rejected {
    /// Position among all rows given to the writer, from 0.
    pub row: u64,
    pub error: Error,
}

struct Shared {
    endpoints: EndpointPool,
    table: String,
    state: Mutex<State>,
    changed: Notify,
}

struct State {
    queue: BatchQueue,
    in_flight: usize,
    report: Report,
    failure: Option<Error>,
    is_closed: bool,
}

impl Writer {
    pub(crate) fn start(endpoints: EndpointPool, table: &str, options: WriterOptions) -> Self {
        let queue = BatchQueue::new(options);
        let state =
            Mutex::new(State { queue, in_flight: 0, report: Report::default(), failure: None, is_closed: false });
        let shared = Arc::new(Shared { endpoints, table: table.to_owned(), state, changed: Notify::new() });
        for _ in 0..options.concurrency.max(1) {
            tokio::spawn(Arc::clone(&shared).produce());
        }
        Self(shared)
    }

    /// Queues a row, and waits while the queue is full. A cancelled call has queued nothing.
    pub async fn write<R: Row>(&mut self, row: &R) -> Result<()> {
        if self.try_write(row).is_ok() {
            return Ok(());
        }
        self.0.push_in_turn(|queue| queue.push_row(row)).await
    }

    /// Queues a row without waiting.
    ///
    /// # Errors
    /// 53000 if the queue is full. The row was not taken, and the writer goes on.
    pub fn try_write<R: Row>(&mut self, row: &R) -> Result<()> {
        let mut state = self.0.lock();
        state.check()?;
        if !state.queue.has_room() {
            return Err(Error::new(INSUFFICIENT_RESOURCES, "the queue of the writer is full"));
        }
        if state.queue.push_row(row) {
            self.0.changed.notify_waiters();
        }
        Ok(())
    }

    /// Queues rows like [`Self::write`]. Columns are matched by name; large batches are cut and small ones joined.
    pub async fn write_batch(&mut self, batch: &RecordBatch) -> Result<()> {
        self.0.push_in_turn(|queue| queue.push_batch(batch)).await
    }

    /// Sends all queued rows, and waits until they are durable and visible.
    pub async fn flush(&mut self) -> Result<Report> {
        self.0.lock().queue.seal();
        self.0.changed.notify_waiters();
        let is_done = |state: &State| state.in_flight == 0 && (state.queue.is_empty() || state.failure.is_some());
        self.0.when(is_done, |state| state.failure.clone().map_or_else(|| Ok(state.take_report()), Err)).await
    }

    /// Flushes and ends the writer. A writer that is only dropped sends on while the runtime lives, and logs failures.
    pub async fn close(mut self) -> Result<Report> {
        self.flush().await
    }

    /// Stops after the batches in flight. Returns the last report and all unacknowledged rows. These rows are not in
    /// the table, unless a flush fails with an [unknown outcome](Error::is_outcome_unknown).
    pub async fn abort(&mut self) -> (Report, Vec<RecordBatch>) {
        self.0.lock().failure.get_or_insert_with(|| Error::new(QUERY_CANCELED, "the writer was aborted"));
        self.0.when(|state| state.in_flight == 0, |state| (state.take_report(), state.queue.take_all())).await
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        state.queue.seal();
        state.is_closed = true;
        self.0.changed.notify_waiters();
    }
}

impl Report {
    /// The number of written rows, or the error of the first rejected row.
    pub fn into_result(self) -> Result<u64> {
        self.rejected.into_iter().next().map_or(Ok(self.rows_written), |rejected| Err(rejected.error))
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    /// Waits for a condition, and acts under the same lock.
    async fn when<T>(&self, holds: impl Fn(&State) -> bool, act: impl FnOnce(&mut State) -> T) -> T {
        loop {
            let changed = self.changed.notified();
            {
                let mut state = self.lock();
                if holds(&state) {
                    return act(&mut state);
                }
            }
            changed.await;
        }
    }

    async fn push_in_turn<T>(&self, push: impl FnOnce(&mut BatchQueue) -> T) -> Result<()> {
        let is_turn = |state: &State| state.queue.has_room() || state.failure.is_some();
        self.when(is_turn, |state| state.check().map(|()| push(&mut state.queue))).await?;
        self.changed.notify_waiters();
        Ok(())
    }

    async fn produce(self: Arc<Self>) {
        let mut id = BatchId { producer: format!("{:032x}", rand::random::<u128>()), sequence: 0 };
        while let Some(batch) = self.next_batch().await {
            id.sequence += 1;
            let sent = self.send(&batch, id.clone()).await;
            self.lock().finish(batch, sent);
            self.changed.notify_waiters();
        }
    }

    /// Waits for a batch to send; `None` at the writer's end.
    async fn next_batch(&self) -> Option<QueuedBatch> {
        loop {
            let changed = self.changed.notified();
            let due = {
                let mut state = self.lock();
                if state.failure.is_some() || (state.is_closed && state.queue.is_empty()) {
                    return None;
                }
                if let Some(batch) = state.queue.pop(Instant::now()) {
                    state.in_flight += 1;
                    self.changed.notify_waiters();
                    return Some(batch);
                }
                state.queue.due()
            };
            match due {
                Some(due) => timeout_at(due, changed).await.unwrap_or_default(),
                None => changed.await,
            }
        }
    }

    async fn send(&self, batch: &QueuedBatch, id: BatchId) -> Result<IngestResponse> {
        let parts = batch.parts.iter().map(compact).collect::<Result<Vec<_>>>()?;
        let rows = encode_batch(&concat_batches(parts[0].schema_ref(), &parts)?)?;
        self.endpoints
            .ingest(IngestRequest { table: self.table.clone(), rows, id: Some(id), skip_bad_rows: true })
            .await
    }
}

impl Drop for Shared {
    fn drop(&mut self) {
        let state = self.lock();
        let (rejected, has_unsent) = (state.report.rejected.len(), !state.queue.is_empty() || state.in_flight > 0);
        if rejected > 0 || has_unsent {
            warn!(table = self.table, rejected, has_unsent, error = ?state.failure, "a writer ended with unwritten rows");
        }
    }
}

impl State {
    fn check(&self) -> Result<()> {
        if self.report.rejected.len() >= REJECTED_MAX {
            return Err(Error::new(
                PROGRAM_LIMIT_EXCEEDED,
                "too many rejected rows wait to be reported: flush the writer",
            ));
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    fn finish(&mut self, batch: QueuedBatch, sent: Result<IngestResponse>) {
        self.in_flight -= 1;
        match sent {
            Ok(response) => {
                self.report.rows_written += response.rows_written;
                self.report.rejected.extend(response.rejected.into_iter().map(|rejected| Rejected {
                    row: batch.first_row + rejected.row,
                    error: rejected.error.unwrap_or_default().into(),
                }));
            }
            Err(error) => {
                self.queue.put_back(batch);
                // An unknown outcome outranks other errors: it tells the caller that writing again may duplicate rows.
                if self.failure.is_none() || error.is_outcome_unknown() {
                    self.failure = Some(error);
                }
            }
        }
    }

    fn take_report(&mut self) -> Report {
        self.report.rejected.sort_by_key(|rejected| rejected.row);
        std::mem::take(&mut self.report)
    }
}

/// Detaches views and dictionaries from their shared values, all of which would be sent with every slice.
fn compact(part: &RecordBatch) -> Result<RecordBatch> {
    let mut columns = Vec::with_capacity(part.num_columns());
    for (field, column) in part.schema_ref().fields().iter().zip(part.columns()) {
        let column: ArrayRef = match column.data_type() {
            DataType::Utf8View => Arc::new(column.as_string_view().gc()),
            DataType::BinaryView => Arc::new(column.as_binary_view().gc()),
            DataType::Dictionary(..) => {
                take(column.as_any_dictionary().values(), column.as_any_dictionary().keys(), None)?
            }
            _ => Arc::clone(column),
        };
        columns.push((field.name(), column, true));
    }
    Ok(RecordBatch::try_from_iter_with_nullable(columns)?)
}
