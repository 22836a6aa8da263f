//! The parts of a write that need no session: compiled defaults, keys and policies, and the rows that wait. A session
//! holds them between calls, and `dml` acts on them.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod table_keys;
pub(crate) mod table_rewrite;
pub(crate) mod row_identity;
pub(crate) mod shippable;
pub(crate) mod rejections;
pub(crate) mod copy_condition;
pub(crate) mod after_events;
pub(crate) mod pending_rows;
pub(crate) mod policies;
pub(crate) mod rows;
pub(crate) mod bound_rows;
pub(crate) mod compiled_conflict;
pub(crate) mod upsert;
pub(crate) mod unique;
pub(crate) mod referenced_keys;
pub(crate) mod deferred;
pub(crate) mod replaced;
pub(crate) mod writer;
pub(crate) mod insert_buffer;
