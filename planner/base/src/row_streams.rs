//! Awaits work and collects rows within the limits of a statement: its cancellation and its memory.

use std::future::{Future, poll_fn};
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_proto::rows::batch_bytes;
use tokio_util::sync::CancellationToken;

use crate::error::SqlError;
use crate::errors::canceled;
use crate::outcome::RowStream;

/// Bytes of collected rows that need no reservation, so that short results pass beside a full pool.
const UNRESERVED_BYTES: usize = 1 << 20;

/// Awaits `work`, but drops it when the statement is cancelled.
pub async fn cancellable<T, E: Into<SqlError>>(
    cancel: &CancellationToken,
    work: impl Future<Output = Result<T, E>>,
) -> Result<T, SqlError> {
    let (mut work, mut cancelled) = (pin!(work), pin!(cancel.cancelled()));
    // Most work is done at its first poll, and so need not register with the token.
    poll_fn(|context| {
        check(cancel)?;
        match work.as_mut().poll(context) {
            Poll::Ready(result) => Poll::Ready(result.map_err(Into::into)),
            Poll::Pending => cancelled.as_mut().poll(context).map(|()| Err(canceled())),
        }
    })
    .await
}

pub fn check(cancel: &CancellationToken) -> Result<(), SqlError> {
    if cancel.is_cancelled() { Err(canceled()) } else { Ok(()) }
}

/// A stream of rows that are in memory already.
pub fn ready(batch: RecordBatch) -> RowStream {
    Box::pin(stream::once(async move { Ok(batch) }))
}

/// Like [`ready`], for rows that stay counted until the stream is dropped.
pub fn ready_within(batch: RecordBatch, memory: MemoryReservation) -> RowStream {
    ready(batch)
        .inspect(move |_| {
            let _counted = &memory;
        })
        .boxed()
}

/// All rows of a stream as one batch, and the reservation that counts them.
pub async fn collect_rows(
    mut rows: RowStream,
    schema: &SchemaRef,
    pool: &Arc<dyn MemoryPool>,
) -> Result<(RecordBatch, MemoryReservation), SqlError> {
    let memory = MemoryConsumer::new("collected rows").register(pool);
    let reserve = |bytes: usize| memory.try_resize(bytes.saturating_sub(UNRESERVED_BYTES));
    let (mut batches, mut bytes) = (Vec::new(), 0);
    while let Some(batch) = rows.try_next().await? {
        bytes += batch_bytes(&batch);
        reserve(bytes)?;
        batches.push(batch);
    }
    drop(rows);
    // Several batches are copied into one.
    reserve(bytes * batches.len().min(2))?;
    let all = concat_batches(schema, &batches)?;
    reserve(bytes)?;
    Ok((all, memory))
}
