//! Single values of the common types, outside of any array. Making an array of one value costs three allocations.

use std::sync::Arc;

use arrow::array::{
    Array, ArrayRef, AsArray, BooleanArray, Date32Array, FixedSizeBinaryBuilder, Float32Array, Float64Array,
    Int16Array, Int32Array, Int64Array, StringArray, TimestampMicrosecondArray,
};
use arrow::datatypes::{
    DataType, Date32Type, Float32Type, Float64Type, Int16Type, Int32Type, Int64Type, TimeUnit, TimestampMicrosecondType,
};
use meridian_planner_binder::types::ExprType;
use meridian_planner_catalog::routines::datum::DatumType;
use meridian_proto::SqlType;

/// Longest text that is copied out of its array. A longer one would be copied back for each function that reads it.
const TEXT_BYTES_MAX: usize = 256;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PlainType {
    Bool,
    Int2,
    Int4,
    Int8,
    Float4,
    Float8,
    Text,
    Timestamptz,
    Timestamp,
    Date,
    Uuid,
}

#[derive(Clone, Debug, PartialEq)]
pub enum PlainValue {
    Null,
    Bool(bool),
    /// An integer of any width, a timestamp or a date.
    Integer(i64),
    Float(f64),
    Text(Arc<str>),
    Uuid([u8; 16]),
}

/// A value that is not NULL, of a type whose equal values are the same.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum KeyValue {
    Bool(bool),
    Integer(i64),
    Text(Arc<str>),
    Uuid([u8; 16]),
}

impl PlainType {
    /// `None` also for a domain, and for a string with a length.
    pub(crate) fn of(value_type: &DatumType) -> Option<Self> {
        if value_type.name.is_some() {
            return None;
        }
        Some(match value_type.sql {
            SqlType::Bool => Self::Bool,
            SqlType::Int2 => Self::Int2,
            SqlType::Int4 => Self::Int4,
            SqlType::Int8 => Self::Int8,
            SqlType::Float4 => Self::Float4,
            SqlType::Float8 => Self::Float8,
            SqlType::Text => Self::Text,
            SqlType::Timestamptz => Self::Timestamptz,
            SqlType::Timestamp => Self::Timestamp,
            SqlType::Date => Self::Date,
            SqlType::Uuid => Self::Uuid,
            _ => return None,
        })
    }

    /// The type as which the values of a column are compared.
    pub(crate) fn of_column(sql_type: &SqlType) -> Option<Self> {
        match sql_type {
            SqlType::Varchar(_) => Some(Self::Text),
            other => Self::of(&other.clone().into()),
        }
    }

    /// The type as which an operand is computed.
    pub(crate) fn of_bound(value_type: &ExprType) -> Option<Self> {
        Some(match value_type {
            ExprType::Bool => Self::Bool,
            ExprType::Int2 => Self::Int2,
            ExprType::Int4 => Self::Int4,
            ExprType::Int8 => Self::Int8,
            ExprType::Float4 => Self::Float4,
            ExprType::Float8 => Self::Float8,
            ExprType::Text | ExprType::Varchar => Self::Text,
            ExprType::Timestamptz => Self::Timestamptz,
            ExprType::Timestamp => Self::Timestamp,
            ExprType::Date => Self::Date,
            ExprType::Uuid => Self::Uuid,
            _ => return None,
        })
    }

    pub(crate) fn sql(self) -> SqlType {
        match self {
            Self::Bool => SqlType::Bool,
            Self::Int2 => SqlType::Int2,
            Self::Int4 => SqlType::Int4,
            Self::Int8 => SqlType::Int8,
            Self::Float4 => SqlType::Float4,
            Self::Float8 => SqlType::Float8,
            Self::Text => SqlType::Text,
            Self::Timestamptz => SqlType::Timestamptz,
            Self::Timestamp => SqlType::Timestamp,
            Self::Date => SqlType::Date,
            Self::Uuid => SqlType::Uuid,
        }
    }

    pub(crate) fn is_integer(self) -> bool {
        matches!(self, Self::Int2 | Self::Int4 | Self::Int8)
    }

    pub(crate) fn is_float(self) -> bool {
        matches!(self, Self::Float4 | Self::Float8)
    }

    /// Whether [`PlainValue::cast`] knows the cast. Each such cast is also that of an assignment.
    pub(crate) fn casts_to(self, to: Self) -> bool {
        let is_number = |own: Self| own.is_integer() || own.is_float();
        self == to || (is_number(self) && is_number(to)) || (self.is_integer() && to == Self::Text)
    }

    /// `None` if the number is outside of this integer type's range.
    pub(crate) fn fit_integer(self, number: i64) -> Option<PlainValue> {
        let fits = match self {
            Self::Int2 => i16::try_from(number).is_ok(),
            Self::Int4 => i32::try_from(number).is_ok(),
            _ => true,
        };
        fits.then_some(PlainValue::Integer(number))
    }

