//! From a text to a [`statement::Statement`]. `parts` and `statement` define the syntax tree. `parse` tells the
//! statements apart, and `routines` and `statements` have a parser for each family. `parser` has the grammar of
//! queries, expressions and writes, which become sqlparser's trees. This crate knows no catalog and no plan.
//!
//! Modules in order; each uses only those above it.

pub mod walk;
pub mod grammar;
pub mod ignored_clauses;
pub mod leniency;
pub mod current_database;
pub mod keywords;
pub mod tokens;
pub mod name;
pub mod extra_nodes;
pub mod lock_strength;
pub mod open_matches;
pub mod printing;
pub mod recursion_clauses;
pub mod unbuilt;
pub mod fingerprint;
pub mod types;
mod parser;
pub mod trees;
pub mod output_names;
pub mod type_names;
pub mod literals;
mod parts;
pub mod statement;
pub mod routines;
pub mod statements;
pub mod own_columns;
pub mod relation_names;
pub mod policy_conditions;
pub mod qualifying;
pub mod body_names;
pub mod calls;
mod scoped;
pub mod parse;
pub mod cacheable;
pub mod positions;
