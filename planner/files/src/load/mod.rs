//! Infers a table from files as people save them, and turns them into COPY data. All calls block.
//!
//! A file is read three times: `input` hashes it and finds its encoding, `profile` sees every value, and `rows`
//! sends them. Whatever has two readings ends the load with the flag that decides it. Other choices become notes.
//!
//! Modules in order; each uses only those above it.

mod options;
mod input;
mod record;
mod row_batch;
mod simple_rows;
mod delimited;
mod parquet_records;
mod numbers;
mod dates;
mod json_document;
mod json;
mod layout;
mod profile;
mod batch_profile;
mod profile_threads;
mod file;
mod target;
mod rows;
mod inference;
mod table;
#[cfg(test)]
mod tests;

pub use file::LoadFile;
pub use input::InputFile;
pub use options::{EpochUnit, LoadOptions};
pub use rows::FileCopy;
pub use table::{TablePlan, quoted, table_name};
pub use target::{TARGET_COLUMNS, TargetColumn};
