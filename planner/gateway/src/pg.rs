//! The PostgreSQL front end: protocol 3.0 and 3.2 on TCP.
//!
//! Layouts of outgoing messages are pgwire's. The connection loop is our own, because cancellation, COPY, pipelining
//! and the recovery after errors all need both the socket and the session. Each connection has its own task, so a
//! client that violates the protocol ends only its own connection.
//!
//! Its parts: memory for messages ([`budget`]), incoming messages ([`frontend`]), outgoing messages
//! ([`backend`]), the buffered socket ([`wire`]), cancellation of statements ([`cancel`]), start-up, values and rows,
//! COPY, and the connection loop ([`connection`]) with simple and extended queries. Until the gateway has started, the
//! [`waiting_room`] answers clients.

mod access_rules;
mod budget;
mod failure;
mod frontend;
mod backend;
mod string_layout;
mod recode;
mod tls;
mod wire;
mod sasl;
mod throttle;
mod admission;
mod cancel;
mod wake_relay;
mod rows;
mod portal;
mod idle;
mod notifications;
mod keepalive;
mod startup;
mod connection;
mod copy_in;
mod copy_out;
mod parameters;
mod extended;
mod peer;
mod pipeline;
mod simple;
mod waiting_room;

use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_session::context::GatewayContext;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, info, warn};

pub use self::access_rules::DefaultRules;
pub(super) use self::admission::SessionPermit;
pub use self::admission::{AdmissionOptions, LoginChecks};
use self::budget::MessageBudget;
pub(super) use self::budget::{MessageReservation, SHARE_BYTES, STALL_MAX};
pub(super) use self::cancel::StatementGuard;
use self::cancel::{CancelCause, ConnectionRegistry};
pub(super) use self::copy_in::store_blocks;
pub(super) use self::failure::{ConnectionEnd, RequestFailure};
pub(super) use self::peer::{CallLogin, ClientPeer, RequestedDatabase};
pub(super) use self::tls::HANDSHAKE;
pub use self::waiting_room::WaitingRoom;
use self::wake_relay::WakeRelay;
use self::wire::ClientSocket;
use super::counters::GatewayCounters;

/// Pause after a failed accept. The usual cause is a lack of file descriptors, which an immediate retry would not cure.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Time for statements to react to their cancellation after the drain time.
const CANCEL_GRACE: Duration = Duration::from_secs(1);
/// Time for a client to read its last error before the socket is closed.
const CLOSE_GRACE: Duration = Duration::from_millis(500);

/// State that all connections share, also those of gRPC and HTTP.
pub struct FrontEndState {
    pub(super) context: Arc<GatewayContext>,
    pub(super) counters: Arc<GatewayCounters>,
    pub(super) registry: ConnectionRegistry,
    pub(super) connections_max: usize,
    pub(super) admission: LoginChecks,
    pub(super) budget: Arc<MessageBudget>,
    pub(super) closing: CancellationToken,
    /// Canceled when the drain time is over. Until then open transactions go on.
    overdue: CancellationToken,
    relay: WakeRelay,
}

impl FrontEndState {
    /// Must be called within a tokio runtime.
    pub fn new(
        context: Arc<GatewayContext>,
        counters: Arc<GatewayCounters>,
        connections_max: usize,
        message_bytes_max: usize,
        admission: LoginChecks,
        closing: CancellationToken,
    ) -> Self {
        let registry = ConnectionRegistry::new(context.node);
        let budget = Arc::new(MessageBudget::new(message_bytes_max));
        Self {
            context,
            counters,
            registry,
            connections_max,
            admission,
            budget,
            closing,
            overdue: CancellationToken::new(),
            relay: WakeRelay::start(),
        }
    }
}

