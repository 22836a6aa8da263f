//! Statistics of the gateway since its start, for `/metrics` and status pages. They are never reset.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};

use meridian_planner_base::error::SqlError;
use parking_lot::Mutex;

/// Most classes of errors that are told apart. PostgreSQL has 43, but RAISE can make up others.
const CLASSES_MAX: usize = 64;

/// A number that many connections change concurrently.
#[derive(Debug, Default)]
pub struct AtomicCounter(AtomicU64);

impl AtomicCounter {
    pub fn add(&self, amount: u64) {
        self.0.fetch_add(amount, Ordering::Relaxed);
    }

    pub fn subtract(&self, amount: u64) {
        self.0.fetch_sub(amount, Ordering::Relaxed);
    }

    #[must_use]
    pub fn get(&self) -> u64 {
        self.0.load(Ordering::Relaxed)
    }
}

#[derive(Debug, Default)]
pub struct GatewayCounters {
    /// Number of clients that are connected and have finished their start-up.
    pub connections_open: AtomicCounter,
    /// Number of clients that have finished their start-up.
    pub connections: AtomicCounter,
    /// Number of clients that were rejected at start-up, for any reason.
    pub connections_refused: AtomicCounter,
    /// Number of started statements.
    pub statements: AtomicCounter,
    /// Number of rows sent to clients, including COPY TO STDOUT.
    pub rows_sent: AtomicCounter,
    /// Number of rows written by COPY FROM STDIN.
    pub rows_copied: AtomicCounter,
    /// Numbers of errors sent to clients, by the class of their SQLSTATE.
    errors: Mutex<BTreeMap<String, u64>>,
    /// Numbers of HTTP requests that were stored, that their senders discard, and that their senders repeat.
    pub ingest_accepted: AtomicCounter,
    pub ingest_rejected: AtomicCounter,
    pub ingest_failed: AtomicCounter,
    /// Number of cancel requests that met a running statement.
    pub cancels: AtomicCounter,
    pub bytes_received: AtomicCounter,
    pub bytes_sent: AtomicCounter,
}

impl GatewayCounters {
    pub fn note_error(&self, error: &SqlError) {
        let mut errors = self.errors.lock();
        let class = error.sqlstate.get(..2).filter(|class| errors.len() < CLASSES_MAX || errors.contains_key(*class));
        *errors.entry(class.unwrap_or("other").to_owned()).or_default() += 1;
    }

    #[must_use]
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.lock().clone()
    }
}
