//! The data of a write: compiled defaults, keys and policies, and the rows that wait. A host holds them between calls,
//! and the executors act on them.
//!
//! Modules in order; each uses only those above it.

pub mod table_keys;
pub mod table_definitions;
pub mod table_rewrite;
pub mod row_identity;
pub(crate) mod shippable;
pub mod rejections;
pub mod copy_condition;
pub mod transitions;
pub(crate) mod after_events;
pub mod pending_rows;
pub(crate) mod policies;
pub mod rows;
pub mod bound_rows;
pub(crate) mod compiled_conflict;
pub(crate) mod upsert;
pub(crate) mod unique;
pub(crate) mod referenced_keys;
pub mod deferred;
pub mod replaced;
pub mod writer;
pub mod insert_buffer;
pub mod write_state;
