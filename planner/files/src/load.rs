//! Infers a table from files as people save them, and turns them into COPY data. All calls block.
//!
//! A file is read three times: `input` hashes it and finds its encoding, `profile` sees every value, and `rows`
//! sends them. Whatever has two readings, or would lose a value, ends the load with the flag that decides it. Other
//! choices become notes.
//!
//! Modules in order; each uses only those above it.

mod options;
mod encodings;
mod brotli_reader;
mod input;
mod record;
mod row_batch;
mod simple_rows;
mod delimited;
mod parquet_records;
mod numbers;
mod machine_times;
mod dates;
mod time_text;
mod labels;
mod wide_tables;
mod json_document;
mod json;
mod prometheus_dump;
mod zeek_log;
mod sections;
mod unit_rows;
mod layout;
mod other_layouts;
mod profile;
mod batch_profile;
mod profile_threads;
mod totals;
mod file;
mod target;
mod clock_changes;
mod conversion;
mod time_parts;
mod time_recipe;
mod rows;
mod row_hashes;
mod inference;
mod derived_time;
mod nanoseconds;
mod losses;
mod table;
#[cfg(test)]
mod tests;

pub use clock_changes::{ClockChanges, EarlierRows};
pub use file::LoadFile;
pub use input::{FileContents, FilePrefix, InputFile};
pub use options::{AllowedLoss, ClockChoice, EpochUnit, LoadOptions, TextDialect, parse_zone};
pub use row_hashes::{RowHashes, RowOverlap};
pub use rows::{FileCopy, write_escaped};
pub use table::{TablePlan, pick_chunk_days, quoted, table_name, without_compression};
pub use target::{TARGET_COLUMNS, TargetColumn};
