//! The rows between a header and its data that describe the columns. They are left out only where the format or
//! their spelling shows that, since any other such row may have names or data.

use std::collections::HashSet;

use super::dates::is_typed;
use super::labels::{is_time_label, sql_name, words_of};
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

/// Whether the row of labels below a header evidently has units or formats, and not the true names.
pub(super) fn describes_columns(header: &TextRecord, row: &TextRecord) -> bool {
    let has_time_unit = header.values().zip(row.values()).any(|(name, unit)| is_time_unit(name, unit));
    let is_bracketed = |unit: &[u8]| matches!(unit, [] | [b'[', .., b']'] | [b'(', .., b')']);
    // The RDB of the USGS has comments above its header, and widths with types such as `20d` below it.
    let is_width = |value: &[u8]| matches!(split_digits(value), ([_, ..], [b's' | b'd' | b'n']));
    has_time_unit || row.values().all(is_bracketed) || header.line > 1 && row.values().all(is_width)
}

/// Whether a column of times has `UTC` for its unit, as in ERDDAP's files, or a pattern such as `YYYY-MM-DD`.
fn is_time_unit(name: &[u8], unit: &[u8]) -> bool {
    let name = String::from_utf8_lossy(name);
    let has_pattern = words_of(&String::from_utf8_lossy(unit)).iter().any(|word| word.starts_with("yyyy"));
    if name.eq_ignore_ascii_case("year") {
        has_pattern
    } else {
        is_time_label(&name) && (has_pattern || unit == b"UTC")
    }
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
