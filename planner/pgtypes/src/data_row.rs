//! Encodes the rows of a batch as DataRow messages.

#![cfg_attr(not(test), deny(clippy::cast_possible_truncation, clippy::cast_sign_loss))]

use std::ops::Range;

use bytes::{BufMut, BytesMut};

use crate::encoder::{SHORT_BYTES, ValueEncoder};

/// Size of the window in which short fields are collected before they are appended to the output.
const WINDOW_BYTES: usize = 2048;
/// Length of a message's head: its kind and its length.
const HEAD_BYTES: usize = 5;

/// Number of rows for which strings must stay the same. Otherwise their fields are written one by one.
const STEADY_ROWS_MIN: usize = 8;
/// Number of rows after which the strings are compared again.
const STEADY_ROWS_MAX: usize = 1024;

/// Writes rows. Each column is in text or in binary form.
pub struct DataRowWriter {
    columns: Vec<ColumnWriter>,
    /// Groups of text columns, in order.
    steady: Vec<RepeatedColumns>,
    window: Box<[u8; WINDOW_BYTES]>,
}

/// A column and the form of its values.
pub struct ColumnWriter {
    pub values: ValueEncoder,
    pub is_binary: bool,
}

/// Adjacent text columns. The columns of a series stay the same for many rows, so their encoded fields are copied
/// together.
struct RepeatedColumns {
    columns: Range<usize>,
    /// The encoded fields for the rows before `until`. Empty if they are written one by one.
    fields: BytesMut,
    until: usize,
}

impl RepeatedColumns {
    /// The groups of adjacent text columns.
    fn among(columns: &[ColumnWriter]) -> Vec<Self> {
        let mut found: Vec<Self> = Vec::new();
        for (at, _) in columns.iter().enumerate().filter(|(_, column)| column.values.is_text_without_nulls()) {
            match found.last_mut() {
                Some(last) if last.columns.end == at => last.columns.end += 1,
                _ => found.push(Self { columns: at..at + 1, fields: BytesMut::new(), until: 0 }),
            }
        }
        found
    }

    /// The encoded fields of the row, if they are the same for many rows. Otherwise empty.
    #[inline]
    fn fields(&mut self, row: usize, columns: &[ColumnWriter]) -> &[u8] {
        if row >= self.until {
            self.look(row, &columns[self.columns.clone()]);
        }
        &self.fields
    }

    fn look(&mut self, row: usize, columns: &[ColumnWriter]) {
        let rows = columns.iter().fold(STEADY_ROWS_MAX, |rows, column| column.values.string_run_length(row, rows));
        self.fields.clear();
        self.until = row + rows.max(STEADY_ROWS_MIN);
        if rows >= STEADY_ROWS_MIN {
            // The text and binary forms of a text are equal.
            columns.iter().for_each(|column| column.values.text_field(row, &mut self.fields));
        }
    }
}

impl DataRowWriter {
    #[must_use]
    pub fn new(columns: Vec<ColumnWriter>) -> Self {
        Self { steady: RepeatedColumns::among(&columns), columns, window: Box::new([0; WINDOW_BYTES]) }
    }

    /// Appends the message of a row. Rows must be written in their order.
    pub fn write(&mut self, row: usize, out: &mut BytesMut) {
        let start = out.len();
        let column_count = u16::try_from(self.columns.len()).unwrap_or(u16::MAX).to_be_bytes();
        self.window[..HEAD_BYTES + 2].copy_from_slice(&[b'D', 0, 0, 0, 0, column_count[0], column_count[1]]);
        let mut filled = HEAD_BYTES + 2;
        let mut next = 0;
        for steady in &mut self.steady {
            let Range { start: first, end } = steady.columns;
            let fields = steady.fields(row, &self.columns);
            if fields.is_empty() {
                continue;
            }
            filled = write_fields(&self.columns[next..first], row, (&mut self.window, filled), out);
            next = end;
            match self.window[filled..].get_mut(..fields.len()) {
                Some(room) => {
                    room.copy_from_slice(fields);
                    filled += fields.len();
                }
                None => {
                    out.put_slice(&self.window[..filled]);
                    out.put_slice(fields);
                    filled = 0;
                }
            }
        }
        filled = write_fields(&self.columns[next..], row, (&mut self.window, filled), out);
        out.put_slice(&self.window[..filled]);
        // A row cannot reach 4 GiB: the memory would be exhausted before.
        let length = u32::try_from(out.len() - start - 1).unwrap_or(u32::MAX);
        out[start + 1..start + HEAD_BYTES].copy_from_slice(&length.to_be_bytes());
    }
}

