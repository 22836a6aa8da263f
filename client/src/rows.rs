//! The result of a query as a stream of Arrow batches.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use futures::stream::{self, BoxStream};
use futures::{Stream, StreamExt, TryStreamExt};
use meridian_types::sqlstate::TRANSACTION_RESOLUTION_UNKNOWN;
use tokio::time::Instant;
use tonic::Streaming;

use crate::endpoints::until;
use crate::error::{Error, Result};
use crate::v1::query_response::Part;
use crate::v1::{QueryResponse, decode_batch};

/// A [`Stream`] of non-empty batches. Dropping it cancels the statement on all nodes.
#[must_use = "dropping the rows cancels the statement"]
pub struct Rows {
    schema: SchemaRef,
    first: Option<RecordBatch>,
    parts: BoxStream<'static, Result<Part>>,
    row_count: u64,
}

impl Rows {
    /// Waits for the first batch, so that a statement that fails before it can be retried.
    pub(crate) async fn open(mut responses: Streaming<QueryResponse>, expiry: Option<Instant>) -> Result<Self> {
        let Part::Rows(first) = next_part(&mut responses).await? else { return Err(incomplete()) };
        let first = decode_batch(first)?;
        let parts = stream::try_unfold(Some(responses), move |responses| async move {
            let Some(mut responses) = responses else { return Ok(None) };
            let part = until(expiry, next_part(&mut responses)).await?;
            if matches!(part, Part::Rows(_)) {
                return Ok(Some((part, Some(responses))));
            }
            // The count proves the commit. Reading the trailers only spares the server a reset of the stream.
            let _ = until(expiry, next_part(&mut responses)).await;
            Ok(Some((part, None)))
        });
        Ok(Self { schema: first.schema(), first: Some(first), parts: parts.fuse().boxed(), row_count: 0 })
    }

    /// The columns. Each field names its SQL type in the metadata `meridian.type`.
    #[must_use]
    pub fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    /// Reads the remaining rows into one batch.
    pub async fn into_batch(self) -> Result<RecordBatch> {
        let schema = self.schema();
        Ok(concat_batches(&schema, &self.try_collect::<Vec<_>>().await?)?)
    }

    /// Discards the remaining rows. Returns the number of rows that the statement returned or changed.
    pub(crate) async fn finish(mut self) -> Result<u64> {
        while self.try_next().await?.is_some() {}
        Ok(self.row_count)
    }
}

impl Stream for Rows {
    type Item = Result<RecordBatch>;

    fn poll_next(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        if let Some(first) = self.first.take().filter(|first| first.num_rows() > 0) {
            return Poll::Ready(Some(Ok(first)));
        }
        match ready!(self.parts.poll_next_unpin(context)?) {
            Some(Part::Rows(bytes)) => return Poll::Ready(Some(Ok(decode_batch(bytes)?))),
            Some(Part::RowCount(count)) => self.row_count = count,
            None => {}
        }
        Poll::Ready(None)
    }
}

impl std::fmt::Debug for Rows {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Rows").field("schema", &self.schema).finish_non_exhaustive()
    }
}

async fn next_part(responses: &mut Streaming<QueryResponse>) -> Result<Part> {
    loop {
        // Parts that a newer server adds are skipped.
        if let Some(part) = responses.message().await?.ok_or_else(incomplete)?.part {
            return Ok(part);
        }
    }
}

fn incomplete() -> Error {
    Error::new(TRANSACTION_RESOLUTION_UNKNOWN, "the result is incomplete")
}
