//! The files of the console's page, and its queries. They are part of the binary as they are written.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Redirect, Response};

macro_rules! files {
    ($($name:literal),* $(,)?) => { [$(($name, include_str!(concat!("../../../console/", $name)))),*] };
}

const FILES: [(&str, &str); 19] = files![
    "index.html",
    "style.css",
    "icon.svg",
    "main.js",
    "api.js",
    "dom.js",
    "format.js",
    "chart.js",
    "overview.js",
    "hypertables.js",
    "statements.js",
    "jobs.js",
    "aggregates.js",
    "editor.js",
    "input.js",
    "history.js",
    "load.js",
    "vendor/codemirror.js",
    "vendor/LICENSE.txt"
];
const QUERIES: &str = include_str!("../../../console/queries.sql");

/// The answer for a path of the page, which holds nothing of the database and needs no login.
pub fn file(path: &str) -> Option<Response> {
    let name = match path {
        "/" | "/console" => return Some(Redirect::temporary("/console/").into_response()),
        "/console/" => "index.html",
        path => path.strip_prefix("/console/")?,
    };
    let (_, text) = FILES.into_iter().find(|(known, _)| *known == name)?;
    let content_type = match name.rsplit('.').next()? {
        "html" => "text/html; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "txt" => "text/plain; charset=utf-8",
        "svg" => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    Some(([(CONTENT_TYPE, content_type)], text).into_response())
}

/// The statement below the line `-- view: name`.
pub(super) fn query(name: &str) -> Option<&'static str> {
    let mut queries = QUERIES.split("\n-- view: ").skip(1).filter_map(|query| query.split_once('\n'));
    queries.find(|(known, _)| *known == name).map(|(_, sql)| sql.trim())
}
