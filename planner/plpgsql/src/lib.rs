//! Interprets routines in PL/pgSQL and SQL. A call has a frame of variables. Each of its statements is parsed once, and
//! gets the variables that it names as typed parameters. An expression without a table is compiled. Repeated look-ups
//! read copies of their rows, and repeated writes of single rows are joined. All other SQL goes to a
//! [`executor::StatementExecutor`]. The crate knows no session and no transaction.
//!
//! Modules in order; each uses only those above it.

pub mod plain;
pub mod scalar;
mod plain_expression;
pub mod kept_rows;
pub mod frame;
mod scope;
mod expression;
mod row_query;
mod row_write;
pub mod cache;
mod row_copies;
mod deferred_writes;
pub mod executor;
mod statements;
mod convert;
mod joining;
mod run;
mod lookups;
mod evaluate;
mod assign;
mod raise;
mod results;
mod cursors;
mod quick_steps;
mod interpret;
pub mod call;
pub mod triggers;
