//! Results for Arrow clients. Each SQL type has one Arrow type, whatever the plan computed it as.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, RecordBatchOptions};
use arrow::datatypes::{Field, Schema, SchemaRef};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_proto::SqlType;
use meridian_proto::arrays::{flat, has_several_dimensions, has_shapes};

use crate::import::{exactly, from_strings, to_strings};

/// A field with the SQL type in its metadata.
pub fn field(name: &str, sql_type: &SqlType) -> Field {
    sql_type.field(name, true).with_data_type(sent_as(sql_type).arrow())
}

pub fn schema(columns: &[OutputColumn]) -> SchemaRef {
    Arc::new(Schema::new(columns.iter().map(|column| field(&column.name, &column.sql_type)).collect::<Vec<_>>()))
}

/// Converts a plan's batch to the [`schema`] of its columns.
pub fn batch(rows: &RecordBatch, columns: &[OutputColumn], schema: &SchemaRef) -> Result<RecordBatch, SqlError> {
    let arrays = rows
        .columns()
        .iter()
        .zip(columns)
        .map(|(array, column)| export_as(array, &column.sql_type, &sent_as(&column.sql_type)));
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    Ok(RecordBatch::try_new_with_options(Arc::clone(schema), arrays.collect::<Result<_, _>>()?, &options)?)
}

/// A numeric without a precision is sent as text, since no Arrow decimal holds all its values. So are the packed
/// types, whose bytes no client knows.
pub(crate) fn sent_as(sql_type: &SqlType) -> SqlType {
    match sql_type {
        SqlType::Numeric(None) | SqlType::Packed(_) => SqlType::Text,
        SqlType::Array(element) => SqlType::Array(Box::new(sent_as(element))),
        other => other.clone(),
    }
}

pub(crate) fn export_as(array: &ArrayRef, sql_type: &SqlType, sent: &SqlType) -> Result<ArrayRef, SqlError> {
    let (given, wanted) = (array.data_type(), sent.arrow());
    if given.equals_datatype(&wanted)
        || (given.is_string() && wanted.is_string())
        || (given.is_integer() && wanted.is_integer())
    {
        return without_bounds(&exactly(array, sent)?);
    }
    without_bounds(&from_strings(&to_strings(array, sql_type), sent, &FormatSettings::default())?)
}

/// Arrow's lists have no lower bounds, and their type fixes the number of their dimensions.
pub(crate) fn without_bounds(array: &ArrayRef) -> Result<ArrayRef, SqlError> {
    if has_several_dimensions(array) {
        return Err(SqlError::unsupported("an array of several dimensions cannot be sent as Arrow or Parquet")
            .with_hint("Cast it to text, or convert it by to_jsonb()."));
    }
    Ok(if has_shapes(array) { Arc::new(flat(array.as_list())?) } else { Arc::clone(array) })
}
