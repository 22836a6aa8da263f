//! The parts of a citext. All its operators and functions work on these texts.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, StringArray};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::packed::citext;

use crate::form::FormType::{Bytes, Text};
use crate::form::{FunctionForm, functions as of_forms};

pub(super) fn functions() -> Vec<Arc<ScalarUDF>> {
    static KEY: &[FunctionForm] = &[FunctionForm::new(&[Bytes], Text, |columns| parts(columns, citext::key)).total()];
    static TEXT: &[FunctionForm] =
        &[FunctionForm::new(&[Bytes], Text, |columns| parts(columns, citext::spelling)).total()];
    of_forms(&[("citext_key", KEY), ("citext_text", TEXT)])
}

fn parts(columns: &[ArrayRef], part_of: fn(&[u8]) -> &[u8]) -> Result<ArrayRef> {
    let texts = columns[0].as_binary::<i32>().iter().map(|bytes| bytes.map(part_of).map(String::from_utf8_lossy));
    Ok(Arc::new(texts.collect::<StringArray>()))
}
