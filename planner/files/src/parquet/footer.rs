//! Corrects the footers of writers that are known to be wrong, as the other readers of Parquet do.

use parquet::errors::Result;
use parquet::file::metadata::{ColumnChunkMetaData, FileMetaData, ParquetMetaData, RowGroupMetaData};

/// The first release of parquet-mr whose column sizes include the header of the dictionary page (PARQUET-816).
const FIRST_WITH_WHOLE_SIZES: [u32; 3] = [1, 2, 9];
/// Largest size of that header.
const DICTIONARY_HEADER_BYTES_MAX: i64 = 100;

/// `None` if the footer needs no correction. `footer_start` is its offset in the file.
pub(super) fn correct_footer(stored: &ParquetMetaData, footer_start: i64) -> Result<Option<ParquetMetaData>> {
    let footer = stored.file_metadata();
    let columns = || stored.row_groups().iter().flat_map(RowGroupMetaData::columns);
    let has_short_sizes = footer.created_by().is_some_and(writes_short_sizes);
    let has_zero_offset = columns().any(|column| column.dictionary_page_offset() == Some(0));
    if !has_short_sizes && !has_zero_offset && footer.num_rows() != 0 {
        return Ok(None);
    }

    let mut starts: Vec<i64> = columns().map(start_of).chain([footer_start]).collect();
    starts.sort_unstable();
    let mut groups = stored.row_groups().to_vec();
    for column in groups.iter_mut().flat_map(RowGroupMetaData::columns_mut) {
        let size = if has_short_sizes { whole_size(column, &starts) } else { column.compressed_size() };
        let dictionary = dictionary_of(column);
        let builder = column.clone().into_builder();
        *column = builder.set_dictionary_page_offset(dictionary).set_total_compressed_size(size).build()?;
    }

    // Some writers leave the count of rows at 0. The crate would then read no row, since it caps batches at it.
    let row_count = match footer.num_rows() {
        0 => groups.iter().map(RowGroupMetaData::num_rows).fold(0, i64::saturating_add),
        count => count,
    };
    let footer = FileMetaData::new(
        footer.version(),
        row_count,
        footer.created_by().map(str::to_owned),
        footer.key_value_metadata().cloned(),
        footer.schema_descr_ptr(),
        footer.column_orders().cloned(),
    );
    Ok(Some(ParquetMetaData::new(footer, groups)))
}

/// The earliest releases of parquet-mr name no version.
fn writes_short_sizes(writer: &str) -> bool {
    let Some(version) = writer.strip_prefix("parquet-mr version ") else { return writer == "parquet-mr" };
    let numbers: Vec<u32> = version.split(['.', '-', ' ']).map_while(|part| part.parse().ok()).take(3).collect();
    <[u32; 3]>::try_from(numbers).is_ok_and(|numbers| numbers < FIRST_WITH_WHOLE_SIZES)
}

/// A column of such a writer ends where the next one begins. `starts` are in order.
fn whole_size(column: &ColumnChunkMetaData, starts: &[i64]) -> i64 {
    let start = start_of(column);
    let declared = column.compressed_size();
    let Some(next) = starts.get(starts.partition_point(|other| *other <= start)) else { return declared };

    let size = next.saturating_sub(start);
    let lacks_header = (0..=DICTIONARY_HEADER_BYTES_MAX).contains(&size.saturating_sub(declared));
    if lacks_header { size } else { declared }
}

fn start_of(column: &ColumnChunkMetaData) -> i64 {
    dictionary_of(column).unwrap_or(column.data_page_offset())
}

/// The file's magic number lies at offset 0, which some writers give for a column without a dictionary.
fn dictionary_of(column: &ColumnChunkMetaData) -> Option<i64> {
    column.dictionary_page_offset().filter(|offset| *offset != 0)
}
