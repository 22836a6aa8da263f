//! The main loop of a connection: reads a request and answers it, until the client or the node ends the connection.

use std::collections::{HashMap, HashSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::notifications::SessionNotifications;
use meridian_planner_base::statement_text::KeptText;
use meridian_planner_base::usage::Recorder;
use meridian_planner_session::{Session, TransactionStatus};
use meridian_planner_syntax::positions::locate;
use tokio_util::sync::CancellationToken;
use tracing::{debug, warn};

use super::budget::Held;
use super::cancel::{Registered, Running};
use super::failure::{Ended, Failure, shutting_down};
use super::frontend::{Frame, Request};
use super::idle::IdleLimit;
use super::keepalive::Keepalive;
use super::portal::{Portal, Saved};
use super::startup::{Admitted, admit};
use super::wire::Wire;
use super::{Door, backend, idle, notifications};
use crate::gateway::recording;

/// Time for a terminated session to end by itself. It cannot while its client does not read.
const TERMINATION_GRACE: Duration = Duration::from_secs(5);

pub struct Connection<'a> {
    pub(super) door: &'a Arc<Door>,
    pub(super) wire: &'a mut Wire,
    pub(super) session: Session,
    pub(super) registered: Registered,
    pub(super) recorder: Recorder,
    /// The unnamed prepared statement. Named ones are stored in the session, where SQL's EXECUTE finds them, too.
    pub(super) unnamed: Option<Saved>,
    /// Declared parameter types and texts of named statements.
    pub(super) declared: HashMap<String, (Vec<u32>, KeptText)>,
    /// Names of prepared statements with an empty text, which the session does not store.
    pub(super) empty: HashSet<String>,
    pub(super) portals: HashMap<String, Portal>,
    /// Memory taken by prepared statements with long texts, by name: for the text, and for its tree.
    pub(super) kept: HashMap<String, (Held, Option<MemoryReservation>)>,
    /// Whether messages are skipped until the next Sync, after an error in the extended protocol.
    pub(super) skip_until_sync: bool,
    /// Whether pipelined statements have opened an implicit transaction, which Sync ends.
    pub(super) implicit: bool,
    /// Most executions in the next batch of a pipeline.
    pub(super) batch_max: usize,
    /// Time limit for the next request. Only set while the client is idle.
    idle: Option<IdleLimit>,
    /// Keepalive settings of the socket; `None` if it has none.
    keepalive: Option<Keepalive>,
    notifications: Arc<SessionNotifications>,
    /// Whether no statement has begun since a ReadyForQuery outside of a transaction.
    takes_notifications: bool,
}

/// Serves a client until the connection ends. The error contains the last message for the client, if any.
pub async fn serve(door: &Arc<Door>, wire: &mut Wire, peer: SocketAddr) -> Result<(), Ended> {
    let admitted = admit(door, wire, peer).await;
    let Some(Admitted { session, registered }) = admitted.inspect_err(|_| door.counters.connections_refused.add(1))?
    else {
        return Ok(());
    };
    let _open = Open::count(door);
    let keepalive = Keepalive::begin(wire.socket());
    let keepalive = keepalive.inspect_err(|error| debug!(%peer, %error, "could not enable keepalive")).ok();
    let recorder = recording::recorder(&door.context, &session);
    recorder.note_login();
    let mut connection = Connection {
        recorder,
        notifications: session.receive_notifications(),
        takes_notifications: false,
        door,
        wire,
        session,
        registered,
        unnamed: None,
        declared: HashMap::new(),
        empty: HashSet::new(),
        portals: HashMap::new(),
        kept: HashMap::new(),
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
        () = async { terminated.cancelled().await; tokio::time::sleep(TERMINATION_GRACE).await } => Ended::Closed,
    };
    let Connection { session, portals, .. } = connection;
    // The streams of portals belong to the transaction that closing the session aborts.
    drop(portals);
    session.close().await;
    Err(ended)
}

/// Counts an open connection until it is dropped, also after a panic.
struct Open<'a>(&'a Door);

impl<'a> Open<'a> {
    fn count(door: &'a Door) -> Self {
        door.counters.connections.add(1);
        door.counters.connections_open.add(1);
        Self(door)
    }
}

impl Drop for Open<'_> {
    fn drop(&mut self) {
        self.0.counters.connections_open.subtract(1);
    }
}

