//! Identifies rows by their values. A change names a row by a 128-bit hash of all its columns. Positions would not do:
//! they differ between replicas, and change when files are rewritten.
//!
//! The hash of a row is the sum of its columns' hashes (XXH3-128, seeded with the column's id). NULL adds nothing, and
//! the hash of each column's missing value is subtracted. So a row keeps its hash when a column is added.

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, make_array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type, TimeUnit, TimestampMicrosecondType};
use arrow::error::ArrowError;
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::schema::Column;
use crate::uuidv7::Uuid;

/// Hash of a NULL within a list.
const NULL_ELEMENT: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c834;
/// Fewest hashes that are first distributed by their high bits. Fewer are sorted as fast without that.
const DISTRIBUTED_HASHES_MIN: usize = 256;
/// Most hashes with the same high bits that are sorted by insertion. Only equal rows make larger groups.
const INSERTED_HASHES_MAX: u32 = 32;
/// Hashes on each side of a guess that are searched first. The guess among 100,000 is off by about a dozen.
const SEARCH_REACH: usize = 16;

/// The type cannot be hashed. No column has it.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("rows with values of type {0} have no hash")]
pub struct UnhashableType(DataType);

/// The hash of each row. `columns` are all columns of the table, and `arrays` begin with their values.
pub fn row_hashes(columns: &[Column], arrays: &[ArrayRef], rows: usize) -> Result<Vec<u128>, UnhashableType> {
    let mut start = 0_u128;
    for Column { id, missing, .. } in columns {
        if let Some(missing) = missing {
            each_value(missing.array(), u64::from(id.0), |_, hash| start = start.wrapping_sub(hash))?;
        }
    }
    let mut hashes = vec![start; rows];
    let filled = columns.iter().zip(arrays).filter(|(_, column)| column.null_count() < column.len());
    for (Column { id, .. }, column) in filled {
        let sums = hashes.as_mut_slice();
        each_value(column, u64::from(id.0), move |row, hash| sums[row] = sums[row].wrapping_add(hash))?;
    }
    Ok(hashes)
}

/// Hashes as messages hold them: 16 bytes each, little endian.
pub fn pack_hashes(hashes: impl IntoIterator<Item = u128>) -> Vec<u8> {
    let packed: Vec<[u8; 16]> = hashes.into_iter().map(u128::to_le_bytes).collect();
    packed.into_flattened()
}

/// The inverse of [`pack_hashes`]. A truncated last hash is left out.
pub fn unpack_hashes(bytes: &[u8]) -> impl ExactSizeIterator<Item = u128> + Clone {
    bytes.as_chunks::<16>().0.iter().copied().map(u128::from_le_bytes)
}

/// The distinct hashes in ascending order, as a tombstone has them. Hashes are spread evenly, so their high bits tell
/// nearly where each belongs. Only the few with the same high bits are compared.
pub fn sort_distinct(hashes: impl ExactSizeIterator<Item = u128> + Clone) -> Vec<u128> {
    let mut sorted = if (DISTRIBUTED_HASHES_MIN..u32::MAX as usize).contains(&hashes.len()) {
        sort_by_high_bits(hashes)
    } else {
        let mut all: Vec<u128> = hashes.collect();
        all.sort_unstable();
        all
    };
    sorted.dedup();
    sorted
}

fn sort_by_high_bits(hashes: impl ExactSizeIterator<Item = u128> + Clone) -> Vec<u128> {
    let hash_count = hashes.len();

    // Each group's count becomes its start, and then its end. There are as many groups as hashes.
    let mut positions = vec![0_u32; hash_count];
    for hash in hashes.clone() {
        positions[expected_position(hash, hash_count)] += 1;
    }
    let mut total = 0;
    let mut count_max = 0;
    for position in &mut positions {
        let count = *position;
        *position = total;
        total += count;
        count_max = count_max.max(count);
    }

    let mut sorted = vec![0; hash_count];
    for hash in hashes {
        let position = &mut positions[expected_position(hash, hash_count)];
        sorted[*position as usize] = hash;
        *position += 1;
    }

    if count_max > INSERTED_HASHES_MAX {
        sorted.sort_unstable();
    } else {
        sort_by_insertion(&mut sorted);
    }
    sorted
}

