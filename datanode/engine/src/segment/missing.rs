//! The zone map of a column that was added after a file was written. All rows have the column's missing value.

use arrow::array::{ArrayRef, AsArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Decimal128Type, Float64Type, Int64Type};
use meridian_proto::SqlType;
use meridian_proto::schema::Column;

use super::zone::{ArchivedZoneMap, ZoneMap};
use crate::stored::to_bytes;

/// Inspects the zone of a column's missing value. `None` if that value is NULL.
pub(super) fn missing_zone<T>(column: &Column, inspect: impl FnOnce(&ArchivedZoneMap) -> T) -> Option<T> {
    let bytes = to_bytes(&zone_of(column.missing.as_ref()?.array(), &column.sql_type).unwrap_or_default());
    Some(inspect(rkyv::access::<_, rkyv::rancor::Error>(&bytes).unwrap_or(&ArchivedZoneMap::Unknown)))
}

fn zone_of(array: &ArrayRef, sql_type: &SqlType) -> Option<ZoneMap> {
    use SqlType::{Bool, Date, Int2, Int4, Int8, Time, Timestamp, Timestamptz};
    let of_bytes = |value: &[u8]| Some(ZoneMap::of_bytes(value, value));
    match sql_type {
        Bool | Int2 | Int4 | Int8 | Date | Time | Timestamp | Timestamptz => {
            let value = cast(array, &DataType::Int64).ok()?.as_primitive::<Int64Type>().value(0);
            Some(ZoneMap::Int { min: value, max: value })
        }
        SqlType::Float4 | SqlType::Float8 => {
            let value = cast(array, &DataType::Float64).ok()?.as_primitive::<Float64Type>().value(0);
            Some(ZoneMap::Float { min: value, max: value, nan: value.is_nan() })
        }
        SqlType::Numeric(Some(_)) => {
            let value = array.as_primitive_opt::<Decimal128Type>()?.value(0);
            Some(ZoneMap::Decimal { min: value, max: value })
        }
        SqlType::Numeric(None) => of_bytes(array.as_binary_opt::<i64>()?.value(0)),
        SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) => {
            of_bytes(array.as_string_opt::<i32>()?.value(0).as_bytes())
        }
        SqlType::Bytea | SqlType::Packed(_) => of_bytes(array.as_binary_opt::<i32>()?.value(0)),
        SqlType::Uuid => of_bytes(array.as_fixed_size_binary_opt()?.value(0)),
        SqlType::Jsonb | SqlType::Json | SqlType::Record(_) | SqlType::Interval | SqlType::Array(_) => None,
    }
}
