//! Converts a panic while a statement is planned or executed to an error of that statement. The connection and the
//! session continue.

use std::any::Any;
use std::future::Future;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use meridian_proto::sqlstate::{INTERNAL_ERROR, PROGRAM_LIMIT_EXCEEDED};
use tracing::error;

use crate::error::SqlError;

/// Awaits `work`; fails with XX000 if it panics.
pub async fn caught<T>(work: impl Future<Output = Result<T, SqlError>>) -> Result<T, SqlError> {
    match AssertUnwindSafe(work).catch_unwind().await {
        Ok(result) => result,
        Err(panic) => Err(of_panic(panic.as_ref())),
    }
}

/// The error of a statement whose work has panicked with this payload.
pub fn of_panic(panic: &(dyn Any + Send)) -> SqlError {
    let text = panic.downcast_ref::<String>().map(String::as_str).or_else(|| panic.downcast_ref::<&str>().copied());
    let text = text.unwrap_or("unknown");
    error!(panic = text, "statement panicked and was aborted; its connection stays open");
    // Arrow panics if the strings of a batch exceed 2 GiB. This happens when a join repeats a long value in many rows.
    if text.contains("offset overflow") {
        return SqlError::new(PROGRAM_LIMIT_EXCEEDED, "values of a batch of rows are too long together")
            .with_hint("Join fewer rows, or leave the long values out.");
    }
    SqlError::new(INTERNAL_ERROR, format!("internal error: {text}"))
}

#[cfg(test)]
mod tests {
    use arrow::buffer::OffsetBuffer;

    use super::*;

    #[tokio::test]
    async fn a_panic_is_an_error() {
        let error = caught(async { Err::<(), _>(SqlError::new("42601", "no")) }).await.unwrap_err();
        assert_eq!(error.sqlstate, "42601");
        fn broken(text: &'static str) -> Result<(), SqlError> {
            std::panic::panic_any(text)
        }
        let panics = |text: &'static str| caught(async move { broken(text) });
        let error = panics("string array").await.unwrap_err();
        assert_eq!((error.sqlstate.as_str(), error.message.as_str()), ("XX000", "internal error: string array"));
    }

    #[test]
    fn an_overflow_of_offsets_exceeds_a_limit() {
        let panic = std::panic::catch_unwind(|| OffsetBuffer::<i32>::from_lengths([1 << 31])).unwrap_err();
        assert_eq!(of_panic(panic.as_ref()).sqlstate, "54000");
    }
}
