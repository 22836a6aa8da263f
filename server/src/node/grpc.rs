//! The server on the cluster port. It offers its services over TCP, and over memory to roles of the same process.

use std::convert::Infallible;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use meridian_cluster::LocalListener;
use meridian_cluster::addressee::OwnNodes;
use meridian_cluster::channel::{CONNECTION_WINDOW_BYTES, STREAM_WINDOW_BYTES, STREAMS_MAX};
use meridian_cluster::credentials::TlsCredentials;
use meridian_cluster::subject::CertificateSubject;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::INVALID_AUTHORIZATION_SPECIFICATION;
use parking_lot::RwLock;
use tokio::task::JoinHandle;
use tokio_util::sync::CancellationToken;
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;
use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;

use super::handshakes::certified;
use crate::failure::CommandFailure;

/// Interval and timeout of HTTP/2 pings. A node that lost power or its network closes no connection. Without pings, its
/// scans would keep memory and files here for ever.
const KEEP_ALIVE: Duration = Duration::from_secs(5);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(10);
/// Time that requests in flight have to finish at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(3);
/// Largest header list of a request. Nodes send a path and a few short headers.
const HEADER_BYTES_MAX: u32 = 16 << 10;
/// Longest HTTP/2 frame of a request. Each frame costs its sender a system call, and the default is 16 KiB.
const FRAME_BYTES_MAX: u32 = 1 << 20;

type Answer = Pin<Box<dyn Future<Output = Result<http::Response<Body>, Infallible>> + Send>>;
type Handler = Arc<dyn Fn(http::Request<Body>) -> Answer + Send + Sync>;

/// The services of a node, selected by the request's path. The port is open before they are added. Until then their
/// requests are rejected.
#[derive(Clone)]
pub struct ServiceRouter {
    handlers: Arc<RwLock<Vec<(&'static str, Handler)>>>,
    own_nodes: Arc<OwnNodes>,
}

impl ServiceRouter {
    pub fn new(own_nodes: Arc<OwnNodes>) -> Self {
        Self { handlers: Arc::default(), own_nodes }
    }

    /// Adds `service`, which answers from now on.
    pub fn add<S>(&self, service: S)
    where
        S: Service<http::Request<Body>, Response = http::Response<Body>, Error = Infallible>,
        S: NamedService + Clone + Send + Sync + 'static,
        S::Future: Send + 'static,
    {
        // tonic's services are always ready, so `poll_ready` is not needed.
        let handler: Handler = Arc::new(move |request| Box::pin(service.clone().call(request)));
        self.handlers.write().push((S::NAME, handler));
    }

    fn find(&self, name: &str) -> Option<Handler> {
        let services = self.handlers.read();
        services.iter().find(|(own, _)| *own == name).map(|(_, handler)| Arc::clone(handler))
    }
}

impl Service<http::Request<Body>> for ServiceRouter {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answer {
        if let Some(rejection) = self.own_nodes.rejection(request.headers()) {
            return Box::pin(std::future::ready(Ok(rejection)));
        }
        // `/meridian.v1.Meta/Propose`
        let name = request.uri().path().split('/').nth(1).unwrap_or_default();
        match self.find(name) {
            Some(handler) => handler(request),
            None => reject(Rejection::Unavailable(format!("{name} is not served here (yet)"))),
        }
    }
}

/// The services behind a check of every call against the caller's certificate.
#[derive(Clone)]
struct GuardedServices {
    services: ServiceRouter,
    cluster: Arc<str>,
}

impl Service<http::Request<Body>> for GuardedServices {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = Answer;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Answer {
        let caller = request.extensions().get::<Arc<CertificateSubject>>();
        let caller = caller
            .ok_or_else(|| Rejection::catalog(INVALID_AUTHORIZATION_SPECIFICATION, "the caller has no certificate"));
        match caller.and_then(|caller| caller.check_call(&self.cluster, request.uri().path())) {
            Ok(()) => self.services.call(request),
            Err(rejection) => {
                tracing::warn!(target: "audit", error = %rejection, "rejected a call");
                reject(rejection)
            }
        }
    }
}

fn reject(rejection: Rejection) -> Answer {
    Box::pin(std::future::ready(Ok(tonic::Status::from(rejection).into_http())))
}

/// The running server.
pub struct ClusterPortServer {
    stop: CancellationToken,
    /// Cancelled when a server ended without being told to.
    failed: CancellationToken,
    tasks: Vec<JoinHandle<()>>,
}

impl ClusterPortServer {
    pub fn start(
        listener: std::net::TcpListener,
        local: LocalListener,
        services: ServiceRouter,
        credentials: Option<Arc<TlsCredentials>>,
    ) -> Result<Self, CommandFailure> {
        let listener = tokio::net::TcpListener::from_std(listener)
            .map_err(|error| CommandFailure::failed(format!("could not listen for other nodes: {error}")))?;
        let incoming = TcpIncoming::from(listener).with_nodelay(Some(true)).with_keepalive(Some(KEEP_ALIVE));
        let (stop, failed) = (CancellationToken::new(), CancellationToken::new());
        let stopped = stop.clone().cancelled_owned();
        let over_tcp: Pin<Box<dyn Future<Output = _> + Send>> = match credentials {
            Some(credentials) => {
                let guarded =
                    GuardedServices { services: services.clone(), cluster: credentials.subject().cluster.into() };
                Box::pin(server().serve_with_incoming_shutdown(guarded, certified(incoming, credentials), stopped))
            }
            None => Box::pin(server().serve_with_incoming_shutdown(services.clone(), incoming, stopped)),
        };
        let over_memory = server().serve_with_incoming_shutdown(services, local, stop.clone().cancelled_owned());
        let run = |transport: &'static str, serving: Pin<Box<dyn Future<Output = _> + Send>>| {
            tokio::spawn(run(transport, serving, stop.clone(), failed.clone()))
        };
        let tasks = vec![run("TCP", over_tcp), run("memory", Box::pin(over_memory))];
        Ok(Self { stop, failed, tasks })
    }

    /// Waits until the port is no longer served because of a failure.
    pub async fn failed(&self) -> CommandFailure {
        self.failed.cancelled().await;
        CommandFailure::failed("the cluster port is no longer served")
    }

    /// Accepts no more requests, and lets those in flight finish until a timeout. A watch stream never ends by itself.
    pub async fn shutdown(self) {
        self.stop.cancel();
        let deadline = tokio::time::Instant::now() + DRAIN_TIMEOUT;
        for mut task in self.tasks {
            if tokio::time::timeout_at(deadline, &mut task).await.is_err() {
                task.abort();
            }
        }
    }
}

async fn run(
    transport: &str,
    serving: impl Future<Output = Result<(), tonic::transport::Error>>,
    stop: CancellationToken,
    failed: CancellationToken,
) {
    let ended = serving.await;
    if !stop.is_cancelled() {
        let error = ended.err().map_or_default(|error| error.to_string());
        tracing::error!(error, transport, "the cluster port is no longer served");
        failed.cancel();
    }
}

fn server() -> Server {
    Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_max_header_list_size(HEADER_BYTES_MAX)
        // Many canceled statements at once are no attack. With h2's default limit of 20, they ended the connection for
        // all other requests.
        .http2_max_pending_accept_reset_streams(Some(STREAMS_MAX as usize))
        .http2_keepalive_interval(Some(KEEP_ALIVE))
        .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT))
}
