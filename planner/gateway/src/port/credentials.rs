//! The role, password and database of a request, in the forms that the clients of each protocol send.

use axum::http::header::{AUTHORIZATION, ORIGIN};
use axum::http::request::Parts;
use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use meridian_planner_base::error::SqlError;
use meridian_proto::database::MAIN_NAME;
use meridian_proto::role::BOOTSTRAP_NAME;
use meridian_proto::sqlstate::{INSUFFICIENT_PRIVILEGE, INVALID_AUTHORIZATION_SPECIFICATION, INVALID_CATALOG_NAME};

use crate::http::parameter;
use crate::pg::RequestedDatabase;

/// Any web page can make a browser post to its own machine, whose clients are trusted by default.
pub fn check_not_from_page(head: &Parts) -> Result<(), SqlError> {
    if head.headers.contains_key(ORIGIN) {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, "requests from web pages are not accepted"));
    }
    Ok(())
}

/// A request without credentials asks for the first superuser without a password, which only a `trust` rule grants.
pub fn credentials(head: &Parts) -> Result<(String, String), SqlError> {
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

/// gRPC allows only ASCII in a header, unless its name ends in `-bin` and its value is in Base64.
pub fn destination(head: &Parts) -> Result<RequestedDatabase, SqlError> {
    let bytes = match (head.headers.get("database-bin"), head.headers.get("database")) {
        (Some(encoded), _) => {
            Some(encoded.to_str().ok().and_then(|text| STANDARD_NO_PAD.decode(text.trim_end_matches('=')).ok()))
        }
        (None, plain) => plain.map(|name| Some(name.as_bytes().to_vec())),
    };
    let invalid = || SqlError::new(INVALID_CATALOG_NAME, "the name of the database is not valid");
    let header =
        bytes.map(|bytes| bytes.and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(invalid)).transpose()?;
    let given = |name| parameter(&head.uri, name).filter(|value| !value.is_empty());
    Ok(match (header.or_else(|| given("database")), given("db").or_else(|| given("bucket"))) {
        (None, Some(bucket)) => RequestedDatabase::Bucket(bucket),
        (name, _) => RequestedDatabase::Named(name.unwrap_or_else(|| MAIN_NAME.to_owned())),
    })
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
