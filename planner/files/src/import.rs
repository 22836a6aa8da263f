//! Converts a client's Arrow arrays to SQL types. Every value is checked as COPY checks it, since stored values are
//! trusted later. A wrong value fails with an SQLSTATE of class 22, a wrong type with 42804.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, RecordBatch, StringBuilder, new_null_array};
use arrow::compute::{CastOptions, cast, cast_with_options, max, min};
use arrow::datatypes::{
    ArrowNativeType, DataType, Field, Float64Type, Int64Type, IntervalMonthDayNano, IntervalMonthDayNanoType, TimeUnit,
};
use bytes::BytesMut;
use meridian_pgtypes::calendar::{DATE_DAYS_MAX, DATE_INFINITY, DATE_NEG_INFINITY, DAYS_MIN, TIMESTAMP_MIN_US};
use meridian_pgtypes::{ColumnBuilder, FormatSettings, ValueEncoder};
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::arrays::{StackingRules, escape, map_elements, stack};
use meridian_proto::nan::CanonicalNan;
use meridian_proto::sqlstate::{
    DATATYPE_MISMATCH, DATETIME_FIELD_OVERFLOW, NUMERIC_VALUE_OUT_OF_RANGE, PROGRAM_LIMIT_EXCEEDED,
};
use meridian_proto::time::US_PER_DAY;
use meridian_proto::types::SQL_TYPE_KEY;

/// Most arrays of several dimensions in one column of a batch. A few bytes of a client make a trailer for each:
/// 131,072 x 85 slots x 24 bytes = 255 MiB while they are built.
const NESTED_LISTS_MAX: usize = 1 << 17;

/// The SQL type for a field where no table prescribes one.
pub fn natural_type(field: &Field) -> Result<SqlType, SqlError> {
    fn to_sql_type(data_type: &DataType) -> Option<SqlType> {
        match data_type {
            // Only inside the server does this type hold numerics.
            DataType::LargeBinary => Some(SqlType::Bytea),
            DataType::Decimal128(precision @ 1..=38, scale @ 0..=38) => {
                Some(SqlType::Numeric(Some((*precision, *scale))))
            }
            decimal if decimal.is_decimal() => Some(SqlType::Numeric(None)),
            DataType::List(item) | DataType::LargeList(item) if !item.data_type().is_nested() => {
                Some(SqlType::Array(Box::new(to_sql_type(item.data_type())?)))
            }
            DataType::List(item) | DataType::LargeList(item) if is_list(item.data_type()) => {
                to_sql_type(item.data_type())
            }
            nested if nested.is_nested() => None,
            DataType::Dictionary(_, values) => to_sql_type(values),
            other => SqlType::of_arrow(other),
        }
    }
    let (name, data_type) = (field.name(), field.data_type());
    to_sql_type(data_type).ok_or_else(|| {
        SqlError::new(DATATYPE_MISMATCH, format!("Arrow type {data_type} of \"{name}\" has no SQL type"))
    })
}

/// The type of a new column. A result that is written back keeps its SQL types.
pub fn column_type(field: &Field) -> Result<SqlType, SqlError> {
    field.metadata().get(SQL_TYPE_KEY).and_then(|name| SqlType::parse(name)).map_or_else(|| natural_type(field), Ok)
}

