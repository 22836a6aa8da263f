//! The files of the console's page, and its queries. They are part of the binary as they are written.

use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Redirect, Response};
use serde_json::json;

macro_rules! files {
    ($($name:literal),* $(,)?) => { [$(($name, include_str!(concat!("../../../console/", $name)))),*] };
}

const FILES: [(&str, &str); 24] = files![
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
    "tabs.js",
    "query.js",
    "result.js",
    "script.js",
    "input.js",
    "demo.js",
    "history.js",
    "load.js",
    "vendor/codemirror.js",
    "vendor/LICENSE.txt"
];
const QUERIES: &str = include_str!("../../../console/queries.sql");

/// The rows of a table of `meridian demo`, which the page offers to an empty database.
pub struct DemoFile {
    pub table: &'static str,
    /// CSV with a header, compressed with zstd.
    pub compressed: &'static [u8],
}

/// The answer for a path of the page, which holds nothing of the database and needs no login.
pub fn file(path: &str, demo_files: &[DemoFile]) -> Option<Response> {
    if let Some(name) = path.strip_prefix("/console/demo/") {
        return demo_file(name, demo_files);
    }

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

/// `tables` lists the names of the others.
fn demo_file(name: &str, demo_files: &[DemoFile]) -> Option<Response> {
    if name == "tables" {
        let tables: Vec<_> = demo_files.iter().map(|file| file.table).collect();
        return Some(([(CONTENT_TYPE, "application/json")], json!(tables).to_string()).into_response());
    }
    let file = demo_files.iter().find(|file| file.table == name)?;
    Some(([(CONTENT_TYPE, "application/zstd")], file.compressed).into_response())
}

/// The statement below the line `-- view: name`.
pub(super) fn query(name: &str) -> Option<&'static str> {
    let mut queries = QUERIES.split("\n-- view: ").skip(1).filter_map(|query| query.split_once('\n'));
    queries.find(|(known, _)| *known == name).map(|(_, sql)| sql.trim())
}
