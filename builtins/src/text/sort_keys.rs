//! `collation_key(text, tag)` and its reverse. The planner puts a key in the place of each string that it orders by a
//! collation, so sorts, merges, shuffles and aggregates only ever compare bytes.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BinaryBuilder, StringArray, new_null_array};
use arrow::datatypes::DataType;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::collation::{SortKeyWriter, text_of_sort_key};

use crate::form::{FormType, FunctionForm, functions as of_forms, strings_of};
use crate::string_budget::check_bytes;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bytes, Text};
    static KEY: &[FunctionForm] = &[FunctionForm::new(&[Text, Text], Bytes, keys).total()];
    static TEXT: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Text, texts).total()];
    of_forms(&[("collation_key", KEY), ("text_of_collation_key", TEXT)])
}

/// The tag is a constant.
fn keys(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let Some(Some(tag)) = strings_of(&columns[1]).iter().next() else {
        return Ok(new_null_array(&DataType::Binary, texts.len()));
    };
    let writer = SortKeyWriter::try_new(tag).map_err(|error| internal_datafusion_err!("{error}"))?;

    let mut keys = BinaryBuilder::with_capacity(texts.len(), 0);
    let mut key = Vec::new();
    for text in texts {
        let Some(text) = text else {
            keys.append_null();
            continue;
        };
        key.clear();
        writer.write(text, &mut key);
        check_bytes(keys.values_slice().len() + key.len(), texts.len())?;
        keys.append_value(&key);
    }
    Ok(Arc::new(keys.finish()))
}

fn texts(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let keys = columns[0].as_binary::<i32>();
    Ok(Arc::new(keys.iter().map(|key| key.and_then(text_of_sort_key)).collect::<StringArray>()))
}
