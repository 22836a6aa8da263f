//! SQL errors as gRPC statuses. The code serves any client; the SDK reads all fields from a trailer.

use meridian_client::v1::{ERROR_TRAILER, ErrorReport};
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{
    DATA_CORRUPTED, DUPLICATE_TABLE, INSUFFICIENT_NUM_DATA_NODES, INSUFFICIENT_PRIVILEGE, INVALID_CATALOG_NAME,
    INVALID_SCHEMA_NAME, PROTOCOL_VIOLATION, QUERY_CANCELED, READ_ONLY_SQL_TRANSACTION, TRANSACTION_RESOLUTION_UNKNOWN,
    UNDEFINED_TABLE, UNIQUE_VIOLATION,
};
use prost::Message;
use tonic::metadata::MetadataValue;
use tonic::{Code, Status};

/// Length of each text of an error. Escaped, they stay below the 8 KiB of trailers that gRPC clients accept.
const TEXT_BYTES_MAX: usize = 900;

/// The error of a call, so that `?` takes both SQL errors and tonic's.
pub struct CallError(Status);

impl From<SqlError> for CallError {
    fn from(error: SqlError) -> Self {
        Self(status_of(error))
    }
}

impl From<Status> for CallError {
    fn from(status: Status) -> Self {
        Self(status)
    }
}

impl From<CallError> for Status {
    fn from(error: CallError) -> Self {
        error.0
    }
}

pub fn report_of(error: SqlError) -> ErrorReport {
    let cut = |text: String| text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned();
    ErrorReport {
        sqlstate: error.sqlstate,
        message: cut(error.message),
        detail: error.detail.map(cut),
        hint: error.hint.map(cut),
    }
}

pub fn status_of(error: SqlError) -> Status {
    status_with(code(&error.sqlstate), error)
}

/// The status of a call that brings rows. Its sender should repeat it once a standby is promoted or data nodes have
/// joined, whereas a query gets the same errors from its own READ ONLY or its own arguments.
pub fn status_of_write(error: SqlError) -> Status {
    match error.sqlstate.as_str() {
        READ_ONLY_SQL_TRANSACTION | INSUFFICIENT_NUM_DATA_NODES => status_with(Code::Unavailable, error),
        _ => status_of(error),
    }
}

fn status_with(code: Code, error: SqlError) -> Status {
    let report = report_of(error);
    let mut status = Status::new(code, format!("{} ({})", report.message, report.sqlstate));
    status.metadata_mut().insert_bin(ERROR_TRAILER, MetadataValue::from_bytes(&report.encode_to_vec()));
    status
}

/// The error of a request's stream: the rejection of a message by its size, or a broken connection.
pub fn of_request(status: &Status) -> SqlError {
    let trailer = status.metadata().get_bin(ERROR_TRAILER).and_then(|value| value.to_bytes().ok());
    match trailer.and_then(|bytes| ErrorReport::decode(bytes).ok()) {
        Some(report) => {
            SqlError { detail: report.detail, hint: report.hint, ..SqlError::new(&report.sqlstate, report.message) }
        }
        None => SqlError::new(PROTOCOL_VIOLATION, status.message()),
    }
}

fn code(sqlstate: &str) -> Code {
    match (sqlstate, sqlstate.get(..2).unwrap_or_default()) {
        (INSUFFICIENT_PRIVILEGE, _) => Code::PermissionDenied,
        (UNDEFINED_TABLE | INVALID_SCHEMA_NAME | INVALID_CATALOG_NAME, _) => Code::NotFound,
        (DUPLICATE_TABLE | UNIQUE_VIOLATION, _) => Code::AlreadyExists,
        (QUERY_CANCELED, _) => Code::Cancelled,
        (TRANSACTION_RESOLUTION_UNKNOWN, _) => Code::Unknown,
        (DATA_CORRUPTED, _) => Code::DataLoss,
        (_, "28") => Code::Unauthenticated,
        (_, "0A") => Code::Unimplemented,
        (_, "40") => Code::Aborted,
        (_, "53" | "54") => Code::ResourceExhausted,
        (_, "57") => Code::Unavailable,
        (_, "25" | "55" | "72") => Code::FailedPrecondition,
        (_, "58" | "XX") => Code::Internal,
        _ => Code::InvalidArgument,
    }
}
