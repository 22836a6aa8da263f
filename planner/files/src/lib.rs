//! Data of users in other programs' formats. Only this crate imports `parquet`, and it knows no session or plan.
//!
//! `import` and `export` convert between Arrow's types and SQL's. `parquet` reads and writes files with them.
//! `path_keys` reads the columns that stand in the path of a file. `load` infers a table from files.
//!
//! Modules in order; each uses only those above it.

pub mod import;
pub mod export;
pub mod parquet;
pub mod path_keys;
pub mod load;