/// Takes linear time if each hash is near its place.
fn sort_by_insertion(hashes: &mut [u128]) {
    for next in 1..hashes.len() {
        let hash = hashes[next];
        let mut place = next;
        while place > 0 && hashes[place - 1] > hash {
            hashes[place] = hashes[place - 1];
            place -= 1;
        }
        hashes[place] = hash;
    }
}

/// Whether a hash is among some sorted ones. The search begins where evenly spread hashes would have it, and so reads
/// two or three cache lines instead of a dozen.
#[must_use]
pub fn is_among_sorted(hash: u128, sorted: &[u128]) -> bool {
    if sorted.len() < DISTRIBUTED_HASHES_MIN {
        return sorted.binary_search(&hash).is_ok();
    }

    // The first guess is off by about the root of the count. The hash that stands there tells by how much.
    let expected = expected_position(hash, sorted.len());
    let found = expected_position(sorted[expected], sorted.len());
    let guess = (2 * expected).saturating_sub(found).min(sorted.len() - 1);

    let mut reach = SEARCH_REACH;
    loop {
        let start = guess.saturating_sub(reach);
        let end = sorted.len().min(guess + reach);
        let is_after_start = start == 0 || sorted[start] <= hash;
        let is_before_end = end == sorted.len() || hash < sorted[end];
        if is_after_start && is_before_end {
            return sorted[start..end].binary_search(&hash).is_ok();
        }
        reach *= 4;
    }
}

/// The position of a hash among so many sorted ones, if they were spread exactly evenly.
#[inline]
fn expected_position(hash: u128, count: usize) -> usize {
    (((hash >> 64) * count as u128) >> 64) as usize
}

/// The hash of each value. That of a NULL means nothing.
pub fn value_hashes(values: &ArrayRef, seed: u64) -> Result<Vec<u128>, UnhashableType> {
    let mut hashes = vec![0; values.len()];
    each_value(values, seed, |row, hash| hashes[row] = hash)?;
    Ok(hashes)
}

/// Calls `add` with the hash of each value. NULLs are skipped.
fn each_value(array: &ArrayRef, seed: u64, mut add: impl FnMut(usize, u128)) -> Result<(), UnhashableType> {
    let hash = |bytes: &[u8]| xxh3_128_with_seed(bytes, seed);
    match array.data_type() {
        DataType::Boolean => {
            let values = array.as_boolean().values();
            each_valid_row(array, |row| add(row, hash(&[u8::from(values.value(row))])));
        }
        DataType::Utf8 => {
            let texts = array.as_string::<i32>();
            each_valid_row(array, |row| add(row, hash(texts.value(row).as_bytes())));
        }
        DataType::Binary => {
            let bytes = array.as_binary::<i32>();
            each_valid_row(array, |row| add(row, hash(bytes.value(row))));
        }
        DataType::LargeBinary => {
            let bytes = array.as_binary::<i64>();
            each_valid_row(array, |row| add(row, hash(bytes.value(row))));
        }
        DataType::FixedSizeBinary(_) => {
            let bytes = array.as_fixed_size_binary();
            each_valid_row(array, |row| add(row, hash(bytes.value(row))));
        }
        DataType::List(_) => {
            let lists = array.as_list::<i32>();
            // A slice keeps the elements of its whole batch, and a search for keys hashes one row at a time.
            let offsets = lists.value_offsets();
            let first = offsets[0] as usize;
            let elements = element_hashes(&lists.values().slice(first, offsets[array.len()] as usize - first))?;
            each_valid_row(array, |row| {
                let (start, end) = (offsets[row] as usize - first, offsets[row + 1] as usize - first);
                let bytes: Vec<u8> = elements[start..end].iter().flat_map(|element| element.to_le_bytes()).collect();
                add(row, hash(&bytes));
            });
        }
        // Storage has records as bytes, but `ctid` and samples hash them as a query sees them.
        DataType::Struct(_) => {
            let fields = array.as_struct().columns().iter().map(element_hashes).collect::<Result<Vec<_>, _>>()?;
            each_valid_row(array, |row| {
                let bytes: Vec<u8> = fields.iter().flat_map(|field| field[row].to_le_bytes()).collect();
                add(row, hash(&bytes));
            });
        }
        fixed => {
            let width = fixed.primitive_width().ok_or_else(|| UnhashableType(fixed.clone()))?;
            let data = array.to_data();
            let bytes = &data.buffers()[0].as_slice()[data.offset() * width..];
            match width {
                4 => each_value_of_width::<4>(array, bytes, seed, add),
                8 => each_value_of_width::<8>(array, bytes, seed, add),
                _ => each_valid_row(array, |row| add(row, hash(&bytes[row * width..][..width]))),
            }
        }
    }
    Ok(())
}

