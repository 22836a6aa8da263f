//! Rejections, alone and as the details of a gRPC status.

use prost::Message;
use tonic::{Code, Status};

use super::{ConvertError, required};
use crate::ids::{CatalogVersion, ChunkId, Epoch, SchemaVersion, Ts};
use crate::rejection::Rejection;
use crate::wire;

/// Longest text of a rejection in a status. Status and details are sent as HTTP/2 headers, of which peers accept 16
/// KiB. Details in base64 (4/3) and a short percent-encoded message stay well below.
const TEXT_BYTES_MAX: usize = 4096;
/// Longest message beside the details, before percent-encoding.
const MESSAGE_BYTES_MAX: usize = 512;

impl From<Rejection> for wire::Refusal {
    fn from(rejection: Rejection) -> Self {
        use wire::refusal::{self, Refusal as Wire};
        let rejection = match rejection {
            Rejection::StaleEpoch { chunk, asked: requested, current } => {
                Wire::StaleEpoch(refusal::StaleEpoch { chunk: chunk.0, asked: requested.0, current: current.0 })
            }
            Rejection::NotPrimary { chunk, known } => {
                Wire::NotPrimary(refusal::NotPrimary { chunk: chunk.0, known: known.0 })
            }
            Rejection::Dropping(chunk) => Wire::Dropping(chunk.0),
            Rejection::SchemaVersion { asked: requested, current } => {
                Wire::SchemaVersion(refusal::SchemaVersion { asked: requested.0, current: current.0 })
            }
            Rejection::Snapshot { snapshot, reason } => {
                Wire::Snapshot(refusal::Snapshot { snapshot: snapshot.0, reason })
            }
            Rejection::Aborted(text) => Wire::Aborted(text),
            Rejection::Conflict(text) => Wire::Conflict(text),
            Rejection::OutcomeUnknown(text) => Wire::OutcomeUnknown(text),
            Rejection::Memory(text) => Wire::Memory(text),
            Rejection::Overloaded(text) => Wire::Overloaded(text),
            Rejection::DiskFull(text) => Wire::DiskFull(text),
            Rejection::Unavailable(text) => Wire::Unavailable(text),
            Rejection::NodeDown(text) => Wire::NodeDown(text),
            Rejection::Corruption(text) => Wire::Corruption(text),
            Rejection::Protocol(text) => Wire::Protocol(text),
            Rejection::Canceled => Wire::Canceled(wire::Done {}),
            Rejection::Catalog { sqlstate, message, hint } => {
                Wire::Catalog(refusal::Catalog { sqlstate, message, hint })
            }
            Rejection::Statement { sqlstate, message } => Wire::Statement(refusal::Statement { sqlstate, message }),
        };
        Self { refusal: Some(rejection) }
    }
}

impl TryFrom<wire::Refusal> for Rejection {
    type Error = ConvertError;

    fn try_from(wire: wire::Refusal) -> Result<Self, ConvertError> {
        use wire::refusal::Refusal as Wire;
        Ok(match required(wire.refusal, "refusal")? {
            Wire::StaleEpoch(stale) => Self::StaleEpoch {
                chunk: ChunkId(stale.chunk),
                asked: Epoch(stale.asked),
                current: Epoch(stale.current),
            },
            Wire::NotPrimary(not) => Self::NotPrimary { chunk: ChunkId(not.chunk), known: CatalogVersion(not.known) },
            Wire::Dropping(chunk) => Self::Dropping(ChunkId(chunk)),
            Wire::SchemaVersion(schema) => {
                Self::SchemaVersion { asked: SchemaVersion(schema.asked), current: SchemaVersion(schema.current) }
            }
            Wire::Snapshot(snapshot) => Self::Snapshot { snapshot: Ts(snapshot.snapshot), reason: snapshot.reason },
            Wire::Aborted(text) => Self::Aborted(text),
            Wire::Conflict(text) => Self::Conflict(text),
            Wire::OutcomeUnknown(text) => Self::OutcomeUnknown(text),
            Wire::Memory(text) => Self::Memory(text),
            Wire::Overloaded(text) => Self::Overloaded(text),
            Wire::DiskFull(text) => Self::DiskFull(text),
            Wire::Unavailable(text) => Self::Unavailable(text),
            Wire::NodeDown(text) => Self::NodeDown(text),
            Wire::Corruption(text) => Self::Corruption(text),
            Wire::Protocol(text) => Self::Protocol(text),
            Wire::Canceled(_) => Self::Canceled,
            Wire::Catalog(catalog) => {
                Self::Catalog { sqlstate: catalog.sqlstate, message: catalog.message, hint: catalog.hint }
            }
            Wire::Statement(statement) => Self::Statement { sqlstate: statement.sqlstate, message: statement.message },
        })
    }
}

impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Self {
        let rejection = rejection.with_short_strings();
        let code = rejection.code();
        let message = cut(rejection.to_string(), MESSAGE_BYTES_MAX);
        Self::with_details(code, message, wire::Refusal::from(rejection).encode_to_vec().into())
    }
}

impl Rejection {
    /// The rejection in a status. For a status without details its code decides. `Unavailable`: the peer could not be
    /// reached, the connection broke, or there was no answer in time. Any other code is a violation of the protocol.
    #[must_use]
    #[expect(clippy::needless_pass_by_value, reason = "a status is consumed where it is understood")]
    pub fn from_status(status: Status) -> Self {
        if !status.details().is_empty()
            && let Ok(wire) = wire::Refusal::decode(status.details())
            && let Ok(rejection) = Self::try_from(wire)
        {
            return rejection;
        }
        // Only a status that was created on this side has a source. Then the connection broke, whatever the code says.
        let is_broken = std::error::Error::source(&status).is_some();
        match status.code() {
            _ if is_broken => Self::Unavailable(status.message().to_owned()),
            Code::Unavailable | Code::Cancelled | Code::DeadlineExceeded => {
                Self::Unavailable(status.message().to_owned())
            }
            code => Self::Protocol(format!("{code}: {}", status.message())),
        }
    }