impl Connection<'_> {
    async fn run(&mut self) -> Ended {
        self.ready();
        loop {
            let idle = self.idle.take();
            let is_open = self.implicit || self.session.transaction_status() != TransactionStatus::Idle;
            let closing = if is_open { &self.door.overdue } else { &self.door.closing };
            let frame = tokio::select! {
                // Requests that have already arrived are answered first, even during a shutdown.
                biased;
                () = self.registered.slot.terminated.cancelled() => return Ended::Fatal(shutting_down()),
                error = self.notifications.disconnected() => {
                    warn!(user = self.session.user(), reason = error.detail, "disconnecting a listener");
                    return Ended::Fatal(error);
                }
                frame = notifications::next_frame(self.wire, &self.notifications, self.takes_notifications) => frame,
                () = closing.cancelled() => return Ended::Fatal(shutting_down()),
                error = idle::passed(idle) => return Ended::Fatal(error),
            };
            let served = match frame {
                Ok(frame) => self.serve_frame(frame).await,
                Err(ended) => return ended,
            };
            match served {
                Ok(()) => {}
                Err(ended) => return ended,
            }
        }
    }

    async fn serve_frame(&mut self, frame: Frame) -> Result<(), Ended> {
        // Skipped messages are not parsed, as in PostgreSQL.
        if self.skip_until_sync && !matches!(frame.kind, b'S' | b'X') {
            return Ok(());
        }
        let is_extended = matches!(frame.kind, b'P' | b'B' | b'D' | b'E' | b'C' | b'H');
        self.takes_notifications &= matches!(frame.kind, b'H' | b'C' | b'c' | b'f');
        let served = match frame.request(self.wire.encoding()) {
            Ok(request) => self.serve_request(request, frame.held).await,
            Err(error) => Err(Failure::Error(error)),
        };
        match served {
            Ok(()) => Ok(()),
            Err(Failure::Ended(ended)) => Err(ended),
            Err(Failure::Error(error)) => {
                if let Some(fatal) = self.session.fatal_after(&error) {
                    return Err(Ended::Fatal(fatal));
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
    async fn serve_request(&mut self, request: Request, held: Held) -> Result<(), Failure> {
        match request {
            Request::Query(sql) => Box::pin(self.query(&sql)).await.map_err(|failure| located(failure, &sql)),
            Request::Parse { name, sql, oids } => {
                Box::pin(self.parse(name, &sql, oids, held)).await.map_err(|failure| located(failure, &sql))
            }
            Request::Bind(bind) => match self.batch_from(&bind) {
                Some(batch) if Box::pin(self.execute_batch(&batch)).await? => Ok(()),
                _ if self.insert_bound(&bind).await? => Ok(()),
                _ => self.bind(bind, held),
            },
            Request::Describe(target) => self.describe(&target),
            Request::Close(target) => self.close_target(&target),
            Request::Execute { portal, rows_max } => Box::pin(self.execute(&portal, rows_max)).await,
            Request::Flush => Ok(self.wire.flush().await?),
            Request::Sync => self.sync().await,
            Request::Terminate => Err(Failure::Ended(Ended::Closed)),
            Request::FunctionCall => {
                Err(SqlError::unsupported("function call messages are not supported").with_hint("Use SELECT.").into())
            }
            Request::CopyTail => Ok(()),
        }
    }

    /// Sends an error, and lets the session undo the failed request.
    pub(super) async fn fail(&mut self, error: &SqlError) {
        self.door.counters.note_error(error);
        self.session.on_error().await;
        self.recorder.fail(error, self.session.is_in_transaction());
        // The error has ended the statements or transactions of all portals.
        self.portals.clear();
        self.implicit = false;
        self.tell_notices();
        backend::error(self.wire.output(), backend::Severity::Error, error);
    }

    /// Ends a request: sends notices and changed parameters, and tells the client that it may send the next request.
    pub(super) fn ready(&mut self) {
        self.tell_notices();
        self.session.rest();
        for (name, value) in self.session.take_changed_parameters() {
            if name == "client_encoding" {
                self.wire.set_encoding(self.session.client_encoding());
            }
            backend::parameter_status(self.wire.output(), &name, &value);
        }
        self.release_dropped();
        self.recorder.settle(self.session.is_in_transaction());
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
        let Self { kept, session, unnamed, .. } = self;
        kept.retain(|name, _| if name.is_empty() { unnamed.is_some() } else { session.find_prepared(name).is_ok() });
    }

    pub(super) fn tell_notices(&mut self) {
        for notice in self.session.take_notices() {
            backend::notice(self.wire.output(), &notice);
        }
    }

    /// `token` belongs to the statement.
    pub(super) fn start(&self, token: CancellationToken) -> Running {
        Running::start(&self.registered.slot, token, self.session.statement_timeout(), self.session.memory_pool())
    }
}

fn located(failure: Failure, sql: &str) -> Failure {
    match failure {
        Failure::Error(error) => Failure::Error(locate(error, sql)),
        ended @ Failure::Ended(_) => ended,
    }
}
