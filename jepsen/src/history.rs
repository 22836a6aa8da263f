//! The requests of all clients and their answers, in the order of events.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

/// Number of an append. Each of its rows contains it.
pub type OpId = i64;

/// The result of an append, as its client knows it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Told {
    Acknowledged,
    /// An SQLSTATE that guarantees that nothing was applied.
    Refused(String),
    /// 08007, or a broken connection.
    Unknown(String),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    Invoked {
        op: OpId,
        rows: i64,
    },
    Ended {
        op: OpId,
        told: Told,
    },
    /// A read was sent; `read` numbers it.
    ReadInvoked {
        read: usize,
    },
    /// The number of rows for each append, from one snapshot.
    ReadEnded {
        read: usize,
        rows: BTreeMap<OpId, i64>,
    },
}

/// The events of all clients in one order. An event that is recorded before another one also happened before it.
#[derive(Debug, Default)]
pub struct History(Mutex<Vec<Event>>);

impl History {
    pub fn record(&self, event: Event) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(event);
    }

    #[must_use]
    pub fn events(&self) -> Vec<Event> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Classifies a failure by its SQLSTATE: 40001, 53xxx and 57P0x guarantee that nothing was applied (R25).
#[must_use]
pub fn told_of(sqlstate: Option<&str>, message: &str) -> Told {
    match sqlstate {
        Some(code) if code == "40001" || code.starts_with("53") || code.starts_with("57P0") => {
            Told::Refused(code.to_owned())
        }
        Some(code) => Told::Unknown(code.to_owned()),
        None => Told::Unknown(message.to_owned()),
    }
}
