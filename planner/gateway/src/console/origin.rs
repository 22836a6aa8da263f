//! Keeps the pages of other sites from running SQL. A browser sends their requests from the user's address and with
//! the user's certificate, and either may be all that the access rules ask for.

use std::net::IpAddr;

use axum::http::header::{HOST, ORIGIN};
use axum::http::request::Parts;
use axum::http::uri::Authority;
use axum::http::{Method, Uri};
use axum::response::{IntoResponse, Redirect, Response};
use meridian_planner_base::error::SqlError;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use crate::call::AuthenticatedCaller;

/// Accepts only a POST from a page of the host and port that the request is for, and returns those.
pub fn check_origin(head: &Parts, is_encrypted: bool) -> Result<Authority, SqlError> {
    let header = |name| head.headers.get(name).and_then(|value| value.to_str().ok());
    let origin = header(ORIGIN).and_then(|origin| origin.parse::<Uri>().ok());
    // The port also speaks plain HTTP, where anybody on the way can forge a page. A proxy may have ended TLS.
    let is_safe =
        |origin: &Uri| origin.scheme_str() == Some("https") || origin.scheme_str() == Some("http") && !is_encrypted;
    match (target_of(head), origin.filter(is_safe)) {
        (Some(target), Some(origin)) if head.method == Method::POST && origin.authority() == Some(&target) => {
            Ok(target)
        }
        _ => Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "only the console's own page may send this request")),
    }
}

/// Rejects a trusted login under a name that a stranger may own. The owner of a name can point it at this node after
/// its page has loaded, and that page then has this node's origin. With TLS, the browser has verified the name.
pub fn check_host(target: &Authority, caller: &AuthenticatedCaller) -> Result<(), SqlError> {
    let host = target.host().trim_matches(['[', ']']);
    let is_fixed = host.eq_ignore_ascii_case("localhost") || host.parse::<IpAddr>().is_ok();
    if is_fixed || caller.permit.has_password || caller.peer.encryption.is_some() {
        return Ok(());
    }
    Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("the console trusts nobody under the host name \"{host}\""))
        .with_hint("Open it by its IP address, as localhost, or with TLS."))
}

/// Sends the browser to the page on the same host and port, with TLS.
pub fn redirect_to_tls(head: &Parts) -> Option<Response> {
    Some(Redirect::temporary(&format!("https://{}/console/", target_of(head)?)).into_response())
}

fn target_of(head: &Parts) -> Option<Authority> {
    head.uri.authority().cloned().or_else(|| head.headers.get(HOST)?.to_str().ok()?.parse().ok())
}
