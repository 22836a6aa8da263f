//! SQL: from a text to statements, and from a query to a logical plan with PostgreSQL's meaning.
//!
//! `parse` turns a text into a `statement`, with one module for each family of statements. `rewrite` changes the tree
//! of a query, and `plan` lists the rules that follow.

pub(crate) mod missing;
pub(crate) mod walk;

pub(crate) mod errors;
mod expansion;
mod long_lists;
pub(crate) mod tokens;
mod dialect;
mod spellings;

pub(crate) mod cut;
pub(crate) mod name;
pub(crate) mod statement;
pub(crate) mod types;

mod alter;
pub(crate) mod change;
pub(crate) mod conflict;
mod copy;
pub(crate) mod table_options;
mod create_table;
mod cursors;
mod ddl;
mod definitions;
pub mod continuous;
pub(crate) mod enums;
pub(crate) mod hypertable;
pub(crate) mod insert_values;
pub(crate) mod names;
pub(crate) mod positions;
pub mod roles;
mod savepoints;
mod discard;
mod extensions;
mod lock_table;
pub mod table_change;
mod vacuum;
mod aliases;
mod awaited_sorts;
pub(crate) mod returning;
mod only;
pub(crate) mod views;
pub(crate) mod writes;

pub(crate) mod calls;
pub(crate) mod syntax;
pub mod code;
pub(crate) mod parse;

pub(crate) mod parameters;
mod rewrite;
mod select_lists;
mod similar;

pub(crate) mod environment;
mod floats;
pub(crate) mod identifiers;
mod numerics;
mod reals;

pub(crate) mod comparisons;
pub mod constraints;
pub(crate) mod functions;

pub(crate) mod bucketed;
pub(crate) mod fixed_times;
mod arrays;
mod from;
mod json;
mod keys;
mod sorted_inputs;
mod operators;

pub(crate) mod holes;

mod decorrelate;
pub(crate) mod gap_filling;
mod dependencies;
mod group_conditions;
mod multisets;
mod null_keys;
mod optimizer;
mod guards;
mod lateral_sets;
pub mod locking;
mod retype;
mod numeric_plans;
mod recursion;
mod semantics;
pub(crate) mod sequences;
mod subqueries;
mod values;
mod zeros;

mod untyped;

pub(crate) mod plan;
pub(crate) mod set_arguments;
pub(crate) mod set_function;

pub use statement::Statement;