/// Converts the values of the column or parameter `name`.
pub fn import(name: &str, array: &ArrayRef, wanted: &SqlType, format: &FormatSettings) -> Result<ArrayRef, SqlError> {
    use {DataType as Arrow, SqlType as Sql};
    let is_whole = matches!(wanted, Sql::Int2 | Sql::Int4 | Sql::Int8);
    let is_number = is_whole || matches!(wanted, Sql::Float4 | Sql::Float8 | Sql::Numeric(_));
    match (array.data_type(), wanted) {
        (Arrow::Null, _) => Ok(new_null_array(&wanted.arrow(), array.len())),
        (Arrow::Dictionary(_, values), _) => import(name, &cast(array, values)?, wanted, format),
        (Arrow::Utf8 | Arrow::LargeUtf8 | Arrow::Utf8View, _) => from_strings(array, wanted, format),
        (Arrow::Boolean, Sql::Bool)
        | (Arrow::FixedSizeBinary(16), Sql::Uuid | Sql::Bytea)
        | (Arrow::Binary | Arrow::LargeBinary | Arrow::BinaryView, Sql::Bytea) => Ok(cast(array, &wanted.arrow())?),
        (Arrow::Float16 | Arrow::Float32, Sql::Float4 | Sql::Float8) | (Arrow::Float64, Sql::Float8) => {
            Ok(cast(array, &wanted.arrow())?.with_one_nan())
        }
        (given, _) if given.is_integer() && is_number && !matches!(wanted, Sql::Numeric(_)) => exactly(array, wanted),
        (given, _) if given.is_floating() && is_whole => whole_numbers(array, wanted),
        // Through their digits, numbers get PostgreSQL's rounding and range checks.
        (Arrow::Float32, _) if is_number => from_strings(&to_strings(array, &Sql::Float4), wanted, format),
        (Arrow::Float64, _) if is_number => from_strings(&to_strings(array, &Sql::Float8), wanted, format),
        (given, _) if given.is_numeric() && is_number => from_strings(array, wanted, format),
        (Arrow::Timestamp(unit, _), Sql::Timestamptz | Sql::Timestamp) => {
            within(microseconds(array, *unit, wanted)?, (TIMESTAMP_MIN_US, i64::MAX), &[i64::MIN], wanted)
        }
        (Arrow::Time32(unit) | Arrow::Time64(unit), Sql::Time) => {
            within(microseconds(array, *unit, wanted)?, (0, US_PER_DAY), &[], wanted)
        }
        (Arrow::Date32 | Arrow::Date64, Sql::Date) => dates(array),
        (Arrow::Duration(_) | Arrow::Interval(_), Sql::Interval) => intervals(array),
        (Arrow::List(_) | Arrow::LargeList(_), Sql::Array(element)) => {
            lists(array, &|values| import(name, values, element, format))
        }
        (given, _) => Err(SqlError::new(
            DATATYPE_MISMATCH,
            format!("column \"{name}\" is of type {wanted} but its values are {given}"),
        )),
    }
}

/// Converts rows to the types of these columns. Their jsonb has its normal form already, and is not parsed.
pub fn import_points(
    columns: &[(String, SqlType)],
    rows: &RecordBatch,
    format: &FormatSettings,
) -> Result<Vec<ArrayRef>, SqlError> {
    let columns = columns.iter().zip(rows.schema_ref().fields()).zip(rows.columns());
    let imported = columns.map(|(((name, wanted), field), array)| {
        let is_normal = *wanted == SqlType::Jsonb && SqlType::of_field(field) == Some(SqlType::Jsonb);
        if is_normal && !may_have_zero(array) { Ok(array.clone()) } else { import(name, array, wanted, format) }
    });
    imported.collect()
}

/// Whether JSON values may have an escaped zero byte, which jsonb rejects.
fn may_have_zero(array: &ArrayRef) -> bool {
    let json = array.as_string::<i32>();
    let bytes = &json.values()[json.offsets()[0].as_usize()..json.offsets()[array.len()].as_usize()];
    memchr::memmem::find(bytes, br"\u0000").is_some()
}

/// Reads each value's text as a value of `wanted`.
pub fn from_strings(array: &ArrayRef, wanted: &SqlType, format: &FormatSettings) -> Result<ArrayRef, SqlError> {
    let array = cast(array, &DataType::Utf8)?;
    let texts = array.as_string::<i32>();
    let bytes = &texts.values()[texts.offsets()[0].as_usize()..texts.offsets()[texts.len()].as_usize()];
    if matches!(wanted, SqlType::Text | SqlType::Varchar(None)) && memchr::memchr(0, bytes).is_none() {
        return Ok(array);
    }
    let mut builder = ColumnBuilder::new(wanted, texts.len());
    for text in texts {
        match text {
            Some(text) => builder.push_text(text.as_bytes(), format)?,
            None => builder.push_null(),
        }
    }
    Ok(builder.finish())
}

/// Each value's text in the default format.
pub fn to_strings(array: &ArrayRef, sql_type: &SqlType) -> ArrayRef {
    let encoder = ValueEncoder::new(sql_type, array, &FormatSettings::default());
    let (mut texts, mut text) = (StringBuilder::new(), BytesMut::new());
    for row in 0..array.len() {
        if encoder.is_null(row) {
            texts.append_null();
            continue;
        }
        text.clear();
        encoder.text(row, &mut text);
        texts.append_value(String::from_utf8_lossy(&text));
    }
    Arc::new(texts.finish())
}

/// A cast that fails where Arrow's default would give NULL.
pub fn exactly(array: &ArrayRef, wanted: &SqlType) -> Result<ArrayRef, SqlError> {
    let options = CastOptions { safe: false, ..CastOptions::default() };
    cast_with_options(array, &wanted.arrow(), &options).map_err(|_| out_of_range(wanted))
}

