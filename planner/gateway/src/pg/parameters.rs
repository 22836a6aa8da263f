//! Converts the parameters of a Bind to values.
//!
//! Clients may declare types that only PostgreSQL's catalogs have. Such a value is read as the type with the same
//! representation.

use arrow::datatypes::DataType;
use bytes::Bytes;
use datafusion::common::ScalarValue;
use meridian_pgtypes::{FormatSettings, from_binary, from_text};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::typed_values::{needs_type, with_type};
use meridian_planner_logical::functions::convert::cast_value;
use meridian_proto::SqlType;
use meridian_proto::packed::PackedType;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, INTERNAL_ERROR};
use meridian_proto::time::POSTGRES_EPOCH_US;

/// Some 2,000 years from 2000, within which every binary timestamp is valid.
const PLAIN_US_MAX: u64 = 1 << 56;

/// OID of `oid[]`.
const OID_ARRAY: u32 = 1028;

/// The type for an OID that a client declared. `None` if the client declared none, or an unknown one.
pub fn declared_type(oid: u32) -> Option<SqlType> {
    Some(match oid {
        16 => SqlType::Bool,
        17 => SqlType::Bytea,
        20 => SqlType::Int8,
        21 => SqlType::Int2,
        23 => SqlType::Int4,
        // "char", name, text, xml, cstring, bpchar
        18 | 19 | 25 | 142 | 2275 | 1042 => SqlType::Text,
        _ if is_oid(oid) => SqlType::Int8,
        700 => SqlType::Float4,
        701 => SqlType::Float8,
        1043 => SqlType::Varchar(None),
        1082 => SqlType::Date,
        1083 => SqlType::Time,
        1114 => SqlType::Timestamp,
        1184 => SqlType::Timestamptz,
        1186 => SqlType::Interval,
        1700 => SqlType::Numeric(None),
        2950 => SqlType::Uuid,
        114 => SqlType::Json,
        3802 => SqlType::Jsonb,
        _ if let Some(packed) = PackedType::all().find(|packed| packed.oid() == oid) => SqlType::Packed(packed),
        _ => SqlType::Array(Box::new(array_element(oid)?)),
    })
}

/// oid and its aliases: regproc, xid, cid, regclass, regtype, regnamespace, regrole.
fn is_oid(oid: u32) -> bool {
    matches!(oid, 24 | 26 | 28 | 29 | 2205 | 2206 | 4089 | 4096)
}

fn array_element(oid: u32) -> Option<SqlType> {
    Some(match oid {
        1000 => SqlType::Bool,
        1001 => SqlType::Bytea,
        1016 | OID_ARRAY => SqlType::Int8,
        1005 => SqlType::Int2,
        1007 => SqlType::Int4,
        // name[], text[], bpchar[]
        1003 | 1009 | 1014 => SqlType::Text,
        1015 => SqlType::Varchar(None),
        1021 => SqlType::Float4,
        1022 => SqlType::Float8,
        1182 => SqlType::Date,
        1183 => SqlType::Time,
        1115 => SqlType::Timestamp,
        1185 => SqlType::Timestamptz,
        1187 => SqlType::Interval,
        1231 => SqlType::Numeric(None),
        2951 => SqlType::Uuid,
        3807 => SqlType::Jsonb,
        199 => SqlType::Json,
        _ => SqlType::Packed(PackedType::all().find(|packed| packed.array_oid() == oid)?),
    })
}

/// Reads a parameter as a value of the type `wanted`. `declared` is the OID that the client declared, or 0. The bytes
/// are in the format of the declared type.
pub fn read_parameter(
    wanted: &SqlType,
    declared: u32,
    is_binary: bool,
    bytes: Option<&Bytes>,
    format: &FormatSettings,
) -> Result<ScalarValue, SqlError> {
    let Some(bytes) = bytes else {
        return ScalarValue::try_from(&wanted.arrow())
            .and_then(|null| with_type(null, wanted))
            .map_err(|error| internal(&error));
    };
    let sent = declared_type(declared).unwrap_or_else(|| wanted.clone());
    if let Some(value) = plain_value(&sent, is_binary, bytes).filter(|_| sent == *wanted) {
        return Ok(value);
    }
    let array = match (is_binary, <[u8; 4]>::try_from(&bytes[..])) {
        (true, Ok(oid)) if is_oid(declared) => from_text(&sent, u32::from_be_bytes(oid).to_string().as_bytes(), format),
        (true, _) if declared == OID_ARRAY => {
            from_binary(&SqlType::Array(Box::new(SqlType::Int4)), &as_integers(bytes))
        }
        (true, _) => from_binary(&sent, bytes),
        _ => from_text(&sent, bytes, format),
    };
    let value = ScalarValue::try_from_array(&array?, 0)
        .and_then(|value| with_type(value, &sent))
        .map_err(|error| internal(&error))?;
    if sent == *wanted || (value.data_type() == wanted.arrow() && !needs_type(wanted)) {
        return Ok(value);
    }
    let message = || format!("parameter of type {sent} cannot be taken as {wanted}");
    cast_value(&value, wanted, format)
        .and_then(|value| with_type(value, wanted))
        .map_err(|_| SqlError::new(DATATYPE_MISMATCH, message()))
}

