//! Converts a decoded column to a SQL type. Files get more conversions than Arrow clients, who can choose their types.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, ListArray, StringArray};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{DataType, Int64Type, IntervalMonthDayNano, TimeUnit, TimestampNanosecondType};
use chrono::DateTime;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::packed::PackedType;
use meridian_proto::sqlstate::CHARACTER_NOT_IN_REPERTOIRE;

use super::numerics::trim_scales;
use crate::import::{from_strings, import, lists, to_strings};

/// `own` is the column's type in the file.
pub(super) fn convert(
    name: &str,
    array: &ArrayRef,
    own: &SqlType,
    wanted: &SqlType,
    format: &FormatSettings,
) -> Result<ArrayRef, SqlError> {
    use {DataType as Arrow, SqlType as Sql};
    let again = |array: ArrayRef| convert(name, &array, own, wanted, format);
    let is_string = matches!(wanted, Sql::Text | Sql::Varchar(_) | Sql::Char(_) | Sql::Packed(PackedType::Citext));
    let through_text = || from_strings(&to_strings(&convert(name, array, own, own, format)?, own), wanted, format);
    match (array.data_type(), wanted) {
        (Arrow::Dictionary(_, values), _) => again(cast(array, values)?),
        (Arrow::FixedSizeList(item, _), _) => again(cast(array, &Arrow::List(Arc::clone(item)))?),
        (Arrow::FixedSizeBinary(_), _) if *own == Sql::Interval => again(intervals(array)),
        (Arrow::FixedSizeBinary(_), _) if *own == Sql::Bytea && *wanted != Sql::Uuid => {
            again(cast(array, &Arrow::Binary)?)
        }
        // Several writers store strings without saying that they are UTF-8.
        (Arrow::Binary | Arrow::LargeBinary | Arrow::BinaryView, _) if *wanted != Sql::Bytea => again(strings(array)?),
        (Arrow::Decimal128(..), Sql::Numeric(None)) if own == wanted => again(trim_scales(&cast(array, &Arrow::Utf8)?)),
        (Arrow::Timestamp(TimeUnit::Nanosecond, zone), Sql::Text) => Ok(spell_nanoseconds(array, zone.is_some())),
        (Arrow::Timestamp(TimeUnit::Nanosecond, zone), _) => {
            again(map_counts(array, &Arrow::Timestamp(TimeUnit::Microsecond, zone.clone()), round_ns)?)
        }
        (Arrow::Time64(TimeUnit::Nanosecond), _) => again(map_counts(array, &Sql::Time.arrow(), round_ns)?),
        (Arrow::Duration(TimeUnit::Nanosecond), _) => {
            again(map_counts(array, &Arrow::Duration(TimeUnit::Microsecond), round_ns)?)
        }
        (Arrow::List(_) | Arrow::LargeList(_), Sql::Array(element)) => {
            lists(array, &|values| convert(name, values, own.innermost(), element, format))
        }
        (Arrow::Timestamp(_, None), Sql::Timestamptz) if !format.time_zone.rules().is_utc() && own != wanted => {
            through_text()
        }
        (Arrow::Date32 | Arrow::Date64, Sql::Timestamp | Sql::Timestamptz) if *own == Sql::Date => through_text(),
        (Arrow::Time32(_) | Arrow::Time64(_), Sql::Packed(PackedType::Timetz)) if *own == Sql::Time => through_text(),
        (given, _) if is_string && !given.is_string() && own != wanted => through_text(),
        (Arrow::Timestamp(TimeUnit::Microsecond, _) | Arrow::Date32, _) => {
            import(name, &with_negative_infinity(array, false)?, wanted, format)
        }
        _ => import(name, array, wanted, format),
    }
}

