//! Interprets routines in PL/pgSQL and SQL. A call has a frame of variables. Each of its statements is parsed once, and
//! gets the variables that it names as typed parameters. An expression without a table is compiled; all other SQL goes
//! to a [`executor::StatementExecutor`]. The crate knows no session and no transaction.
//!
//! Modules in order; each uses only those above it.

pub mod kept_rows;
pub mod frame;
mod scope;
pub mod cache;
pub mod executor;
mod statements;
mod convert;
mod evaluate;
mod assign;
mod raise;
mod results;
mod cursors;
mod interpret;
pub mod call;
