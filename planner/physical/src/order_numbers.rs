//! Numbers that stand for values where only their order matters. They never fall where the values rise, and are equal
//! for equal values. Different values may share a number, so these can only exclude rows.

use arrow::array::{Array, ArrayRef, AsArray, Int64Array};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use datafusion::common::Result;
use meridian_fragment::is_series_time;

pub(crate) fn has_order_numbers(data_type: &DataType) -> bool {
    use DataType::{Binary, Decimal128, Float32, Float64, LargeBinary, Utf8};
    is_series_time(data_type) || matches!(data_type, Float32 | Float64 | Decimal128(..) | Utf8 | Binary | LargeBinary)
}

pub(crate) fn order_numbers(values: &ArrayRef) -> Result<Int64Array> {
    Ok(match values.data_type() {
        DataType::Decimal128(..) => {
            values.as_primitive::<Decimal128Type>().unary(|value| value.clamp(i64::MIN.into(), i64::MAX.into()) as i64)
        }
        DataType::Float32 | DataType::Float64 => {
            cast(values, &DataType::Float64)?.as_primitive::<Float64Type>().unary(number_of_float)
        }
        DataType::Utf8 => Int64Array::from_unary(values.as_string::<i32>(), |text| number_of_bytes(text.as_bytes())),
        DataType::Binary => Int64Array::from_unary(values.as_binary::<i32>(), number_of_bytes),
        DataType::LargeBinary => Int64Array::from_unary(values.as_binary::<i64>(), number_of_bytes),
        _ => cast(values, &DataType::Int64)?.as_primitive::<Int64Type>().clone(),
    })
}

/// NaN is greater than all numbers, and both zeros are equal.
fn number_of_float(value: f64) -> i64 {
    if value.is_nan() {
        return i64::MAX;
    }

    let size = value.abs().to_bits() as i64;
    if value < 0.0 { -size } else { size }
}

fn number_of_bytes(bytes: &[u8]) -> i64 {
    let mut prefix = [0; size_of::<i64>()];
    let length = bytes.len().min(prefix.len());
    prefix[..length].copy_from_slice(&bytes[..length]);
    i64::from_be_bytes(prefix) ^ i64::MIN
}
