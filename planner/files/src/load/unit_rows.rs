//! The rows between a header and its data that describe the columns. They are left out only in formats that are known
//! to have them, since any other such row may be data.

use std::collections::HashSet;

use super::dates::is_typed;
use super::labels::sql_name;
use super::numbers::split_digits;
use super::options::LoadOptions;
use super::record::TextRecord;

/// The rows of TOA5 between its header and its data: the units, and the processing such as `Avg`.
const TOA5_UNIT_ROWS_MAX: usize = 2;

/// The number of rows with units, if `rows` begin with the header of TOA5. People delete such rows by hand.
pub(super) fn count_toa5_units(rows: &[TextRecord]) -> Option<usize> {
    // The unit of a plain number may be `1`.
    let is_data = |row: &TextRecord| {
        is_typed(row.cell(0).0) || row.values().filter(|value| is_typed(value)).count() * 2 >= row.cells.len()
    };
    let (header, below) = rows.split_first()?;
    if is_data(header) {
        return None;
    }
    Some(below.iter().take(TOA5_UNIT_ROWS_MAX).take_while(|row| !is_data(row)).count())
}

/// Whether the row below a header has the units of ERDDAP, or the widths and types of the USGS's RDB, such as `20d`.
pub(super) fn describes_columns(header: &TextRecord, row: &TextRecord) -> bool {
    let is_erddap = header.values().zip(row.values()).any(|(name, unit)| name == b"time" && unit == b"UTC");
    let is_format = |value: &[u8]| matches!(split_digits(value), ([_, ..], [b's' | b'd' | b'n']));
    // Comments stand above the header of RDB.
    is_erddap || header.line > 1 && row.values().all(is_format)
}

/// The true header, if `top` has its units. Buoys write both as comments of one width, and only the units repeat.
pub(super) fn find_header_above_units<'a>(
    top: &TextRecord,
    rows: &'a [TextRecord],
    options: &LoadOptions,
) -> Option<&'a TextRecord> {
    let above = rows.iter().find(|row| row.line + 1 == top.line)?;
    let are_comments = above.bytes.starts_with(b"#") && top.bytes.starts_with(b"#");
    let is_distinct = |row: &TextRecord| row.values().collect::<HashSet<_>>().len() == row.cells.len();
    // A table of version 0.3.0 has the units for names.
    let last = sql_name(&String::from_utf8_lossy(above.values().last()?));
    let fits_table = options.table_columns.is_empty() || options.table_columns.iter().any(|(name, _)| *name == last);

    let is_header = are_comments && above.cells.len() == top.cells.len() && is_distinct(above) && !is_distinct(top);
    (is_header && fits_table).then_some(above)
}
