//! One column of sought keys in the form that zone maps and Bloom filters test.

use std::cmp::Ordering;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use arrow::error::ArrowError;
use meridian_proto::key_hash::with_short_numbers;
use meridian_proto::packed::{PackedType, citext};
use meridian_proto::{SqlType, numeric};

use crate::index::hash_of;
use crate::scan::{ValueBound, ZoneValue};

pub struct ColumnPoints {
    /// For each key, the range of all stored forms of its value. It is open for NULL, and for unknown forms.
    pub bounds: Vec<ValueBound>,
    /// For each key, the hash that a filter has for its value.
    pub hashes: Vec<Option<u64>>,
    /// The keys with closed bounds, in the order of their values.
    pub sorted: Vec<usize>,
    /// The keys with open bounds, which any row group may have.
    pub unbounded: Vec<usize>,
}

impl ColumnPoints {
    /// `column` is the position in the table's schema.
    pub fn try_new(values: &ArrayRef, sql_type: &SqlType, column: usize) -> Result<Self, ArrowError> {
        let bound = |min: Option<ZoneValue>| {
            let max = match (&min, sql_type) {
                // The scale follows the key of a numeric.
                (Some(ZoneValue::Bytes(key)), SqlType::Numeric(None)) => {
                    Some(ZoneValue::Bytes([key, &[u8::MAX; 8][..]].concat()))
                }
                (Some(ZoneValue::Bytes(least)), SqlType::Packed(PackedType::Citext)) => {
                    Some(ZoneValue::Bytes(citext::upper_bound(least)))
                }
                _ => min.clone(),
            };
            ValueBound { column, min, max }
        };
        let bounds: Vec<ValueBound> = stored_values(values, sql_type)?.into_iter().map(bound).collect();
        let (mut sorted, unbounded): (Vec<_>, Vec<_>) = (0..bounds.len()).partition(|key| bounds[*key].min.is_some());
        sorted.sort_unstable_by(|left, right| compare(&bounds[*left], &bounds[*right]));
        Ok(Self { hashes: bounds.iter().map(|bound| hash_of(bound, sql_type)).collect(), bounds, sorted, unbounded })
    }

    /// The range of all values; `None` if a key has an open bound.
    pub fn hull(&self) -> Option<ValueBound> {
        let (first, last) = self.sorted.first().zip(self.sorted.last()).filter(|_| self.unbounded.is_empty())?;
        Some(ValueBound { max: self.bounds[*last].max.clone(), ..self.bounds[*first].clone() })
    }
}

fn stored_values(values: &ArrayRef, sql_type: &SqlType) -> Result<Vec<Option<ZoneValue>>, ArrowError> {
    use DataType::{Date32, Float32, Float64, Int16, Int32, Int64, Time64, Timestamp};
    let bytes = |value: Option<&[u8]>| Some(ZoneValue::Bytes(value?.to_vec()));
    Ok(match values.data_type() {
        Int16 | Int32 | Int64 | Date32 | Time64(_) | Timestamp(..) => {
            cast(values, &Int64)?.as_primitive::<Int64Type>().iter().map(|value| value.map(ZoneValue::Int)).collect()
        }
        Float32 | Float64 => {
            let number = |value: Option<f64>| value.filter(|value| !value.is_nan()).map(ZoneValue::Float);
            cast(values, &Float64)?.as_primitive::<Float64Type>().iter().map(number).collect()
        }
        DataType::Decimal128(..) => {
            values.as_primitive::<Decimal128Type>().iter().map(|value| value.map(ZoneValue::Decimal)).collect()
        }
        DataType::Utf8 => {
            let has_one_form = |text: &&str| *sql_type != SqlType::Jsonb || with_short_numbers(text).is_none();
            values.as_string::<i32>().iter().map(|text| bytes(text.filter(has_one_form).map(str::as_bytes))).collect()
        }
        DataType::Binary if *sql_type == SqlType::Packed(PackedType::Citext) => {
            let least = |value: &[u8]| ZoneValue::Bytes(citext::lower_bound(value));
            values.as_binary::<i32>().iter().map(|value| value.map(least)).collect()
        }
        DataType::Binary if !matches!(sql_type, SqlType::Packed(PackedType::NumRange | PackedType::NumMultirange)) => {
            values.as_binary::<i32>().iter().map(bytes).collect()
        }
        DataType::FixedSizeBinary(_) => values.as_fixed_size_binary().iter().map(bytes).collect(),
        DataType::LargeBinary => values.as_binary::<i64>().iter().map(|value| bytes(value.map(numeric::key))).collect(),
        _ => vec![None; values.len()],
    })
}

fn compare(left: &ValueBound, right: &ValueBound) -> Ordering {
    match (&left.min, &right.min) {
        (Some(ZoneValue::Int(left)), Some(ZoneValue::Int(right))) => left.cmp(right),
        (Some(ZoneValue::Float(left)), Some(ZoneValue::Float(right))) => left.total_cmp(right),
        (Some(ZoneValue::Decimal(left)), Some(ZoneValue::Decimal(right))) => left.cmp(right),
        (Some(ZoneValue::Bytes(left)), Some(ZoneValue::Bytes(right))) => left.cmp(right),
        _ => unreachable!("the closed bounds of a column have one type"),
    }
}
