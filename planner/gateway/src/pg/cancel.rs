//! Cancellation of statements: by a cancel request, by `statement_timeout`, because the client has disconnected, or
//! because the node shuts down or runs out of memory.
//!
//! A cancel request arrives on a connection of its own. It identifies the other connection by process number and
//! secret:
//!
//! ```text
//! pid   0 | node, 11 bits | connection, 20 bits       node: the access node's id modulo 2048
//! ```

use std::collections::HashMap;
use std::future::{self, Future};
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::time::Duration;

use datafusion::execution::memory_pool::{MemoryPool, MemoryReservation};
use meridian_planner_base::activity::ConnectionLink;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::peers::{CONNECTION_BITS, pid_bits};
use meridian_planner_base::supervision::StatementSupervision;
use meridian_proto::sqlstate::{QUERY_CANCELED, TRANSACTION_RESOLUTION_UNKNOWN};
use meridian_proto::{NodeId, wire};
use parking_lot::Mutex;
use rand::Rng;
use subtle::ConstantTimeEq;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use super::failure::{ConnectionEnd, RequestFailure, shutting_down};
use super::wire::ClientSocket;

const CONNECTION_MASK: u32 = (1 << CONNECTION_BITS) - 1;
/// Code that identifies a cancel request. It follows the length.
pub const CANCEL_REQUEST: u32 = 80_877_102;

/// The reason why a statement was cancelled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CancelCause {
    Request,
    Timeout,
    Disconnect,
    Shutdown,
}

/// All connections of this gateway, by the low bits of their process numbers.
pub struct ConnectionRegistry {
    node: NodeId,
    connections: Arc<Mutex<Connections>>,
}

#[derive(Default)]
struct Connections {
    last: u32,
    by_number: HashMap<u32, Arc<StatementSlot>>,
}

/// A connection's entry in the [`ConnectionRegistry`]. Dropping this removes it.
pub struct RegisteredConnection {
    pub pid: i32,
    pub secret: Vec<u8>,
    pub slot: Arc<StatementSlot>,
    number: u32,
    connections: Arc<Mutex<Connections>>,
}

impl ConnectionRegistry {
    pub fn new(node: NodeId) -> Self {
        Self { node, connections: Arc::default() }
    }

    pub fn register(&self, secret_bytes: usize) -> RegisteredConnection {
        let mut secret = vec![0; secret_bytes];
        rand::rng().fill_bytes(&mut secret);
        let slot = Arc::new(StatementSlot::default());
        let mut connections = self.connections.lock();
        let number = connections.free_number();
        connections.by_number.insert(number, Arc::clone(&slot));
        let pid = ((pid_bits(self.node) << CONNECTION_BITS) | number).cast_signed();
        RegisteredConnection { pid, secret, slot, number, connections: Arc::clone(&self.connections) }
    }

    pub fn cancel_all(&self, cause: CancelCause) {
        let slots: Vec<_> = self.connections.lock().by_number.values().cloned().collect();
        for slot in slots {
            slot.cancel(cause);
        }
    }
}

/// The means to signal a connection.
#[derive(Debug)]
struct CancelTarget {
    secret: Vec<u8>,
    slot: Arc<StatementSlot>,
    encryption: Option<wire::SessionEncryption>,
}

impl RegisteredConnection {
    pub(crate) fn link(&self, encryption: Option<wire::SessionEncryption>) -> Box<dyn ConnectionLink> {
        Box::new(CancelTarget { secret: self.secret.clone(), slot: Arc::clone(&self.slot), encryption })
    }
}

impl ConnectionLink for CancelTarget {
    fn signal(&self, request: &wire::SignalSessionRequest) -> bool {
        if request.secret.as_ref().is_some_and(|secret| secret.ct_ne(&self.secret).into()) {
            return false;
        }
        if request.terminates {
            self.slot.terminated.cancel();
        }
        self.slot.cancel(if request.terminates { CancelCause::Shutdown } else { CancelCause::Request });
        true
    }

    fn encryption(&self) -> Option<wire::SessionEncryption> {
        self.encryption.clone()
    }
}

impl Connections {
    fn free_number(&mut self) -> u32 {
        loop {
            self.last = (self.last + 1) & CONNECTION_MASK;
            // 0 is never used, since some clients take a pid of 0 for "no connection".
            if self.last != 0 && !self.by_number.contains_key(&self.last) {
                return self.last;
            }
        }
    }
}

impl Drop for RegisteredConnection {
    fn drop(&mut self) {
        self.connections.lock().by_number.remove(&self.number);
    }
}