    /// The closest gRPC code, for clients that do not read the details.
    fn code(&self) -> Code {
        match self {
            Self::StaleEpoch { .. } | Self::NotPrimary { .. } | Self::Unavailable(_) | Self::NodeDown(_) => {
                Code::Unavailable
            }
            Self::Dropping(_) | Self::SchemaVersion { .. } | Self::Aborted(_) | Self::Conflict(_) => Code::Aborted,
            Self::Snapshot { .. } => Code::OutOfRange,
            Self::OutcomeUnknown(_) => Code::Unknown,
            Self::Memory(_) | Self::Overloaded(_) | Self::DiskFull(_) => Code::ResourceExhausted,
            Self::Corruption(_) => Code::DataLoss,
            Self::Protocol(_) => Code::InvalidArgument,
            Self::Canceled => Code::Cancelled,
            Self::Catalog { .. } | Self::Statement { .. } => Code::FailedPrecondition,
        }
    }

    fn with_short_strings(mut self) -> Self {
        match &mut self {
            Self::StaleEpoch { .. }
            | Self::NotPrimary { .. }
            | Self::Dropping(_)
            | Self::SchemaVersion { .. }
            | Self::Canceled => {}
            Self::Snapshot { reason: text, .. }
            | Self::Aborted(text)
            | Self::Conflict(text)
            | Self::OutcomeUnknown(text)
            | Self::Memory(text)
            | Self::Overloaded(text)
            | Self::DiskFull(text)
            | Self::Unavailable(text)
            | Self::NodeDown(text)
            | Self::Corruption(text)
            | Self::Protocol(text)
            | Self::Statement { message: text, .. } => shorten(text),
            Self::Catalog { message, hint, .. } => {
                shorten(message);
                hint.iter_mut().for_each(shorten);
            }
        }
        self
    }
}

fn shorten(text: &mut String) {
    *text = cut(std::mem::take(text), TEXT_BYTES_MAX);
}

/// The text, cut off with an ellipsis if it is too long.
fn cut(mut text: String, bytes_max: usize) -> String {
    if text.len() > bytes_max {
        let end = (0..=bytes_max).rev().find(|at| text.is_char_boundary(*at)).unwrap_or(0);
        text.truncate(end);
        text.push_str("...");
    }
    text
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn rejections() -> Vec<Rejection> {
        vec![
            Rejection::StaleEpoch { chunk: ChunkId(1), asked: Epoch(2), current: Epoch(3) },
            Rejection::NotPrimary { chunk: ChunkId(1), known: CatalogVersion(2) },
            Rejection::Dropping(ChunkId(1)),
            Rejection::SchemaVersion { asked: SchemaVersion(1), current: SchemaVersion(2) },
            Rejection::Snapshot { snapshot: Ts(1), reason: "it was not issued".into() },
            Rejection::Aborted("a".into()),
            Rejection::Conflict("b".into()),
            Rejection::OutcomeUnknown("c".into()),
            Rejection::Memory("d".into()),
            Rejection::Overloaded("e".into()),
            Rejection::DiskFull("f".into()),
            Rejection::Unavailable("g".into()),
            Rejection::NodeDown("dn1".into()),
            Rejection::Corruption("h".into()),
            Rejection::Protocol("i".into()),
            Rejection::Canceled,
            Rejection::catalog("42P07", "relation \"über\" already exists"),
            Rejection::Catalog { sqlstate: "42P01".into(), message: "m".into(), hint: Some("h".into()) },
            Rejection::Statement { sqlstate: "22012".into(), message: "division by zero".into() },
        ]
    }

    #[test]
    fn every_rejection_survives_the_round_trip_in_a_status() {
        for rejection in rejections() {
            assert_eq!(Rejection::try_from(wire::Refusal::from(rejection.clone())), Ok(rejection.clone()));
            let status = Status::from(rejection.clone());
            assert_eq!(status.message(), rejection.to_string());
            assert_eq!(Rejection::from_status(status), rejection);
        }
    }

    #[test]
    fn a_status_without_details_is_sorted_by_its_code() {
        let rejection_of = |code| Rejection::from_status(Status::new(code, "x"));
        assert_eq!(rejection_of(Code::Unavailable), Rejection::Unavailable("x".into()));
        assert_eq!(rejection_of(Code::DeadlineExceeded), Rejection::Unavailable("x".into()));
        assert_eq!(rejection_of(Code::Cancelled), Rejection::Unavailable("x".into()));
        assert_matches!(rejection_of(Code::Unimplemented), Rejection::Protocol(_));
        let garbage = Status::with_details(Code::Unavailable, "x", vec![0xff; 9].into());
        assert_eq!(Rejection::from_status(garbage), Rejection::Unavailable("x".into()));
    }

    #[test]
    fn long_strings_are_truncated_to_fit_headers() {
        let status = Status::from(Rejection::Corruption("ü".repeat(100_000)));
        assert!(status.details().len() < 5000 && status.message().len() < 600);
        assert_matches!(Rejection::from_status(status), Rejection::Corruption(text) if text.ends_with("ü..."));
    }
}
