//! `generate_series` over columns. Each row gets a series of its own as an array, which callers unnest.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int64Array, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field, Int64Type};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};

use crate::error::SqlError;
use crate::sql::errors::external;

/// Name of the function. No client can write it.
pub(crate) const SERIES_LIST: &str = "\u{1}series_list";

/// Maximum number of elements of all series in a batch. They are all in memory at once.
const ELEMENTS_MAX: usize = 16 << 20;

pub(crate) fn series_list() -> ScalarUDF {
    ScalarUDF::from(SeriesList { signature: Signature::user_defined(Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct SeriesList {
    signature: Signature,
}

fn list_of(element: &DataType) -> DataType {
    DataType::List(Arc::new(Field::new("item", element.clone(), true)))
}

impl ScalarUDFImpl for SeriesList {
    fn name(&self) -> &'static str {
        SERIES_LIST
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let is_integer = types.iter().all(|data_type| data_type.is_integer() || data_type.is_null());
        if !is_integer || !(2..=3).contains(&types.len()) {
            return plan_err!("Unsupported series of columns that are no integers");
        }
        let is_wide = |data_type: &DataType| matches!(data_type, DataType::Int64 | DataType::UInt32 | DataType::UInt64);
        let common = if types.iter().any(is_wide) { DataType::Int64 } else { DataType::Int32 };
        Ok(vec![common; types.len()])
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types.first() {
            Some(element) => Ok(list_of(element)),
            None => internal_err!("a series without bounds"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let wide = |arg: &ColumnarValue| Ok(cast(&arg.to_array(args.number_rows)?, &DataType::Int64)?);
        let columns = args.args.iter().map(wide).collect::<Result<Vec<ArrayRef>>>()?;
        let element = args.args.first().map_or(DataType::Int32, ColumnarValue::data_type);
        let value = |column: usize, row: usize| {
            let column = columns.get(column)?;
            column.is_valid(row).then(|| column.as_primitive::<Int64Type>().value(row))
        };
        let (mut elements, mut lengths) = (Vec::new(), Vec::with_capacity(args.number_rows));
        for row in 0..args.number_rows {
            let before = elements.len();
            let step = if columns.len() == 3 { value(2, row) } else { Some(1) };
            if let (Some(start), Some(stop), Some(step)) = (value(0, row), value(1, row), step) {
                push_series(start, stop, step, &mut elements).map_err(external)?;
            }
            lengths.push(elements.len() - before);
        }
        let values = cast(&Int64Array::from(elements), &element)?;
        let DataType::List(item) = list_of(&element) else { return internal_err!("a series is a list") };
        let lists = ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, None)?;
        Ok(ColumnarValue::Array(Arc::new(lists)))
    }
}

fn push_series(start: i64, stop: i64, step: i64, elements: &mut Vec<i64>) -> Result<(), SqlError> {
    if step == 0 {
        return Err(SqlError::new("22023", "step size cannot equal zero"));
    }
    let mut next = Some(start);
    while let Some(value) = next.filter(|value| if step > 0 { *value <= stop } else { *value >= stop }) {
        if elements.len() == ELEMENTS_MAX {
            return Err(SqlError::new("54000", "series of columns have too many elements"));
        }
        elements.push(value);
        next = value.checked_add(step);
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn series_end_at_their_stop_in_both_directions() {
        let series = |start: i64, stop: i64, step: i64| {
            let mut elements = Vec::new();
            push_series(start, stop, step, &mut elements).map(|()| elements).map_err(|error| error.sqlstate)
        };
        assert_eq!(series(1, 3, 1), Ok(vec![1, 2, 3]));
        assert_eq!(series(5, 1, -2), Ok(vec![5, 3, 1]));
        assert_eq!(series(2, 1, 1), Ok(vec![]));
        assert_eq!(series(i64::MAX, i64::MAX, 1), Ok(vec![i64::MAX]));
        assert_eq!(series(1, 2, 0), Err("22023".to_owned()));
        assert_eq!(series(0, i64::MAX, 1), Err("54000".to_owned()));
    }
}