    /// The values must be of this type.
    pub(crate) fn make_array<'a>(self, values: impl Iterator<Item = &'a PlainValue>) -> ArrayRef {
        match self {
            Self::Bool => Arc::new(values.map(PlainValue::as_bool).collect::<BooleanArray>()),
            Self::Int2 => Arc::new(values.map(|value| Some(value.as_integer()? as i16)).collect::<Int16Array>()),
            Self::Int4 => Arc::new(values.map(|value| Some(value.as_integer()? as i32)).collect::<Int32Array>()),
            Self::Int8 => Arc::new(values.map(PlainValue::as_integer).collect::<Int64Array>()),
            Self::Float4 => Arc::new(values.map(|value| Some(value.as_float()? as f32)).collect::<Float32Array>()),
            Self::Float8 => Arc::new(values.map(PlainValue::as_float).collect::<Float64Array>()),
            Self::Text => Arc::new(StringArray::from(values.map(PlainValue::as_text).collect::<Vec<_>>())),
            Self::Date => Arc::new(values.map(|value| Some(value.as_integer()? as i32)).collect::<Date32Array>()),
            Self::Timestamptz | Self::Timestamp => {
                let times: TimestampMicrosecondArray = values.map(PlainValue::as_integer).collect();
                Arc::new(times.with_data_type(self.sql().arrow()))
            }
            Self::Uuid => {
                let mut uuids = FixedSizeBinaryBuilder::with_capacity(values.size_hint().0, 16);
                for value in values {
                    match value {
                        PlainValue::Uuid(bytes) => uuids.append_value(bytes).expect("a UUID has 16 bytes"),
                        _ => uuids.append_null(),
                    }
                }
                Arc::new(uuids.finish())
            }
        }
    }
}

impl PlainValue {
    /// A value of an array, by its Arrow type; `None` for another type, and for a long text.
    pub(crate) fn read(values: &dyn Array, row: usize) -> Option<Self> {
        if values.is_null(row) {
            return Some(Self::Null);
        }
        Some(match values.data_type() {
            DataType::Boolean => Self::Bool(values.as_boolean().value(row)),
            DataType::Int16 => Self::Integer(values.as_primitive::<Int16Type>().value(row).into()),
            DataType::Int32 => Self::Integer(values.as_primitive::<Int32Type>().value(row).into()),
            DataType::Int64 => Self::Integer(values.as_primitive::<Int64Type>().value(row)),
            DataType::Float32 => Self::Float(values.as_primitive::<Float32Type>().value(row).into()),
            DataType::Float64 => Self::Float(values.as_primitive::<Float64Type>().value(row)),
            DataType::Date32 => Self::Integer(values.as_primitive::<Date32Type>().value(row).into()),
            DataType::Timestamp(TimeUnit::Microsecond, _) => {
                Self::Integer(values.as_primitive::<TimestampMicrosecondType>().value(row))
            }
            DataType::Utf8 => return Self::short_text(values.as_string::<i32>().value(row)),
            DataType::FixedSizeBinary(16) => Self::Uuid(values.as_fixed_size_binary().value(row).try_into().ok()?),
            _ => return None,
        })
    }

    pub(crate) fn short_text(text: &str) -> Option<Self> {
        if text.len() <= TEXT_BYTES_MAX { Some(Self::Text(text.into())) } else { None }
    }

    /// `None` if the cast fails, or meets a value that is not finite. [`PlainType::casts_to`] must hold.
    pub(crate) fn cast(self, from: PlainType, to: PlainType) -> Option<Self> {
        if from == to {
            return Some(self);
        }
        match (self, to) {
            (Self::Null, _) => Some(Self::Null),
            (Self::Integer(number), PlainType::Text) => Some(Self::Text(number.to_string().into())),
            (Self::Integer(number), PlainType::Float4) => Some(Self::Float((number as f32).into())),
            (Self::Integer(number), PlainType::Float8) => Some(Self::Float(number as f64)),
            (Self::Integer(number), _) => to.fit_integer(number),
            (Self::Float(number), PlainType::Float8) => Some(Self::Float(number)),
            (Self::Float(number), PlainType::Float4) => {
                let narrow = number as f32;
                (narrow.is_normal() || number == 0.0).then_some(Self::Float(narrow.into()))
            }
            // Any number below this limit converts without saturation.
            (Self::Float(number), _) if number.abs() < 9e18 => to.fit_integer(number.round_ties_even() as i64),
            _ => None,
        }
    }

    pub(crate) fn as_bool(&self) -> Option<bool> {
        if let Self::Bool(flag) = self { Some(*flag) } else { None }
    }

    pub(crate) fn as_integer(&self) -> Option<i64> {
        if let Self::Integer(number) = self { Some(*number) } else { None }
    }

    pub(crate) fn as_float(&self) -> Option<f64> {
        if let Self::Float(number) = self { Some(*number) } else { None }
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        if let Self::Text(text) = self { Some(text) } else { None }
    }

    /// `None` for NULL and for floats.
    pub(crate) fn into_key(self) -> Option<KeyValue> {
        match self {
            Self::Bool(flag) => Some(KeyValue::Bool(flag)),
            Self::Integer(number) => Some(KeyValue::Integer(number)),
            Self::Text(text) => Some(KeyValue::Text(text)),
            Self::Uuid(bytes) => Some(KeyValue::Uuid(bytes)),
            Self::Null | Self::Float(_) => None,
        }
    }
}
