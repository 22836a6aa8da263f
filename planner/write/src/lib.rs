//! Decides how a write runs. A bound statement and its table give [`properties::WriteProperties`], and the session
//! gives a [`state::TransactionState`]. From these two, [`rules::plan_write`] makes a [`plan::WritePlan`], which the
//! executors follow and EXPLAIN prints. The crate knows no session and no cluster.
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
pub mod rules;
