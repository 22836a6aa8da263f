//! Operators and functions of the types that are packed into byte strings (`meridian_types::packed`). The binder has
//! checked the types of the arguments, which all look like bytea here.

mod networks;
mod ranges;
mod multiranges;
mod zoned_times;
pub(crate) mod bits;
mod citexts;

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::logical_expr::ScalarUDF;

use crate::form::all_valid;

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    [
        networks::functions(),
        ranges::functions(),
        multiranges::functions(),
        zoned_times::functions(),
        bits::functions(),
        citexts::functions(),
    ]
    .concat()
}

/// An array with the result of `one` for each row without NULL.
fn each<A, T>(columns: &[ArrayRef], one: impl Fn(usize) -> Result<Option<T>>) -> Result<ArrayRef>
where
    A: Array + FromIterator<Option<T>> + 'static,
{
    let rows = (0..columns[0].len()).map(|row| if all_valid(columns, row) { one(row) } else { Ok(None) });
    Ok(Arc::new(rows.collect::<Result<Vec<_>>>()?.into_iter().collect::<A>()))
}

fn unpacked<T>(column: &ArrayRef, row: usize, decode: fn(&[u8]) -> Option<T>) -> Result<T> {
    decode(column.as_binary::<i32>().value(row)).ok_or_else(|| internal_datafusion_err!("a packed value is malformed"))
}
