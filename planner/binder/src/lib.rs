//! Decides once what a statement means: which column a name is, which type a value has, which function a call runs. The
//! rules are PostgreSQL 15's. A syntax tree and a [`catalog::BinderCatalog`] go in. A [`tree::BoundQuery`] or a
//! [`statement::BoundStatement`] comes out, with no name left to look up and no cast left to find. The crate knows no
//! plan and no session.
//!
//! Modules in order; each uses only those above it.

pub mod derivation;
pub mod types;
pub mod casts;
pub mod registry;
pub mod tree;
pub mod sources;
mod rewrite;
mod repeatable;
pub mod side_effects;
pub mod output;
mod substitution;
pub mod late_values;
pub mod streamed_calls;
pub mod session_calls;
pub mod statement;
mod locked_change;
pub mod row_statements;
pub mod query_places;
mod early_settings;
pub mod table_columns;
pub mod catalog;
pub mod variables;
mod overloads;
pub mod binder;
pub mod print;
pub mod arbiters;

pub use self::overloads::overload_for;

type Result<T> = std::result::Result<T, meridian_planner_base::error::SqlError>;

/// Runs one level of a recursion over a tree, on a new stack if the thread's own is nearly full.
pub fn deeper<T>(level: impl FnOnce() -> T) -> T {
    const FREE_BYTES_MIN: usize = 1 << 20;
    const STACK_BYTES: usize = 8 << 20;
    stacker::maybe_grow(FREE_BYTES_MIN, STACK_BYTES, level)
}