/// Reads the most common parameters without building an array for each.
fn plain_value(sql_type: &SqlType, is_binary: bool, bytes: &[u8]) -> Option<ScalarValue> {
    Some(match (sql_type, is_binary) {
        (SqlType::Text | SqlType::Varchar(None), _) if !bytes.contains(&0) => str::from_utf8(bytes).ok()?.into(),
        (SqlType::Int2, true) => i16::from_be_bytes(bytes.try_into().ok()?).into(),
        (SqlType::Int4, true) => i32::from_be_bytes(bytes.try_into().ok()?).into(),
        (SqlType::Int8, true) => i64::from_be_bytes(bytes.try_into().ok()?).into(),
        (SqlType::Float8, true) => {
            Some(f64::from_be_bytes(bytes.try_into().ok()?)).filter(|value| !value.is_nan())?.into()
        }
        (SqlType::Timestamptz | SqlType::Timestamp, true) => {
            // The general way checks the times at the ends of the range, and the infinite ones.
            let us = Some(i64::from_be_bytes(bytes.try_into().ok()?)).filter(|us| us.unsigned_abs() < PLAIN_US_MAX)?;
            let DataType::Timestamp(_, zone) = sql_type.arrow() else { return None };
            ScalarValue::TimestampMicrosecond(Some(us + POSTGRES_EPOCH_US), zone)
        }
        (SqlType::Int2, false) => str::from_utf8(bytes).ok()?.parse::<i16>().ok()?.into(),
        (SqlType::Int4, false) => str::from_utf8(bytes).ok()?.parse::<i32>().ok()?.into(),
        (SqlType::Int8, false) => str::from_utf8(bytes).ok()?.parse::<i64>().ok()?.into(),
        (SqlType::Float8, false) => {
            str::from_utf8(bytes).ok()?.parse::<f64>().ok().filter(|value| value.is_normal())?.into()
        }
        _ => return None,
    })
}

/// Marks a binary array of OIDs as an array of integers, which have the same size.
fn as_integers(array: &[u8]) -> Vec<u8> {
    let mut array = array.to_vec();
    if let Some(element_type) = array.get_mut(8..12)
        && *element_type == CatalogType::Oid.oid().to_be_bytes()
    {
        element_type.copy_from_slice(&SqlType::Int4.oid().to_be_bytes());
    }
    array
}

fn internal(error: &datafusion::error::DataFusionError) -> SqlError {
    SqlError::new(INTERNAL_ERROR, format!("internal error: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The binary form of `{16,1184}::oid[]`.
    const TWO_OIDS: &[u8] =
        b"\0\0\0\x01\0\0\0\0\0\0\0\x1a\0\0\0\x02\0\0\0\x01\0\0\0\x04\0\0\0\x10\0\0\0\x04\0\0\x04\xa0";

    fn read(wanted: &SqlType, declared: u32, is_binary: bool, bytes: &'static [u8]) -> Result<ScalarValue, String> {
        let bytes = Bytes::from_static(bytes);
        read_parameter(wanted, declared, is_binary, Some(&bytes), &FormatSettings::default())
            .map_err(|error| error.sqlstate)
    }

    #[test]
    fn our_own_types_are_known_by_their_oids() {
        let scalars = [
            SqlType::Bool,
            SqlType::Int2,
            SqlType::Int4,
            SqlType::Int8,
            SqlType::Float4,
            SqlType::Float8,
            SqlType::Numeric(None),
            SqlType::Text,
            SqlType::Varchar(None),
            SqlType::Timestamptz,
            SqlType::Timestamp,
            SqlType::Date,
            SqlType::Time,
            SqlType::Interval,
            SqlType::Uuid,
            SqlType::Bytea,
            SqlType::Jsonb,
            SqlType::Json,
            SqlType::Packed(PackedType::Inet),
            SqlType::Packed(PackedType::TstzRange),
        ];
        for scalar in scalars {
            assert_eq!(declared_type(scalar.oid()), Some(scalar.clone()));
            let array = SqlType::Array(Box::new(scalar));
            assert_eq!(declared_type(array.oid()), Some(array));
        }
        assert_eq!([0, 705, 600].map(declared_type), [None, None, None]);
    }

    #[test]
    fn declared_types_are_converted_to_expected_ones() {
        assert_eq!(read(&SqlType::Int4, 0, false, b"7"), Ok(ScalarValue::Int32(Some(7))));
        assert_eq!(read(&SqlType::Int4, 23, true, b"\0\0\0\x07"), Ok(ScalarValue::Int32(Some(7))));
        assert_eq!(read(&SqlType::Int8, 23, true, b"\0\0\0\x07"), Ok(ScalarValue::Int64(Some(7))));
        assert_eq!(read(&SqlType::Int8, 26, true, b"\xff\0\0\0"), Ok(ScalarValue::Int64(Some(0xff00_0000))));
        let oids = read(&SqlType::Array(Box::new(SqlType::Int8)), OID_ARRAY, true, TWO_OIDS).unwrap();
        assert_eq!(oids.to_string(), "[16, 1184]");
        let bpchars = b"\0\0\0\x01\0\0\0\0\0\0\x04\x12\0\0\0\x01\0\0\0\x01\0\0\0\x01a";
        assert_eq!(read(&SqlType::Array(Box::new(SqlType::Text)), 1014, true, bpchars).unwrap().to_string(), "[a]");
        assert_eq!(read(&SqlType::Int4, 0, true, b"\0\x07"), Err("08P01".to_owned()));
        assert_eq!(read(&SqlType::Int4, 0, true, b"\0\0\0\x07\0"), Err("22P03".to_owned()));
        assert_eq!(read(&SqlType::Int4, 0, false, b"x"), Err("22P02".to_owned()));
    }

    #[test]
    fn null_has_the_wanted_type() {
        let null = read_parameter(&SqlType::Float8, 0, true, None, &FormatSettings::default());
        assert_eq!(null, Ok(ScalarValue::Float64(None)));
    }
}
