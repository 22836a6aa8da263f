//! The rows at the end of a report that sum up the others. As data, they would double every sum.

use super::dates::DateShape;
use super::row_batch::{RowBatch, RowSpan};

const TOTAL_WORDS: [&str; 8] = ["total", "totals", "grand total", "sum", "summe", "gesamt", "totale", "totaal"];
/// The words of the rows that stand beside the totals.
const OTHER_WORDS: [&str; 9] = ["average", "avg", "mean", "median", "min", "minimum", "max", "maximum", "count"];

/// The last rows so far that each begin with a word like `Total` or `Average`.
#[derive(Default)]
pub(super) struct SummaryRows {
    /// The line and the first value of the first one.
    pub first: Option<(u64, Vec<u8>)>,
    pub has_totals: bool,
    /// Whether a row of data stands above them.
    pub follows_data: bool,
    /// Their number in the file. `--unpivot` makes several rows of each.
    pub count: usize,
    last_line: u64,
    /// Whether rows of data begin with a date.
    has_leading_dates: bool,
}

impl SummaryRows {
    pub(super) fn add(&mut self, batch: &RowBatch) {
        let begins_with_date = |row: &RowSpan| DateShape::of(first_value(batch, row)).is_some();
        let has_leading_dates = self.has_leading_dates || batch.rows.first().is_some_and(begins_with_date);

        let is_data = |row: &RowSpan| {
            let value = first_value(batch, row);
            !names_totals(value, has_leading_dates) && !is_one_of(value, &OTHER_WORDS)
        };
        let start = batch.rows.iter().rposition(is_data).map_or(0, |last| last + 1);
        if start > 0 {
            *self = Self { follows_data: true, has_leading_dates, ..Self::default() };
        }

        for row in &batch.rows[start..] {
            let value = first_value(batch, row);
            self.first.get_or_insert_with(|| (row.line, value.to_vec()));
            self.has_totals |= names_totals(value, has_leading_dates);
            self.count += usize::from(row.line != self.last_line);
            self.last_line = row.line;
        }
    }
}

fn first_value<'a>(batch: &'a RowBatch, row: &RowSpan) -> &'a [u8] {
    let mut values = batch.cells[row.cells.clone()].iter().map(|cell| batch.value(*cell));
    values.find(|value| !value.is_empty()).unwrap_or_default()
}

/// In the place of a date, other words may stand before `Total`. Elsewhere `Bilirubin total` is a name like any other.
fn names_totals(value: &[u8], replaces_date: bool) -> bool {
    is_one_of(value, &TOTAL_WORDS) || replaces_date && value.to_ascii_lowercase().ends_with(b" total")
}

/// A colon or a bracket may follow the word, as in `Total (12 shops)`.
fn is_one_of(value: &[u8], words: &[&str]) -> bool {
    let bare = value.split(|byte| b":(".contains(byte)).next().unwrap_or_default().trim_ascii();
    words.iter().any(|word| word.as_bytes().eq_ignore_ascii_case(bare))
}
