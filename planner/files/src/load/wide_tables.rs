//! A wide table has a column for each year, date or hour. Each cell of those columns becomes a row of its own, with the
//! column's label, the cell's value and all other cells.

use std::io;

use chrono::Month;

use super::dates::DateShape;
use super::numbers::parse;
use super::record::{CellKind, TextRecord};
use super::time_text::{parse_clock_us, parse_period_us};

/// Fewest labels of a kind that make a table wide.
const LABELS_MIN: usize = 2;
const LAST_HOUR: u8 = 24;

#[derive(Clone)]
pub(super) struct WideColumns {
    /// The names of the kept columns, then those for the label and the value.
    pub names: Vec<String>,
    /// The positions of the columns that stay.
    kept: Vec<usize>,
    /// The position of each other column, and the time in its label.
    times: Vec<(usize, String)>,
    pub kind: LabelKind,
}

/// Has the name of the column for the labels, by which the time is later put together.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum LabelKind {
    Hour,
    Clock,
    Month,
    Period,
    Date,
}

impl WideColumns {
    /// Takes the commonest kind of times among the labels.
    pub(super) fn find(labels: &[String]) -> io::Result<Self> {
        let read: Vec<_> = labels.iter().map(|label| read_label(label)).collect();
        let count = |kind: &LabelKind| read.iter().flatten().filter(|(own, _)| own == kind).count();
        let kinds = [LabelKind::Hour, LabelKind::Clock, LabelKind::Month, LabelKind::Period, LabelKind::Date];
        let Some(kind) = kinds.into_iter().max_by_key(count).filter(|kind| count(kind) >= LABELS_MIN) else {
            return Err(io::Error::other("--unpivot needs a header with dates, years, periods, months or hours"));
        };

        let named = if kind == LabelKind::Hour { pick_number_kind(labels)? } else { kind };
        let mut wide = Self { names: Vec::new(), kept: Vec::new(), times: Vec::new(), kind: named };
        for (position, label) in labels.iter().enumerate() {
            match read[position] {
                Some((own, time)) if own == kind => wide.times.push((position, time.to_owned())),
                _ => {
                    wide.kept.push(position);
                    wide.names.push(label.clone());
                }
            }
        }
        wide.names.extend([named.column_name().to_owned(), "value".to_owned()]);
        Ok(wide)
    }

    /// The position of the label in the new rows.
    pub(super) fn label_position(&self) -> usize {
        self.kept.len()
    }

    /// Visits the rows for one row of the file. Returns false as soon as `visit` does.
    pub(super) fn for_rows(&self, wide: &TextRecord, mut visit: impl FnMut(&TextRecord) -> bool) -> bool {
        let mut row = TextRecord { line: wide.line, ..TextRecord::default() };
        for position in &self.kept {
            row.push_from(wide, *position);
        }

        let kept_bytes = row.bytes.len();
        self.times.iter().all(|(position, time)| {
            row.bytes.truncate(kept_bytes);
            row.cells.truncate(self.kept.len());
            row.push(time.as_bytes(), CellKind::Untyped);
            row.push_from(wide, *position);
            visit(&row)
        })
    }
}

impl LabelKind {
    fn column_name(self) -> &'static str {
        match self {
            Self::Hour => "hour",
            Self::Clock => "clock",
            Self::Month => "month",
            Self::Period => "period",
            Self::Date => "date",
        }
    }
}

/// What small numbers in a header count. Days of a month and half hours go on beyond the last hour.
fn pick_number_kind(labels: &[String]) -> io::Result<LabelKind> {
    let numbers: Vec<u8> = labels.iter().filter_map(|label| parse(label.as_bytes())).collect();
    if let Some(number) = numbers.iter().find(|number| **number > LAST_HOUR) {
        return Err(io::Error::other(format!("--unpivot reads numbers as hours or months, and {number} is neither")));
    }
    Ok(if numbers.into_iter().eq(1..=12) { LabelKind::Month } else { LabelKind::Hour })
}

/// The time in a label. Statistical offices and R write years like `Y1961`, `X1961` and `1961 [YR1961]`.
fn read_label(label: &str) -> Option<(LabelKind, &str)> {
    if DateShape::of(label.as_bytes()).is_some() {
        return Some((LabelKind::Date, label));
    }
    if label.parse::<Month>().is_ok() {
        return Some((LabelKind::Month, label));
    }
    if parse_clock_us(label).is_some() {
        return Some((LabelKind::Clock, label));
    }
    if parse::<u8>(label.as_bytes()).is_some_and(|hour| hour <= LAST_HOUR) {
        return Some((LabelKind::Hour, label));
    }

    let bare = label.split_once(" [YR").map_or(label, |(year, _)| year);
    let bare = bare.strip_prefix(['X', 'Y', 'F']).unwrap_or(bare);
    parse_period_us(bare).map(|_| (LabelKind::Period, bare))
}
