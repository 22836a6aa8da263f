//! Reads and writes COPY's text, csv and binary formats.
//!
//! [`CopyDecoder`] reads data that arrives in arbitrary slices. A scanner finds the end of each row and remembers how
//! far it has searched. The row is split into fields, and each field is appended directly to its column's builder.
//! [`CopyEncoder`] writes one message per row.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation, clippy::cast_sign_loss))]
#![expect(
    clippy::result_large_err,
    reason = "an error ends the statement: what it takes to pass one on does not count"
)]

mod error;
mod options;

mod rows;
mod binary;
mod fields;
mod lines;

mod hints;

mod decoder;
mod encoder;

pub use decoder::CopyDecoder;
pub use encoder::CopyEncoder;
pub use error::CopyError;
pub use options::{CopyColumns, CopyDirection, CopyFormat, CopyHeader, CopyOptionValue, CopyOptions, encoding};
