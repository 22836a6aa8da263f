//! The web console: the files of its page, and the paths by which the page runs SQL and loads files as its user.
//!
//! `files` serves the page, `origin` keeps the pages of other sites out, and `results` runs SQL. `load` takes an
//! `upload` with its `load_request`, and makes a `preview` or writes the rows. The page sends role and password with
//! every request, so there is no cookie and no login that the browser could lend to others.

mod files;
mod origin;
mod results;

mod upload;
mod load_request;
mod preview;
mod load;

use std::sync::Arc;

use axum::body::Body;
use axum::extract::Request;
use axum::http::header::{CACHE_CONTROL, CONTENT_SECURITY_POLICY, REFERRER_POLICY, X_CONTENT_TYPE_OPTIONS};
use axum::http::{HeaderName, HeaderValue, StatusCode, Uri};
use axum::response::Response;
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, PROTOCOL_VIOLATION, UNDEFINED_OBJECT};
use serde_json::{Value, json};
use tracing::info;

pub use self::files::{DemoFile, file};
use self::load_request::LoadRequest;
pub use self::origin::{check_host, check_origin, redirect_to_tls};
use self::results::ConsoleQuery;
use self::upload::UploadedFile;
use super::call::AuthenticatedCaller;
use super::http::probes::json_response;
use super::http::read_body;

pub const SQL_PATH: &str = "/console/sql";
pub const LOAD_PATH: &str = "/console/load";

/// The page loads only its own files, stands in no frame, and cannot turn a text into markup.
const HEADERS: [(HeaderName, &str); 6] = [
    (
        CONTENT_SECURITY_POLICY,
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'",
    ),
    (X_CONTENT_TYPE_OPTIONS, "nosniff"),
    (REFERRER_POLICY, "same-origin"),
    (CACHE_CONTROL, "no-store"),
    (HeaderName::from_static("cross-origin-opener-policy"), "same-origin"),
    (HeaderName::from_static("cross-origin-resource-policy"), "same-origin"),
];

/// Runs a request: `{"view": name, "parameters": [...]}`, `{"sql": script}`, `{"explain": statement, "role": name}`, or
/// `{"explainable": [statement, ...]}`.
pub async fn run(mut caller: AuthenticatedCaller, request: Request) -> Result<Value, SqlError> {
    let invalid = || SqlError::new(PROTOCOL_VIOLATION, "invalid console request");
    let body: Value = serde_json::from_slice(&read_body(&caller, request).await?).map_err(|_| invalid())?;
    let work = match ["view", "sql", "explain", "role"].map(|key| body[key].as_str()) {
        [Some(name), None, None, None] => {
            let parameters = body["parameters"].as_array().into_iter().flatten();
            let parameters = parameters.map(|value| value.as_str().into()).collect();
            ConsoleQuery::View(files::query(name).ok_or_else(invalid)?, parameters)
        }
        [None, Some(sql), None, None] => ConsoleQuery::Script(sql.to_owned()),
        [None, None, Some(sql), Some(role)] => {
            become_role(&mut caller, role)?;
            ConsoleQuery::Plan(format!("EXPLAIN (COSTS) {sql}"))
        }
        [None, None, None, None] => {
            let statements = body["explainable"].as_array().ok_or_else(invalid)?.iter();
            ConsoleQuery::Explainable(statements.map(|sql| sql.as_str().unwrap_or_default().to_owned()).collect())
        }
        _ => return Err(invalid()),
    };
    Arc::new(caller).run(|call| Box::pin(work.run(call))).await
}

/// Previews or loads the file in the body. The body is read first, since a browser reads no answer before its end.
pub async fn load(caller: AuthenticatedCaller, uri: &Uri, body: Body) -> Result<Value, SqlError> {
    let upload = UploadedFile::receive(&caller, body).await?;
    let request = LoadRequest::parse(uri.query().unwrap_or_default())?;
    Arc::new(caller).run(|call| Box::pin(load::run(call, request, upload))).await
}

/// A statement is planned as the role that wrote it. Planning may call that role's functions, which must not get the
/// privileges of a superuser who only looks at the plan.
fn become_role(caller: &mut AuthenticatedCaller, name: &str) -> Result<(), SqlError> {
    let own = &caller.permit.role;
    if own.name == name {
        return Ok(());
    }
    if !own.is_superuser {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "must be a superuser to see the plans of another role"));
    }
    let role = caller.front_end.context.cluster.catalog.current().role_by_name(name);
    let role = role.ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, format!("role \"{name}\" does not exist")))?;
    info!(target: "audit", user = own.name, role = name, "plan as another role");
    caller.permit.role = role;
    Ok(())
}

/// An error has no challenge: the browser would ask for a password itself, and keep it.
pub fn response_of(result: Result<Value, SqlError>) -> Response {
    guarded(match result {
        Ok(body) => json_response(StatusCode::OK, &body),
        Err(SqlError { sqlstate, message, detail, hint, position, .. }) => {
            // 08P01 is the console's own answer to a malformed request.
            let passes = super::http::may_pass(&sqlstate) && sqlstate != PROTOCOL_VIOLATION;
            let status = if passes { StatusCode::SERVICE_UNAVAILABLE } else { StatusCode::BAD_REQUEST };
            let body = json!({
                "sqlstate": sqlstate, "message": message, "detail": detail, "hint": hint, "position": position,
            });
            json_response(status, &body)
        }
    })
}

pub fn guarded(mut response: Response) -> Response {
    response.headers_mut().extend(HEADERS.map(|(name, value)| (name, HeaderValue::from_static(value))));
    response
}
