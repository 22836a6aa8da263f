//! jsonb and json: order, operators and functions (<https://www.postgresql.org/docs/15/functions-json.html>).
//!
//! A jsonb is stored as text in normal form: keys are unique and ordered by length, then by bytes, and every string has
//! exactly one spelling. The planner converts arguments to this form, including those of `jsonb_build_array` and
//! similar functions.
//!
//! Modules in order; each uses only those above it.

pub(crate) mod value;

pub(crate) mod order;

mod depth;
mod scan;
mod get;
mod contain;
mod edit;
mod path;
mod assign;
mod paths;

mod build;
mod pretty;
mod verbatim;

use std::sync::Arc;

use arrow::array::{Array, ArrayRef};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;

use crate::form::{all_valid, strings_of};
use crate::string_budget::BudgetedStringBuilder;

use value::{JsonTree, parse};

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [
        order::functions(),
        contain::functions(),
        edit::functions(),
        path::functions(),
        assign::functions(),
        paths::functions(),
        build::functions(),
        get::functions(),
        pretty::functions(),
        verbatim::functions(),
    ]
    .concat()
}

/// Calls `one` with the jsonb of each row without NULL, and writes the result. `None` gives NULL.
fn edited<'a>(
    columns: &'a [ArrayRef],
    one: impl Fn(JsonTree<'a>, usize) -> Result<Option<JsonTree<'a>>>,
) -> Result<ArrayRef> {
    let texts = strings_of(&columns[0]);
    let mut made = BudgetedStringBuilder::with_rows(texts.len());
    let mut text = String::new();
    for row in 0..texts.len() {
        let value = if all_valid(columns, row) { one(parse(texts.value(row))?, row)? } else { None };
        let Some(value) = value else {
            made.push_null();
            continue;
        };
        text.clear();
        value.write(&mut text);
        made.push(&text)?;
        made.end_value();
    }
    made.finish()
}
