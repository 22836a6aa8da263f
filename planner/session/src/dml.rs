//! Statements that write or lock rows: INSERT, COPY, UPDATE, DELETE, MERGE and SELECT ... FOR UPDATE. A
//! [`executor::WriteExecutor`] runs them from their bound form, within the transaction of a session. It knows no DDL,
//! and reaches triggers and functions only through [`routine_host::RoutineHost`].

pub(crate) mod routine_host;
pub(crate) mod executor;
mod write_catalog;
mod checker_calls;
mod policy_checker;
mod generic_write;
mod cached_binding;
pub(crate) mod write_context;
mod write_planning;
mod returning;
mod row_feed;
mod row_results;
pub(crate) mod constraint_checker;
pub(crate) mod table_writer;
mod recheck;
pub(crate) mod update_delete;
mod triggers;
mod check_option;
pub(crate) mod insert;
mod locking;
mod current_of;
mod merge;
mod writable_ctes;
pub(crate) mod write_statement;
pub(crate) mod copy;
pub(crate) mod copy_points;
mod copy_keys;
pub(crate) mod copy_parquet;
mod copy_url;
