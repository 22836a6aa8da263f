//! Converts arrays that are not of a SQL type's own Arrow type. Plans return other widths, units and scales, views and
//! dictionaries. Each array is converted once per batch to the form that [`ValueEncoder`](crate::encoder::ValueEncoder)
//! writes.

use std::sync::Arc;

use arrow::array::BinaryArray;
use arrow::array::{
    Array, ArrayRef, AsArray, Date32Array, Decimal128Array, IntervalMonthDayNanoArray, StringArray,
    Time64MicrosecondArray, TimestampMicrosecondArray,
};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{
    ArrowPrimitiveType, DataType, Date32Type, Date64Type, Decimal128Type, Decimal256Type, DurationMicrosecondType,
    DurationMillisecondType, DurationNanosecondType, DurationSecondType, Float32Type, Float64Type, Int16Type,
    Int32Type, Int64Type, IntervalDayTimeType, IntervalMonthDayNano, IntervalMonthDayNanoType, IntervalUnit,
    IntervalYearMonthType, Time32MillisecondType, Time32SecondType, Time64MicrosecondType, Time64NanosecondType,
    TimeUnit, TimestampMicrosecondType, TimestampMillisecondType, TimestampNanosecondType, TimestampSecondType,
    UInt32Type,
};
use meridian_proto::SqlType;
use meridian_proto::packed::multirange::Multirange;
use meridian_proto::packed::network::NetworkAddress;
use meridian_proto::packed::range::{RangeBound, RangePoint, RangeValue};
use meridian_proto::packed::zoned_time::ZonedTime;
use meridian_proto::packed::{PackedType, citext};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::types::NUMERIC_UNLIMITED;
use meridian_proto::types::{ARRAY_OID_BIT, RecordField};

use super::{EncoderColumn, ValueEncoder};
use crate::calendar::{TIMESTAMP_INFINITY, TIMESTAMP_NEG_INFINITY, US_PER_SECOND};
use crate::datetime::RecentHour;
use crate::format::FormatSettings;
use crate::types::array::NAME_OID;
use crate::types::numeric;

/// `pg_type.oid` of the type `oid`.
const OID_OID: u32 = 26;
/// Scale for a float that is shown as numeric.
const FLOAT_SCALE: i8 = 16;

pub(crate) fn column_of(sql_type: &SqlType, array: &ArrayRef, format: &FormatSettings) -> EncoderColumn {
    let array = match array.data_type() {
        DataType::Null => return EncoderColumn::Null,
        DataType::UInt32 => return EncoderColumn::Oid(array.as_primitive::<UInt32Type>().clone()),
        DataType::Dictionary(_, value) => &cast_or(array, value),
        DataType::RunEndEncoded(_, value) => &cast_or(array, value.data_type()),
        _ => array,
    };
    exact(sql_type, array, format)
        .or_else(|| kindred(sql_type, array, format))
        .or_else(|| exact(sql_type, &cast(array, &sql_type.arrow()).ok()?, format))
        .unwrap_or_else(|| rendered(array, format))
}

fn cast_or(array: &ArrayRef, target: &DataType) -> ArrayRef {
    cast(array, target).unwrap_or_else(|_| Arc::clone(array))
}

