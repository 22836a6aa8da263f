//! `_pg_expandarray`: an array's elements with their positions. The result is an array of pairs, which callers unnest.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, ListArray, StructArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field, FieldRef, Fields};
use datafusion::common::{Result, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};

use super::or_empty::elements_of;

pub(crate) const EXPAND_ARRAY: &str = "_pg_expandarray";

pub(crate) fn expand_array() -> ScalarUDF {
    ScalarUDF::from(ExpandArray { signature: Signature::any(1, Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct ExpandArray {
    signature: Signature,
}

/// Fields of an element and its position, with PostgreSQL's names.
fn pair(element: &DataType) -> Fields {
    Fields::from(vec![Field::new("x", element.clone(), true), Field::new("n", DataType::Int32, true)])
}

fn pairs(array: &DataType) -> Result<(FieldRef, Fields)> {
    let DataType::List(item) = array else { return plan_err!("function {EXPAND_ARRAY}({array}) does not exist") };
    let fields = pair(item.data_type());
    Ok((Arc::new(Field::new("item", DataType::Struct(fields.clone()), true)), fields))
}

impl ScalarUDFImpl for ExpandArray {
    fn name(&self) -> &'static str {
        EXPAND_ARRAY
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [array] => Ok(DataType::List(pairs(array)?.0)),
            _ => internal_err!("{EXPAND_ARRAY} takes an array"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [array] = args.args.as_slice() else { return internal_err!("{EXPAND_ARRAY} takes an array") };
        let arrays = array.to_array(args.number_rows)?;
        let Some(lists) = arrays.as_list_opt::<i32>() else { return internal_err!("{EXPAND_ARRAY} takes an array") };
        Ok(ColumnarValue::Array(Arc::new(expanded(lists)?)))
    }
}

fn expanded(lists: &ListArray) -> Result<ListArray> {
    let lengths: Vec<usize> = lists.iter().map(|elements| elements.map_or(0, |elements| elements.len())).collect();
    let places: Int32Array = lengths.iter().flat_map(|length| (1..).take(*length)).collect();
    let (item, fields) = pairs(lists.data_type())?;
    let columns: Vec<ArrayRef> = vec![elements_of(lists)?, Arc::new(places)];
    let values = StructArray::try_new(fields, columns, None)?;
    Ok(ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), Arc::new(values), None)?)
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::Int32Type;

    use super::*;

    #[test]
    fn places_count_from_one_in_each_array() {
        let lists = ListArray::from_iter_primitive::<Int32Type, _, _>([
            Some(vec![Some(7), Some(8)]),
            None,
            Some(vec![Some(9)]),
        ]);
        let expanded = expanded(&lists).unwrap();
        let lengths: Vec<_> = (0..3).map(|row| expanded.value_length(row)).collect();
        assert_eq!(lengths, [2, 0, 1]);
        let pairs = expanded.values().as_struct();
        assert_eq!(pairs.column(0).as_primitive::<Int32Type>().values(), &[7, 8, 9]);
        assert_eq!(pairs.column(1).as_primitive::<Int32Type>().values(), &[1, 2, 1]);
    }
}
