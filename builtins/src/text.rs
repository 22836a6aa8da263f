//! Functions of strings, bytes and patterns.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod byte_parts;
pub(crate) mod bytes;
pub(crate) mod cases;
mod digests;
mod escapes;
mod hashes;
mod jenkins;
pub mod regexp;
pub(crate) mod patterns;
pub(crate) mod matches;
pub mod quoting;
mod similar;
mod sort_keys;
pub(crate) mod strings;
pub(crate) mod substrings;
pub(crate) mod templates;
pub mod texts;

use std::sync::Arc;

use datafusion::logical_expr::ScalarUDF;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [
        byte_parts::functions(),
        bytes::functions(),
        cases::functions(),
        digests::functions(),
        escapes::functions(),
        hashes::functions(),
        jenkins::functions(),
        patterns::functions(),
        matches::functions(),
        quoting::functions(),
        similar::functions(),
        sort_keys::functions(),
        strings::functions(),
        substrings::functions(),
        templates::functions(),
        texts::functions(),
    ]
    .concat()
}
