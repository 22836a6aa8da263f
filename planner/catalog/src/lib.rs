//! The objects that a statement can name: tables, views, routines, PostgreSQL's `system` catalogs, and the functions
//! and views of `timescale`. All hang on one `statement_catalog`, which `providers` hands to the planning of a query.
//! This crate knows no session.
//!
//! Modules in order; each uses only those above it.

pub mod long_names;
pub mod origins;
mod acl_item;
pub mod actor;
pub mod backups;
mod audited_call;
pub mod role_changes;
pub mod transition_tables;
pub mod statement_catalog;
mod audit;
mod access;
mod column_access;
mod past;
mod citext;
pub mod new_objects;
mod composites;
pub mod collations;
pub mod continuous;
mod rewind;
pub mod copied_sequences;
mod virtual_table;
mod usage;
pub mod routines;
mod chunk_ages;
pub mod relation;
mod row_security;
pub mod timescale;
mod sequence_locks;
mod sequence_functions;
pub mod system;
mod maintenance;
mod chunk_oids;
mod providers;
pub mod definition_printer;
mod prepared_types;