/// pandas holds integers with gaps as floats. A fraction is rejected, where Arrow would truncate it.
fn whole_numbers(array: &ArrayRef, wanted: &SqlType) -> Result<ArrayRef, SqlError> {
    let floats = cast(array, &DataType::Float64)?;
    match floats.as_primitive::<Float64Type>().iter().flatten().find(|value| value.fract() != 0.0) {
        Some(value) => Err(SqlError::new(NUMERIC_VALUE_OUT_OF_RANGE, format!("{value} is no value of type {wanted}"))),
        None => exactly(&floats, wanted),
    }
}

fn microseconds(array: &ArrayRef, unit: TimeUnit, wanted: &SqlType) -> Result<Int64Array, SqlError> {
    let counts = cast(array, &DataType::Int64)?;
    let counts = counts.as_primitive::<Int64Type>();
    let times = |factor: i64| counts.try_unary(|count| count.checked_mul(factor).ok_or_else(|| out_of_range(wanted)));
    match unit {
        TimeUnit::Second => times(1_000_000),
        TimeUnit::Millisecond => times(1000),
        TimeUnit::Microsecond => Ok(counts.clone()),
        TimeUnit::Nanosecond => Ok(counts.unary(|count| count.div_euclid(1000))),
    }
}

/// Gives counts the type `wanted`, if each lies within the bounds or stands for an infinity.
fn within(counts: Int64Array, bounds: (i64, i64), infinities: &[i64], wanted: &SqlType) -> Result<ArrayRef, SqlError> {
    let is_finite = |count: i64| (bounds.0..=bounds.1).contains(&count);
    let are_finite = min(&counts).is_none_or(is_finite) && max(&counts).is_none_or(is_finite);
    if !are_finite && !counts.iter().flatten().all(|count| is_finite(count) || infinities.contains(&count)) {
        return Err(out_of_range(wanted));
    }
    Ok(cast(&counts, &wanted.arrow())?)
}

fn dates(array: &ArrayRef) -> Result<ArrayRef, SqlError> {
    let per_day = if *array.data_type() == DataType::Date64 { US_PER_DAY / 1000 } else { 1 };
    let days = cast(array, &DataType::Int64)?.as_primitive::<Int64Type>().unary(|count| count.div_euclid(per_day));
    within(days, (DAYS_MIN, DATE_DAYS_MAX), &[DATE_NEG_INFINITY.into(), DATE_INFINITY.into()], &SqlType::Date)
}

fn intervals(array: &ArrayRef) -> Result<ArrayRef, SqlError> {
    let whole_us =
        |value: IntervalMonthDayNano| IntervalMonthDayNano { nanoseconds: value.nanoseconds / 1000 * 1000, ..value };
    let intervals = exactly(array, &SqlType::Interval)?;
    Ok(Arc::new(intervals.as_primitive::<IntervalMonthDayNanoType>().unary::<_, IntervalMonthDayNanoType>(whole_us)))
}

/// `convert` gives the elements their type. Lists within lists become further dimensions.
pub(crate) fn lists(
    array: &ArrayRef,
    convert: &dyn Fn(&ArrayRef) -> Result<ArrayRef, SqlError>,
) -> Result<ArrayRef, SqlError> {
    let array = match array.data_type() {
        DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            &cast(array, &DataType::List(Arc::clone(item)))?
        }
        _ => array,
    };
    let outer = &escape(array.as_list::<i32>().clone())?;
    if !is_list(&outer.value_type()) {
        return Ok(Arc::new(map_elements(outer, convert)?));
    }

    if outer.len() > NESTED_LISTS_MAX {
        let message = format!("a batch may have at most {NESTED_LISTS_MAX} lists of lists in a column");
        return Err(SqlError::new(PROGRAM_LIMIT_EXCEEDED, message));
    }
    let members = map_elements(outer, |inner| lists(inner, convert))?;
    Ok(Arc::new(stack(&members, StackingRules::Constructor)?))
}

fn is_list(data_type: &DataType) -> bool {
    matches!(data_type, DataType::List(_) | DataType::LargeList(_) | DataType::FixedSizeList(..))
}

fn out_of_range(wanted: &SqlType) -> SqlError {
    SqlError::new(
        if wanted.arrow().is_temporal() { DATETIME_FIELD_OVERFLOW } else { NUMERIC_VALUE_OUT_OF_RANGE },
        format!("{wanted} out of range"),
    )
}