/// Accepts the SQL type's own Arrow type, or another layout of the same values.
fn exact(sql_type: &SqlType, array: &ArrayRef, format: &FormatSettings) -> Option<EncoderColumn> {
    Some(match sql_type {
        SqlType::Bool => EncoderColumn::Bool(array.as_boolean_opt()?.clone()),
        SqlType::Int2 => EncoderColumn::Int2(array.as_primitive_opt::<Int16Type>()?.clone()),
        SqlType::Int4 => EncoderColumn::Int4(array.as_primitive_opt::<Int32Type>()?.clone()),
        SqlType::Int8 => EncoderColumn::Int8(array.as_primitive_opt::<Int64Type>()?.clone()),
        SqlType::Float4 => EncoderColumn::Float4(array.as_primitive_opt::<Float32Type>()?.clone()),
        SqlType::Float8 => EncoderColumn::Float8(array.as_primitive_opt::<Float64Type>()?.clone()),
        SqlType::Numeric(limits) => match array.as_binary_opt::<i64>() {
            Some(values) => EncoderColumn::Unlimited(values.clone()),
            None => decimal(array.as_primitive_opt::<Decimal128Type>()?, *limits),
        },
        SqlType::Char(length) => match array.data_type() {
            DataType::Utf8 => EncoderColumn::Char(array.as_string::<i32>().clone(), *length as usize),
            _ => return None,
        },
        SqlType::Text | SqlType::Varchar(_) => match array.data_type() {
            DataType::Utf8 => EncoderColumn::Text(array.as_string::<i32>().clone()),
            DataType::LargeUtf8 => EncoderColumn::LargeText(array.as_string::<i64>().clone()),
            DataType::Utf8View => EncoderColumn::TextView(array.as_string_view().clone()),
            _ => return None,
        },
        SqlType::Json => EncoderColumn::Text(array.as_string_opt::<i32>()?.clone()),
        SqlType::Record(record) => match array.as_struct_opt() {
            Some(records) => EncoderColumn::Record {
                fields: record.fields.iter().zip(records.columns()).map(|field| field_of(field, format)).collect(),
                is_short: false,
            },
            None => EncoderColumn::Text(array.as_string_opt::<i32>()?.clone()),
        },
        SqlType::Packed(packed_type) => packed(*packed_type, array.as_binary_opt()?, format)?,
        SqlType::Jsonb => EncoderColumn::Jsonb(array.as_string_opt::<i32>()?.clone()),
        SqlType::Timestamptz => {
            EncoderColumn::Timestamptz(timestamps(array)?, format.time_zone.clone(), RecentHour::new(format.date_style))
        }
        SqlType::Timestamp => EncoderColumn::Timestamp(timestamps(array)?, RecentHour::new(format.date_style)),
        SqlType::Date => EncoderColumn::Date(dates(array)?, format.date_style),
        SqlType::Time => EncoderColumn::Time(times(array)?),
        SqlType::Interval => EncoderColumn::Interval(intervals(array)?, format.interval_style),
        SqlType::Uuid => match array.data_type() {
            DataType::FixedSizeBinary(16) => EncoderColumn::Uuid(array.as_fixed_size_binary().clone()),
            _ => return None,
        },
        SqlType::Bytea => EncoderColumn::Bytea(array.as_binary_opt::<i32>()?.clone(), format.bytea_output),
        SqlType::Array(element) => {
            let list = array.as_list_opt::<i32>()?;
            EncoderColumn::Array {
                offsets: list.offsets().clone(),
                elements: Box::new(ValueEncoder::of_unpacked(element, list.values(), format)),
                element_oid: if *list.values().data_type() == DataType::UInt32 { OID_OID } else { element.oid() },
            }
        }
    })
}

fn field_of((field, values): (&RecordField, &ArrayRef), format: &FormatSettings) -> (ValueEncoder, u32) {
    /// OID of `name[]`.
    const NAMES_OID: u32 = 1003;
    let element_oid = match field.oid {
        NAMES_OID => Some(NAME_OID),
        oid => (oid & ARRAY_OID_BIT != 0).then_some(oid & !ARRAY_OID_BIT),
    };
    (ValueEncoder::of_unpacked(&field.sql_type, values, format).with_element_oid(element_oid), field.oid)
}

fn packed(packed_type: PackedType, values: &BinaryArray, format: &FormatSettings) -> Option<EncoderColumn> {
    let Some(subtype) = SqlType::Packed(packed_type).subtype() else {
        return Some(match packed_type {
            _ if let Some(range) = packed_type.range() => multiranges(range, values, format),
            PackedType::Bit(_) | PackedType::Varbit(_) => EncoderColumn::Bits(values.clone()),
            PackedType::Citext => {
                let texts = values.iter().map(|bytes| bytes.map(citext::spelling).map(String::from_utf8_lossy));
                EncoderColumn::Text(texts.collect())
            }
            PackedType::Timetz => EncoderColumn::Timetz(values.iter().map(|bytes| ZonedTime::decode(bytes?)).collect()),
            _ => EncoderColumn::Network(
                values.iter().map(|bytes| NetworkAddress::decode(bytes?)).collect(),
                packed_type == PackedType::Cidr,
            ),
        });
    };
    let ranges: Vec<RangeValue> =
        values.iter().map(|bytes| bytes.and_then(RangeValue::decode).unwrap_or(RangeValue(None))).collect();
    let ends = |pick: fn(&(RangeBound, RangeBound)) -> &RangeBound| {
        let points = RangePoint::array(ranges.iter().map(|range| pick(range.0.as_ref()?).point()), &subtype.arrow());
        Some(ValueEncoder::of_unpacked(&subtype, &points.ok()?, format))
    };
    let ends = Box::new([ends(|bounds| &bounds.0)?, ends(|bounds| &bounds.1)?]);
    Some(EncoderColumn::Range(ranges, ends))
}

fn multiranges(range: PackedType, values: &BinaryArray, format: &FormatSettings) -> EncoderColumn {
    let all: Vec<_> = values.iter().map(|bytes| bytes.and_then(Multirange::decode).unwrap_or_default()).collect();
    let ranges: BinaryArray = all.iter().flat_map(Multirange::ranges).map(|range| Some(range.encode())).collect();
    let ranges = ValueEncoder::of_unpacked(&SqlType::Packed(range), &(Arc::new(ranges) as ArrayRef), format);
    EncoderColumn::Multirange(
        OffsetBuffer::from_lengths(all.iter().map(|ranges| ranges.bounds().len())),
        Box::new(ranges),
    )
}

