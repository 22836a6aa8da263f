//! Hashes of keys: XXH3-128 of the values' bytes in an order-preserving form. Values that are equal in SQL have the
//! same hash. Only running transactions compare these hashes; they are never stored.

use std::hash::{BuildHasherDefault, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float32Array, Float64Array, LargeBinaryArray, StringArray};
use arrow::array::{BinaryArray, ListArray};
use arrow::datatypes::{
    DataType, Decimal128Type, Field, Float32Type, Float64Type, IntervalMonthDayNano, IntervalMonthDayNanoType,
    IntervalUnit,
};
use arrow::error::ArrowError;
use arrow::row::{RowConverter, SortField};
use xxhash_rust::xxh3::xxh3_128_with_seed;

use crate::nan::CanonicalNan;
use crate::numeric;
use crate::packed::{PackedType, citext, range};
use crate::time::US_PER_DAY;
use crate::types::SqlType;

/// The hasher for sets and maps of hashes, which need not be hashed again.
pub type PrehashedState = BuildHasherDefault<LowBitsHasher>;

#[derive(Default)]
pub struct LowBitsHasher(u64);

impl Hasher for LowBitsHasher {
    #[inline]
    fn finish(&self) -> u64 {
        self.0
    }

    #[inline]
    fn write(&mut self, bytes: &[u8]) {
        self.0 = bytes.first_chunk().map_or(0, |low| u64::from_le_bytes(*low));
    }
}

