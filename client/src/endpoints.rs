//! The access nodes of a client, and the retries over them. Calls stay with one node until it fails.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use meridian_types::sqlstate::{
    ADMIN_SHUTDOWN, INVALID_PARAMETER_VALUE, OUT_OF_MEMORY, PROGRAM_LIMIT_EXCEEDED, READ_ONLY_SQL_TRANSACTION,
    TRANSACTION_RESOLUTION_UNKNOWN,
};
use tokio::time::{Instant, sleep, timeout_at};
use tonic::metadata::{AsciiMetadataValue, BinaryMetadataValue};
use tonic::transport::{Channel, Endpoint, Uri};
use tonic::{Request, Response};
use tower::{BoxError, service_fn};
use tracing::debug;

use crate::error::{Error, Result};
use crate::options::{Options, RETRY_MAX};
use crate::tls::{self, CONNECT_TIMEOUT};
use crate::v1::database_client::DatabaseClient;
use crate::v1::{IngestRequest, IngestResponse, MESSAGE_BYTES_MAX};

/// Interval and timeout of pings during a call. A node that fell silent is left after their sum.
const PING_EVERY: Duration = Duration::from_secs(5);
const PING_TIMEOUT: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(2);
/// Unread rows of one result. The connection's window holds those of all 128 calls, so no result blocks another.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 1 << 30;
/// Largest frame. With HTTP/2's default of 16 KiB a batch takes hundreds of system calls.
const FRAME_BYTES: u32 = 1 << 20;

pub(crate) type DatabaseStub = DatabaseClient<Channel>;

#[derive(Clone, Debug)]
pub(crate) struct EndpointPool {
    stubs: Arc<[DatabaseStub]>,
    current: Arc<AtomicUsize>,
    authorization: AsciiMetadataValue,
    database: Option<BinaryMetadataValue>,
    pub deadline: Option<Duration>,
    pub retry_for: Duration,
}

/// Which failures of a call are retried.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum RetryCondition {
    /// Only failures that surely changed nothing.
    NotApplied,
    /// Also unknown outcomes, a lack of memory and a terminated session, since a repetition does no harm.
    Idempotent,
}

impl EndpointPool {
    pub fn try_new(options: &Options) -> Result<Self> {
        let stubs = options.urls.split(',').map(|url| stub(url.trim(), options)).collect::<Result<_>>()?;
        let basic = format!("Basic {}", STANDARD.encode(format!("{}:{}", options.user, options.password)));
        let mut authorization: AsciiMetadataValue = basic.parse().expect("Base64 is valid in a header");
        authorization.set_sensitive(true);
        let Options { deadline, retry_for, .. } = *options;
        let database = options.database.as_ref().map(|name| BinaryMetadataValue::from_bytes(name.as_bytes()));
        Ok(Self { stubs, current: Arc::default(), authorization, database, deadline, retry_for })
    }

    /// The end of a call that starts now.
    pub fn expiry(&self) -> Option<Instant> {
        Instant::now().checked_add(self.deadline?)
    }

    pub async fn ingest(&self, request: IngestRequest) -> Result<IngestResponse> {
        let attempt = |mut stub: DatabaseStub, request| async move { Ok(stub.ingest(request).await?) };
        self.call(RetryCondition::Idempotent, request, attempt).await.map(Response::into_inner)
    }

    /// Sends a message until an attempt succeeds, fails for good, or the time is over.
    pub async fn call<M, T, F>(
        &self,
        retry: RetryCondition,
        message: M,
        attempt: impl Fn(DatabaseStub, Request<M>) -> F,
    ) -> Result<T>
    where
        M: prost::Message + Clone,
        F: Future<Output = Result<T>>,
    {
        check_size(message.encoded_len())?;
        let (expiry, mut backoff) = (self.expiry(), Backoff::new(self));
        let mut may_be_applied = false;
        loop {
            let node = self.current.load(Ordering::Relaxed);
            let mut request = Request::new(message.clone());
            request.metadata_mut().insert("authorization", self.authorization.clone());
            if let Some(database) = &self.database {
                request.metadata_mut().insert_bin("database-bin", database.clone());
            }
            let error = match until(expiry, attempt(self.stubs[node].clone(), request)).await {
                Ok(answer) => return Ok(answer),
                Err(error) => error,
            };
            may_be_applied |= error.is_outcome_unknown();
            if error.is_transient() || error.is_outcome_unknown() || retry.awaits_promotion(&error) {
                self.leave(node);
            }
            if !retry.allows(&error) || !backoff.pause(expiry).await {
                return Err(if may_be_applied {
                    Error { sqlstate: TRANSACTION_RESOLUTION_UNKNOWN.to_owned(), ..error }
                } else {
                    error
                });
            }
            debug!(%error, "retrying a call");
        }
    }

