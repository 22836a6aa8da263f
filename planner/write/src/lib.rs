//! Plans and runs the statements that write or lock rows: INSERT, COPY, UPDATE, DELETE, MERGE and SELECT ... FOR
//! UPDATE. They arrive bound, with their table locks and privileges. The crate knows no session and no syntax tree.
//!
//! *Planning* is pure, and ends with `rules`. A bound statement and its table give [`properties::WriteProperties`],
//! and its circumstances give a [`state::TransactionState`]. From these two, [`rules::plan_write`] makes a
//! [`plan::WritePlan`], which EXPLAIN prints. `operation` and `actions` plan what comes before and after that write.
//!
//! *Running* begins at [`executors::WriteExecutor`], which follows the plan. It works on the data in `parts`, within a
//! [`transaction::WriteTransaction`], and asks its [`host::WriteHost`] for all else, such as the call of a trigger.
//!
//! A new feature of tables gets a property, a line in each rule that it affects, and statements in
//! `tests/write_plans/statements.txt`.
//!
//! Modules in order; each uses only those above it.

pub mod keys;
pub mod catalog;
pub mod results;
pub mod calls;
pub mod properties;
pub mod state;
pub mod plan;
pub mod operation;
pub mod actions;
pub mod rules;

pub mod statement_snapshot;
pub mod attempt;
pub mod access_node;
pub mod parts;
pub mod transaction;
pub mod host;
pub mod executors;