/// The hash of each row's key. `None` if a part of the key is NULL and `nulls_equal` is not set. Each constraint has
/// its own `seed`, and its columns always have the same types.
pub fn key_hashes(
    columns: &[(ArrayRef, &SqlType)],
    nulls_equal: bool,
    seed: u64,
) -> Result<Vec<Option<u128>>, ArrowError> {
    let columns: Vec<ArrayRef> = columns.iter().map(|(values, sql_type)| canonical(values, sql_type)).collect();
    let converter =
        RowConverter::new(columns.iter().map(|column| SortField::new(column.data_type().clone())).collect())?;
    let rows = converter.convert_columns(&columns)?;
    let nulls: Vec<_> = columns.iter().filter(|_| !nulls_equal).filter_map(|column| column.logical_nulls()).collect();
    let is_null = |row: usize| nulls.iter().any(|nulls| nulls.is_null(row));
    let hash =
        |(row, key): (usize, arrow::row::Row<'_>)| (!is_null(row)).then(|| xxh3_128_with_seed(key.as_ref(), seed));
    Ok(rows.iter().enumerate().map(hash).collect())
}

/// The lock that keeps a key in its table. It differs from the lock for writing the key, so that an upsert of a row and
/// references to that row do not wait for one another.
#[must_use]
pub fn as_referenced(key: u128) -> u128 {
    !key
}

/// Brings values that are equal in SQL to the same form.
#[must_use]
pub fn canonical(values: &ArrayRef, sql_type: &SqlType) -> ArrayRef {
    match (values.data_type(), sql_type) {
        (DataType::Float32, _) => {
            let one = |value: f32| (value + 0.0).with_one_nan();
            Arc::new(values.as_primitive::<Float32Type>().unary::<_, Float32Type>(one) as Float32Array)
        }
        (DataType::Float64, _) => {
            let one = |value: f64| (value + 0.0).with_one_nan();
            Arc::new(values.as_primitive::<Float64Type>().unary::<_, Float64Type>(one) as Float64Array)
        }
        (DataType::Utf8, SqlType::Char(_)) => {
            let texts = values.as_string::<i32>().iter();
            Arc::new(texts.map(|text| text.map(|text| text.trim_end_matches(' '))).collect::<StringArray>())
        }
        (DataType::Utf8, SqlType::Jsonb) if may_have_trailing_zeros(values.as_string()) => {
            let key = |text: &str| with_short_numbers(text).unwrap_or_else(|| text.to_owned());
            Arc::new(values.as_string::<i32>().iter().map(|text| text.map(key)).collect::<StringArray>())
        }
        (DataType::Interval(IntervalUnit::MonthDayNano), _) => {
            let length_us = |interval: IntervalMonthDayNano| {
                (i128::from(interval.months) * 30 + i128::from(interval.days)) * i128::from(US_PER_DAY)
                    + i128::from(interval.nanoseconds / 1000)
            };
            Arc::new(values.as_primitive::<IntervalMonthDayNanoType>().unary::<_, Decimal128Type>(length_us))
        }
        (DataType::Binary, SqlType::Packed(PackedType::NumRange | PackedType::NumMultirange)) => {
            Arc::new(values.as_binary::<i32>().iter().map(|value| value.map(range::key)).collect::<BinaryArray>())
        }
        (DataType::Binary, SqlType::Packed(PackedType::Citext)) => {
            Arc::new(values.as_binary::<i32>().iter().map(|value| value.map(citext::key)).collect::<BinaryArray>())
        }
        (DataType::LargeBinary, _) => {
            let keys = values.as_binary::<i64>().iter().map(|value| value.map(numeric::key));
            Arc::new(keys.collect::<LargeBinaryArray>())
        }
        (DataType::List(_), SqlType::Array(element)) => {
            let lists = values.as_list::<i32>();
            let elements = canonical(lists.values(), element);
            let item = Arc::new(Field::new_list_field(elements.data_type().clone(), true));
            Arc::new(ListArray::new(item, lists.offsets().clone(), elements, lists.nulls().cloned()))
        }
        _ => Arc::clone(values),
    }
}

/// Whether a number in these jsonb values may end with a zero. Labels have only strings, and so need no parsing.
pub(crate) fn may_have_trailing_zeros(documents: &StringArray) -> bool {
    let offsets = documents.value_offsets();
    let bytes = &documents.value_data()[offsets[0] as usize..offsets[documents.len()] as usize];
    // Without branches, this loop is vectorised.
    let ends_number =
        |(digit, next): (&u8, &u8)| (*digit == b'0') & ((*next == b',') | (*next == b'}') | (*next == b']'));
    bytes.iter().zip(bytes.get(1..).unwrap_or_default()).map(ends_number).fold(false, |any, ends| any | ends)
        || documents.iter().flatten().any(|text| text.ends_with('0'))
}

/// A jsonb without the zeros that end its fractions; `None` if it has no number, and so only one spelling. The normal
/// form of jsonb has no exponents. The slot hash depends on the result, which therefore may never change.
#[must_use]
pub fn with_short_numbers(jsonb: &str) -> Option<String> {
    let (mut short, mut copied, mut at, mut is_in_string) = (String::new(), 0, 0, false);
    while let Some(byte) = jsonb.as_bytes().get(at) {
        match byte {
            b'\\' => at += 1,
            b'"' => is_in_string = !is_in_string,
            b'0'..=b'9' if !is_in_string => {
                let number = jsonb[at..].split(|letter: char| !letter.is_ascii_digit() && letter != '.').next()?;
                short.push_str(&jsonb[copied..at]);
                short.push_str(if number.contains('.') {
                    number.trim_end_matches('0').trim_end_matches('.')
                } else {
                    number
                });
                copied = at + number.len();
                at = copied - 1;
            }
            _ => {}
        }
        at += 1;
    }
    (copied > 0).then(|| short + &jsonb[copied..])
}

/// Whether values of a type that are equal in SQL always have the same bytes.
#[must_use]
pub fn has_one_spelling(sql_type: &SqlType) -> bool {
    use SqlType::{Float4, Float8, Interval, Json, Jsonb, Numeric};
    match sql_type {
        Float4 | Float8 | Interval | Json | Jsonb | Numeric(None) => false,
        SqlType::Packed(packed) => packed.has_one_spelling(),
        SqlType::Array(element) => has_one_spelling(element),
        SqlType::Record(record) => record.fields.iter().all(|field| has_one_spelling(&field.sql_type)),
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::Int32Array;

    use super::*;

    fn hashes(columns: &[(ArrayRef, &SqlType)]) -> Vec<Option<u128>> {
        key_hashes(columns, false, 7).unwrap()
    }

    #[test]
    fn equal_values_have_one_hash_and_null_has_none() {
        let numbers: ArrayRef = Arc::new(Float64Array::from(vec![0.0, -0.0, f64::NAN, -f64::NAN, 1.0]));
        let found = hashes(&[(numbers, &SqlType::Float8)]);
        assert!(found[0] == found[1] && found[2] == found[3] && found[0] != found[4]);
        let texts: ArrayRef = Arc::new(StringArray::from(vec![Some("a"), Some("a  "), None]));
        let found = hashes(&[(Arc::clone(&texts), &SqlType::Char(3))]);
        assert!(found[0] == found[1] && found[2].is_none());
        let found = hashes(&[(Arc::clone(&texts), &SqlType::Text)]);
        assert_ne!(found[0], found[1]);
        assert!(key_hashes(&[(texts, &SqlType::Text)], true, 7).unwrap()[2].is_some());
    }

    #[test]
    fn trailing_zeros_of_jsonb_numbers_change_no_hash() {
        let hash = |text: &str| hashes(&[(Arc::new(StringArray::from(vec![text])), &SqlType::Jsonb)]);
        for template in ["#", "[#]", "[#, 2]", r#"{"a": #}"#, r#"{"a": #, "b": "x"}"#] {
            assert_eq!(hash(&template.replace('#', "1.50")), hash(&template.replace('#', "1.5")), "{template}");
        }
        assert_ne!(hash(r#"["1.50,"]"#), hash(r#"["1.5,"]"#));
    }

    #[test]
    fn keys_of_several_columns_do_not_run_together() {
        let texts = |values: [&str; 2]| -> ArrayRef { Arc::new(StringArray::from(values.to_vec())) };
        let found = hashes(&[(texts(["ab", "a"]), &SqlType::Text), (texts(["c", "bc"]), &SqlType::Text)]);
        assert_ne!(found[0], found[1]);
        let numbers: ArrayRef = Arc::new(Int32Array::from(vec![1, 1]));
        let found = hashes(&[(Arc::clone(&numbers), &SqlType::Int4)]);
        assert_eq!(found[0], found[1]);
        assert_ne!(found, key_hashes(&[(numbers, &SqlType::Int4)], false, 8).unwrap());
    }
}