/// DuckDB's `-infinity` is the negated `infinity`, one above ours, and it reads ours as a time. Files get DuckDB's.
pub(super) fn with_negative_infinity(array: &ArrayRef, is_for_file: bool) -> Result<ArrayRef, SqlError> {
    let ours = match array.data_type() {
        DataType::Date32 => i32::MIN.into(),
        DataType::Timestamp(..) => i64::MIN,
        DataType::List(item) if item.data_type().is_temporal() => {
            let lists = array.as_list::<i32>();
            let values = with_negative_infinity(lists.values(), is_for_file)?;
            return Ok(Arc::new(ListArray::try_new(
                Arc::clone(item),
                lists.offsets().clone(),
                values,
                lists.nulls().cloned(),
            )?));
        }
        _ => return Ok(Arc::clone(array)),
    };
    map_counts(array, array.data_type(), |count| if count <= ours + 1 { ours + i64::from(is_for_file) } else { count })
}

fn map_counts(array: &ArrayRef, wanted: &DataType, map: impl Fn(i64) -> i64) -> Result<ArrayRef, SqlError> {
    let counts = cast(array, &DataType::Int64)?.as_primitive::<Int64Type>().unary::<_, Int64Type>(map);
    Ok(cast(&counts, wanted)?)
}

/// Whether an array has times that microseconds cannot hold.
pub(super) fn has_finer_times(array: &ArrayRef) -> bool {
    match array.data_type() {
        DataType::List(_) => has_finer_times(array.as_list::<i32>().values()),
        DataType::LargeList(_) => has_finer_times(array.as_list::<i64>().values()),
        DataType::FixedSizeList(..) => has_finer_times(array.as_fixed_size_list().values()),
        DataType::Struct(_) => array.as_struct().columns().iter().any(has_finer_times),
        DataType::Map(..) => array.as_map().entries().columns().iter().any(has_finer_times),
        DataType::Timestamp(TimeUnit::Nanosecond, _)
        | DataType::Time64(TimeUnit::Nanosecond)
        | DataType::Duration(TimeUnit::Nanosecond) => cast(array, &DataType::Int64)
            .is_ok_and(|counts| counts.as_primitive::<Int64Type>().iter().flatten().any(|ns| ns % 1000 != 0)),
        _ => false,
    }
}

/// Spells timestamps as SQL does, but with up to nine decimals.
fn spell_nanoseconds(array: &ArrayRef, has_zone: bool) -> ArrayRef {
    let zone = if has_zone { "+00" } else { "" };
    let spell = |ns: i64| {
        let time = DateTime::from_timestamp_nanos(ns).naive_utc().to_string();
        let time = if time.contains('.') { time.trim_end_matches('0') } else { time.as_str() };
        format!("{time}{zone}")
    };
    Arc::new(array.as_primitive::<TimestampNanosecondType>().iter().map(|ns| ns.map(spell)).collect::<StringArray>())
}

/// Rounds halves to even, as the parser of timestamps does.
fn round_ns(ns: i64) -> i64 {
    let (us, rest) = (ns.div_euclid(1000), ns.rem_euclid(1000));
    us + i64::from(rest + (us & 1) > 500)
}

fn strings(array: &ArrayRef) -> Result<ArrayRef, SqlError> {
    cast_with_options(array, &DataType::Utf8, &CastOptions { safe: false, ..CastOptions::default() })
        .map_err(|_| SqlError::new(CHARACTER_NOT_IN_REPERTOIRE, "invalid byte sequence for encoding \"UTF8\""))
}

/// Parquet's INTERVAL: months, days and milliseconds.
fn intervals(array: &ArrayRef) -> ArrayRef {
    let interval = |bytes: &[u8]| {
        let [months, days, ms] = *bytes.as_chunks::<4>().0 else { return None };
        let ns = i64::from(u32::from_le_bytes(ms)) * 1_000_000;
        Some(IntervalMonthDayNano::new(i32::from_le_bytes(months), i32::from_le_bytes(days), ns))
    };
    Arc::new(array.as_fixed_size_binary().iter().map(|bytes| interval(bytes?)).collect::<IntervalMonthDayNanoArray>())
}
