//! The HTTP front end: InfluxDB's line protocol and Prometheus remote write, which decode to `points`, and remote read.
//! Senders repeat a request after a status of 5xx, and discard it after most others.

mod arrival_clock;
mod points;
mod series_cache;

mod line_series;
mod lines;
mod line_protocol;
mod protobuf;
mod remote_write;

mod layout;
pub mod line_file;
mod buckets;
mod table_copy;
mod assignments;
mod tables;
mod merge;
mod write;
mod label_pattern;
mod remote_read;
pub mod probes;

use std::future::ready;
use std::io::Read;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::body::{Body, HttpBody};
use axum::extract::{Request, State};
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE, WWW_AUTHENTICATE};
use axum::http::{HeaderValue, StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use axum::{Extension, Router};
use flate2::read::MultiGzDecoder;
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_logical::functions::session::clock_us;
use meridian_proto::sqlstate::{
    INSUFFICIENT_NUM_DATA_NODES, INSUFFICIENT_PRIVILEGE, INVALID_BINARY_REPRESENTATION, INVALID_CATALOG_NAME,
    INVALID_SCHEMA_NAME, PROGRAM_LIMIT_EXCEEDED, READ_ONLY_SQL_TRANSACTION,
};
use serde_json::json;
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use self::arrival_clock::ArrivalClock;
use self::buckets::InfluxBucket;
use self::points::{DecodedPoints, IngestProtocol, SkippedPoints};
use self::probes::json_response;
use self::series_cache::SeriesCache;
use self::write::{PointWriteOptions, write_assuming};
use super::call::AuthenticatedCaller;
use super::pg::SessionPermit;

/// The table for Prometheus's samples, unless the URL names another.
const SAMPLES_TABLE: &str = "prometheus";
/// Bytes that are decompressed between two reservations of memory.
const INFLATE_STEP_BYTES: u64 = 1 << 20;
/// Time for which the body of a rejected request is still read.
const DISCARD_MAX: Duration = Duration::from_secs(5);

static ARRIVALS: ArrivalClock = ArrivalClock::new();

pub fn routes(series_cache_bytes: usize) -> Router {
    let lines = |usual: &'static str| {
        post(move |State(cache), Extension(caller), request: Request| write_lines(cache, caller, request, usual))
    };
    Router::new()
        .route("/write", lines("ns"))
        .route("/api/v2/write", lines("ns"))
        .route("/api/v3/write_lp", lines("auto"))
        .route("/query", post(query).get(query))
        .route("/api/v1/write", post(write_samples))
        .route("/api/v1/read", post(read_samples))
        .with_state(Arc::new(SeriesCache::new(series_cache_bytes)))
}

/// Whether one of the routes takes points at this path.
pub fn is_write(path: &str) -> bool {
    ["/write", "/api/v2/write", "/api/v3/write_lp", "/api/v1/write"].contains(&path)
}

/// `usual` is the route's precision for a request that names none.
async fn write_lines(
    cache: Arc<SeriesCache>,
    caller: Arc<AuthenticatedCaller>,
    request: Request,
    usual: &str,
) -> Result<StatusCode, Response> {
    let uri = request.uri().clone();
    let given = |name| parameter(&uri, name).filter(|value| !value.is_empty());
    let precision = given("precision").unwrap_or_else(|| usual.to_owned());
    let accepts_partial = given("accept_partial").is_none_or(|value| !value.eq_ignore_ascii_case("false"));
    let skipped: Arc<OnceLock<SkippedPoints>> = Arc::default();
    let options = |permit: &SessionPermit| PointWriteOptions {
        bucket: InfluxBucket::new(IngestProtocol::Lines, &permit.database.name, |name| parameter(&uri, name)),
        accepts_partial,
        skipped: Arc::clone(&skipped),
    };
    let decode = move |body: Vec<u8>| {
        let now_us = ARRIVALS.assign_time(clock_us());
        line_protocol::decode(&body, &precision, now_us, &cache)
    };

    let written = write(caller, request, options, decode).await;
    written.map_err(|error| match skipped.get() {
        Some(skipped) if uri.path() == "/api/v3/write_lp" => list_skipped(&error, skipped, accepts_partial),
        _ => response_of(error),
    })
}

