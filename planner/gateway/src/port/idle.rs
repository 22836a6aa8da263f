//! Evicts an idle connection for a new one. Agents keep theirs open for ever, and connect again when it is closed.

use std::sync::{Arc, Weak};

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// The open connections of a port.
#[derive(Default)]
pub struct PortConnections(Vec<Weak<ConnectionUsage>>);

/// The requests of one connection.
pub struct ConnectionUsage {
    /// The signal to take no further requests, and to close after the running ones.
    pub closing: CancellationToken,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    running_count: usize,
    /// The time of the last answer; `None` before the first.
    answered: Option<Instant>,
}

/// A request that is not answered yet.
pub struct InFlightRequest(Arc<ConnectionUsage>);

impl PortConnections {
    pub fn add(&mut self, closing: CancellationToken) -> Arc<ConnectionUsage> {
        if self.0.len() == self.0.capacity() {
            self.0.retain(|usage| usage.strong_count() > 0);
        }
        let usage = Arc::new(ConnectionUsage { closing, state: Mutex::default() });
        self.0.push(Arc::downgrade(&usage));
        usage
    }

    /// Closes the connection that has been idle longest. One that has yet to send its first request is spared.
    pub fn close_longest_idle(&self) {
        let open = self.0.iter().filter_map(Weak::upgrade).filter(|usage| !usage.closing.is_cancelled());
        let idle = open.filter_map(|usage| Some((usage.idle_since()?, usage)));
        if let Some((_, usage)) = idle.min_by_key(|(since, _)| *since) {
            usage.closing.cancel();
        }
    }
}

impl ConnectionUsage {
    pub fn start_request(self: &Arc<Self>) -> InFlightRequest {
        self.state().running_count += 1;
        InFlightRequest(Arc::clone(self))
    }

    fn idle_since(&self) -> Option<Instant> {
        let state = self.state();
        state.answered.filter(|_| state.running_count == 0)
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }
}

impl Drop for InFlightRequest {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.running_count -= 1;
        state.answered = Some(Instant::now());
    }
}
