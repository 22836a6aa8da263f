//! Statistics of the gateway since its start, for `/metrics` and status pages. They are never reset.

use std::sync::atomic::{AtomicU64, Ordering};

/// A number that many connections change concurrently.
#[derive(Debug, Default)]
pub struct Counter(AtomicU64);

impl Counter {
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
pub struct Counters {
    /// Number of clients that are connected and have finished their start-up.
    pub connections_open: Counter,
    /// Number of clients that have finished their start-up.
    pub connections: Counter,
    /// Number of clients that were refused at start-up, for any reason.
    pub connections_refused: Counter,
    /// Number of started statements.
    pub statements: Counter,
    /// Number of rows sent to clients, including COPY TO STDOUT.
    pub rows_sent: Counter,
    /// Number of rows written by COPY FROM STDIN.
    pub rows_copied: Counter,
    /// Number of errors sent to clients.
    pub errors: Counter,
    /// Number of cancel requests that met a running statement.
    pub cancels: Counter,
    pub bytes_received: Counter,
    pub bytes_sent: Counter,
}
