//! The fast path of profiling. Most values are obviously of their column's first class, and then need only be counted.

use super::dates::{is_same_iso_day, names_month};
use super::numbers::{NumberKind, ShortNumber};
use super::options::LoadOptions;
use super::profile::{COMMA_EXCLUDED, ColumnProfile, ValueClass, ValueSpelling, is_uuid, widen};
use super::record::CellKind;
use super::row_batch::{CellSpan, RowBatch};

impl ColumnProfile {
    /// Has the effect of [`Self::add`] for each row.
    pub(super) fn add_column(&mut self, batch: &RowBatch, column: usize, options: &LoadOptions) {
        match self.classes.first().map(|(class, ..)| *class) {
            Some(ValueClass::Number) if self.has_spelling(ValueSpelling::NotCompact) => {
                self.add_numbers(batch, column, options);
            }
            Some(ValueClass::Date) => self.add_cells(batch, column, options, |profile, cell| {
                let (value, known) = (batch.value(cell), profile.last_date.as_slice());
                value == known || profile.has_spelling(ValueSpelling::SeveralDates) && is_same_iso_day(value, known)
            }),
            Some(ValueClass::Boolean) => self.add_cells(batch, column, options, |_, cell| {
                matches!(batch.value(cell), b"true" | b"false" | b"TRUE" | b"FALSE" | b"True" | b"False")
            }),
            Some(ValueClass::Text) if self.has_spelling(ValueSpelling::OtherText) => {
                self.add_cells(batch, column, options, |_, cell| {
                    is_obvious_text(batch.value(cell), batch.window(cell))
                });
            }
            _ => self.add_cells(batch, column, options, |_, _| false),
        }
    }

    fn add_numbers(&mut self, batch: &RowBatch, column: usize, options: &LoadOptions) {
        let has_point_as_mark = self.marks.excluded == COMMA_EXCLUDED;
        let (mut min, mut max, mut has_integers, mut has_floats) = (i64::MAX, i64::MIN, false, false);
        self.add_cells(batch, column, options, |_, cell| {
            let number = ShortNumber::of(batch.window(cell), cell.length);
            let Some(number) = number.filter(|number| has_point_as_mark | !number.has_fraction) else { return false };
            (min, max) = (min.min(number.whole), max.max(number.whole));
            has_integers |= !number.has_fraction;
            has_floats |= number.has_fraction;
            true
        });
        self.number_kinds.iter_mut().for_each(|kinds| *kinds |= u8::from(has_integers) << NumberKind::Integer as u8);
        self.number_kinds[0] |= u8::from(has_floats) << NumberKind::Float as u8;
        if min <= max {
            [min, max].into_iter().for_each(|end| widen(&mut self.number_range, end));
        }
    }

    /// Each class gets a loop of its own, with `is_obvious` inlined.
    #[inline(never)]
    fn add_cells(
        &mut self,
        batch: &RowBatch,
        column: usize,
        options: &LoadOptions,
        mut is_obvious: impl FnMut(&Self, CellSpan) -> bool,
    ) {
        let (mut count, has_nulls) = (0, !options.nulls.is_empty());
        for row in &batch.rows {
            let cell = batch.cell(row, column);
            if cell.kind == CellKind::Untyped
                && !(has_nulls && options.is_null(batch.value(cell)))
                && is_obvious(self, cell)
            {
                count += 1;
            } else {
                self.add(batch.value(cell), cell.kind, row.line, options);
            }
        }
        if let Some((_, total, _)) = self.classes.first_mut() {
            *total += count;
        }
    }
}

/// Whether a value begins with a letter, and is no marker, boolean, special float, period, date or UUID.
#[inline]
fn is_obvious_text(value: &[u8], window: &[u8; 17]) -> bool {
    let [first, .., last] = value else {
        return matches!(value, [letter] if letter.is_ascii_alphabetic() && !b"tf".contains(letter));
    };
    let may_be_word = matches!(
        (first | 0x20, value[1] | 0x20, value.len()),
        (b'n', b'a' | b'/' | b'u' | b'o', 2..=4) | (b't', b'r', 4) | (b'f', b'a', 5) | (b'i', b'n', 3 | 8)
    );
    first.is_ascii_alphabetic()
        && last.is_ascii_graphic()
        && !may_be_word
        && (value.len() < "1 Jan".len()
            || value.len() <= window.len() && !has_two_numbers(window, value.len() as u8)
            || !value.contains(&b':') && !is_uuid(value) && !names_month(value))
}

/// Whether two runs of digits begin within `length` bytes, after the first byte. Dates and periods have that many.
#[inline]
fn has_two_numbers(window: &[u8; 17], length: u8) -> bool {
    // A loop of a fixed length without branches is vectorized.
    let begins = |at: u8| {
        let (before, byte) = (window[usize::from(at) - 1], window[usize::from(at)]);
        u8::from(!before.is_ascii_digit() & byte.is_ascii_digit() & (at < length))
    };
    (1..17).map(begins).sum::<u8>() > 1
}