/// Converts arrays of other types for which a plain cast would lose or misread values.
fn kindred(sql_type: &SqlType, array: &ArrayRef, format: &FormatSettings) -> Option<EncoderColumn> {
    let data_type = array.data_type();
    Some(match sql_type {
        SqlType::Int2 | SqlType::Int4 | SqlType::Int8 if data_type.is_integer() => integers(sql_type, array)?,
        SqlType::Numeric(limits) => numerics(array, *limits)?,
        // A value that a query declares as text is written in the form of its own type.
        SqlType::Char(_) if matches!(data_type, DataType::LargeUtf8 | DataType::Utf8View) => {
            exact(sql_type, &cast_or(array, &DataType::Utf8), format)?
        }
        SqlType::Text | SqlType::Varchar(_) | SqlType::Char(_) => rendered(array, format),
        SqlType::Array(element) => {
            let values = match data_type {
                DataType::LargeList(field) | DataType::FixedSizeList(field, _) | DataType::ListView(field) => field,
                _ => return None,
            };
            let list = cast(array, &DataType::List(Arc::clone(values))).ok()?;
            exact(&SqlType::Array(element.clone()), &list, format)?
        }
        _ => return None,
    })
}

/// Converts integers of another width. They get the type's own width if all values fit, otherwise a wider one.
fn integers(sql_type: &SqlType, array: &ArrayRef) -> Option<EncoderColumn> {
    let narrow = cast(array, &sql_type.arrow()).ok()?;
    if narrow.null_count() == array.logical_null_count() {
        return exact(sql_type, &narrow, &FormatSettings::default());
    }
    match array.data_type() {
        DataType::UInt64 => numerics(array, Some((20, 0))),
        _ => Some(EncoderColumn::Int8(cast(array, &DataType::Int64).ok()?.as_primitive::<Int64Type>().clone())),
    }
}

fn numerics(array: &ArrayRef, limits: Option<numeric::PrecisionScale>) -> Option<EncoderColumn> {
    let target = match array.data_type() {
        DataType::Decimal256(..) => return Some(wide_decimal(array)),
        DataType::Decimal32(_, scale) | DataType::Decimal64(_, scale) => DataType::Decimal128(38, *scale),
        data_type if data_type.is_integer() => DataType::Decimal128(38, 0),
        data_type if data_type.is_floating() => DataType::Decimal128(38, FLOAT_SCALE),
        _ => return None,
    };
    // Trailing zeros of a float's digits have no meaning, so they are not shown.
    let limits = if array.data_type().is_floating() { limits.or(Some(NUMERIC_UNLIMITED)) } else { limits };
    let cast = cast(array, &target).ok()?;
    Some(decimal(cast.as_primitive::<Decimal128Type>(), limits))
}

/// Decimals with the scale that the type declares.
fn decimal(values: &Decimal128Array, limits: Option<numeric::PrecisionScale>) -> EncoderColumn {
    let scale = values.scale();
    let Some((_, wanted)) = limits.filter(|(_, wanted)| *wanted != scale) else {
        let is_older = limits == Some(NUMERIC_UNLIMITED);
        return EncoderColumn::Numeric { values: values.clone(), scale, is_trimmed: is_older };
    };
    // If any value cannot be rescaled, all of them keep their scale.
    match values.try_unary::<_, Decimal128Type, _>(|value| numeric::rescale(value, scale, (38, wanted))) {
        Ok(rescaled) => EncoderColumn::Numeric { values: rescaled, scale: wanted, is_trimmed: false },
        Err(_) => EncoderColumn::Numeric { values: values.clone(), scale, is_trimmed: false },
    }
}

fn wide_decimal(array: &ArrayRef) -> EncoderColumn {
    let values = array.as_primitive::<Decimal256Type>();
    let text = |row| values.is_valid(row).then(|| values.value_as_string(row));
    EncoderColumn::WideNumeric((0..values.len()).map(text).collect::<StringArray>())
}

fn map<From: ArrowPrimitiveType, To: ArrowPrimitiveType>(
    array: &ArrayRef,
    convert: impl Fn(From::Native) -> To::Native,
) -> arrow::array::PrimitiveArray<To> {
    array.as_primitive::<From>().unary(convert)
}

