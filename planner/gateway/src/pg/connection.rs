//! The main loop of a connection: reads a request and answers it, until the client or the node ends the connection.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::notifications::SessionNotifications;
use meridian_planner_base::statement_text::RecordedText;
use meridian_planner_base::usage::UsageRecorder;
use meridian_planner_session::{Session, TransactionStatus};
use meridian_planner_syntax::positions::locate;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::budget::MessageReservation;
use super::cancel::{RegisteredConnection, StatementGuard};
use super::failure::{ConnectionEnd, RequestFailure, shutting_down};
use super::frontend::{FrontendMessage, MessageFrame};
use super::idle::IdleLimit;
use super::keepalive::SocketKeepalive;
use super::portal::{Portal, SavedStatement};
use super::startup::{AdmittedClient, admit};
use super::wire::ClientSocket;
use super::{FrontEndState, backend, idle, notifications};
use crate::recording;

/// Time for a terminated session to end by itself. It cannot while its client does not read.
const TERMINATION_GRACE: Duration = Duration::from_secs(5);
/// Longest time for which a rollback delays a session's last error. A stopping node drops the connection soon after.
const ROLLBACK_WAIT: Duration = Duration::from_millis(250);

pub struct PgConnection<'a> {
    pub(super) front_end: &'a Arc<FrontEndState>,
    pub(super) wire: &'a mut ClientSocket,
    pub(super) session: Session,
    pub(super) registered: RegisteredConnection,
    pub(super) recorder: UsageRecorder,
    /// The unnamed prepared statement. Named ones are stored in the session, where SQL's EXECUTE finds them, too.
    pub(super) unnamed: Option<SavedStatement>,
    /// Declared parameter types and texts of named statements.
    pub(super) declared: HashMap<String, (Vec<u32>, RecordedText)>,
    /// Names of prepared statements with an empty text, which the session does not store.
    pub(super) empty: HashSet<String>,
    pub(super) portals: HashMap<String, Portal>,
    /// Memory taken by prepared statements with long texts, by name: for the text, and for its tree.
    pub(super) statement_memory: HashMap<String, (MessageReservation, Option<MemoryReservation>)>,
    /// Whether messages are skipped until the next Sync, after an error in the extended protocol.
    pub(super) skip_until_sync: bool,
    /// Whether pipelined statements have opened an implicit transaction, which Sync ends.
    pub(super) implicit: bool,
    /// Most executions in the next batch of a pipeline.
    pub(super) batch_max: usize,
    /// Time limit for the next request. Only set while the client is idle.
    idle: Option<IdleLimit>,
    /// Keepalive settings of the socket; `None` if it has none.
    keepalive: Option<SocketKeepalive>,
    notifications: Arc<SessionNotifications>,
    /// Whether no statement has begun since a ReadyForQuery outside of a transaction.
    takes_notifications: bool,
}

/// Serves a client until the connection ends. The error contains the last message for the client, if any.
pub async fn serve(
    front_end: &Arc<FrontEndState>,
    wire: &mut ClientSocket,
    peer: SocketAddr,
) -> Result<(), ConnectionEnd> {
    let admitted = admit(front_end, wire, peer).await;
    let Some(AdmittedClient { session, registered }) =
        admitted.inspect_err(|_| front_end.counters.connections_refused.add(1))?
    else {
        return Ok(());
    };
    let _open = OpenConnectionGuard::count(front_end);
    let keepalive = SocketKeepalive::begin(wire.socket());
    let keepalive = keepalive.inspect_err(|error| debug!(%peer, %error, "could not enable keepalive")).ok();
    let recorder = recording::recorder(&front_end.context, &session);
    recorder.note_login();
    let mut connection = PgConnection {
        recorder,
        notifications: session.receive_notifications(),
        takes_notifications: false,
        front_end,
        wire,
        session,
        registered,
        unnamed: None,
        declared: HashMap::new(),
        empty: HashSet::new(),
        portals: HashMap::new(),
        statement_memory: HashMap::new(),
        skip_until_sync: false,
        implicit: false,
        batch_max: usize::MAX,
        idle: None,
        keepalive,
    };
    connection.wire.set_encoding(connection.session.client_encoding());
    let terminated = connection.registered.slot.terminated.clone();
    let ended = tokio::select! {
        ended = connection.run() => ended,
        () = async { terminated.cancelled().await; tokio::time::sleep(TERMINATION_GRACE).await } => ConnectionEnd::Closed,
    };
    let PgConnection { session, portals, .. } = connection;
    // The streams of portals belong to the transaction that closing the session aborts.
    drop(portals);
    let mut closing = session.close();
    let ConnectionEnd::Fatal(error) = &ended else {
        closing.await;
        return Err(ended);
    };
    if tokio::time::timeout(ROLLBACK_WAIT, &mut closing).await.is_ok() {
        return Err(ended);
    }
    tokio::join!(closing, super::report_fatal(front_end, wire, peer, error));
    Err(ConnectionEnd::Closed)
}

