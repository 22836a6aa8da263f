//! Finds the runs of rows with equal keys in a vector, so that only the first row of each is looked up. Rows that are
//! sorted by series and time have such runs for groups of series and buckets of time.

use arrow::array::{Array, ArrayRef, AsArray, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::UInt32Type;
use meridian_proto::rows::bits_of_pairs;

use super::integers::native_values;

/// Rows for each run from which looking up only the runs is quicker than numbering all rows.
const ROWS_PER_RUN_MIN: usize = 8;
/// Rows that are tried first, so that keys without runs cost next to nothing.
const PROBED_ROWS: usize = 64;

/// The first row of each run; `None` if there are many, or if a key has NULLs or no fixed width.
pub(super) fn find_runs(keys: &[ArrayRef]) -> Option<UInt32Array> {
    let row_count = keys.first()?.len();
    if row_count < PROBED_ROWS {
        return None;
    }

    find_all_changes(keys, PROBED_ROWS)?;
    let changes = find_all_changes(keys, row_count)?;
    Some(UInt32Array::from_iter_values(std::iter::once(0).chain(changes.set_indices_u32().map(|row| row + 1))))
}

/// The group of each row, from that of each run.
pub(super) fn spread_runs(first_rows: &[u32], groups: &[usize], row_count: usize) -> Vec<usize> {
    let ends = first_rows[1..].iter().map(|row| *row as usize).chain([row_count]);
    let mut spread = Vec::with_capacity(row_count);
    for (group, end) in groups.iter().zip(ends) {
        spread.resize(end, *group);
    }
    spread
}

/// For each of the first rows, whether the next one has other keys; `None` if that is often so.
fn find_all_changes(keys: &[ArrayRef], row_count: usize) -> Option<BooleanBuffer> {
    let mut changes = BooleanBuffer::new_unset(row_count - 1);
    for key in keys {
        changes = &changes | &find_changes(key, row_count)?;
        if changes.count_set_bits() * ROWS_PER_RUN_MIN > row_count {
            return None;
        }
    }
    Some(changes)
}

fn find_changes(key: &ArrayRef, row_count: usize) -> Option<BooleanBuffer> {
    fn compare_neighbours<T: Copy + PartialEq>(values: &[T]) -> BooleanBuffer {
        bits_of_pairs(&values[..values.len() - 1], &values[1..], |value, next| value != next)
    }

    if key.null_count() > 0 {
        return None;
    }
    if let Some(dictionary) = key.as_dictionary_opt::<UInt32Type>() {
        return Some(compare_neighbours(&dictionary.keys().values()[..row_count]));
    }
    match key.data_type().primitive_width()? {
        2 => Some(compare_neighbours(&native_values::<u16>(key)[..row_count])),
        4 => Some(compare_neighbours(&native_values::<u32>(key)[..row_count])),
        8 => Some(compare_neighbours(&native_values::<u64>(key)[..row_count])),
        _ => None,
    }
}
