//! Parquet files. All calls block, and memory depends on the size of pages and row groups, not on that of a file.

mod footer;
mod pages;
mod schema;
mod numerics;
mod values;
mod json;
mod int96;
mod reader;
mod writer;

pub use pages::MemoryBudget;
pub use reader::{ParquetColumn, ParquetFile, ParquetRows};
pub use writer::ParquetWriter;
