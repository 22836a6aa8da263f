//! Finds the nanoseconds of INT96, which its decoder cuts off without a trace.

use std::sync::Arc;

use parquet::column::reader::ColumnReaderImpl;
use parquet::data_type::{Int96, Int96Type};
use parquet::errors::Result;
use parquet::file::metadata::RowGroupMetaData;
use parquet::file::serialized_reader::SerializedPageReader;

use super::pages::CheckedPages;

const BATCH_ROWS_MAX: usize = 8192;

/// Whether a leaf of this type has a time that is no whole number of microseconds.
pub(super) fn has_finer_int96(pages: CheckedPages, group: &RowGroupMetaData, leaf: usize) -> Result<bool> {
    let column = group.column(leaf);
    let pages = SerializedPageReader::new(Arc::new(pages), column, group.num_rows() as usize, None)?;
    let mut reader = ColumnReaderImpl::<Int96Type>::new(column.column_descr_ptr(), Box::new(pages));
    loop {
        let mut definitions = Vec::new();
        let mut repetitions = Vec::new();
        let mut times: Vec<Int96> = Vec::new();
        let (_, _, level_count) =
            reader.read_records(BATCH_ROWS_MAX, Some(&mut definitions), Some(&mut repetitions), &mut times)?;
        if level_count == 0 {
            return Ok(false);
        }
        if times.iter().any(|time| ns_of_day(time) % 1000 != 0) {
            return Ok(true);
        }
    }
}

fn ns_of_day(time: &Int96) -> i64 {
    (i64::from(time.data()[1]) << 32) + i64::from(time.data()[0])
}
