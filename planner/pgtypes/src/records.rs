//! Values of composite types between their two forms. Tables and results hold them *packed*, in text form under the
//! default settings. Plans and encoders work on them *unpacked*, as Arrow structs.
//!
//! A tombstone names a row by its bytes, after a plan has unpacked and packed it again. That must give the stored text,
//! also in later releases. A packed text lacks the NULLs at its end, so ADD ATTRIBUTE changes none.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::DataType;
use bytes::BytesMut;
use meridian_proto::SqlType;
use meridian_proto::arrays::map_elements;

use crate::builder::{ColumnBuilder, record_fields};
use crate::encoder::ValueEncoder;
pub use crate::encoder::pack;
use crate::error::ValueError;
use crate::format::FormatSettings;

/// The Arrow type of unpacked values.
#[must_use]
pub fn unpacked_type(sql_type: &SqlType) -> DataType {
    match sql_type {
        SqlType::Record(record) => {
            DataType::Struct(record_fields(record.fields.iter().map(|field| unpacked_type(&field.sql_type))))
        }
        SqlType::Array(element) => DataType::new_list(unpacked_type(element), true),
        other => other.arrow(),
    }
}

/// The values with a struct for each record.
pub fn unpack(sql_type: &SqlType, values: &ArrayRef) -> Result<ArrayRef, ValueError> {
    match (sql_type, values.as_list_opt::<i32>(), values.as_string_opt::<i32>()) {
        (SqlType::Array(element), Some(lists), _) if sql_type.record().is_some() => {
            Ok(Arc::new(map_elements(lists, |records| unpack(element, records))?))
        }
        (SqlType::Record(_), _, Some(texts)) => {
            let (mut builder, format) = (ColumnBuilder::of(sql_type, texts.len(), true), FormatSettings::default());
            for text in texts {
                match text {
                    Some(text) => builder.push_text(text.as_bytes(), &format)?,
                    None => builder.push_null(),
                }
            }
            Ok(builder.finish_unpacked())
        }
        _ => Ok(Arc::clone(values)),
    }
}

impl ValueEncoder {
    /// An encoder for the values of `array` as `sql_type`. It also accepts arrays that DataFusion returns instead of
    /// the type's own: other widths, units and scales, views and dictionaries.
    #[must_use]
    pub fn new(sql_type: &SqlType, array: &ArrayRef, format: &FormatSettings) -> Self {
        // A text that is no value of its composite type is written as it is.
        let unpacked = sql_type.record().and_then(|_| unpack(sql_type, array).ok());
        Self::of_unpacked(sql_type, unpacked.as_ref().unwrap_or(array), format)
    }
}

/// The text form of one value, `None` for NULL.
#[must_use]
pub fn to_text(sql_type: &SqlType, array: &ArrayRef, row: usize, format: &FormatSettings) -> Option<String> {
    let one = array.slice(row, 1);
    let encoder = ValueEncoder::new(sql_type, &one, format);
    if encoder.is_null(0) {
        return None;
    }
    let mut out = BytesMut::new();
    encoder.text(0, &mut out);
    Some(String::from_utf8_lossy(&out).into_owned())
}
