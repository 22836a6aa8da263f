//! Runs statements. A [`Session`] gets SQL and parameters from a protocol front end, and `dispatch` hands each
//! statement to `query`, `dml`, `ddl` or `routines`, within a `transaction`. DDL and routines use `dml`, and
//! routines use `ddl`. Each borrows the session for its transaction. This crate knows no wire protocol.
//!
//! Modules in order; each uses only those above it.

pub mod plan_cache;
mod write_cache;
pub mod context;
pub mod stream;
mod statement_snapshot;
mod dml;
pub mod session;
mod transaction;
mod query;
mod ddl;
mod routines;
mod settings;
mod dispatch;
mod audit;

#[cfg(test)]
pub(crate) mod tests;

pub use dml::copy_parquet::{ParquetEncoder, SpoolFile};
pub use session::{AnalyzedStatement, Session, TransactionStatus};
