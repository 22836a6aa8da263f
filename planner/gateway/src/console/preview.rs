//! The first rows of a file, with the values that a load would store. All calls block.

use std::fs::File;

use arrow::array::RecordBatch;
use bytes::Bytes;
use meridian_pgtypes::copy::{CopyDecoder, CopyFormat, CopyOptions};
use meridian_pgtypes::to_text;
use meridian_planner_base::error::SqlError;
use meridian_planner_files::load::{FileCopy, LoadOptions};
use meridian_planner_files::parquet::{MemoryBudget, ParquetFile};
use serde_json::Value;

use super::upload::is_parquet;

const ROWS_MAX: usize = 10;
/// Characters of a value that are shown: 10 rows x 1,600 columns x 200 = 3.2 million at most.
const VALUE_CHARACTERS_MAX: usize = 200;

/// `parquet` is the file, if it has that format.
pub fn first_rows(
    copy: &FileCopy,
    parquet: Option<File>,
    options: &LoadOptions,
    budget: MemoryBudget,
) -> Result<Vec<Value>, SqlError> {
    let mut first = Bytes::new();
    copy.write_converted(options, |block| {
        first = block;
        false
    })?;
    // The data of the COPY decides, so that the preview has every conversion of the load.
    let batch = match parquet.filter(|_| is_parquet(&first[..])) {
        Some(file) => {
            let types = copy.columns().map(|column| column.sql_type.clone()).enumerate().collect();
            ParquetFile::open(file, &copy.file.input.name, budget)?.rows(types, options.format.clone()).next_batch()?
        }
        None => first_lines(copy, &first, options)?,
    };
    let Some(batch) = batch else { return Ok(Vec::new()) };
    let shortened = |text: String| match text.char_indices().nth(VALUE_CHARACTERS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    };
    let row = |row| {
        let cells = copy.columns().zip(batch.columns());
        cells.map(|(column, array)| to_text(&column.sql_type, array, row, &options.format).map(shortened)).collect()
    };
    Ok((0..batch.num_rows().min(ROWS_MAX)).map(row).collect())
}

fn first_lines(copy: &FileCopy, first: &[u8], options: &LoadOptions) -> Result<Option<RecordBatch>, SqlError> {
    let end = memchr::memchr_iter(b'\n', first).nth(ROWS_MAX - 1).map_or(first.len(), |at| at + 1);
    let columns: Vec<_> = copy.columns().map(|column| (column.name.clone(), column.sql_type.clone())).collect();
    let mut decoder = CopyDecoder::new(CopyOptions::of_format(CopyFormat::Text), &columns, options.format.clone());
    let explained = |error| copy.check_values(options).err().unwrap_or_else(|| SqlError::of_copy(error, ""));
    decoder.push(&first[..end]).map_err(explained)?;
    decoder.finish().map_err(explained)
}
