//! Numbers the keys of a vector that has few distinct ones, so that only one row of each group is hashed. Dictionary
//! codes are such numbers already. Other strings are told apart by their first and last bytes.

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::datatypes::UInt32Type;
use meridian_proto::rows::map_pairs;

/// Places in the table of one column's values. A quarter of them may be used, so that most values meet no other.
const PLACES: usize = 256;
/// Most combinations of values, in all and for each row. Each needs a place in a table that is cleared for each vector.
const COMBINATIONS_MAX: usize = 64 << 10;
const COMBINATIONS_PER_ROW_MAX: usize = 32;

/// A number for each row, which only rows with equal keys share, and the bound of those numbers.
pub(super) fn combinations(keys: &[ArrayRef]) -> Option<(Vec<usize>, usize)> {
    let (mut combined, mut count) = (vec![0; keys.first()?.len()], 1);
    let count_max = COMBINATIONS_MAX.min(COMBINATIONS_PER_ROW_MAX * combined.len());
    for key in keys {
        let values = if let Some(dictionary) = key.as_dictionary_opt::<UInt32Type>() {
            let step = count as u32;
            combined = map_pairs(&combined, dictionary.keys().values(), move |number, code| {
                number + code as usize * step as usize
            });
            dictionary.values().len()
        } else if let Some(strings) = key.as_string_opt() {
            number_strings(strings, &mut combined, count)?
        } else {
            number_words(key, &mut combined, count)?
        };
        count = Some(count * values).filter(|count| *count <= count_max)?;
    }
    Some((combined, count))
}

fn number_strings(texts: &StringArray, combined: &mut [usize], step: usize) -> Option<usize> {
    let (offsets, bytes) = (texts.value_offsets(), texts.value_data());
    if let Some(length) = common_length(texts) {
        let bytes = &bytes[offsets[0] as usize..][..length * texts.len()];
        // Each text equals the one before it, as the columns of a series do.
        if bytes[length..] == bytes[..bytes.len() - length] {
            return Some(1);
        } else if length == 1 {
            return Some(number_bytes(bytes, combined, step));
        }
    }
    let text = |row: usize| &bytes[offsets[row] as usize..offsets[row + 1] as usize];
    // A word has a string of up to seven bytes whole, below its length. Longer strings give their ends.
    let word = |row: usize| {
        let (start, length) = (offsets[row] as usize, (offsets[row + 1] - offsets[row]) as usize);
        let eight = |at: usize| bytes.get(at..).and_then(<[u8]>::first_chunk).copied().map(u64::from_le_bytes);
        if length >= 8 {
            return (eight(start).unwrap_or(0).rotate_left(29) ^ eight(start + length - 8).unwrap_or(0)) | 1 << 63;
        }
        let first =
            eight(start).unwrap_or_else(|| text(row).iter().rfold(0, |word, byte| word << 8 | u64::from(*byte)));
        first & ((1 << (8 * length)) - 1) | (length as u64) << 56
    };
    number(texts, combined, step, word, |word, one, other| word >> 63 == 0 || text(one) == text(other))
}

/// The length that all strings have, if there are any and none is NULL.
fn common_length(texts: &StringArray) -> Option<usize> {
    let offsets = texts.value_offsets();
    let length = offsets.get(1)? - offsets[0];
    // A loop without an early end compares several lengths at once.
    let differences = offsets.iter().zip(&offsets[1..]).fold(0, |found, (start, end)| found | (end - start) ^ length);
    (differences == 0 && texts.null_count() == 0).then_some(length as usize)
}

fn number_bytes(bytes: &[u8], combined: &mut [usize], step: usize) -> usize {
    let (mut is_used, mut count) = ([false; 256], 0);
    bytes.iter().for_each(|byte| is_used[usize::from(*byte)] = true);
    let steps = is_used.map(|is_used| {
        let number = count;
        count += usize::from(is_used);
        number * step
    });
    combined.iter_mut().zip(bytes).for_each(|(combined, byte)| *combined += steps[usize::from(*byte)]);
    count
}

