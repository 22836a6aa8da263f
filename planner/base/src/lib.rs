//! The planner's lowest layer: errors, results, settings, and the state that the sessions of an access node share,
//! such as locks and sequences. This crate knows no statement and no plan.
//!
//! Modules in order; each uses only those above it.

pub mod at_once;
pub mod error;
pub mod catalog_types;
pub mod summary_types;
pub mod typed_values;
pub mod wire_type;
pub mod copy_file;
pub mod command_tag;
pub mod outcome;
pub mod panics;
pub mod supervision;
pub mod random;
pub mod habits;
pub mod settings;
pub mod peers;
pub mod lexer;
pub mod statement_text;
pub mod usage;
pub mod activity;
pub mod advisory;
pub mod waits;
pub mod table_locks;
pub mod notifications;
pub mod password;
pub mod schedule;
pub mod sequences;
pub mod missing;
pub mod errors;
pub mod row_streams;
pub mod evaluation;
pub mod environment;
pub mod role_memory;

// Not behind a feature: `cargo test` would then compile every crate above this one a second time.
#[doc(hidden)]
pub mod fixtures;