/// The clients of InfluxDB 3 know this answer by the start of its `error`.
fn list_skipped(error: &SqlError, skipped: &SkippedPoints, accepts_partial: bool) -> Response {
    let kind = if accepts_partial {
        "partial write of line protocol occurred"
    } else {
        "parsing failed for write_lp endpoint"
    };
    let lines =
        skipped.errors.iter().map(|(line, error)| json!({ "line_number": line, "error_message": error.message }));
    let body = json!({
        "code": "invalid",
        "message": error.message,
        "error": format!("{kind}: {}", error.message),
        "sqlstate": error.sqlstate,
        "data": Vec::from_iter(lines),
    });
    json_response(StatusCode::BAD_REQUEST, &body).into_response()
}

async fn write_samples(
    State(cache): State<Arc<SeriesCache>>,
    Extension(caller): Extension<Arc<AuthenticatedCaller>>,
    request: Request,
) -> Result<StatusCode, Response> {
    // Version 2.0 uses other field numbers, and would be read as a request without samples.
    let content_type = request.headers().get(CONTENT_TYPE).and_then(|value| value.to_str().ok()).unwrap_or_default();
    if content_type.contains("proto=") && !content_type.contains("proto=prometheus.WriteRequest") {
        return Err(response_of(SqlError::unsupported("only version 1.0 of remote write is supported")));
    }

    let uri = request.uri().clone();
    let table = parameter(&uri, "table").unwrap_or_else(|| SAMPLES_TABLE.to_owned());
    let options = |permit: &SessionPermit| PointWriteOptions {
        bucket: InfluxBucket::new(IngestProtocol::RemoteWrite, &permit.database.name, |name| parameter(&uri, name)),
        accepts_partial: true,
        skipped: Arc::default(),
    };
    write(caller, request, options, move |body| remote_write::decode(body.into(), table, &cache))
        .await
        .map_err(response_of)
}

async fn read_samples(
    Extension(caller): Extension<Arc<AuthenticatedCaller>>,
    request: Request,
) -> Result<Response, Response> {
    let table = parameter(request.uri(), "table").unwrap_or_else(|| SAMPLES_TABLE.to_owned());
    let bucket = InfluxBucket::new(IngestProtocol::RemoteWrite, &caller.permit.database.name, |name| {
        parameter(request.uri(), name)
    });
    let body = read_body(&caller, request).await.map_err(response_of)?;
    let answer = remote_read::answer(caller, bucket, table, &body).await.map_err(response_of)?;
    Ok(([(CONTENT_TYPE, "application/x-protobuf"), (CONTENT_ENCODING, "snappy")], answer).into_response())
}

/// The statement is in the URL or in a form.
async fn query(Extension(caller): Extension<Arc<AuthenticatedCaller>>, request: Request) -> Result<Response, Response> {
    let in_url = parameter(request.uri(), "q");
    let form = read_body(&caller, request).await.map_err(response_of)?;
    let text = in_url.or_else(|| form_value(&form, "q")).unwrap_or_default();
    probes::create_database(&caller.front_end, &text).await.map_err(response_of)
}

