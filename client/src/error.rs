//! Errors of the SDK. Each has an SQLSTATE, whether it arose in the server, on the way, or in the client.

use arrow::error::ArrowError;
use prost::Message;
use tonic::{Code, ConnectError, Status};

use crate::v1::{ERROR_TRAILER, ErrorReport};

pub type Result<T, E = Error> = std::result::Result<T, E>;

pub(crate) const NOT_CONNECTED: &str = "08001";
pub(crate) const OUTCOME_UNKNOWN: &str = "08007";
pub(crate) const INVALID_ARGUMENT: &str = "22023";

/// An error with PostgreSQL's fields.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{message} ({sqlstate})")]
#[non_exhaustive]
pub struct Error {
    /// PostgreSQL's five-character code, such as `23505`.
    pub sqlstate: String,
    pub message: String,
    pub detail: Option<String>,
    pub hint: Option<String>,
}

impl Error {
    pub(crate) fn new(sqlstate: &str, message: impl Into<String>) -> Self {
        Self { sqlstate: sqlstate.to_owned(), message: message.into(), detail: None, hint: None }
    }

    /// The server may have committed just before the deadline, so the outcome is unknown.
    pub(crate) fn deadline() -> Self {
        Self::new(OUTCOME_UNKNOWN, "the deadline of the call has passed")
    }

    /// Whether the call changed nothing, and may succeed later or at another access node.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(self.sqlstate.as_str(), NOT_CONNECTED | "40001" | "40P01" | "53300" | "57P03")
    }

    /// Whether the call may have been applied all the same.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        self.sqlstate == OUTCOME_UNKNOWN
    }
}

impl From<ErrorReport> for Error {
    fn from(ErrorReport { sqlstate, message, detail, hint }: ErrorReport) -> Self {
        Self { sqlstate, message, detail, hint }
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Self::new("22000", error.to_string())
    }
}

impl From<Status> for Error {
    fn from(status: Status) -> Self {
        let trailer = status.metadata().get_bin(ERROR_TRAILER).and_then(|value| value.to_bytes().ok());
        if let Some(report) = trailer.and_then(|bytes| ErrorReport::decode(bytes).ok()) {
            return report.into();
        }
        let causes = || std::iter::successors(std::error::Error::source(&status), |cause| cause.source());
        let reason = causes().last().map_or_else(|| status.message().to_owned(), ToString::to_string);
        if causes().any(|cause| cause.is::<ConnectError>()) {
            return Self::new(NOT_CONNECTED, format!("could not connect: {reason}"));
        }
        match status.code() {
            Code::Unimplemented => Self::new("08004", "the server does not offer this call of meridian.v1.Database"),
            _ => Self::new(OUTCOME_UNKNOWN, format!("the call was interrupted: {reason}")),
        }
    }
}
