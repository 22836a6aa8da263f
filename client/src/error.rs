//! Errors of the SDK. Each has an SQLSTATE, whether it arose in the server, on the way, or in the client.

use arrow::error::ArrowError;
use meridian_types::sqlstate::{
    CANNOT_CONNECT_NOW, DATA_EXCEPTION, DEADLOCK_DETECTED, SERIALIZATION_FAILURE,
    SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, SQLSERVER_REJECTED_ESTABLISHMENT_OF_SQLCONNECTION,
    TOO_MANY_CONNECTIONS, TRANSACTION_RESOLUTION_UNKNOWN,
};
use prost::Message;
use tonic::{Code, ConnectError, Status};

use crate::v1::{ERROR_TRAILER, ErrorReport};

pub type Result<T, E = Error> = std::result::Result<T, E>;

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
        Self::new(TRANSACTION_RESOLUTION_UNKNOWN, "the deadline of the call has passed")
    }

    /// Whether the call changed nothing, and may succeed later or at another access node.
    #[must_use]
    pub fn is_transient(&self) -> bool {
        matches!(
            self.sqlstate.as_str(),
            SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION
                | SERIALIZATION_FAILURE
                | DEADLOCK_DETECTED
                | TOO_MANY_CONNECTIONS
                | CANNOT_CONNECT_NOW
        )
    }

    /// Whether the call may have been applied all the same.
    #[must_use]
    pub fn is_outcome_unknown(&self) -> bool {
        self.sqlstate == TRANSACTION_RESOLUTION_UNKNOWN
    }
}

impl From<ErrorReport> for Error {
    fn from(ErrorReport { sqlstate, message, detail, hint }: ErrorReport) -> Self {
        Self { sqlstate, message, detail, hint }
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Self::new(DATA_EXCEPTION, error.to_string())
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
            return Self::new(SQLCLIENT_UNABLE_TO_ESTABLISH_SQLCONNECTION, format!("could not connect: {reason}"));
        }
        match status.code() {
            Code::Unimplemented => Self::new(
                SQLSERVER_REJECTED_ESTABLISHMENT_OF_SQLCONNECTION,
                "the server does not offer this call of meridian.v1.Database",
            ),
            _ => Self::new(TRANSACTION_RESOLUTION_UNKNOWN, format!("the call was interrupted: {reason}")),
        }
    }
}
