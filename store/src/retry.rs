//! An HTTP client that repeats failed requests until their time is up, and hedges those that hang.
//!
//! Every request of a store may arrive twice, since no name is ever written with two contents. A slow attempt goes on
//! beside its repetition, so a slow link still finishes it.

use std::hash::{BuildHasher, RandomState};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use object_store::ClientOptions;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService, ReqwestConnector,
};
use reqwest::{Method, StatusCode};
use tokio::time::{Instant, sleep_until};

use crate::counters::{RequestEvent, StorePurpose};

/// The pause after a first failure. It doubles with each further one.
const PAUSE_MIN: Duration = Duration::from_millis(100);
/// The longest pause, which is also how late the end of an outage is noticed.
const PAUSE_MAX: Duration = Duration::from_secs(3);
/// The part of the timeout after which an attempt is hedged, once for each running attempt: at 10 s and 30 s of 60 s.
const HEDGE_PART: u32 = 6;
/// The part of the timeout that is left unused, so that the last error arrives before the caller gives up.
const SPARE_PART: u32 = 20;
/// Codes that S3 may give with the status 400, or with 200 after a POST, and that a repetition mends.
const TRANSIENT_CODES: [&str; 3] = ["InternalError", "SlowDown", "RequestTimeout"];
/// The only codes with which the status 404 says that an object is missing. A lost bucket or a proxy gives others.
const MISSING_CODES: [&str; 2] = ["NoSuchKey", "NoSuchUpload"];

#[derive(Clone, Copy, Debug)]
pub(crate) struct RetryingConnector {
    pub purpose: StorePurpose,
    pub timeout: Duration,
}

#[derive(Debug)]
struct RetryingClient {
    client: HttpClient,
    connector: RetryingConnector,
}

enum Attempt {
    Final(Result<HttpResponse, HttpError>),
    Transient(Result<HttpResponse, HttpError>),
}

impl RetryingConnector {
    pub fn wrap(self, client: HttpClient) -> HttpClient {
        HttpClient::new(RetryingClient { client, connector: self })
    }
}

impl HttpConnector for RetryingConnector {
    fn connect(&self, options: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(self.wrap(ReqwestConnector::default().connect(options)?))
    }
}

#[async_trait]
impl HttpService for RetryingClient {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (RetryingConnector { purpose, timeout }, started) = (self.connector, Instant::now());
        let (deadline, hedge_after) = (started + timeout - timeout / SPARE_PART, timeout / HEDGE_PART);
        let mut running = FuturesUnordered::from_iter([self.attempt(request.clone())]);
        let (mut next_at, mut pause, mut last) = (started + hedge_after, PAUSE_MIN, None);
        loop {
            tokio::select! {
                biased;
                Some(ended) = running.next() => match ended.unwrap_or_else(|error| Attempt::Transient(Err(error))) {
                    Attempt::Final(answer) => return answer,
                    Attempt::Transient(failure) => {
                        next_at = next_at.min(Instant::now() + with_jitter(pause));
                        (pause, last) = (PAUSE_MAX.min(pause * 2), Some(failure));
                    }
                },
                () = sleep_until(deadline) => return last.unwrap_or_else(|| Err(no_answer(timeout))),
                () = sleep_until(next_at) => {
                    purpose.note(RequestEvent::Retry);
                    running.push(self.attempt(request.clone()));
                    next_at = Instant::now() + hedge_after * running.len() as u32;
                }
            }
        }
    }
}

impl RetryingClient {
    /// Reads the whole answer, since a body may hang or be cut off too.
    async fn attempt(&self, request: HttpRequest) -> Result<Attempt, HttpError> {
        self.connector.purpose.note(RequestEvent::Attempt);
        let is_post = request.method() == Method::POST;
        let may_lack_code = [Method::HEAD, Method::DELETE].contains(request.method());
        let (head, body) = self.client.execute(request).await?.into_parts();
        let (status, body) = (head.status, body.bytes().await?);
        let code = if is_post || !status.is_success() { element(&body, "Code") } else { None };
        let is_transient = (status.is_server_error() && status != StatusCode::NOT_IMPLEMENTED)
            || [StatusCode::TOO_MANY_REQUESTS, StatusCode::REQUEST_TIMEOUT].contains(&status)
            || code.is_some_and(|code| TRANSIENT_CODES.contains(&code));
        if status == StatusCode::NOT_FOUND && !code.map_or(may_lack_code, |code| MISSING_CODES.contains(&code)) {
            let answer = format!("{status} {}", String::from_utf8_lossy(&without_details(&body)));
            return Ok(Attempt::Final(Err(HttpError::new_boxed(HttpErrorKind::Unknown, answer.into()))));
        }

        let body = if status.is_success() { body } else { without_details(&body) };
        let response = HttpResponse::from_parts(head, body.into());
        Ok(if is_transient { Attempt::Transient(Ok(response)) } else { Attempt::Final(Ok(response)) })
    }
}

/// The code and message of an error. Its other elements repeat the key's id and the session token.
fn without_details(body: &[u8]) -> Bytes {
    Vec::from_iter(["Code", "Message"].into_iter().filter_map(|name| element(body, name))).join(": ").into()
}

fn element<'a>(xml: &'a [u8], name: &str) -> Option<&'a str> {
    let (_, rest) = std::str::from_utf8(xml).ok()?.split_once(&format!("<{name}>"))?;
    Some(rest.split_once('<')?.0)
}

/// From half of the pause to all of it, so that requests that failed together do not return together.
fn with_jitter(pause: Duration) -> Duration {
    pause / 200 * (100 + (RandomState::new().hash_one(0) % 100) as u32)
}

fn no_answer(timeout: Duration) -> HttpError {
    HttpError::new_boxed(HttpErrorKind::Timeout, format!("no answer within {} s", timeout.as_secs_f32()).into())
}
