//! Structs, maps and nested lists as JSON, spelled as by `to_jsonb`.
//!
//! Arrow's own writer turns NaN into null, and knows no UUIDs, named zones, or maps with numbers as keys.

use std::slice::Iter;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{ArrowNativeType, DataType};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use serde_json::Value;

use super::values::convert;
use crate::import::to_strings;

/// `leaves` has the types of the column's primitive parts, depth first.
pub(super) fn to_json(name: &str, array: &ArrayRef, leaves: &[SqlType]) -> Result<ArrayRef, SqlError> {
    let documents = documents(name, array, &mut leaves.iter())?;
    let rows = documents.iter().enumerate().map(|(row, document)| array.is_valid(row).then_some(document));
    Ok(Arc::new(rows.collect::<StringArray>()))
}

fn documents(name: &str, array: &ArrayRef, leaves: &mut Iter<SqlType>) -> Result<Vec<String>, SqlError> {
    let mut rows: Vec<String> = match array.data_type() {
        DataType::Struct(fields) => {
            let mut rows = vec![Vec::<String>::new(); array.len()];
            for (field, column) in fields.iter().zip(array.as_struct().columns()) {
                let key = quote(field.name());
                let values = documents(name, column, leaves)?;
                rows.iter_mut().zip(values).for_each(|(members, value)| members.push(format!("{key}:{value}")));
            }
            rows.iter().map(|members| format!("{{{}}}", members.join(","))).collect()
        }
        DataType::Map(..) => {
            let maps = array.as_map();
            let keys = documents(name, &within(maps.keys(), maps.offsets()), leaves)?;
            let values = documents(name, &within(maps.values(), maps.offsets()), leaves)?;
            let member = |(key, value): (String, String)| {
                format!("{}:{value}", if key.starts_with('"') { key } else { quote(&key) })
            };
            join(&keys.into_iter().zip(values).map(member).collect::<Vec<_>>(), maps.offsets(), ['{', '}'])
        }
        DataType::List(_) => {
            let lists = array.as_list::<i32>();
            join(&documents(name, &within(lists.values(), lists.offsets()), leaves)?, lists.offsets(), ['[', ']'])
        }
        DataType::LargeList(item) | DataType::FixedSizeList(item, _) => {
            documents(name, &cast(array, &DataType::List(Arc::clone(item)))?, leaves)?
        }
        _ => return scalars(name, array, leaves.next().unwrap_or(&SqlType::Text)),
    };
    rows.iter_mut().enumerate().filter(|(row, _)| array.is_null(*row)).for_each(|(_, row)| "null".clone_into(row));
    Ok(rows)
}

fn scalars(name: &str, array: &ArrayRef, sql_type: &SqlType) -> Result<Vec<String>, SqlError> {
    let texts = to_strings(&convert(name, array, sql_type, sql_type, &FormatSettings::default())?, sql_type);
    let is_number = sql_type.arrow().is_numeric() || matches!(sql_type, SqlType::Numeric(_));
    let spell = |text: &str| match sql_type {
        SqlType::Bool => (text == "t").to_string(),
        SqlType::Json | SqlType::Jsonb => text.to_owned(),
        SqlType::Timestamp | SqlType::Timestamptz => quote(&text.replacen(' ', "T", 1).replace("+00", "+00:00")),
        _ if is_number && text.ends_with(|last: char| last.is_ascii_digit()) => text.to_owned(),
        _ => quote(text),
    };
    Ok(texts.as_string::<i32>().iter().map(|text| text.map_or_else(|| "null".to_owned(), spell)).collect())
}

/// The elements of a slice of lists, without those of the other rows.
fn within(elements: &ArrayRef, offsets: &OffsetBuffer<i32>) -> ArrayRef {
    elements.slice(offsets[0].as_usize(), (offsets[offsets.len() - 1] - offsets[0]).as_usize())
}

fn join(mut elements: &[String], offsets: &OffsetBuffer<i32>, [open, close]: [char; 2]) -> Vec<String> {
    let row = |length: usize| format!("{open}{}{close}", elements.split_off(..length).unwrap_or_default().join(","));
    offsets.lengths().map(row).collect()
}

fn quote(text: &str) -> String {
    Value::from(text).to_string()
}
