//! Converts between a plan's values and those of the engine's zone maps.

use arrow::datatypes::DataType;
use datafusion::error::{DataFusionError, Result as DataFusionResult};
use datafusion::scalar::ScalarValue;
use meridian_engine::ZoneValue;
use meridian_fragment::ScanBound;
use meridian_proto::numeric;

/// The reverse of [`engine_value`].
pub(super) fn plan_value(value: Option<&ZoneValue>, data_type: &DataType) -> DataFusionResult<ScalarValue> {
    let Some(value) = value else { return ScalarValue::try_from(data_type) };
    let other = || DataFusionError::Internal(format!("a segment's summary has {value:?} for a column of {data_type}"));
    Ok(match (value, data_type) {
        (ZoneValue::Int(value), DataType::Int16) => {
            ScalarValue::Int16(Some(i16::try_from(*value).map_err(|_| other())?))
        }
        (ZoneValue::Int(value), DataType::Int32) => {
            ScalarValue::Int32(Some(i32::try_from(*value).map_err(|_| other())?))
        }
        (ZoneValue::Int(value), DataType::Date32) => {
            ScalarValue::Date32(Some(i32::try_from(*value).map_err(|_| other())?))
        }
        (ZoneValue::Int(value), DataType::Int64) => ScalarValue::Int64(Some(*value)),
        (ZoneValue::Int(value), DataType::Time64(_)) => ScalarValue::Time64Microsecond(Some(*value)),
        (ZoneValue::Int(value), DataType::Timestamp(_, zone)) => {
            ScalarValue::TimestampMicrosecond(Some(*value), zone.clone())
        }
        (ZoneValue::Float(value), DataType::Float32) => ScalarValue::Float32(Some(*value as f32)),
        (ZoneValue::Float(value), DataType::Float64) => ScalarValue::Float64(Some(*value)),
        (ZoneValue::Decimal(value), DataType::Decimal128(precision, scale)) => {
            ScalarValue::Decimal128(Some(*value), *precision, *scale)
        }
        (ZoneValue::Bytes(value), DataType::Utf8) => {
            ScalarValue::Utf8(Some(String::from_utf8(value.clone()).map_err(|_| other())?))
        }
        (ZoneValue::Bytes(value), DataType::LargeBinary) => ScalarValue::LargeBinary(Some(value.clone())),
        _ => return Err(other()),
    })
}

/// A bound in the form of zone maps. `None` for types without zone maps, which exclude nothing.
pub(super) fn engine_bound(bound: &ScanBound) -> Option<meridian_engine::ValueBound> {
    // If one end cannot be expressed, the other still counts.
    let min = bound.min.as_ref().and_then(engine_value);
    let max = bound.max.as_ref().and_then(engine_max);
    if min.is_none() && max.is_none() {
        return None;
    }
    Some(meridian_engine::ValueBound { column: bound.column, min, max })
}

/// All bounds in the form of zone maps; `None` if any of them has no such form.
pub(super) fn engine_bounds(bounds: &[ScanBound]) -> Option<Vec<meridian_engine::ValueBound>> {
    bounds.iter().map(engine_bound).collect()
}

/// The upper end of a bound. That of a numeric includes its spellings with more zeros, which follow its key.
fn engine_max(value: &ScalarValue) -> Option<ZoneValue> {
    match value {
        ScalarValue::LargeBinary(Some(value)) => Some(ZoneValue::Bytes([numeric::key(value), &[u8::MAX; 3]].concat())),
        other => engine_value(other),
    }
}

fn engine_value(value: &ScalarValue) -> Option<ZoneValue> {
    Some(match value {
        ScalarValue::Boolean(Some(value)) => ZoneValue::Int(i64::from(*value)),
        ScalarValue::Int16(Some(value)) => ZoneValue::Int(i64::from(*value)),
        ScalarValue::Int32(Some(value)) | ScalarValue::Date32(Some(value)) => ZoneValue::Int(i64::from(*value)),
        ScalarValue::Int64(Some(value))
        | ScalarValue::Time64Microsecond(Some(value))
        | ScalarValue::TimestampMicrosecond(Some(value), _) => ZoneValue::Int(*value),
        ScalarValue::Float32(Some(value)) => ZoneValue::Float(f64::from(*value)),
        ScalarValue::Float64(Some(value)) => ZoneValue::Float(*value),
        ScalarValue::Utf8(Some(value)) => ZoneValue::Bytes(value.clone().into_bytes()),
        ScalarValue::Binary(Some(value)) | ScalarValue::FixedSizeBinary(_, Some(value)) => {
            ZoneValue::Bytes(value.clone())
        }
        ScalarValue::LargeBinary(Some(value)) => ZoneValue::Bytes(numeric::key(value).to_vec()),
        ScalarValue::Decimal128(Some(value), _, _) => ZoneValue::Decimal(*value),
        _ => return None,
    })
}