async fn write(
    caller: Arc<AuthenticatedCaller>,
    request: Request,
    options_of: impl Fn(&SessionPermit) -> PointWriteOptions + Send,
    decode: impl FnOnce(Vec<u8>) -> Result<DecodedPoints, SqlError> + Send + 'static,
) -> Result<StatusCode, SqlError> {
    let incoming = caller.front_end.context.transactions.announce_batch();
    let number = incoming.number;
    let decoded = read_points(&caller, request, decode).await.map(Arc::new);

    if let (Some(assumed), Ok(points)) = (&caller.assumed_login, &decoded) {
        let permit = caller.permit.clone();
        let options = options_of(&permit);
        let view = assumed.view.of_database(permit.database.id);
        let points = Arc::clone(points);
        let written = Arc::clone(&caller).run_as(permit, move |call| {
            call.session.incoming_batch = Some(number);
            Box::pin(write_assuming(call, options, points, view))
        });
        if written.await? {
            return Ok(StatusCode::NO_CONTENT);
        }
    }

    // A refused login goes before any complaint about the body.
    let permit = caller.confirm_login().await?;
    let options = options_of(&permit);
    let points = decoded?;
    let written = caller.run_as(permit, move |call| {
        call.session.incoming_batch = Some(number);
        Box::pin(write::write(call, options, points))
    });
    written.await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn read_points(
    caller: &AuthenticatedCaller,
    request: Request,
    decode: impl FnOnce(Vec<u8>) -> Result<DecodedPoints, SqlError> + Send + 'static,
) -> Result<DecodedPoints, SqlError> {
    let body = read_body(caller, request).await?;
    spawn_blocking(|| decode(body)).await.map_err(invalid_body)?
}

pub async fn read_body(caller: &AuthenticatedCaller, request: Request) -> Result<Vec<u8>, SqlError> {
    let (head, body) = request.into_parts();
    let announced_bytes = usize::try_from(body.size_hint().lower()).unwrap_or(usize::MAX);
    if let Err(error) = caller.reserve(announced_bytes).await {
        discard(body).await;
        return Err(error);
    }
    let (mut pieces, mut body) = (body.into_data_stream(), Vec::with_capacity(announced_bytes));
    while let Some(piece) = caller.receive(&mut pieces).await? {
        caller.reserve(body.len() + piece.len()).await?;
        body.extend_from_slice(&piece);
    }
    match head.headers.get(CONTENT_ENCODING).map(HeaderValue::as_bytes) {
        None | Some(b"identity") => Ok(body),
        // The Python client of InfluxDB 1 names an encoding also when it sends no body.
        Some(b"gzip") if body.is_empty() => Ok(body),
        Some(b"gzip") => inflate(caller, &body).await,
        Some(b"snappy") => {
            caller.reserve(snap::raw::decompress_len(&body).map_err(invalid_body)?).await?;
            snap::raw::Decoder::new().decompress_vec(&body).map_err(invalid_body)
        }
        Some(_) => Err(SqlError::unsupported("the content encoding must be identity, gzip or snappy")),
    }
}

/// Skips the body of a rejected request. Most clients read the answer only after sending, and would see a reset.
pub async fn discard(body: Body) {
    let _ = timeout(DISCARD_MAX, body.into_data_stream().try_for_each(|_| ready(Ok(())))).await;
}

async fn inflate(caller: &AuthenticatedCaller, compressed: &[u8]) -> Result<Vec<u8>, SqlError> {
    let (mut decoder, mut body) = (MultiGzDecoder::new(compressed), Vec::new());
    while decoder.by_ref().take(INFLATE_STEP_BYTES).read_to_end(&mut body).map_err(invalid_body)? > 0 {
        caller.reserve(body.len()).await?;
    }
    Ok(body)
}

/// The value of a parameter in the URL's query.
pub fn parameter(uri: &Uri, name: &str) -> Option<String> {
    form_value(uri.query()?.as_bytes(), name)
}

fn form_value(form: &[u8], name: &str) -> Option<String> {
    form_urlencoded::parse(form).find(|(key, _)| key == name).map(|(_, value)| value.into_owned())
}

fn invalid_body(error: impl std::fmt::Display) -> SqlError {
    SqlError::new(INVALID_BINARY_REPRESENTATION, format!("invalid body: {error}"))
}

/// Whether the same request may succeed later. A standby is promoted, for example, and data nodes join.
pub fn may_pass(sqlstate: &str) -> bool {
    matches!(sqlstate, READ_ONLY_SQL_TRANSACTION | INSUFFICIENT_NUM_DATA_NODES)
        || matches!(sqlstate.get(..2), Some("08" | "40" | "53" | "55" | "57" | "72"))
}

pub fn response_of(error: SqlError) -> Response {
    let (status, code) = match (error.sqlstate.as_str(), error.sqlstate.get(..2).unwrap_or_default()) {
        (_, "28") => (StatusCode::UNAUTHORIZED, "unauthorized"),
        (INSUFFICIENT_PRIVILEGE, _) => (StatusCode::FORBIDDEN, "forbidden"),
        (INVALID_SCHEMA_NAME | INVALID_CATALOG_NAME, _) => (StatusCode::NOT_FOUND, "not found"),
        (PROGRAM_LIMIT_EXCEEDED, _) => (StatusCode::PAYLOAD_TOO_LARGE, "request too large"),
        (_, "0A") => (StatusCode::UNSUPPORTED_MEDIA_TYPE, "unsupported media type"),
        (sqlstate, _) if may_pass(sqlstate) => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
        (_, "58" | "XX") => (StatusCode::INTERNAL_SERVER_ERROR, "internal error"),
        _ => (StatusCode::BAD_REQUEST, "invalid"),
    };
    // Clients of InfluxDB 1 read `error`, those of InfluxDB 2 `code` and `message`.
    let mut body =
        json!({ "code": code, "message": error.message, "error": error.message, "sqlstate": error.sqlstate });
    if let Some(hint) = error.hint {
        body["hint"] = hint.into();
    }
    let challenge = (status == StatusCode::UNAUTHORIZED).then_some([(WWW_AUTHENTICATE, "Basic realm=\"meridian\"")]);
    (challenge, json_response(status, &body)).into_response()
}
