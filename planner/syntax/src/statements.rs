//! The parsers of statements, one file for each family.

pub mod roles;
pub mod sequences;
pub mod columns;
pub mod alter_table;
pub mod constraints;
pub(crate) mod compression_settings;
pub mod update_delete;
pub mod returning;
pub mod conflict;
pub(crate) mod copy;
pub mod table_options;
pub(crate) mod create_table;
pub(crate) mod cursors;
pub mod domains;
pub(crate) mod definitions;
pub mod continuous;
pub mod hypertable;
pub mod insert_values;
pub(crate) mod savepoints;
pub(crate) mod discard;
pub(crate) mod extensions;
pub(crate) mod lock_table;
pub(crate) mod vacuum;
pub mod locking;
pub mod writes;
