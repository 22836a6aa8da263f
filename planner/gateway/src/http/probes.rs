//! The probes that InfluxDB's clients send before they write.

use std::time::Duration;

use axum::http::StatusCode;
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::PUBLIC;
use meridian_proto::database::MAIN_NAME;
use meridian_proto::sqlstate::SYNTAX_ERROR;
use serde_json::{Value, json};
use tokio::time::timeout;

use super::buckets::home_of;
use crate::pg::{FrontEndState, RequestedDatabase};

const VERSION: &str = env!("CARGO_PKG_VERSION");
/// The wait for the meta group, after which the node counts as unable to write. Clients give up after 5 to 10 s.
const CONFIRMATION_MAX: Duration = Duration::from_secs(3);

/// The answer for a path that needs no credentials; `None` for other paths.
pub async fn answer(front_end: &FrontEndState, path: &str) -> Option<Response> {
    let (good, bad) = match path {
        "/ping" => {
            let headers = [("x-influxdb-version", VERSION), ("x-influxdb-build", "Meridian")];
            return Some((StatusCode::NO_CONTENT, headers).into_response());
        }
        "/health" => ("pass", "fail"),
        "/ready" => ("ready", "unavailable"),
        _ => return None,
    };
    let (code, status, message) = match timeout(CONFIRMATION_MAX, front_end.newest_catalog()).await {
        Ok(Ok(view)) if view.is_standby() => (StatusCode::SERVICE_UNAVAILABLE, bad, "a standby takes no writes"),
        Ok(Ok(view)) if view.data_nodes().next().is_none() => {
            (StatusCode::SERVICE_UNAVAILABLE, bad, "the cluster has no data node")
        }
        Ok(Ok(_)) => (StatusCode::OK, good, "ready for writes"),
        _ => (StatusCode::SERVICE_UNAVAILABLE, bad, "the meta group does not answer"),
    };
    let body = json!({ "name": "meridian", "status": status, "message": message, "version": VERSION, "checks": [] });
    Some(json_response(code, &body))
}

/// Answers InfluxQL's CREATE DATABASE. It creates nothing: Telegraf sends it at every start, and its points would
/// leave the tables that they have in `public`.
pub async fn create_database(front_end: &FrontEndState, query: &str) -> Result<Response, SqlError> {
    let message = "/query takes only CREATE DATABASE: read points with SQL";
    let database = created_database(query).ok_or_else(|| SqlError::new(SYNTAX_ERROR, message))?;
    let (view, bucket) = (front_end.newest_catalog().await?, RequestedDatabase::Bucket(database.to_owned()));
    let text = match view.database_by_name(bucket.name(&view))? {
        main if main.name == MAIN_NAME => format!(
            "points of database \"{database}\" go to schema \"{}\", unless another database has their table",
            home_of(database, &view.of_database(main.id)).map_or(PUBLIC, |schema| &schema.name)
        ),
        other => format!("points of database \"{database}\" go to the SQL database \"{}\"", other.name),
    };
    let result = json!({ "statement_id": 0, "messages": [{ "level": "info", "text": text }] });
    Ok(json_response(StatusCode::OK, &json!({ "results": [result] })))
}

pub fn json_response(status: StatusCode, body: &Value) -> Response {
    (status, [(CONTENT_TYPE, "application/json")], format!("{body}\n")).into_response()
}

/// `None` for another statement, and for a retention policy, which would not be kept.
fn created_database(query: &str) -> Option<&str> {
    let mut rest = query.trim().trim_end_matches(';').trim_end();
    for keyword in ["CREATE", "DATABASE"] {
        let (word, after) = rest.split_once(char::is_whitespace)?;
        rest = word.eq_ignore_ascii_case(keyword).then_some(after.trim_start())?;
    }
    match rest.strip_prefix('"') {
        Some(quoted) => quoted.strip_suffix('"').filter(|name| !name.replace("\\\"", "").contains('"')),
        None => Some(rest).filter(|name| !name.contains(char::is_whitespace)),
    }
}
