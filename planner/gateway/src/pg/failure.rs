//! Failures of a request: errors after which the connection continues, and those that end it.

use std::io;

use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{ADMIN_SHUTDOWN, PROTOCOL_VIOLATION};

/// The end of a connection.
#[derive(Debug)]
pub enum ConnectionEnd {
    /// The client has disconnected, so no message can be sent.
    Closed,
    /// An error to be sent as FATAL before the socket is closed.
    Fatal(SqlError),
}

#[derive(Debug)]
pub enum RequestFailure {
    /// An error to be sent as ERROR. The connection continues.
    Error(SqlError),
    Ended(ConnectionEnd),
}

impl From<SqlError> for RequestFailure {
    fn from(error: SqlError) -> Self {
        Self::Error(error)
    }
}

impl From<ConnectionEnd> for RequestFailure {
    fn from(ended: ConnectionEnd) -> Self {
        Self::Ended(ended)
    }
}

/// An error of the socket means that the client has disconnected.
impl From<io::Error> for ConnectionEnd {
    fn from(_: io::Error) -> Self {
        Self::Closed
    }
}

impl From<io::Error> for RequestFailure {
    fn from(error: io::Error) -> Self {
        Self::Ended(error.into())
    }
}

/// Error 08P01 for a violation of the protocol.
pub fn violation(message: impl Into<String>) -> SqlError {
    SqlError::new(PROTOCOL_VIOLATION, message)
}

/// Error 57P01 for clients that are connected during a shutdown.
pub fn shutting_down() -> SqlError {
    SqlError::new(ADMIN_SHUTDOWN, "terminating connection due to administrator command")
}
