//! The port of the gRPC and HTTP front ends, and of the console. As on the SQL port, the client chooses TLS and the
//! access rules decide. Every request is authenticated before its body is read.

mod credentials;
mod idle;

use std::convert::Infallible;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::CONTENT_TYPE;
use axum::http::request::Parts;
use axum::response::Response;
use axum::{BoxError, Router};
use futures::FutureExt;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use hyper_util::server::conn::auto::Builder;
use hyper_util::service::TowerToHyperService;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::TOO_MANY_CONNECTIONS;
use serde_json::Value;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::sync::{Mutex, Notify, Semaphore, mpsc};
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tower::ServiceExt;
use tracing::debug;

use self::credentials::{check_not_from_page, credentials, destination};
use self::idle::{ConnectionUsage, PortConnections};
use super::call::{AssumedLogin, AuthenticatedCaller, producers};
use super::pg::{CallLogin, ClientPeer, FrontEndState, HANDSHAKE};
use super::{console, grpc, http, pg};

/// Idle time of an HTTP/1 connection. It exceeds the intervals of senders, whose requests would race with the close.
const HTTP_IDLE_MAX: Duration = Duration::from_secs(600);
/// Wait for a closed connection to end, before the next one is closed. A result may still be on its way.
const ROOM_WAIT: Duration = Duration::from_millis(200);
/// Interval of pings, by which the calls of a vanished client are found and cancelled.
const PING_EVERY: Duration = Duration::from_secs(30);
/// Concurrent calls of one connection. Further ones wait in the client.
const STREAMS_MAX: u32 = 128;
/// Unread bytes of one call. The connection's window holds those of all calls, so no waiting call blocks another.
const STREAM_WINDOW_BYTES: u32 = 1 << 20;

struct Port {
    front_end: Arc<FrontEndState>,
    grpc: Router,
    http: Router,
    demo_files: Vec<console::DemoFile>,
    /// Permits for running calls, as many as there may be SQL connections.
    call_slots: Arc<Semaphore>,
}

trait Socket: AsyncRead + AsyncWrite + Unpin + Send {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send> Socket for T {}

/// Serves connections until the gateway closes. Then waits up to `drain` for their calls to end.
pub async fn serve(
    front_end: Arc<FrontEndState>,
    mut connections: mpsc::Receiver<TcpStream>,
    series_cache_bytes: usize,
    demo_files: Vec<console::DemoFile>,
    drain: Duration,
) {
    let call_slots = Arc::new(Semaphore::new(front_end.connections_max));
    let port = Arc::new(Port {
        front_end: Arc::clone(&front_end),
        grpc: grpc::routes(),
        http: http::routes(series_cache_bytes),
        demo_files,
        call_slots,
    });
    let expiry = tokio::spawn(producers::expire(Arc::clone(&front_end)));
    let (mut tasks, mut open, mut waiting) = (JoinSet::new(), PortConnections::default(), None);
    loop {
        if let Some(stream) = waiting.take_if(|_| tasks.len() < front_end.connections_max.saturating_mul(2)) {
            tasks.spawn(Arc::clone(&port).connect(stream, open.add(front_end.closing.child_token())));
        } else if waiting.is_some() {
            open.close_longest_idle();
        }
        tokio::select! {
            () = front_end.closing.cancelled() => break,
            Some(stream) = connections.recv(), if waiting.is_none() => waiting = Some(stream),
            () = sleep(ROOM_WAIT), if waiting.is_some() => {}
            Some(_) = tasks.join_next() => {}
        }
    }
    drop((connections, waiting));
    expiry.abort();
    pg::finish(&front_end, tasks, drain).await;
}

impl Port {
    async fn connect(self: Arc<Self>, stream: TcpStream, usage: Arc<ConnectionUsage>) {
        let request_arrived = Arc::new(Notify::new());
        let first_request = self.front_end.closing.run_until_cancelled(request_arrived.notified());
        tokio::select! {
            served = Arc::clone(&self).serve_http(stream, Arc::clone(&request_arrived), usage) => {
                served.unwrap_or_else(|error| debug!(%error, "a connection ended"));
            }
            Err(_) | Ok(None) = timeout(self.front_end.admission.login_timeout, first_request) => debug!("a connection sent no request"),
        }
    }

    async fn serve_http(
        self: Arc<Self>,
        stream: TcpStream,
        request_arrived: Arc<Notify>,
        usage: Arc<ConnectionUsage>,
    ) -> Result<(), BoxError> {
        let (socket, peer) = self.negotiate(stream).await?;
        let (peer, closing) = (Arc::new(peer), usage.closing.clone());
        let service = tower::service_fn(move |request: Request<_>| {
            request_arrived.notify_one();
            let running = usage.start_request();
            let answer = Arc::clone(&self).answer(Arc::clone(&peer), request.map(Body::new));
            answer.inspect(move |_| drop(running)).map(Ok::<_, Infallible>).boxed()
        });
        let protocols = protocols();
        let mut connection = pin!(protocols.serve_connection(TokioIo::new(socket), TowerToHyperService::new(service)));
        tokio::select! {
            ended = &mut connection => return ended,
            () = closing.cancelled() => connection.as_mut().graceful_shutdown(),
        }
        connection.await
    }

