//! Options that override the inference.

use meridian_pgtypes::date_style::DateOrder;
use meridian_pgtypes::{FormatSettings, TimeZone};
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::BAD_COPY_FILE_FORMAT;

#[derive(Clone, Debug, Default)]
pub struct LoadOptions {
    pub time_column: Option<String>,
    /// SQL that computes the time of a row. The caller evaluates it.
    pub time_expression: Option<String>,
    pub is_plain: bool,
    pub types: Vec<(String, SqlType)>,
    /// Strings that mean NULL in every column.
    pub nulls: Vec<String>,
    pub delimiter: Option<u8>,
    pub decimal_mark: Option<u8>,
    pub date_order: Option<DateOrder>,
    /// The first of the hundred years that two digits stand for.
    pub first_year: Option<u16>,
    pub epoch: Option<EpochUnit>,
    pub encoding: Option<String>,
    pub has_header: Option<bool>,
    /// Whether quotes are ordinary characters.
    pub has_no_quotes: bool,
    pub dialect: Option<TextDialect>,
    /// Whether strings without quotes lose the spaces around them, also where no other value has any.
    pub trims: bool,
    pub lines_before_header: Option<u64>,
    pub rows_after_header: usize,
    pub footer_rows: usize,
    /// The path of the rows within each outermost object of JSON.
    pub rows_path: Option<String>,
    /// Whether a single outermost object is a row, even if it holds a table.
    pub has_whole_objects: bool,
    /// Whether the columns whose labels are times become rows.
    pub unpivots: bool,
    pub allowed_losses: Vec<AllowedLoss>,
    /// Has the zone of times that name none.
    pub format: FormatSettings,
    /// The reading of a local time that a change of clocks leaves open.
    pub clock_choice: Option<ClockChoice>,
    /// The columns of the table, if it exists. They tell a header from a row of data, and times from numbers.
    pub table_columns: Vec<(String, SqlType)>,
}

/// A difference between a file and its table, which stops a load unless `--allow` names it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AllowedLoss {
    /// A column's type has fewer digits than a value.
    Rounding,
    /// A time with an offset enters a timestamp.
    DroppedZones,
    /// The table generates a column of the file, or lacks a key that all paths share.
    DroppedColumns,
    /// The last row may be the totals of the others.
    Totals,
    /// The end of `08:00-09:00` is read as a zone.
    Offsets,
    /// A row lacks its last fields, as one that was cut off does.
    ShortRows,
}

/// The meaning of quotes and backslashes in a delimited file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TextDialect {
    /// Quotes are doubled, and backslashes are ordinary.
    Csv,
    /// Within quotes, a backslash escapes a quote or a backslash.
    Spark,
    /// COPY's text format.
    Text,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ClockChoice {
    Earlier,
    Later,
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

impl AllowedLoss {
    pub const NAMES: [(&'static str, Self); 6] = [
        ("rounding", Self::Rounding),
        ("dropped-zones", Self::DroppedZones),
        ("dropped-columns", Self::DroppedColumns),
        ("totals", Self::Totals),
        ("offsets", Self::Offsets),
        ("short-rows", Self::ShortRows),
    ];

    /// The flag that allows it.
    #[must_use]
    pub fn flag(self) -> String {
        let (name, _) = Self::NAMES.iter().find(|(_, loss)| *loss == self).expect("each loss has a name");
        format!("--allow {name}")
    }
}

impl LoadOptions {
    #[must_use]
    pub fn allows(&self, loss: AllowedLoss) -> bool {
        self.allowed_losses.contains(&loss)
    }

    /// Whether `--timezone` names another zone than its default. `+00:00` is another one.
    pub(super) fn has_given_zone(&self) -> bool {
        self.format.time_zone.name() != "UTC"
    }

    #[inline]
    pub(super) fn is_null(&self, value: &[u8]) -> bool {
        self.nulls.iter().any(|null| null.as_bytes() == value)
    }
}

/// Parses a name, or an offset like `-04:00` and `UTC+2`. An offset counts east, as in files and unlike in SQL.
#[must_use]
pub fn parse_zone(text: &str) -> Option<TimeZone> {
    if text.contains('/') || !text.contains(['+', '-']) {
        return TimeZone::parse(text);
    }
    let offset = text.strip_prefix("UTC").or(text.strip_prefix("GMT")).unwrap_or(text);
    let digits = offset.strip_prefix(['+', '-'])?;
    let (hours, minutes) = match digits.split_once(':') {
        Some(parts) => parts,
        None if digits.len() == 4 => digits.split_at_checked(2)?,
        None => (digits, "0"),
    };
    let hours = hours.parse::<u8>().ok().filter(|hours| *hours < 16)?;
    let minutes = minutes.parse::<u8>().ok().filter(|minutes| *minutes < 60)?;
    let size_s = i32::from(hours) * 3600 + i32::from(minutes) * 60;
    Some(TimeZone::fixed(if offset.starts_with('-') { -size_s } else { size_s }))
}

/// Whether a value means NULL outside of text columns.
#[inline]
pub(super) fn is_missing(value: &[u8]) -> bool {
    match value {
        [] | b"-" | b"?" | b"." | b".." | b":" | b"--" | b"---" => true,
        // Exports for spreadsheets put an apostrophe before a minus, lest it begin a formula.
        b"'-" => true,
        // Fewer stars mark footnotes and hidden values.
        [b'*', b'*', b'*', rest @ ..] => rest.iter().all(|byte| *byte == b'*'),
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