    fn leave(&self, node: usize) {
        // Of the calls that failed together, only the first moves on.
        let _ =
            self.current.compare_exchange(node, (node + 1) % self.stubs.len(), Ordering::Relaxed, Ordering::Relaxed);
    }
}

impl RetryCondition {
    fn allows(self, error: &Error) -> bool {
        error.is_transient()
            || self.awaits_promotion(error)
            || (self == Self::Idempotent
                && (error.is_outcome_unknown() || matches!(&*error.sqlstate, OUT_OF_MEMORY | ADMIN_SHUTDOWN)))
    }

    /// Whether a batch has met a standby. A statement may get the same error from its own READ ONLY.
    fn awaits_promotion(self, error: &Error) -> bool {
        self == Self::Idempotent && error.sqlstate == READ_ONLY_SQL_TRANSACTION
    }
}

/// Exponential pauses with jitter, so that the clients of a failed node do not return in step.
struct Backoff {
    /// Other nodes, each of which gets one attempt whatever the time.
    untried: usize,
    pause: Duration,
    end: Instant,
    /// The start by the wall clock, which also runs while the machine is suspended.
    started: SystemTime,
}

impl Backoff {
    fn new(endpoints: &EndpointPool) -> Self {
        let end = Instant::now() + endpoints.retry_for;
        Self { untried: endpoints.stubs.len() - 1, pause: PAUSE_MIN, end, started: SystemTime::now() }
    }

    /// Waits for the next attempt. Returns false if there is no time for one.
    async fn pause(&mut self, expiry: Option<Instant>) -> bool {
        let pause = self.pause.mul_f64(rand::random_range(0.5..1.0));
        let next = Instant::now() + pause;
        if (self.untried == 0 && next >= self.end) || expiry.is_some_and(|expiry| next >= expiry) {
            return false;
        }
        self.untried = self.untried.saturating_sub(1);
        self.pause = (self.pause * 2).min(PAUSE_MAX);
        sleep(pause).await;
        self.started.elapsed().unwrap_or_default() < RETRY_MAX
    }
}

/// Awaits `work`, but not beyond `expiry`.
pub(crate) async fn until<T>(expiry: Option<Instant>, work: impl Future<Output = Result<T>>) -> Result<T> {
    match expiry {
        Some(expiry) if Instant::now() >= expiry => Err(Error::deadline()),
        Some(expiry) => timeout_at(expiry, work).await.unwrap_or_else(|_| Err(Error::deadline())),
        None => work.await,
    }
}

fn check_size(bytes: usize) -> Result<()> {
    if bytes > MESSAGE_BYTES_MAX {
        return Err(Error::new(
            PROGRAM_LIMIT_EXCEEDED,
            format!("a message of {bytes} bytes exceeds the limit of {MESSAGE_BYTES_MAX}"),
        ));
    }
    Ok(())
}

fn stub(url: &str, options: &Options) -> Result<DatabaseStub> {
    if url.contains('@') {
        return Err(Error::new(
            INVALID_PARAMETER_VALUE,
            "credentials belong in `Options::credentials`, not in the URL",
        ));
    }
    let invalid = |error: BoxError| Error::new(INVALID_PARAMETER_VALUE, format!("cannot use \"{url}\": {error}"));
    // A single row of a result may have any size.
    Ok(DatabaseClient::new(channel(url, options).map_err(invalid)?).max_decoding_message_size(usize::MAX))
}

fn channel(url: &str, options: &Options) -> Result<Channel, BoxError> {
    let Some((scheme @ ("http" | "https"), address)) = url.split_once("://") else {
        return Err("it must begin with http:// or https://".into());
    };
    // The connector does TLS, so tonic must not try it, too.
    let endpoint = Endpoint::from_shared(format!("http://{address}"))?
        .origin(url.parse()?)
        .http2_keep_alive_interval(PING_EVERY)
        .keep_alive_timeout(PING_TIMEOUT)
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES);
    if scheme == "https" {
        let connector = tls::connector(options)?;
        return Ok(
            endpoint.connect_with_connector_lazy(service_fn(move |uri: Uri| tls::connect(connector.clone(), uri)))
        );
    }
    if options.root_certificates.is_some() || options.identity.is_some() {
        return Err("certificates need https://".into());
    }
    Ok(endpoint.connect_timeout(CONNECT_TIMEOUT).connect_lazy())
}