    async fn negotiate(&self, stream: TcpStream) -> Result<(Box<dyn Socket>, ClientPeer), BoxError> {
        stream.set_nodelay(true)?;
        let (address, mut first) = (stream.peer_addr()?, [0]);
        stream.peek(&mut first).await?;
        if first != [HANDSHAKE] {
            return Ok((Box::new(stream), ClientPeer::new(address, None)));
        }
        let identity = self.front_end.identity().ok_or("a client asked for TLS, but `sql.certificate` is not set")?;
        let mut config = identity.config();
        config.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        let stream = TlsAcceptor::from(Arc::new(config)).accept(stream).await?;
        let peer = ClientPeer::new(address, Some(stream.get_ref().1));
        Ok((Box::new(identity.watch(stream.get_ref().1).over(stream)?), peer))
    }

    async fn answer(self: Arc<Self>, peer: Arc<ClientPeer>, request: Request) -> Response {
        let (head, body) = request.into_parts();
        // InfluxDB's clients look for their server without credentials.
        if let Some(response) = http::probes::answer(&self.front_end, head.uri.path()).await {
            return response;
        }
        if let Some(response) = console::file(head.uri.path(), &self.demo_files) {
            // The login would otherwise be rejected only after its password has travelled in the clear.
            let redirect = if self.front_end.demands_tls(&peer).await { console::redirect_to_tls(&head) } else { None };
            return console::guarded(redirect.unwrap_or(response));
        }
        if [console::SQL_PATH, console::LOAD_PATH].contains(&head.uri.path()) {
            return console::response_of(self.answer_console(&peer, head, body).await);
        }
        let is_grpc =
            head.headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/grpc"));
        let is_ingest = !is_grpc && http::is_write(head.uri.path());
        let response = self.answer_call(&peer, head, body, is_grpc).await;
        let counters = &self.front_end.counters;
        match response.status() {
            _ if !is_ingest => {}
            status if status.is_success() => counters.ingest_accepted.add(1),
            status if status.is_server_error() => counters.ingest_failed.add(1),
            _ => counters.ingest_rejected.add(1),
        }
        response
    }

    async fn answer_call(&self, peer: &Arc<ClientPeer>, mut head: Parts, body: Body, is_grpc: bool) -> Response {
        let writes_points = !is_grpc && http::is_write(head.uri.path());
        let admitted = match check_not_from_page(&head) {
            Ok(()) => self.admit(peer, &head, writes_points).await,
            Err(error) => Err(error),
        };
        let caller = match admitted.inspect_err(|error| self.front_end.counters.note_error(error)) {
            Ok(caller) => Arc::new(caller),
            Err(error) if is_grpc => return grpc::status_of(error).into_http(),
            Err(error) => {
                http::discard(body).await;
                return http::response_of(error);
            }
        };
        head.extensions.insert(Arc::clone(&caller));
        let (routes, body) =
            if is_grpc { (&self.grpc, grpc::limits::limited(body, caller)) } else { (&self.http, body) };
        let Ok(response) = routes.clone().oneshot(Request::from_parts(head, body)).await;
        response
    }

    async fn answer_console(&self, peer: &Arc<ClientPeer>, head: Parts, body: Body) -> Result<Value, SqlError> {
        match self.admit_console(peer, &head).await {
            Ok(caller) if head.uri.path() == console::LOAD_PATH => console::load(caller, &head.uri, body).await,
            Ok(caller) => console::run(caller, Request::from_parts(head, body)).await,
            Err(error) => {
                self.front_end.counters.note_error(&error);
                http::discard(body).await;
                Err(error)
            }
        }
    }

    async fn admit_console(&self, peer: &Arc<ClientPeer>, head: &Parts) -> Result<AuthenticatedCaller, SqlError> {
        let target = console::check_origin(head, peer.encryption.is_some())?;
        let caller = self.admit(peer, head, false).await?;
        console::check_host(&target, &caller).map(|()| caller)
    }

    async fn admit(
        &self,
        peer: &Arc<ClientPeer>,
        head: &Parts,
        may_assume: bool,
    ) -> Result<AuthenticatedCaller, SqlError> {
        let call_slot = Arc::clone(&self.call_slots)
            .try_acquire_owned()
            .map_err(|_| SqlError::new(TOO_MANY_CONNECTIONS, "too many calls at once"))?;
        let (user, password) = credentials(head)?;
        let login = CallLogin { user, password, destination: destination(head)? };

        let assumed = if may_assume { self.front_end.assume_call(peer, &login).await } else { None };
        let (permit, assumed_login) = match assumed {
            Some((permit, view)) => (permit, Some(AssumedLogin { login, view })),
            None => (self.front_end.authorize_call(peer, &login).await?, None),
        };

        Ok(AuthenticatedCaller {
            front_end: Arc::clone(&self.front_end),
            permit,
            assumed_login,
            peer: Arc::clone(peer),
            cancel: Arc::default(),
            memory: Mutex::default(),
            _call_slot: call_slot,
        })
    }
}

fn protocols() -> Builder<TokioExecutor> {
    let mut builder = Builder::new(TokioExecutor::new());
    builder.http1().timer(TokioTimer::new()).header_read_timeout(HTTP_IDLE_MAX);
    builder
        .http2()
        .timer(TokioTimer::new())
        .keep_alive_interval(PING_EVERY)
        .max_concurrent_streams(STREAMS_MAX)
        .max_frame_size(STREAM_WINDOW_BYTES / 4)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(STREAM_WINDOW_BYTES * STREAMS_MAX);
    builder
}
