//! Reads the body of a request within the limits of size, memory and time.

use std::time::Duration;

use axum::body::BodyDataStream;
use bytes::Bytes;
use futures::TryStreamExt;
use meridian_client::v1::MESSAGE_BYTES_MAX;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{CONNECTION_FAILURE, PROGRAM_LIMIT_EXCEEDED};
use tokio::time::timeout;

use super::AuthenticatedCaller;
use crate::pg::{SHARE_BYTES, STALL_MAX};

/// Silence after which a request is given up, even if nobody waits for its memory.
const SILENCE_MAX: Duration = Duration::from_secs(600);

impl AuthenticatedCaller {
    /// Raises the request's memory to the size of a message.
    pub async fn reserve(&self, bytes: usize) -> Result<(), SqlError> {
        if bytes > MESSAGE_BYTES_MAX {
            let message = format!("a message exceeds the limit of {MESSAGE_BYTES_MAX} bytes");
            return Err(SqlError::new(PROGRAM_LIMIT_EXCEEDED, message).with_hint("Send fewer rows at a time."));
        }
        self.hold(bytes).await
    }

    /// Raises the request's memory to any size within the budget.
    pub async fn hold(&self, bytes: usize) -> Result<(), SqlError> {
        // A message beyond the whole budget never fits, so its SQLSTATE must not invite a retry.
        self.front_end
            .budget
            .check(bytes)
            .map_err(|error| SqlError { sqlstate: PROGRAM_LIMIT_EXCEEDED.to_owned(), ..error })?;
        self.front_end.budget.cover(&mut *self.memory.lock().await, bytes.saturating_sub(SHARE_BYTES)).await
    }

    /// The next bytes of the body. A client that stalls loses its memory to those that wait.
    pub async fn receive(&self, body: &mut BodyDataStream) -> Result<Option<Bytes>, SqlError> {
        for _ in 0..SILENCE_MAX.as_secs() / STALL_MAX.as_secs() {
            match timeout(STALL_MAX, body.try_next()).await {
                Ok(Ok(bytes)) => {
                    self.front_end.counters.bytes_received.add(bytes.as_ref().map_or(0, Bytes::len) as u64);
                    return Ok(bytes);
                }
                Ok(Err(error)) => {
                    return Err(SqlError::new(CONNECTION_FAILURE, format!("the request was interrupted: {error}")));
                }
                Err(_) if self.front_end.budget.is_awaited() && !self.memory.lock().await.is_empty() => {
                    return Err(self.front_end.budget.exhausted());
                }
                Err(_) => {}
            }
        }
        Err(SqlError::new(CONNECTION_FAILURE, "the client stopped sending its request"))
    }
}