/// The running statement of a connection, if any.
#[derive(Debug, Default)]
pub struct StatementSlot {
    running: Mutex<Option<CancelSwitch>>,
    /// Cancelled by `pg_terminate_backend`.
    pub terminated: CancellationToken,
}

/// Cancels a statement, and remembers the reason.
#[derive(Clone, Debug)]
struct CancelSwitch {
    token: CancellationToken,
    cause: Arc<Mutex<Option<CancelCause>>>,
}

impl StatementSlot {
    fn cancel(&self, cause: CancelCause) {
        if let Some(stop) = self.running.lock().as_ref() {
            stop.trigger(cause);
        }
    }
}

impl CancelSwitch {
    /// Cancels the statement. Only the first reason is kept, so a timeout after a cancel request changes nothing.
    fn trigger(&self, cause: CancelCause) {
        self.cause.lock().get_or_insert(cause);
        self.token.cancel();
    }
}

/// A running statement. Dropping this frees the connection's slot.
pub struct StatementGuard {
    slot: Arc<StatementSlot>,
    stop: CancelSwitch,
    deadline: Option<Instant>,
    supervision: StatementSupervision,
}

impl StatementGuard {
    /// `token` belongs to the statement. A portal keeps it between two Executes.
    pub fn start(
        slot: &Arc<StatementSlot>,
        token: CancellationToken,
        timeout: Option<Duration>,
        pool: Arc<dyn MemoryPool>,
    ) -> Self {
        let supervision = StatementSupervision::begin(token.clone(), timeout, pool);
        let stop = CancelSwitch { token, cause: Arc::default() };
        *slot.running.lock() = Some(stop.clone());
        if slot.terminated.is_cancelled() {
            stop.trigger(CancelCause::Shutdown);
        }
        Self { slot: Arc::clone(slot), stop, deadline: timeout.map(|timeout| Instant::now() + timeout), supervision }
    }

    pub fn token(&self) -> CancellationToken {
        self.stop.token.clone()
    }

    /// Parses the statement's text. The reservation counts its trees.
    pub fn parse<T>(
        &self,
        parse: impl FnOnce() -> Result<T, SqlError>,
    ) -> Result<(T, Option<MemoryReservation>), RequestFailure> {
        self.supervision.parse(parse).map_err(|error| self.explain(error))
    }

    /// Awaits `work` as a part of the statement: its memory is charged, and its planning can be stopped.
    pub fn supervise<F: Future>(&self, work: Pin<&mut F>) -> impl Future<Output = F::Output> {
        self.supervision.run(work)
    }

    /// Awaits `work`. Cancels the statement if the client disconnects or the timeout expires, and then waits until
    /// `work` reacts. [`Self::explain`] translates its error afterwards.
    pub async fn watch<T>(&self, wire: &mut ClientSocket, work: impl Future<Output = T>) -> T {
        let work = pin!(work);
        let mut work = pin!(self.supervise(work));
        // Unconstrained, because `work` is polled first and may use up the task's cooperative budget. The timer would
        // then never fire, and a client that leaves would go unnoticed.
        let mut timeout = pin!(tokio::task::unconstrained(self.timeout()));
        loop {
            let stopped = self.stop.token.is_cancelled();
            tokio::select! {
                biased;
                done = &mut work => return done,
                () = &mut timeout, if !stopped => { self.stop.trigger(CancelCause::Timeout); }
                () = tokio::task::unconstrained(wire.watch()), if !wire.is_closed() => {
                    self.stop.trigger(CancelCause::Disconnect);
                }
            }
        }
    }

    /// Like [`Self::watch`], for work that does not react to cancellation but can be dropped.
    pub async fn guard<T>(
        &self,
        wire: &mut ClientSocket,
        work: impl Future<Output = Result<T, SqlError>>,
    ) -> Result<T, RequestFailure> {
        // Checked here as well: if the stream always has a batch ready, the timer is never polled.
        if self.deadline.is_some_and(|deadline| Instant::now() >= deadline) {
            self.stop.trigger(CancelCause::Timeout);
        }
        let token = self.token();
        let droppable = async {
            tokio::select! {
                biased;
                () = token.cancelled() => Err(canceled("user request")),
                done = work => done,
            }
        };
        self.watch(wire, droppable).await.map_err(|error| self.explain(error))
    }

    /// Returns when the statement must stop. For work that reads the socket itself.
    pub async fn stopped(&self) {
        tokio::select! {
            () = self.stop.token.cancelled() => {}
            () = self.timeout() => { self.stop.trigger(CancelCause::Timeout); }
        }
    }

