//! Statements that write or lock rows: INSERT, COPY, UPDATE, DELETE, MERGE, TRUNCATE and SELECT ... FOR UPDATE.

pub(crate) mod copy_condition;
mod checks;
pub(crate) mod write_context;
mod returning;
pub(crate) mod update_delete;
pub(crate) mod rows;
pub(crate) mod constraint_checker;
pub(crate) mod table_writer;
mod values;
pub(crate) mod insert;
pub(crate) mod bound_rows;
pub(crate) mod insert_run;
pub(crate) mod insert_batch;
mod locking;
mod merge;
mod writable_ctes;
mod write_statement;
pub(crate) mod copy;
pub(crate) mod copy_points;
mod truncate;