/// Counts an open connection until it is dropped, also after a panic.
struct OpenConnectionGuard<'a>(&'a FrontEndState);

impl<'a> OpenConnectionGuard<'a> {
    fn count(front_end: &'a FrontEndState) -> Self {
        front_end.counters.connections.add(1);
        front_end.counters.connections_open.add(1);
        Self(front_end)
    }
}

impl Drop for OpenConnectionGuard<'_> {
    fn drop(&mut self) {
        self.0.counters.connections_open.subtract(1);
    }
}

impl PgConnection<'_> {
    async fn run(&mut self) -> ConnectionEnd {
        self.ready();
        loop {
            let idle = self.idle.take();
            let is_open = self.implicit || self.session.transaction_status() != TransactionStatus::Idle;
            let closing = if is_open { &self.front_end.overdue } else { &self.front_end.closing };
            // Until its Sync is answered, drivers would take an error for that of a statement that has committed.
            let owes_sync = !is_open && self.wire.next_is_sync();
            let frame = tokio::select! {
                // Requests that have already arrived are answered first, even during a shutdown.
                biased;
                () = self.registered.slot.terminated.cancelled(), if !owes_sync => {
                    return ConnectionEnd::Fatal(shutting_down());
                }
                error = self.notifications.disconnected() => {
                    warn!(user = self.session.user(), reason = error.detail, "disconnecting a listener");
                    return ConnectionEnd::Fatal(error);
                }
                frame = notifications::next_frame(self.wire, &self.notifications, self.takes_notifications) => frame,
                () = closing.cancelled() => return ConnectionEnd::Fatal(shutting_down()),
                error = idle::passed(idle) => return ConnectionEnd::Fatal(error),
            };
            let front_end = self.front_end;
            let served = match frame {
                Ok(frame) => front_end.relay.run(pin!(self.serve_frame(frame))).await,
                Err(ended) => return ended,
            };
            match served {
                Ok(()) => {}
                Err(ended) => return ended,
            }
        }
    }

    async fn serve_frame(&mut self, frame: MessageFrame) -> Result<(), ConnectionEnd> {
        // Skipped messages are not parsed, as in PostgreSQL.
        if self.skip_until_sync && !matches!(frame.kind, b'S' | b'X') {
            return Ok(());
        }
        let is_extended = matches!(frame.kind, b'P' | b'B' | b'D' | b'E' | b'C' | b'H');
        self.takes_notifications &= matches!(frame.kind, b'H' | b'C' | b'c' | b'f');
        let served = match frame.request(self.wire.encoding()) {
            Ok(request) => self.serve_request(request, frame.reservation).await,
            Err(error) => Err(RequestFailure::Error(error)),
        };
        match served {
            Ok(()) => Ok(()),
            Err(RequestFailure::Ended(ended)) => Err(ended),
            Err(RequestFailure::Error(error)) => {
                if let Some(fatal) = self.session.fatal_after(&error) {
                    return Err(ConnectionEnd::Fatal(fatal));
                }
                Box::pin(self.fail(&error)).await;
                if is_extended {
                    self.skip_until_sync = true;
                } else {
                    self.ready();
                }
                Ok(())
            }
        }
    }

    /// `held` is the memory that the request's message has taken from the budget.
    /// Large futures are boxed, or every message would copy the largest one.
    async fn serve_request(
        &mut self,
        request: FrontendMessage,
        held: MessageReservation,
    ) -> Result<(), RequestFailure> {
        match request {
            FrontendMessage::Query(sql) => Box::pin(self.query(&sql)).await.map_err(|failure| located(failure, &sql)),
            FrontendMessage::Parse { name, sql, oids } => {
                Box::pin(self.parse(name, &sql, oids, held)).await.map_err(|failure| located(failure, &sql))
            }
            FrontendMessage::Bind(bind) => match self.batch_from(&bind) {
                Some(batch) if Box::pin(self.execute_batch(&batch)).await? => Ok(()),
                _ if self.insert_bound(&bind).await? => Ok(()),
                _ => self.bind(bind, held),
            },
            FrontendMessage::Describe(target) => self.describe(&target),
            FrontendMessage::Close(target) => self.close_target(&target),
            FrontendMessage::Execute { portal, rows_max } => Box::pin(self.execute(&portal, rows_max)).await,
            FrontendMessage::Flush => Ok(self.wire.flush().await?),
            FrontendMessage::Sync => self.sync().await,
            FrontendMessage::Terminate => Err(RequestFailure::Ended(ConnectionEnd::Closed)),
            FrontendMessage::FunctionCall => {
                Err(SqlError::unsupported("function call messages are not supported").with_hint("Use SELECT.").into())
            }
            FrontendMessage::CopyTail => Ok(()),
        }
    }

    /// Sends an error, and lets the session undo the failed request.
    pub(super) async fn fail(&mut self, error: &SqlError) {
        self.front_end.counters.note_error(error);
        self.session.on_error().await;
        self.recorder.fail(error, self.session.is_in_transaction());
        // The error has ended the statements or transactions of all portals.
        self.portals.clear();
        self.implicit = false;
        self.send_notices();
        backend::error(self.wire.output(), backend::ErrorSeverity::Error, error);
    }

    /// Ends a request: sends notices and changed parameters, and tells the client that it may send the next request.
    pub(super) fn ready(&mut self) {
        self.send_notices();
        self.session.become_idle();
        for (name, value) in self.session.take_changed_parameters() {
            if name == "client_encoding" {
                self.wire.set_encoding(self.session.client_encoding());
            }
            backend::parameter_status(self.wire.output(), &name, &value);
        }
        self.release_dropped();
        self.recorder.count_implicit_commit(self.session.is_in_transaction());
        let status = self.session.transaction_status();
        if status == TransactionStatus::Idle {
            // Portals end with their transaction.
            self.portals.clear();
            notifications::append(self.wire, &self.notifications);
        }
        self.takes_notifications = status == TransactionStatus::Idle;
        backend::ready_for_query(self.wire.output(), status);
        self.idle = IdleLimit::from_now(&self.session);
        if let Some(keepalive) = &mut self.keepalive
            && let Err(error) = keepalive.follow(&self.session, self.wire.socket())
        {
            debug!(%error, "could not apply the session's keepalive settings");
        }
    }

    /// Returns the memory of prepared statements that no longer exist.
    fn release_dropped(&mut self) {
        let Self { statement_memory, session, unnamed, .. } = self;
        statement_memory
            .retain(|name, _| if name.is_empty() { unnamed.is_some() } else { session.find_prepared(name).is_ok() });
    }

    pub(super) fn send_notices(&mut self) {
        for notice in self.session.take_notices() {
            backend::notice(self.wire.output(), &notice);
        }
    }

    /// `token` belongs to the statement.
    pub(super) fn start(&self, token: CancellationToken) -> StatementGuard {
        StatementGuard::start(
            &self.registered.slot,
            token,
            self.session.statement_timeout(),
            self.session.memory_pool(),
        )
    }
}

fn located(failure: RequestFailure, sql: &str) -> RequestFailure {
    match failure {
        RequestFailure::Error(error) => RequestFailure::Error(locate(error, sql)),
        ended @ RequestFailure::Ended(_) => ended,
    }
}
