//! Options that override the inference.

use meridian_pgtypes::FormatSettings;
use meridian_pgtypes::date_style::DateOrder;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::BAD_COPY_FILE_FORMAT;

#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    pub time_column: Option<String>,
    pub is_plain: bool,
    pub types: Vec<(String, SqlType)>,
    /// Strings that mean NULL in every column.
    pub nulls: Vec<String>,
    pub delimiter: Option<u8>,
    pub decimal_mark: Option<u8>,
    pub date_order: Option<DateOrder>,
    pub epoch: Option<EpochUnit>,
    pub encoding: Option<String>,
    pub has_header: Option<bool>,
    /// Whether quotes are ordinary characters.
    pub has_no_quotes: bool,
    pub lines_before_header: Option<u64>,
    pub rows_after_header: usize,
    pub footer_rows: usize,
    /// The path of the rows within each outermost object of JSON.
    pub rows_path: Option<String>,
    /// Whether a single outermost object is a row, even if it holds a table.
    pub has_whole_objects: bool,
    /// Has the zone of times that name none.
    pub format: FormatSettings,
}

/// The unit of times that are written as numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EpochUnit {
    Seconds,
    Milliseconds,
    Microseconds,
    Nanoseconds,
    /// Local days since 1899-12-30.
    SpreadsheetDays,
}

impl LoadOptions {
    #[inline]
    pub(super) fn is_null(&self, value: &[u8]) -> bool {
        self.nulls.iter().any(|null| null.as_bytes() == value)
    }
}

/// Whether a value means NULL outside of text columns.
#[inline]
pub(super) fn is_missing(value: &[u8]) -> bool {
    match value {
        [] | [b'-' | b'?'] => true,
        [b'N' | b'n' | b'#' | b'\\', ..] if value.len() <= 4 => is_marker_word(value),
        _ => false,
    }
}

fn is_marker_word(value: &[u8]) -> bool {
    const WORDS: [&str; 7] = ["NA", "N/A", "#N/A", "NaT", "NULL", "None", "\\N"];
    WORDS.iter().any(|word| word.as_bytes().eq_ignore_ascii_case(value))
}

pub(super) fn bad_file(message: impl Into<String>) -> SqlError {
    SqlError::new(BAD_COPY_FILE_FORMAT, message)
}

/// A value in a message: short, quoted, and without control characters.
pub(super) fn show_value(value: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&value[..value.len().min(60)]))
}
