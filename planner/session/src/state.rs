//! The state that a session owns. No type here knows the session.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod saved;
pub(crate) mod open_transaction;
pub(crate) mod temporary;
pub(crate) mod blind_writes;
pub(crate) mod copy;
pub(crate) mod cursor_locks;
pub(crate) mod cursor_rows;
pub(crate) mod cursors;
pub(crate) mod observed_plans;
pub(crate) mod nesting;
pub(crate) mod parameters;
pub(crate) mod result_format;
