//! Sends a scan's results. While their channel is full, the scan gives up its place among the running scans.

use std::pin::pin;
use std::rc::Rc;

use arrow::array::{ArrayRef, RecordBatch};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::execution::memory_pool::MemoryReservation;
use futures::StreamExt;
use futures::future::{Either, select};
use meridian_engine::ScanMemory;
use meridian_engine::pace::breathe;
use meridian_proto::Rejection;

use super::RESULT_BATCHES_MAX;
use crate::bridge::ScanSlot;
use crate::scan_threads::BusyCore;
use crate::statement_error::rejection_of;

/// The error for a scan that is ended because its client does not read.
const UNREAD: &str = "too many results of a shard wait for clients that do not read them";
/// Most rows that are kept back and returned with the answer. A short result then wakes its receiver only once.
const KEPT_ROWS_MAX: usize = 512;

/// Sends all rows except the last few. Returns the number of all rows, and the rows not sent. An aggregate returns all
/// its groups as slices of one batch. Their memory is counted in `memory` until they are sent.
pub(super) async fn send_results(
    mut stream: SendableRecordBatchStream,
    rows_wanted: usize,
    mut outlet: ResultOutlet<'_>,
    memory: MemoryReservation,
) -> Result<(u64, Vec<RecordBatch>), Rejection> {
    let mut rows = 0;
    let mut kept = Vec::new();
    while rows < rows_wanted
        && let Some(batch) = stream.next().await
    {
        let batch = batch.map_err(|error| rejection_of(&error));
        if batch.as_ref().is_err_and(|rejection| meridian_fragment::is_data_exception(rejection.sqlstate())) {
            // With those of other shards, the rows before the failing one may fill a LIMIT.
            for batch in kept.drain(..) {
                outlet.send(batch).await?;
            }
        }

        let mut batch = batch?;
        if batch.num_rows() > rows_wanted - rows {
            batch = batch.slice(0, rows_wanted - rows);
        }
        if batch.num_rows() > 0 {
            rows += batch.num_rows();
            // `resize` cannot fail, unlike `try_resize`: the batch is already in memory. Counting it lowers the share
            // of other operators.
            memory.resize(batch.get_array_memory_size());
            kept.push(batch);
        }

        if kept.iter().map(RecordBatch::num_rows).sum::<usize>() > KEPT_ROWS_MAX {
            for batch in kept.drain(..) {
                outlet.send(batch).await?;
            }
        }

        breathe().await;
    }
    Ok((rows as u64, kept))
}

/// The way by which results leave the shard.
pub(super) struct ResultOutlet<'a> {
    pub place: ScanSlot,
    pub core: Option<BusyCore>,
    pub memory: Rc<ScanMemory>,
    pub results: &'a flume::Sender<RecordBatch>,
}

impl ResultOutlet<'_> {
    async fn send(&mut self, batch: RecordBatch) -> Result<(), Rejection> {
        match self.results.try_send(batch) {
            Ok(()) => Ok(()),
            Err(flume::TrySendError::Disconnected(_)) => Err(Rejection::Canceled),
            Err(flume::TrySendError::Full(batch)) => self.wait_for_reader(batch).await,
        }
    }

    /// Sends a batch as soon as the client makes room for it. Meanwhile other scans run.
    async fn wait_for_reader(&mut self, batch: RecordBatch) -> Result<(), Rejection> {
        self.place.leave();
        self.core = None;
        let unread = self.memory.begin_unread((RESULT_BATCHES_MAX + 1) * row_bytes(&batch));
        match select(self.results.send_async(batch), pin!(unread.given_up())).await {
            Either::Left((sent, _)) => sent.map_err(|_| Rejection::Canceled)?,
            Either::Right(_) => return Err(Rejection::Memory(UNREAD.to_owned())),
        }

        self.core = Some(BusyCore::take());
        self.place.enter().await
    }
}

/// Size of the rows themselves. Their buffers may belong to a memtable and be shared by many batches.
fn row_bytes(batch: &RecordBatch) -> usize {
    let bytes = |column: &ArrayRef| column.to_data().get_slice_memory_size().unwrap_or(0);
    batch.columns().iter().map(bytes).sum()
}
