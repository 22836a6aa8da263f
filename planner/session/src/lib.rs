//! Runs statements. A [`Session`] gets SQL and parameters from a protocol front end, and `dispatch` hands each
//! statement to `query`, `dml`, `ddl` or `routines`, within a `transaction`. DDL and routines use `dml`, and
//! routines use `ddl`. Each borrows the session for its transaction. This crate knows no wire protocol.
//!
//! `state` defines the data that a session owns, and the modules after `session` add its methods. Those methods
//! can call one another in both directions, since statements run routines and routines run statements.
//!
//! Modules in order; each imports only those above it.

pub mod plan_cache;
pub mod context;
pub mod stream;
mod results;
mod state;
pub mod session;
mod restricted_scope;
mod transaction;
mod settings;
mod query;
mod dml;
mod explain;
mod ddl;
mod routines;
mod execute;
mod dispatch;
mod audit;
mod requests;
pub mod points;

#[cfg(test)]
pub(crate) mod tests;

pub use dml::copy_parquet::{ParquetEncoder, SpoolFile};
pub use dml::executions::RawExecution;
pub use dml::executor::DmlExecutor;
use meridian_planner_write::statement_snapshot;
pub use session::{AnalyzedStatement, Session, TransactionStatus};