fn timestamps(array: &ArrayRef) -> Option<TimestampMicrosecondArray> {
    let scaled = |factor: i64| {
        move |value: i64| match value {
            TIMESTAMP_INFINITY | TIMESTAMP_NEG_INFINITY => value,
            _ => value.saturating_mul(factor),
        }
    };
    Some(match array.data_type() {
        DataType::Timestamp(TimeUnit::Microsecond, _) => array.as_primitive::<TimestampMicrosecondType>().clone(),
        DataType::Timestamp(TimeUnit::Nanosecond, _) => map::<TimestampNanosecondType, _>(array, |value| match value {
            TIMESTAMP_INFINITY | TIMESTAMP_NEG_INFINITY => value,
            _ => value.div_euclid(1000),
        }),
        DataType::Timestamp(TimeUnit::Millisecond, _) => map::<TimestampMillisecondType, _>(array, scaled(1000)),
        DataType::Timestamp(TimeUnit::Second, _) => map::<TimestampSecondType, _>(array, scaled(US_PER_SECOND)),
        _ => return None,
    })
}

fn dates(array: &ArrayRef) -> Option<Date32Array> {
    const MS_PER_DAY: i64 = US_PER_DAY / 1000;
    Some(match array.data_type() {
        DataType::Date32 => array.as_primitive::<Date32Type>().clone(),
        DataType::Date64 => map::<Date64Type, _>(array, |ms| {
            i32::try_from(ms.div_euclid(MS_PER_DAY)).unwrap_or(if ms > 0 { i32::MAX } else { i32::MIN })
        }),
        _ => return None,
    })
}

fn times(array: &ArrayRef) -> Option<Time64MicrosecondArray> {
    Some(match array.data_type() {
        DataType::Time64(TimeUnit::Microsecond) => array.as_primitive::<Time64MicrosecondType>().clone(),
        DataType::Time64(TimeUnit::Nanosecond) => map::<Time64NanosecondType, _>(array, |ns| ns / 1000),
        DataType::Time32(TimeUnit::Millisecond) => map::<Time32MillisecondType, _>(array, |ms| i64::from(ms) * 1000),
        DataType::Time32(TimeUnit::Second) => map::<Time32SecondType, _>(array, |s| i64::from(s) * US_PER_SECOND),
        _ => return None,
    })
}

fn intervals(array: &ArrayRef) -> Option<IntervalMonthDayNanoArray> {
    Some(match array.data_type() {
        DataType::Interval(IntervalUnit::MonthDayNano) => array.as_primitive::<IntervalMonthDayNanoType>().clone(),
        DataType::Interval(IntervalUnit::YearMonth) => {
            map::<IntervalYearMonthType, _>(array, |months| IntervalMonthDayNano::new(months, 0, 0))
        }
        DataType::Interval(IntervalUnit::DayTime) => map::<IntervalDayTimeType, _>(array, |value| {
            IntervalMonthDayNano::new(0, value.days, i64::from(value.milliseconds) * 1_000_000)
        }),
        DataType::Duration(TimeUnit::Second) => map::<DurationSecondType, _>(array, |s| elapsed(s, 1)),
        DataType::Duration(TimeUnit::Millisecond) => map::<DurationMillisecondType, _>(array, |ms| elapsed(ms, 1000)),
        DataType::Duration(TimeUnit::Microsecond) => {
            map::<DurationMicrosecondType, _>(array, |us| elapsed(us, US_PER_SECOND))
        }
        DataType::Duration(TimeUnit::Nanosecond) => {
            map::<DurationNanosecondType, _>(array, |ns| elapsed(ns, 1_000_000_000))
        }
        _ => return None,
    })
}

/// A duration in the form of the difference between two timestamps: days, and the time within a day.
fn elapsed(value: i64, units_per_second: i64) -> IntervalMonthDayNano {
    let units_per_day = 86_400 * units_per_second;
    let days = value / units_per_day;
    let rest = value % units_per_day * (1_000_000_000 / units_per_second);
    let capped = i32::try_from(days).unwrap_or(if days > 0 { i32::MAX } else { i32::MIN });
    IntervalMonthDayNano::new(0, capped, rest)
}

/// Converts any array to text, in the form of the SQL type that matches it. If there is none, Arrow's own form is used.
fn rendered(array: &ArrayRef, format: &FormatSettings) -> EncoderColumn {
    let natural = SqlType::of_arrow(array.data_type()).filter(|natural| *natural != SqlType::Text);
    let encoder = natural.and_then(|natural| Some((exact(&natural, array, format)?, natural)));
    let texts: StringArray = match encoder {
        Some((_, natural)) => {
            let encoder = ValueEncoder::of_unpacked(&natural, array, format);
            let mut out = bytes::BytesMut::new();
            let text = |row| {
                (!encoder.is_null(row)).then(|| {
                    out.clear();
                    encoder.text(row, &mut out);
                    String::from_utf8_lossy(&out).into_owned()
                })
            };
            (0..array.len()).map(text).collect()
        }
        None => {
            let text = |row| {
                array.is_valid(row).then(|| arrow::util::display::array_value_to_string(array, row).unwrap_or_default())
            };
            (0..array.len()).map(text).collect()
        }
    };
    EncoderColumn::Text(texts)
}
