//! Calls over gRPC and HTTP. Each runs in a session of its own and leaves nothing in this node's memory, so a client
//! can send its next call to any access node.
//!
//! `body` reads a request, `statements` runs its SQL, `load` inserts its rows, and `producers` applies a batch once.

mod body;
pub mod statements;

pub mod load;

pub mod producers;

use std::pin::pin;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::canceled;
use meridian_planner_base::panics::caught;
use meridian_planner_base::usage::UsageRecorder;
use meridian_planner_session::Session;
use meridian_proto::sqlstate::TRANSACTION_RESOLUTION_UNKNOWN;
use tokio::sync::{Mutex, OwnedSemaphorePermit, oneshot};
use tokio_util::sync::CancellationToken;

use super::pg::{
    CallLogin, ClientPeer, ConnectionEnd, FrontEndState, MessageReservation, RequestFailure, SessionPermit,
    StatementGuard,
};
use super::recording;

/// Size of the secret for cancel requests on the SQL port. No client learns it, and none must guess it.
const SECRET_BYTES: usize = 32;

/// An authenticated request.
pub struct AuthenticatedCaller {
    pub front_end: Arc<FrontEndState>,
    pub permit: SessionPermit,
    /// Only a write of points can have one.
    pub assumed_login: Option<AssumedLogin>,
    pub peer: Arc<ClientPeer>,
    pub cancel: Arc<CancellationToken>,
    /// The request's share of the memory for messages.
    pub memory: Mutex<MessageReservation>,
    /// The request's place among the running calls.
    pub _call_slot: OwnedSemaphorePermit,
}

/// A login that was checked by a view that may be behind. Nothing of its request may show until the oracle has
/// confirmed that view (R63), or until [`AuthenticatedCaller::confirm_login`] has given a new permit.
pub struct AssumedLogin {
    pub login: CallLogin,
    pub view: Arc<CatalogView>,
}

/// The session of a running call.
pub struct CallSession {
    pub front_end: Arc<FrontEndState>,
    pub permit: SessionPermit,
    pub session: Session,
    pub recorder: UsageRecorder,
    /// The text of the running COPY.
    copy: String,
    pub cancel: CancellationToken,
}

type Work = Box<dyn FnOnce(&mut CallSession) -> BoxFuture<'_, Result<(), SqlError>> + Send>;

impl AuthenticatedCaller {
    /// The request's permit by the newest roles and databases.
    pub async fn confirm_login(&self) -> Result<SessionPermit, SqlError> {
        let Some(assumed) = &self.assumed_login else { return Ok(self.permit.clone()) };
        let permit = self.front_end.authorize_call(&self.peer, &assumed.login).await;
        permit.inspect_err(|error| self.front_end.counters.note_error(error))
    }

    /// Starts `work` in a new session. Dropping the future cancels the work. The work has a task of its own, so that a
    /// client's departure interrupts no commit, and the session is always closed.
    pub fn run<T, W>(self: Arc<Self>, work: W) -> BoxFuture<'static, Result<T, SqlError>>
    where
        T: Send + 'static,
        W: for<'a> FnOnce(&'a mut CallSession) -> BoxFuture<'a, Result<T, SqlError>> + Send + 'static,
    {
        assert!(self.assumed_login.is_none(), "R63: only a blind write may run before its login is confirmed");
        let permit = self.permit.clone();
        self.run_as(permit, work)
    }

    /// Like [`Self::run`], for a caller that sees to an assumed login itself.
    pub fn run_as<T, W>(self: Arc<Self>, permit: SessionPermit, work: W) -> BoxFuture<'static, Result<T, SqlError>>
    where
        T: Send + 'static,
        W: for<'a> FnOnce(&'a mut CallSession) -> BoxFuture<'a, Result<T, SqlError>> + Send + 'static,
    {
        let (sender, result) = oneshot::channel();
        let done = self.spawn(permit, Box::new(|call| work(call).map_ok(|value| drop(sender.send(value))).boxed()));
        done.and_then(|()| result.map_err(|_| canceled())).boxed()
    }

    fn spawn(self: Arc<Self>, permit: SessionPermit, work: Work) -> BoxFuture<'static, Result<(), SqlError>> {
        let cancel = self.cancel.child_token();
        let guard = cancel.clone().drop_guard();
        let task = tokio::spawn(async move {
            let registered = self.front_end.registry.register(SECRET_BYTES);
            let mut call = CallSession::open(&self.front_end, permit, cancel.clone())?;
            call.session.identify(registered.pid, self.peer.address);
            call.session.attach_link(registered.link(self.peer.encryption.clone()));
            let running = StatementGuard::start(
                &registered.slot,
                cancel,
                call.session.statement_timeout(),
                call.session.memory_pool(),
            );
            let result = watch(&running, caught(work(&mut call))).await;
            match &result {
                Ok(()) => call.recorder.count_implicit_commit(call.session.is_in_transaction()),
                Err(error) => call.recorder.fail(error, false),
            }
            call.session.close().await;
            result.inspect_err(|error| self.front_end.counters.note_error(error))
        });
        Box::pin(async move {
            let _guard = guard;
            task.await.unwrap_or_else(|error| {
                Err(SqlError::new(TRANSACTION_RESOLUTION_UNKNOWN, format!("the call was interrupted: {error}")))
            })
        })
    }
}

impl CallSession {
    fn open(
        front_end: &Arc<FrontEndState>,
        permit: SessionPermit,
        cancel: CancellationToken,
    ) -> Result<Self, SqlError> {
        let session = permit.open(&front_end.context, Vec::new())?;
        session.keep_decimals();
        let recorder = recording::recorder(&front_end.context, &session);
        Ok(Self { front_end: Arc::clone(front_end), permit, session, recorder, copy: String::new(), cancel })
    }

    /// This node's newest catalog of the call's database.
    pub fn catalog(&self) -> Arc<CatalogView> {
        self.front_end.context.cluster.catalog.current().of_database(self.permit.database.id)
    }

    /// The catalog of the call's database with all changes that any access node has acknowledged.
    pub async fn newest_catalog(&mut self) -> Result<Arc<CatalogView>, SqlError> {
        Ok(self.front_end.newest_catalog().await?.of_database(self.permit.database.id))
    }
}

/// Awaits `work`, and cancels it when `statement_timeout` has passed.
async fn watch<T>(running: &StatementGuard, work: impl Future<Output = Result<T, SqlError>>) -> Result<T, SqlError> {
    let work = pin!(work);
    let mut work = pin!(running.supervise(work));
    let result = tokio::select! {
        biased;
        () = running.stopped() => work.await,
        result = &mut work => result,
    };
    result.map_err(|error| match running.explain(error) {
        RequestFailure::Error(error) | RequestFailure::Ended(ConnectionEnd::Fatal(error)) => error,
        RequestFailure::Ended(_) => canceled(),
    })
}