/// Writes fields into the window, and flushes it to `out` when it is full. Returns how far the window is filled.
#[inline]
fn write_fields(
    columns: &[ColumnWriter],
    row: usize,
    (window, mut filled): (&mut [u8; WINDOW_BYTES], usize),
    out: &mut BytesMut,
) -> usize {
    for column in columns {
        if filled > WINDOW_BYTES - SHORT_BYTES {
            out.put_slice(&window[..filled]);
            filled = 0;
        }
        let short = window[filled..].first_chunk_mut().filter(|_| !column.is_binary);
        if let Some(length) = short.and_then(|short| column.values.short_text_field(row, short)) {
            filled += length;
            continue;
        }
        out.put_slice(&window[..filled]);
        filled = 0;
        if column.is_binary {
            column.values.binary_field(row, out);
        } else {
            column.values.text_field(row, out);
        }
    }
    filled
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{ArrayRef, Int64Array, StringArray};
    use meridian_proto::SqlType;
    use rand::rngs::StdRng;
    use rand::{RngExt, SeedableRng};

    use super::*;
    use crate::FormatSettings;

    /// The fields of a row as each column writes them by itself.
    fn expected(columns: &[ColumnWriter], row: usize) -> Vec<u8> {
        let mut fields = BytesMut::new();
        for column in columns {
            let write = if column.is_binary { ValueEncoder::binary_field } else { ValueEncoder::text_field };
            write(&column.values, row, &mut fields);
        }
        let mut message = vec![b'D'];
        message.extend_from_slice(&(fields.len() as u32 + 6).to_be_bytes());
        message.extend_from_slice(&(columns.len() as u16).to_be_bytes());
        message.extend_from_slice(&fields);
        message
    }

    /// Strings that stay the same for some rows. Some changes keep the length of the string.
    fn repeating_strings(random: &mut StdRng, rows: usize) -> StringArray {
        let (every, longest) = (random.random_range(1..400), [3, 40, 900][random.random_range(0..3)]);
        let has_nulls = random.random_ratio(1, 5);
        let mut text = String::new();
        let values = (0..rows).map(|row| {
            if row % every == 0 {
                let length = if random.random() { text.len() } else { random.random_range(0..longest) };
                text = (0..length).map(|_| char::from(random.random_range(b'a'..=b'z'))).collect();
            }
            (!has_nulls || row % 7 > 0).then(|| text.clone())
        });
        values.collect()
    }

    #[test]
    fn repeated_strings_do_not_change_row_encoding() {
        let mut random = StdRng::seed_from_u64(1);
        let format = FormatSettings::default();
        for _ in 0..200 {
            let rows = random.random_range(1..3000);
            let first = random.random_range(0..rows);
            let column = |random: &mut StdRng| {
                let (sql_type, array): (_, ArrayRef) = match random.random_ratio(2, 3) {
                    true => (SqlType::Text, Arc::new(repeating_strings(random, rows))),
                    false => (SqlType::Int8, Arc::new(Int64Array::from_iter_values(0..rows as i64))),
                };
                let array = array.slice(first, rows - first);
                ColumnWriter { values: ValueEncoder::new(&sql_type, &array, &format), is_binary: random.random() }
            };
            let mut writer = DataRowWriter::new((0..6).map(|_| column(&mut random)).collect());
            let (mut out, mut wanted) = (BytesMut::new(), Vec::new());
            for row in 0..rows - first {
                writer.write(row, &mut out);
                wanted.extend(expected(&writer.columns, row));
            }
            assert!(out == wanted);
        }
    }
}
