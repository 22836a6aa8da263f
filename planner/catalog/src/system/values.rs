//! Builds rows of the catalogs. A row names only some of its columns. The others are NULL, or an empty value if the
//! column is NOT NULL.

use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, RecordBatch, StringArray, new_null_array};
use arrow::compute::{CastOptions, cast_with_options};
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};

use super::definitions::{ColumnDefinition, SystemRelation};

#[derive(Clone, Debug, PartialEq)]
pub(super) enum CatalogValue {
    Null,
    Flag(bool),
    Number(i64),
    Real(f64),
    Text(String),
    Bytes(Vec<u8>),
    TextArray(Vec<String>),
    Numbers(Vec<i64>),
    /// Microseconds since 1970.
    Time(i64),
    /// An interval.
    Seconds(i32),
}

/// The values of a row, with the names of their columns.
pub(super) type NamedRow = Vec<(&'static str, CatalogValue)>;

impl From<bool> for CatalogValue {
    fn from(flag: bool) -> Self {
        Self::Flag(flag)
    }
}

macro_rules! numbers {
    ($($number:ty),*) => {
        $(impl From<$number> for CatalogValue {
            fn from(number: $number) -> Self {
                Self::Number(number.into())
            }
        })*
    };
}
numbers!(i16, i32, i64, u32);

impl From<&str> for CatalogValue {
    fn from(text: &str) -> Self {
        Self::Text(text.to_owned())
    }
}

impl From<String> for CatalogValue {
    fn from(text: String) -> Self {
        Self::Text(text)
    }
}

impl From<Vec<String>> for CatalogValue {
    fn from(texts: Vec<String>) -> Self {
        Self::TextArray(texts)
    }
}

impl<T: Into<Self>> From<Option<T>> for CatalogValue {
    fn from(value: Option<T>) -> Self {
        value.map_or(Self::Null, Into::into)
    }
}

impl CatalogValue {
    /// The value as an element of an array of `data_type`.
    pub(super) fn scalar(&self, data_type: &DataType) -> Result<ScalarValue> {
        match (self, data_type) {
            (Self::Null, _) => ScalarValue::try_from(data_type),
            (Self::Flag(flag), _) => Ok(ScalarValue::Boolean(Some(*flag))),
            (Self::Number(number), _) => ScalarValue::Int64(Some(*number)).cast_to(data_type),
            (Self::Real(number), _) => ScalarValue::Float64(Some(*number)).cast_to(data_type),
            (Self::Text(text), _) => Ok(ScalarValue::Utf8(Some(text.clone()))),
            (Self::Bytes(bytes), _) => ScalarValue::Binary(Some(bytes.clone())).cast_to(data_type),
            (Self::TextArray(texts), _) => {
                Ok(list(texts.iter().map(|text| ScalarValue::Utf8(Some(text.clone()))), &DataType::Utf8))
            }
            (Self::Numbers(numbers), DataType::List(item)) => {
                let numbers = numbers.iter().map(|number| ScalarValue::Int64(Some(*number)).cast_to(item.data_type()));
                Ok(list(numbers.collect::<Result<Vec<_>>>()?.into_iter(), item.data_type()))
            }
            (Self::Numbers(_), _) => ScalarValue::try_from(data_type),
            (Self::Seconds(seconds), _) => Ok(ScalarValue::new_interval_mdn(0, 0, i64::from(*seconds) * 1_000_000_000)),
            (Self::Time(us), _) => ScalarValue::TimestampMicrosecond(Some(*us), None).cast_to(data_type),
        }
    }
}

fn list(values: impl Iterator<Item = ScalarValue>, element: &DataType) -> ScalarValue {
    ScalarValue::List(ScalarValue::new_list_nullable(&values.collect::<Vec<_>>(), element))
}

/// The value of a column that a row does not name: NULL, or an empty value if the column is NOT NULL.
fn nothing(column: &ColumnDefinition) -> CatalogValue {
    if !column.not_null {
        return CatalogValue::Null;
    }
    match column.column_type.arrow() {
        DataType::Boolean => CatalogValue::Flag(false),
        DataType::Utf8 => CatalogValue::Text(String::new()),
        DataType::List(_) => CatalogValue::Numbers(Vec::new()),
        _ => CatalogValue::Number(0),
    }
}

/// Converts rows to a batch with all columns of the relation.
pub(super) fn batch(definition: &SystemRelation, rows: &[NamedRow]) -> Result<RecordBatch> {
    debug_assert!(rows.iter().flatten().all(|(name, _)| definition.columns.iter().any(|column| column.name == *name)));
    let column = |column: &ColumnDefinition| array(column, rows);
    let columns = definition.columns.iter().map(column).collect::<Result<_>>()?;
    Ok(RecordBatch::try_new(Arc::clone(&definition.arrow), columns)?)
}

/// One column of the rows. Most are all numbers or all strings, and need no `ScalarValue` for each row.
fn array(column: &ColumnDefinition, rows: &[NamedRow]) -> Result<ArrayRef> {
    let (data_type, otherwise) = (column.column_type.arrow(), nothing(column));
    let named = rows.iter().map(|row| row.iter().find(|(name, _)| *name == column.name));
    let values: Vec<_> = named.map(|named| named.map_or(&otherwise, |(_, value)| value)).collect();
    let all = |is_of_kind: fn(&CatalogValue) -> bool| {
        values.iter().all(|value| **value == CatalogValue::Null || is_of_kind(value))
    };
    if all(|_| false) {
        return Ok(new_null_array(&data_type, rows.len()));
    }
    if all(|value| matches!(value, CatalogValue::Number(_))) {
        let numbers =
            values.iter().map(|value| if let CatalogValue::Number(number) = value { Some(*number) } else { None });
        let strict = CastOptions { safe: false, ..CastOptions::default() };
        return Ok(cast_with_options(&numbers.collect::<Int64Array>(), &data_type, &strict)?);
    }
    if all(|value| matches!(value, CatalogValue::Text(_))) {
        let texts = values.iter().map(|value| if let CatalogValue::Text(text) = value { Some(text) } else { None });
        return Ok(Arc::new(texts.collect::<StringArray>()));
    }
    ScalarValue::iter_to_array(values.iter().map(|value| value.scalar(&data_type)).collect::<Result<Vec<_>>>()?)
}

pub(super) fn yes_or_no(is: bool) -> &'static str {
    if is { "YES" } else { "NO" }
}