/// With a constant width, the hash function shrinks to a few multiplications within the loop.
fn each_value_of_width<const WIDTH: usize>(
    array: &ArrayRef,
    bytes: &[u8],
    seed: u64,
    mut add: impl FnMut(usize, u128),
) {
    let values = &bytes.as_chunks::<WIDTH>().0[..array.len()];
    match array.nulls() {
        Some(nulls) => nulls.valid_indices().for_each(|row| add(row, xxh3_128_with_seed(&values[row], seed))),
        None => values.iter().enumerate().for_each(|(row, value)| add(row, xxh3_128_with_seed(value, seed))),
    }
}

fn each_valid_row(array: &ArrayRef, mut visit: impl FnMut(usize)) {
    match array.nulls() {
        Some(nulls) => nulls.valid_indices().for_each(&mut visit),
        None => (0..array.len()).for_each(&mut visit),
    }
}

fn element_hashes(elements: &ArrayRef) -> Result<Vec<u128>, UnhashableType> {
    let mut hashes = vec![NULL_ELEMENT; elements.len()];
    each_value(&make_array(elements.to_data()), 0, |row, hash| hashes[row] = hash)?;
    Ok(hashes)
}

/// The values of a time column as 64-bit numbers in its own unit, in which ranges of time are given. A uuid
/// gives its time in microseconds.
pub fn numbers_of_times(column: &ArrayRef) -> Result<Int64Array, ArrowError> {
    let numbers = match column.data_type() {
        DataType::Timestamp(TimeUnit::Microsecond, _) => {
            return Ok(column.as_primitive::<TimestampMicrosecondType>().reinterpret_cast());
        }
        DataType::Int64 | DataType::Timestamp(..) => cast(column, &DataType::Int64)?,
        DataType::FixedSizeBinary(_) => {
            let uuids = column.as_fixed_size_binary().iter();
            return Ok(uuids.map(|uuid| Some(Uuid::of_bytes(uuid?)?.time().0)).collect());
        }
        _ => cast(&cast(column, &DataType::Int32)?, &DataType::Int64)?,
    };
    Ok(numbers.as_primitive::<Int64Type>().clone())
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{
        BooleanArray, Decimal128Array, Float64Array, Int32Array, LargeBinaryArray, ListArray, StringArray,
        TimestampMicrosecondArray,
    };
    use arrow::datatypes::Int32Type;

    use super::*;
    use crate::missing::MissingValue;
    use crate::{ColumnId, SqlType};

    fn columns() -> Vec<ArrayRef> {
        let lists = [Some(vec![Some(1), None]), None, Some(vec![]), Some(vec![None, Some(1)])];
        vec![
            Arc::new(TimestampMicrosecondArray::from(vec![1, 2, 1, 1])),
            Arc::new(StringArray::from(vec![Some("a"), None, Some(""), Some("a")])),
            Arc::new(Float64Array::from(vec![Some(1.5), Some(-0.0), None, Some(1.5)])),
            Arc::new(BooleanArray::from(vec![Some(true), Some(false), None, Some(true)])),
            Arc::new(Decimal128Array::from(vec![Some(5), None, Some(-5), Some(5)])),
            Arc::new(LargeBinaryArray::from(vec![Some(&b"a"[..]), None, Some(b""), Some(b"a")])),
            Arc::new(ListArray::from_iter_primitive::<Int32Type, _, _>(lists)),
        ]
    }

    /// Hashes depend on the ids and missing values of columns, and not on their SQL types.
    fn definitions(count: usize) -> Vec<Column> {
        let column = |id| Column {
            id: ColumnId(id),
            name: String::new(),
            sql_type: SqlType::Int4,
            not_null: false,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        };
        (1..).map(column).take(count).collect()
    }

    fn hashes(columns: &[ArrayRef]) -> Vec<u128> {
        row_hashes(&definitions(columns.len()), columns, columns[0].len()).unwrap()
    }

    #[test]
    fn only_rows_with_the_missing_value_keep_their_hashes() {
        let added: ArrayRef = Arc::new(Int32Array::from(vec![Some(7), None, Some(8), Some(7)]));
        let mut wider = definitions(columns().len() + 1);
        wider.last_mut().unwrap().missing = MissingValue::of_array(&added, &SqlType::Int4);
        let after = row_hashes(&wider, &[columns(), vec![added]].concat(), 4).unwrap();
        let kept: Vec<_> = hashes(&columns()).iter().zip(&after).map(|(before, after)| before == after).collect();
        assert_eq!(kept, [true, false, false, true]);
    }

    #[test]
    fn row_hashes_depend_on_values_not_positions() {
        let all = hashes(&columns());
        let unique: std::collections::BTreeSet<_> = all.iter().collect();
        assert_eq!(unique.len(), 4, "the first and the last differ in the order of a list");
        for (row, hash) in all.iter().enumerate() {
            let one: Vec<ArrayRef> = columns().iter().map(|column| column.slice(row, 1)).collect();
            assert_eq!(hashes(&one), [*hash], "a slice");
        }
    }

    #[test]
    fn a_number_has_the_hash_of_its_bytes() {
        let narrow: ArrayRef = Arc::new(Int32Array::from(vec![Some(1), None, Some(-7)]));
        let wide: ArrayRef = Arc::new(Int64Array::from(vec![2, 3, i64::MIN]));
        let first = xxh3_128_with_seed(&3_i64.to_le_bytes(), 2);
        let second =
            xxh3_128_with_seed(&(-7_i32).to_le_bytes(), 1).wrapping_add(xxh3_128_with_seed(&i64::MIN.to_le_bytes(), 2));
        assert_eq!(hashes(&[narrow.slice(1, 2), wide.slice(1, 2)]), [first, second]);
    }

    #[test]
    fn hashes_are_sorted_as_a_plain_sort_would() {
        for count in [0, 1, 255, 256, 257, 5000] {
            for shift in [0, 3, 70, 127] {
                let hash = |number: u32| xxh3_128_with_seed(&(number % 3000).to_le_bytes(), 0) >> shift;
                let expected: std::collections::BTreeSet<u128> = (0..count).map(hash).collect();
                assert_eq!(sort_distinct((0..count).map(hash)), Vec::from_iter(expected));
            }
        }
    }

    #[test]
    fn sorted_hashes_are_found_however_they_are_spread() {
        for count in [0, 1, 255, 256, 257, 5000] {
            for shift in [0, 3, 70] {
                for ones in [0, u128::MAX] {
                    let hash = |number: u32| (xxh3_128_with_seed(&number.to_le_bytes(), 0) >> shift) ^ ones;
                    let sorted = sort_distinct((0..count).map(hash));

                    assert!((0..count).all(|number| is_among_sorted(hash(number), &sorted)));
                    assert!(!(count..count + 500).any(|number| is_among_sorted(hash(number), &sorted)));
                    assert!(!is_among_sorted(0, &sorted) && !is_among_sorted(u128::MAX, &sorted));
                }
            }
        }
    }

    #[test]
    fn a_column_that_is_added_changes_no_hash() {
        let with_nulls = [columns(), vec![Arc::new(Int32Array::from(vec![None; 4]))]].concat();
        assert_eq!(hashes(&with_nulls), hashes(&columns()));
    }

    #[test]
    fn equal_values_of_different_columns_do_not_cancel() {
        let pair = |a: i64, b: i64| -> Vec<ArrayRef> {
            vec![Arc::new(Int64Array::from(vec![a])), Arc::new(Int64Array::from(vec![b]))]
        };
        assert_ne!(hashes(&pair(1, 2)), hashes(&pair(2, 1)));
        assert_ne!(hashes(&pair(0, 0)), [0]);
    }
}
