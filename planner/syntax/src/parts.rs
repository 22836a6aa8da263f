//! The types of the syntax tree that hold no statement, one file for each family. Other crates import each type from
//! `statement`, or from the module of its parser.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod settings;
pub(crate) mod queries;
pub(crate) mod writes;
pub(crate) mod routines;
pub(crate) mod roles;
pub(crate) mod databases;
pub(crate) mod constraints;
pub(crate) mod tables;
pub(crate) mod table_changes;
pub(crate) mod objects;
pub(crate) mod hypertables;
pub(crate) mod continuous;
