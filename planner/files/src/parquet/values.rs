//! Converts a decoded column to a SQL type. Files get more conversions than Arrow clients, who can choose their types.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, IntervalMonthDayNanoArray, StringBuilder};
use arrow::compute::{CastOptions, cast, cast_with_options};
use arrow::datatypes::{
    DataType, Field, FieldRef, IntervalMonthDayNano, TimeUnit, TimestampMicrosecondType, TimestampNanosecondType,
};
use arrow::error::ArrowError;
use arrow::json::writer::{Encoder, EncoderFactory, EncoderOptions, NullableEncoder, make_encoder};
use meridian_pgtypes::Format;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{CHARACTER_NOT_IN_REPERTOIRE, DATATYPE_MISMATCH};

use crate::import::{from_texts, import, to_texts};

/// `own` is the column's type in the file.
pub(super) fn convert(
    name: &str,
    array: &ArrayRef,
    own: &SqlType,
    wanted: &SqlType,
    format: &Format,
) -> Result<ArrayRef, SqlError> {
    use {DataType as Arrow, SqlType as Sql};
    let again = |array: ArrayRef| convert(name, &array, own, wanted, format);
    let is_string = matches!(wanted, Sql::Text | Sql::Varchar(_) | Sql::Char(_));
    let through_text = || from_texts(&to_texts(&convert(name, array, own, own, format)?, own), wanted, format);
    match (array.data_type(), wanted) {
        (Arrow::Dictionary(_, values), _) => again(cast(array, values)?),
        (given, Sql::Json | Sql::Jsonb) if given.is_nested() => again(to_json(array)?),
        (Arrow::FixedSizeList(item, _), _) => again(cast(array, &Arrow::List(Arc::clone(item)))?),
        (Arrow::FixedSizeBinary(_), _) if *own == Sql::Interval => again(intervals(array)),
        (Arrow::FixedSizeBinary(_), _) if *own == Sql::Bytea && *wanted != Sql::Uuid => {
            again(cast(array, &Arrow::Binary)?)
        }
        // Several writers store strings without saying that they are UTF-8.
        (Arrow::Binary | Arrow::LargeBinary | Arrow::BinaryView, _) if *wanted != Sql::Bytea => again(strings(array)?),
        (Arrow::Timestamp(TimeUnit::Nanosecond, zone), _) => {
            let rounded =
                array.as_primitive::<TimestampNanosecondType>().unary::<_, TimestampMicrosecondType>(round_ns);
            again(Arc::new(rounded.with_timezone_opt(zone.clone())))
        }
        (Arrow::Timestamp(_, None), Sql::Timestamptz) if !format.time_zone.rules().is_utc() && own != wanted => {
            through_text()
        }
        (Arrow::Date32 | Arrow::Date64, Sql::Timestamp | Sql::Timestamptz) if *own == Sql::Date => through_text(),
        (given, _) if is_string && !given.is_string() && own != wanted => through_text(),
        _ => import(name, array, wanted, format),
    }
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

fn to_json(array: &ArrayRef) -> Result<ArrayRef, SqlError> {
    let field = Arc::new(Field::new("", array.data_type().clone(), true));
    let options = EncoderOptions::default().with_explicit_nulls(true).with_encoder_factory(Arc::new(JsonFloats));
    let mut encoder = make_encoder(&field, array, &options)
        .map_err(|error| SqlError::new(DATATYPE_MISMATCH, format!("the values have no JSON form: {error}")))?;
    let (mut documents, mut document) = (StringBuilder::new(), Vec::new());
    for row in 0..array.len() {
        if encoder.is_null(row) {
            documents.append_null();
            continue;
        }
        document.clear();
        encoder.encode(row, &mut document);
        documents.append_value(String::from_utf8_lossy(&document));
    }
    Ok(Arc::new(documents.finish()))
}

/// Writes NaN and the infinities as strings, like `to_jsonb`. Arrow would write null.
#[derive(Debug)]
struct JsonFloats;

struct FloatStrings(ArrayRef);

impl EncoderFactory for JsonFloats {
    fn make_default_encoder<'a>(
        &self,
        _: &'a FieldRef,
        array: &'a dyn Array,
        _: &'a EncoderOptions,
    ) -> Result<Option<NullableEncoder<'a>>, ArrowError> {
        let sql_type = match array.data_type() {
            DataType::Float16 | DataType::Float32 => SqlType::Float4,
            DataType::Float64 => SqlType::Float8,
            _ => return Ok(None),
        };
        let strings = to_texts(&cast(array, &sql_type.arrow())?, &sql_type);
        Ok(Some(NullableEncoder::new(Box::new(FloatStrings(strings)), array.nulls().cloned())))
    }
}

impl Encoder for FloatStrings {
    fn encode(&mut self, row: usize, out: &mut Vec<u8>) {
        let value = self.0.as_string::<i32>().value(row).as_bytes();
        let quote = (!value.last().is_some_and(u8::is_ascii_digit)).then_some(&b'"');
        out.extend(quote.into_iter().chain(value).chain(quote));
    }
}
