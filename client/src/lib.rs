//! The Rust SDK of Meridian. A [`Client`] runs SQL and returns Arrow batches. Its [`Writer`] inserts typed [`Row`]s or
//! batches, each exactly once, also when an access node fails. [`blocking`] offers both to programs without a runtime.
//!
//! ```no_run
#![doc = include_str!("../examples/quick_start.rs")]
//! ```
//!
//! The hidden feature `cluster` re-exports `meridian-cluster`, which nodes use to reach one another.

pub mod v1;

mod error;
mod options;
mod row;
mod tls;

mod endpoints;
mod rows;

mod writer;

mod client;

pub mod blocking;

#[cfg(feature = "cluster")]
#[doc(hidden)]
pub use meridian_cluster as cluster;

pub use arrow;
pub use client::{Client, Statement};
pub use error::{Error, Result};
pub use meridian_derive::Row;
pub use options::{Options, WriterOptions};
pub use row::{Parameter, Row, Value};
pub use rows::Rows;
pub use writer::{Rejected, Report, Writer};
