//! The session's side of the statements that write or lock rows. It binds them, takes their table locks, checks their
//! privileges, and speaks for COPY and for a driver's batches. The crate `meridian_planner_write` then runs them, with
//! the session as its host. This module knows no DDL.

mod host;
pub(crate) mod executor;
mod generic_binding;
pub(crate) mod cached_statement;
pub(crate) mod write_statement;
mod joined_writes;
mod fill_table;
mod set_constraints;
mod buffered_inserts;
pub(crate) mod executions;
pub(crate) mod copy;
mod copy_points;
mod copy_keys;
pub(crate) mod copy_parquet;
mod copy_url;
