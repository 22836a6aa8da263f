//! Conversions between the messages on the wire and our own types. Every value converts to a message. In the other
//! direction, a missing or invalid field gives a [`ConvertError`], so that values inside a node are always valid.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation, clippy::cast_sign_loss))]

mod chosen_slots;
mod database;
mod catalog;
mod role;
mod row_security;
mod command;
mod constraint;
mod continuous;
mod job;
mod object;
mod placement;
mod rejection;
mod series;
mod transfer;
mod pending_ddl;

use std::str::FromStr;
use std::sync::Arc;

use crate::collation::Collation;
use crate::ids::{ClusterId, ProducerId, Sequence, TransactionId};
use crate::rejection::Rejection;
use crate::wire;

/// An invalid message: a bug of the sender, or another version.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct ConvertError(pub String);

impl From<ConvertError> for Rejection {
    fn from(error: ConvertError) -> Self {
        Self::Protocol(error.0)
    }
}

impl From<ConvertError> for tonic::Status {
    fn from(error: ConvertError) -> Self {
        Rejection::from(error).into()
    }
}

fn error<T>(what: impl Into<String>) -> Result<T, ConvertError> {
    Err(ConvertError(what.into()))
}

/// The value of a field that must be set.
fn required<T>(value: Option<T>, what: &str) -> Result<T, ConvertError> {
    value.ok_or_else(|| ConvertError(format!("message without {what}")))
}

fn collation_of(stored: &str) -> Result<Arc<Collation>, ConvertError> {
    Collation::parse_stored(stored).map_or_else(|| error(format!("unknown collation {stored:.64?}")), Ok)
}

/// Converts a number to a smaller type.
fn narrow<T: TryFrom<u32>>(value: u32, what: &str) -> Result<T, ConvertError> {
    T::try_from(value).map_err(|_| ConvertError(format!("{what} {value} is out of range")))
}

fn convert_all<S, T: TryFrom<S, Error = ConvertError>>(values: Vec<S>) -> Result<Vec<T>, ConvertError> {
    values.into_iter().map(T::try_from).collect()
}

fn into_all<S: Into<T>, T>(values: Vec<S>) -> Vec<T> {
    values.into_iter().map(Into::into).collect()
}

impl From<TransactionId> for wire::Transaction {
    fn from(id: TransactionId) -> Self {
        Self { producer: id.producer.0, sequence: id.sequence.0 }
    }
}

impl TryFrom<wire::Transaction> for TransactionId {
    type Error = ConvertError;

    fn try_from(wire: wire::Transaction) -> Result<Self, ConvertError> {
        if wire.producer == 0 || wire.sequence == 0 {
            return error("transaction without producer or sequence");
        }
        Ok(Self { producer: ProducerId(wire.producer), sequence: Sequence(wire.sequence) })
    }
}

impl FromStr for ClusterId {
    type Err = ConvertError;

    /// Reads what `Display` prints: 32 hexadecimal digits.
    fn from_str(text: &str) -> Result<Self, ConvertError> {
        let valid = text.len() == 32 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match u128::from_str_radix(text, 16) {
            Ok(id) if valid => Ok(Self(id)),
            _ => error(format!("not a cluster id: {text:.64?}")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cluster_ids_survive_the_round_trip() {
        let id = ClusterId(0x0123_4567_89ab_cdef);
        assert_eq!(id.to_string().parse(), Ok(id));
        for bad in ["", "0", "+1234567890123456789012345678901", "g0000000000000000000000000000000"] {
            assert!(bad.parse::<ClusterId>().is_err(), "{bad}");
        }
    }

    #[test]
    fn transactions_survive_the_round_trip() {
        let id = TransactionId { producer: ProducerId(3), sequence: Sequence(9) };
        assert_eq!(TransactionId::try_from(wire::Transaction::from(id)), Ok(id));
        assert!(TransactionId::try_from(wire::Transaction::default()).is_err());
    }
}