/// Accepts clients until the front end closes. Then waits up to `drain` for their connections to end.
pub async fn accept(front_end: Arc<FrontEndState>, listener: TcpListener, drain: Duration) {
    let mut tasks = JoinSet::new();
    loop {
        tokio::select! {
            () = front_end.closing.cancelled() => break,
            accepted = listener.accept() => match accepted {
                Ok((stream, peer)) => {
                    // Cancel requests and clients in their start-up need tasks beyond the sessions. Above twice the
                    // limit, clients are rejected without reading anything.
                    let crowded = tasks.len() >= front_end.connections_max.saturating_mul(2);
                    tasks.spawn(serve(Arc::clone(&front_end), stream, peer, crowded));
                }
                Err(error) => {
                    warn!(error = %error, "could not accept a client");
                    sleep(ACCEPT_PAUSE).await;
                }
            },
            Some(ended) = tasks.join_next(), if !tasks.is_empty() => log_join(ended),
        }
    }
    drop(listener);
    finish(&front_end, tasks, drain).await;
}

pub(super) async fn finish(front_end: &FrontEndState, mut tasks: JoinSet<()>, drain: Duration) {
    if !wait_for_all(&mut tasks, Instant::now() + drain).await {
        info!(connections = tasks.len(), "drain timed out; canceling running statements");
        front_end.overdue.cancel();
        front_end.registry.cancel_all(CancelCause::Shutdown);
        wait_for_all(&mut tasks, Instant::now() + CANCEL_GRACE).await;
    }
    tasks.shutdown().await;
}

/// Waits for all tasks. Returns whether they ended before `deadline`.
async fn wait_for_all(tasks: &mut JoinSet<()>, deadline: Instant) -> bool {
    loop {
        match timeout_at(deadline, tasks.join_next()).await {
            Ok(Some(ended)) => log_join(ended),
            Ok(None) => return true,
            Err(_) => return false,
        }
    }
}

fn log_join(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        error!(error = %error, "a connection's task panicked");
    }
}

/// Serves one client for the whole life of its connection.
async fn serve(front_end: Arc<FrontEndState>, stream: TcpStream, peer: SocketAddr, crowded: bool) {
    if let Err(error) = stream.set_nodelay(true) {
        debug!(%peer, error = %error, "could not set TCP_NODELAY");
    }
    let mut wire = ClientSocket::new(stream, Arc::clone(&front_end.counters), Arc::clone(&front_end.budget));
    let served = AssertUnwindSafe(async {
        if crowded {
            Err(ConnectionEnd::Fatal(startup::too_many()))
        } else {
            connection::serve(&front_end, &mut wire, peer).await
        }
    });
    let ended = match served.catch_unwind().await {
        // OpenSSL takes an end without `close_notify` for an error, and libpq awaits the end of a cancel request.
        Ok(Ok(())) if wire.tls().is_some() => {
            let _ = timeout_at(Instant::now() + CLOSE_GRACE, wire.finish()).await;
            return;
        }
        Ok(Ok(())) => return,
        Ok(Err(ended)) => ended,
        Err(_) => {
            error!(%peer, "connection panicked and was closed");
            ConnectionEnd::Fatal(SqlError::new(INTERNAL_ERROR, "internal error: the connection's task panicked"))
        }
    };
    if let ConnectionEnd::Fatal(error) = ended {
        report_fatal(&front_end, &mut wire, peer, &error).await;
    }
}

async fn report_fatal(front_end: &FrontEndState, wire: &mut ClientSocket, peer: SocketAddr, error: &SqlError) {
    debug!(%peer, error = %error, "connection rejected or ended");
    front_end.counters.note_error(error);
    close_with_error(wire, error).await;
}

/// Sends the last error, and gives the client time to read it. If the socket were closed at once while it has unread
/// input, the connection would be reset, and the message lost.
async fn close_with_error(wire: &mut ClientSocket, error: &SqlError) {
    backend::error(wire.output(), backend::ErrorSeverity::Fatal, error);
    let deadline = Instant::now() + CLOSE_GRACE;
    if let Ok(Ok(())) = timeout_at(deadline, wire.flush()).await {
        let _ = timeout_at(deadline, wire.finish()).await;
    }
}