fn number_words(column: &ArrayRef, combined: &mut [usize], step: usize) -> Option<usize> {
    fn of<const WIDTH: usize>(column: &ArrayRef, combined: &mut [usize], step: usize) -> Option<usize> {
        let data = column.to_data();
        let values = &data.buffers().first()?.as_chunks::<WIDTH>().0[data.offset()..];
        let word = |row: usize| {
            let mut word = [0; 8];
            word[..WIDTH].copy_from_slice(&values[row]);
            u64::from_le_bytes(word)
        };
        number(column, combined, step, word, |_, _, _| true)
    }
    match column.data_type().primitive_width()? {
        2 => of::<2>(column, combined, step),
        4 => of::<4>(column, combined, step),
        8 => of::<8>(column, combined, step),
        _ => None,
    }
}

/// Adds `step` times the number of each row's value to `combined`, and returns the bound of the numbers. NULL is 0.
/// `is_same` compares two rows that have one word.
fn number(
    column: &dyn Array,
    combined: &mut [usize],
    step: usize,
    word_of: impl Fn(usize) -> u64,
    is_same: impl Fn(u64, usize, usize) -> bool,
) -> Option<usize> {
    // The word, the first row and the number of each value.
    let (mut table, mut count, nulls) = ([(0_u64, 0_u32, 0_u32); PLACES], 1, column.nulls());
    for (row, combined) in combined.iter_mut().enumerate() {
        if nulls.is_some_and(|nulls| nulls.is_null(row)) {
            continue;
        }
        let word = word_of(row);
        let mut place = (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> (64 - PLACES.ilog2())) as usize;
        let number = loop {
            match table[place] {
                (_, _, 0) if count > PLACES / 4 => return None,
                (_, _, 0) => {
                    table[place] = (word, row as u32, count as u32);
                    count += 1;
                }
                (known, first, number) if known == word && is_same(word, first as usize, row) => break number,
                _ => place = (place + 1) % PLACES,
            }
        };
        *combined += step * number as usize;
    }
    Some(count)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::Int16Array;

    use super::*;

    #[test]
    fn rows_have_one_number_exactly_if_their_keys_are_equal() {
        let ends_alike = ["12345678-a-12345678", "12345678-b-12345678"];
        let texts = [&["", "a", "a\0", "ab", "1234567", "12345678", "12345679", "é"][..], &ends_alike].concat();
        let text = |row: usize| texts.get(row * 7 % 11).copied();
        let small = |row: usize| [None, Some(0), Some(-1)][row % 3];
        let keys: [ArrayRef; 2] = [
            Arc::new((0..200).map(text).collect::<StringArray>().slice(5, 195)),
            Arc::new((0..200).map(small).collect::<Int16Array>().slice(5, 195)),
        ];
        let (numbers, _) = combinations(&keys).unwrap();
        for (one, other) in (5..200).flat_map(|one| (5..200).map(move |other| (one, other))) {
            let is_equal = (text(one), small(one)) == (text(other), small(other));
            assert_eq!(numbers[one - 5] == numbers[other - 5], is_equal, "{one} {other}");
        }
    }

    #[test]
    fn strings_of_one_length_are_numbered_alike() {
        let column = |text: fn(usize) -> &'static str| -> ArrayRef {
            Arc::new(StringArray::from_iter_values((0..40).map(text)).slice(3, 36))
        };
        let (flags, same) = (column(|row| ["A", "N", "R"][row % 3]), column(|_| "north"));
        let pairs = column(|row| ["aa", "ab"][row % 2]);
        let (numbers, _) = combinations(&[pairs, same, column(|_| ""), flags]).unwrap();
        for (one, other) in (0..36).flat_map(|one| (0..36).map(move |other| (one, other))) {
            assert_eq!(numbers[one] == numbers[other], one % 6 == other % 6, "{one} {other}");
        }
    }

    #[test]
    fn many_values_are_not_numbered() {
        let texts: ArrayRef = Arc::new(StringArray::from_iter_values((0..PLACES).map(|row| row.to_string())));
        assert!(combinations(&[texts]).is_none());
    }
}
