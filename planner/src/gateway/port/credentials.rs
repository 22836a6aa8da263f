//! The role and password of a request, in the forms that the clients of each protocol send.

use axum::http::header::{AUTHORIZATION, ORIGIN};
use axum::http::request::Parts;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use meridian_planner_base::error::SqlError;
use meridian_proto::role::BOOTSTRAP_NAME;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INVALID_AUTHORIZATION_SPECIFICATION};

use crate::gateway::http::parameter;

/// A request without credentials asks for the first superuser without a password, which only a `trust` rule grants.
pub fn credentials(head: &Parts) -> Result<(String, String), SqlError> {
    // Any web page can make a browser post to its own machine, whose clients are trusted by default.
    if head.headers.contains_key(ORIGIN) {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "requests from web pages are not accepted"));
    }
    let Some(header) = head.headers.get(AUTHORIZATION) else {
        let user = parameter(&head.uri, "u").unwrap_or_else(|| BOOTSTRAP_NAME.to_owned());
        return Ok((user, parameter(&head.uri, "p").unwrap_or_default()));
    };
    let invalid = || {
        SqlError::new(
            INVALID_AUTHORIZATION_SPECIFICATION,
            "the authorization must be \"Basic ...\", \"Token role:password\" or \"Bearer role:password\"",
        )
    };
    read_header(header.as_bytes()).ok_or_else(invalid)
}

fn read_header(header: &[u8]) -> Option<(String, String)> {
    let (scheme, value) = std::str::from_utf8(header).ok()?.split_once(' ')?;
    let pair = match scheme.to_ascii_lowercase().as_str() {
        // Base64 has no colon.
        "bearer" if value.contains(':') => value.to_owned(),
        // Some Flight clients omit the padding.
        "basic" | "bearer" => String::from_utf8(STANDARD_NO_PAD.decode(value.trim_end_matches('=')).ok()?).ok()?,
        "token" => value.to_owned(),
        _ => return None,
    };
    pair.split_once(':').map(|(user, password)| (user.to_owned(), password.to_owned()))
}
