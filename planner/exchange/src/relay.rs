//! Reads a stream of a task in a tokio task of its own. The library keeps the plans of ended tasks for a while, and
//! stops polling streams that nobody reads. A relay drops its stream when the task ends, whether or not it is polled.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use arrow::array::RecordBatch;
use datafusion::common::Result;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use meridian_fragment::{EndableWork, inherit_account};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::OUT_OF_MEMORY;
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;

pub(crate) type Batches = BoxStream<'static, Result<RecordBatch>>;

/// The end of a task, and its cause.
#[derive(Clone, Debug)]
pub(crate) struct TaskEnd {
    pub cancel: CancellationToken,
    is_out_of_memory: Arc<AtomicBool>,
}

/// The fate of the rows that are left when their reader has gone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UnreadRows {
    /// They are read and discarded. The lanes of a task share connections, and unread rows would block the others.
    Drained,
    Dropped,
}

impl TaskEnd {
    pub fn new(cancel: CancellationToken) -> Self {
        Self { cancel, is_out_of_memory: Arc::default() }
    }

    pub fn end_for_memory(&self) {
        self.is_out_of_memory.store(true, Ordering::Release);
        self.cancel.cancel();
    }

    /// The same rows, read at most two batches ahead. If the task ends or panics first, they end with an error (R72).
    pub fn relay(&self, rows: Batches, unread: UnreadRows) -> Batches {
        let (sender, receiver) = mpsc::channel(1);
        let cancel = self.cancel.clone();
        tokio::spawn(inherit_account(async move {
            tokio::select! {
                biased;
                () = cancel.cancelled() => {}
                () = sender.closed(), if unread == UnreadRows::Dropped => {}
                () = forward(rows, &sender) => {}
            }
        }));

        let next = |state: Option<(mpsc::Receiver<Option<Result<RecordBatch>>>, Self)>| async move {
            let (mut receiver, end) = state?;
            match receiver.recv().await {
                Some(Some(Ok(batch))) => Some((Ok(batch), Some((receiver, end)))),
                Some(Some(Err(error))) => Some((Err(error), None)),
                Some(None) => None,
                None => Some((Err(external(end.error())), None)),
            }
        };
        stream::unfold(Some((receiver, self.clone())), next).fuse().boxed()
    }

    fn error(&self) -> SqlError {
        if self.is_out_of_memory.load(Ordering::Acquire) {
            return SqlError::new(OUT_OF_MEMORY, EndableWork::REASON);
        }
        Rejection::Unavailable("a task of the statement has ended before its last row".to_owned()).into()
    }
}

/// Sends all rows, and then `None` as the proof that they are complete.
async fn forward(mut rows: Batches, sender: &mpsc::Sender<Option<Result<RecordBatch>>>) {
    loop {
        let next = rows.next().await;
        let is_last = !matches!(next, Some(Ok(_)));
        // Fails if the reader has gone.
        let _ = sender.send(next).await;
        if is_last {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::Schema;
    use meridian_planner_base::errors::translate;
    use tokio::sync::oneshot;

    use super::*;

    fn batches(count: usize) -> Batches {
        stream::iter(0..count).map(|_| Ok(RecordBatch::new_empty(Arc::new(Schema::empty())))).boxed()
    }

    #[tokio::test]
    async fn rows_of_an_ended_task_end_with_an_error() {
        let end = TaskEnd::new(CancellationToken::new());
        let mut rows = end.relay(batches(1).chain(stream::pending()).boxed(), UnreadRows::Dropped);
        rows.next().await.unwrap().unwrap();

        end.end_for_memory();
        assert_eq!(translate(&rows.next().await.unwrap().unwrap_err()).sqlstate, OUT_OF_MEMORY);
    }

    #[tokio::test]
    async fn an_input_is_read_to_its_end_without_a_reader() {
        let (reached, was_reached) = oneshot::channel();
        let last = stream::once(async move {
            reached.send(()).unwrap();
            batches(0)
        });

        drop(
            TaskEnd::new(CancellationToken::new()).relay(batches(9).chain(last.flatten()).boxed(), UnreadRows::Drained),
        );
        was_reached.await.unwrap();
    }
}
