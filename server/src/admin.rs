//! The admin port: health, metrics, version and a page over HTTP.
//!
//! `health` has the state of the node, `figures` the values that its parts and its `process` count, `metrics`
//! their text format, and `page` shows them to a person.

mod process;
mod figures;
mod health;
mod redundancy;
mod metrics;
mod page;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::State;
use axum::http::header::{CONTENT_SECURITY_POLICY, CONTENT_TYPE, HOST};
use axum::http::{HeaderMap, StatusCode, Uri};
use axum::response::{Html, IntoResponse, Response};
use axum::routing::get;
use meridian_cluster::MetaClient;
use serde_json::{Value, json};
use tokio::time::Instant;

pub use figures::{AccessSource, MetricSources};
pub use health::{ProcessHealth, ProcessPhase};
pub use page::ConsoleAddress;
pub use process::ProcessMonitor;

use crate::failure::CommandFailure;
use crate::version::BinaryVersion;

/// Timeout for the timestamp that a readiness probe asks for. A node that gets none in this time could not serve a
/// statement either.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(1);

/// The state that the handlers use.
#[derive(Clone)]
pub struct AdminServer {
    pub health: ProcessHealth,
    /// Client for the timestamp of a readiness probe. An answer proves that there is a leader with a quorum.
    pub meta: MetaClient,
    pub sources: MetricSources,
    /// The configured name; empty if the node gets one from its cluster.
    pub name: String,
    pub role: &'static str,
    pub console: Option<ConsoleAddress>,
    /// Whether a probe has found that the cluster can rely on this process.
    pub has_caught_up: Arc<AtomicBool>,
}

/// Serves the port until the process ends, so that probes get answers during a shutdown, too.
pub fn start(listener: std::net::TcpListener, admin: AdminServer) -> Result<(), CommandFailure> {
    let listener = tokio::net::TcpListener::from_std(listener)
        .map_err(|error| CommandFailure::failed(format!("could not listen for HTTP: {error}")))?;
    let router = Router::new()
        .route("/", get(front_page))
        .route("/health/live", get(live))
        .route("/health/ready", get(ready))
        .route("/metrics", get(metrics_text))
        .route("/version", get(version))
        .with_state(admin);
    tokio::spawn(async move {
        if let Err(error) = axum::serve(listener, router).await {
            tracing::error!(%error, "the admin port is no longer served");
        }
    });
    Ok(())
}

async fn front_page(State(admin): State<AdminServer>, headers: HeaderMap) -> Response {
    let (figures, reason) = tokio::join!(admin.sources.figures(), admin.reason_not_ready());
    let state = reason.map_or_else(|| "ready".to_owned(), |reason| format!("not ready: {reason}"));
    let mut facts = vec![("Node", admin.name), ("Role", admin.role.to_owned()), ("State", state)];
    facts.retain(|(_, value)| !value.is_empty());
    let requested_host = headers.get(HOST).and_then(|host| host.to_str().ok()?.parse().ok());
    ([(CONTENT_SECURITY_POLICY, page::POLICY)], Html(page::render(facts, &figures, admin.console, requested_host)))
        .into_response()
}

async fn live() -> Response {
    json_response(StatusCode::OK, &json!({ "live": true }))
}

async fn ready(State(admin): State<AdminServer>, uri: Uri) -> Response {
    let only_serving = uri.query().is_some_and(|query| query.split('&').any(|pair| pair == "exclude=replicas"));
    let reason = if only_serving { admin.reason_not_serving().await } else { admin.reason_not_ready().await };
    match reason {
        None => json_response(StatusCode::OK, &json!({ "ready": true })),
        Some(reason) => json_response(StatusCode::SERVICE_UNAVAILABLE, &json!({ "ready": false, "reason": reason })),
    }
}

async fn metrics_text(State(admin): State<AdminServer>) -> Response {
    let (figures, timestamp) =
        tokio::join!(admin.sources.figures(), admin.meta.timestamp(Instant::now() + QUORUM_TIMEOUT));
    match metrics::render(&figures, timestamp.is_ok(), timestamp.is_ok() && admin.health.reason_not_ready().is_none()) {
        Ok(text) => ([(CONTENT_TYPE, metrics::CONTENT_TYPE)], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}

async fn version() -> Response {
    json_response(StatusCode::OK, &BinaryVersion::current().to_json())
}

impl AdminServer {
    async fn reason_not_ready(&self) -> Option<String> {
        if let Some(reason) = self.reason_not_serving().await {
            return Some(reason);
        }
        // A repair involves all data nodes. Load balancers must not take away the SQL ports of their processes.
        if self.sources.has_access() && self.has_caught_up.load(Ordering::Relaxed) {
            return None;
        }
        let checked = redundancy::check(self.sources.cluster()?, Instant::now() + QUORUM_TIMEOUT).await;
        self.has_caught_up.fetch_or(checked.is_ok(), Ordering::Relaxed);
        checked.err()
    }

    async fn reason_not_serving(&self) -> Option<String> {
        if let Some(reason) = self.health.reason_not_ready() {
            return Some(reason);
        }
        let answer = self.meta.timestamp(Instant::now() + QUORUM_TIMEOUT).await;
        answer.err().map(|rejection| format!("no quorum: {rejection}"))
    }
}

fn json_response(status: StatusCode, body: &Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], format!("{body}\n")).into_response()
}
