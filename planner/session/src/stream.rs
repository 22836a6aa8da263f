//! Streams that end when their statement is cancelled.

use std::future::Future;
use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::canceled;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_base::panics::caught;
use meridian_planner_base::row_streams::collect_rows;
use meridian_planner_physical::heavy;
use meridian_planner_physical::operators::StringLength;
use meridian_planner_physical::strings::stored_strings;
use parking_lot::Mutex;
use tokio::sync::OwnedSemaphorePermit;
use tokio_util::sync::CancellationToken;

use crate::context::GatewayContext;

pub use meridian_planner_base::row_streams::{cancellable, check};
pub(crate) use meridian_planner_base::row_streams::{ready, ready_within};

/// How long a client may leave received rows without asking for more. After that, another statement gets the permit.
const UNPOLLED_MAX: Duration = Duration::from_millis(200);

/// Starts a plan. Dropping the stream ends the plan on all nodes. Cancelling ends the stream with 57014.
pub(crate) fn start(
    plan: Arc<dyn ExecutionPlan>,
    gateway: &Arc<GatewayContext>,
    cancel: &CancellationToken,
) -> Result<RowStream, SqlError> {
    let texts = stored_strings(plan.as_ref());
    let rows = match texts {
        StringLength::Long => with_permit(plan, Arc::clone(gateway)),
        StringLength::None | StringLength::Short => run(plan, gateway, texts)?,
    };
    Ok(with_cancel(rows, cancel.clone()))
}

/// Like [`start`], but nothing of the plan runs ahead of its reader.
pub(crate) fn start_on_demand(
    plan: Arc<dyn ExecutionPlan>,
    gateway: &GatewayContext,
    cancel: &CancellationToken,
) -> Result<RowStream, SqlError> {
    let tasks = gateway.tasks_for(stored_strings(plan.as_ref()));
    Ok(with_cancel(execute_stream(plan, tasks)?.map_err(SqlError::from).boxed(), cancel.clone()))
}

fn run(plan: Arc<dyn ExecutionPlan>, gateway: &GatewayContext, texts: StringLength) -> Result<RowStream, SqlError> {
    let tasks = gateway.tasks_for(texts);
    Ok(if heavy::is_heavy(plan.as_ref()) {
        heavy::run(plan, tasks, &gateway.heavy)
    } else {
        execute_stream(plan, tasks)?.map(|batch| batch.map_err(SqlError::from)).boxed()
    })
}

/// Runs a plan with long strings when it gets a permit, since few such plans may run at once. The permit is released
/// after the last row, or when the client stops asking for more. So a slow client blocks nobody.
fn with_permit(plan: Arc<dyn ExecutionPlan>, gateway: Arc<GatewayContext>) -> RowStream {
    let begin = async move {
        let permit = Arc::clone(&gateway.long_string_permits).acquire_owned().await.map_err(|_| canceled())?;
        let rows = run(plan, &gateway, StringLength::Long)?;
        let stream_permit = Arc::new(StreamPermit { permit: Mutex::new(Some(permit)), steps: AtomicU64::new(0) });
        tokio::spawn(end_unless_polled(Arc::downgrade(&stream_permit)));
        Ok::<_, SqlError>(stream::unfold((rows, stream_permit), |(mut rows, stream_permit)| async move {
            stream_permit.steps.fetch_add(1, Ordering::Relaxed);
            let next = rows.next().await?;
            stream_permit.steps.fetch_add(1, Ordering::Relaxed);
            Some((next, (rows, stream_permit)))
        }))
    };
    stream::once(begin).try_flatten().boxed()
}

/// The permit of a statement with long strings.
struct StreamPermit {
    permit: Mutex<Option<OwnedSemaphorePermit>>,
    /// Number of requests for rows plus number of answers. It is odd while a request is waiting.
    steps: AtomicU64,
}

async fn end_unless_polled(stream_permit: Weak<StreamPermit>) {
    let mut seen = 1;
    loop {
        tokio::time::sleep(UNPOLLED_MAX).await;
        let Some(stream_permit) = stream_permit.upgrade() else { return };
        let steps = stream_permit.steps.load(Ordering::Relaxed);
        if steps.is_multiple_of(2) && steps == seen {
            drop(stream_permit.permit.lock().take());
            return;
        }
        seen = steps;
    }
}

pub(crate) fn with_cancel(rows: RowStream, cancel: CancellationToken) -> RowStream {
    Box::pin(stream::unfold(Some((rows, cancel)), |state| async move {
        let (mut rows, cancel) = state?;
        let next = tokio::select! {
            biased;
            () = cancel.cancelled() => Some(Err(canceled())),
            next = caught(async { Ok(rows.next().await) }) => next.unwrap_or_else(|panicked| Some(Err(panicked))),
        };
        match next {
            Some(Ok(batch)) => Some((Ok(batch), Some((rows, cancel)))),
            // The stream ends after its first error, and drops everything that still runs.
            Some(Err(error)) => Some((Err(error), None)),
            None => None,
        }
    }))
}

/// All rows of a stream as one batch, and the reservation that counts them.
pub(crate) fn collect(
    rows: RowStream,
    schema: &SchemaRef,
    gateway: &GatewayContext,
) -> impl Future<Output = Result<(RecordBatch, MemoryReservation), SqlError>> {
    collect_rows(rows, schema, &gateway.runtime.memory_pool)
}

/// Cancels `stop` if `cancel` is canceled before the work ends.
pub(crate) async fn forwarding<T>(
    cancel: &CancellationToken,
    stop: &CancellationToken,
    work: impl Future<Output = T>,
) -> T {
    let mut work = pin!(work);
    tokio::select! {
        result = &mut work => return result,
        () = cancel.cancelled() => stop.cancel(),
    }
    work.await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_cancelled_stream_ends_with_57014() {
        let rows: RowStream = Box::pin(stream::pending());
        let cancel = CancellationToken::new();
        let mut rows = with_cancel(rows, cancel.clone());
        tokio::spawn(async move { cancel.cancel() });
        let error = rows.next().await.unwrap().unwrap_err();
        assert_eq!(error.sqlstate, "57014");
        assert!(rows.next().await.is_none());
    }

    #[tokio::test]
    async fn a_stream_that_panics_ends_with_an_error() {
        fn broken() -> Result<RecordBatch, SqlError> {
            std::panic::panic_any("string array")
        }
        let rows: RowStream = Box::pin(stream::once(async { broken() }));
        let mut rows = with_cancel(rows, CancellationToken::new());
        assert_eq!(rows.next().await.unwrap().unwrap_err().sqlstate, "XX000");
        assert!(rows.next().await.is_none());
    }
}