    /// Replaces the error of a cancelled statement by the reason for the cancellation. The error for an unknown outcome
    /// is kept, since the client must not assume that the statement did nothing.
    pub fn explain(&self, error: SqlError) -> RequestFailure {
        if error.sqlstate == TRANSACTION_RESOLUTION_UNKNOWN {
            return RequestFailure::Error(error);
        }
        if let Some(error) = self.supervision.failure() {
            return RequestFailure::Error(error);
        }
        match *self.stop.cause.lock() {
            None => RequestFailure::Error(error),
            Some(CancelCause::Request) => RequestFailure::Error(canceled("user request")),
            Some(CancelCause::Timeout) => RequestFailure::Error(canceled("statement timeout")),
            Some(CancelCause::Disconnect) => RequestFailure::Ended(ConnectionEnd::Closed),
            Some(CancelCause::Shutdown) => RequestFailure::Ended(ConnectionEnd::Fatal(shutting_down())),
        }
    }

    async fn timeout(&self) {
        match self.deadline {
            Some(deadline) => sleep_until(deadline).await,
            None => future::pending().await,
        }
    }
}

impl Drop for StatementGuard {
    fn drop(&mut self) {
        *self.slot.running.lock() = None;
    }
}

fn canceled(by: &str) -> SqlError {
    SqlError::new(QUERY_CANCELED, format!("canceling statement due to {by}"))
}

#[cfg(test)]
mod tests {
    use datafusion::execution::memory_pool::UnboundedMemoryPool;

    use super::*;

    fn start(registered: &RegisteredConnection) -> StatementGuard {
        StatementGuard::start(
            &registered.slot,
            CancellationToken::new(),
            None,
            Arc::new(UnboundedMemoryPool::default()),
        )
    }

    fn explained(running: &StatementGuard) -> String {
        explained_as(running, "XX000")
    }

    fn explained_as(running: &StatementGuard, sqlstate: &'static str) -> String {
        match running.explain(SqlError::new(sqlstate, "own")) {
            RequestFailure::Error(error) => error.message,
            RequestFailure::Ended(ConnectionEnd::Fatal(error)) => format!("FATAL {}", error.message),
            RequestFailure::Ended(ConnectionEnd::Closed) => "closed".to_owned(),
        }
    }

    #[test]
    fn the_pid_holds_the_node_and_is_positive() {
        let registry = ConnectionRegistry::new(NodeId(2047));
        let registered = registry.register(4);
        assert_eq!(registered.pid, (2047 << 20) | 1);
        assert_eq!(ConnectionRegistry::new(NodeId(2048 + 5)).register(4).pid >> 20, 5);
    }

    fn cancel(registered: &RegisteredConnection, secret: &[u8]) -> bool {
        registered
            .link(None)
            .signal(&wire::SignalSessionRequest { secret: Some(secret.to_vec()), ..Default::default() })
    }

    #[test]
    fn a_cancel_needs_the_secret_and_a_running_statement() {
        let registered = ConnectionRegistry::new(NodeId(3)).register(32);
        cancel(&registered, &registered.secret);
        let running = start(&registered);
        assert!(!cancel(&registered, &registered.secret[..4]), "short secret");
        assert_eq!(explained(&running), "own");
        assert!(cancel(&registered, &registered.secret));
        assert!(running.token().is_cancelled());
        assert_eq!(explained(&running), "canceling statement due to user request");
        assert_eq!(explained_as(&running, TRANSACTION_RESOLUTION_UNKNOWN), "own");
    }

    #[test]
    fn the_first_cause_is_reported() {
        let registry = ConnectionRegistry::new(NodeId(3));
        let registered = registry.register(4);
        let running = start(&registered);
        registry.cancel_all(CancelCause::Shutdown);
        cancel(&registered, &registered.secret);
        assert_eq!(explained(&running), "FATAL terminating connection due to administrator command");
    }

    #[test]
    fn a_connection_that_ended_leaves_the_registry() {
        let registry = ConnectionRegistry::new(NodeId(3));
        drop(registry.register(4));
        assert!(registry.connections.lock().by_number.is_empty());
        assert_eq!(registry.register(4).pid & 0xf_ffff, 2, "a number is not given again at once");
    }

    #[tokio::test]
    async fn a_statement_that_takes_too_long_is_stopped() {
        let slot = Arc::default();
        let running = StatementGuard::start(
            &slot,
            CancellationToken::new(),
            Some(Duration::from_millis(5)),
            Arc::new(UnboundedMemoryPool::default()),
        );
        running.stopped().await;
        assert_eq!(explained(&running), "canceling statement due to statement timeout");
    }
}
