//! Value of `ARRAY(SELECT ...)`. The aggregate below it returns NULL where there are no rows; this function turns that
//! into an empty array.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, FieldRef};
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};

/// Name of the function. No client can write it.
pub(crate) const OR_EMPTY: &str = "\u{1}or_empty";

pub(crate) fn or_empty() -> ScalarUDF {
    ScalarUDF::from(OrEmpty { signature: Signature::any(1, Volatility::Immutable) })
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct OrEmpty {
    signature: Signature,
}

impl ScalarUDFImpl for OrEmpty {
    fn name(&self) -> &'static str {
        OR_EMPTY
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [list] => Ok(list.clone()),
            _ => internal_err!("expected an array"),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        match args.arg_fields {
            [field] => Ok(Arc::new(field.as_ref().clone().with_nullable(true))),
            _ => internal_err!("expected an array"),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let [array] = args.args.as_slice() else { return internal_err!("expected an array") };
        let array = array.to_array(args.number_rows)?;
        let Some(lists) = array.as_list_opt::<i32>() else { return internal_err!("expected an array") };
        if lists.null_count() == 0 {
            return Ok(ColumnarValue::Array(array));
        }
        let DataType::List(item) = lists.data_type() else { return internal_err!("expected an array") };
        let lengths = lists.iter().map(|elements| elements.map_or(0, |elements| elements.len()));
        let offsets = OffsetBuffer::from_lengths(lengths);
        Ok(ColumnarValue::Array(Arc::new(ListArray::try_new(Arc::clone(item), offsets, elements_of(lists)?, None)?)))
    }
}

/// Concatenates the elements of all lists. Arrow may store elements below a NULL list; those are left out.
pub(super) fn elements_of(lists: &ListArray) -> Result<ArrayRef> {
    let rows: Vec<ArrayRef> = lists.iter().flatten().collect();
    let rows: Vec<&dyn Array> = rows.iter().map(AsRef::as_ref).collect();
    if rows.is_empty() {
        return Ok(lists.values().slice(0, 0));
    }
    Ok(arrow::compute::concat(&rows)?)
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::{Field, Int32Type};
    use datafusion::common::config::ConfigOptions;

    use super::*;

    #[test]
    fn null_is_an_empty_array() {
        let lists = ListArray::from_iter_primitive::<Int32Type, _, _>([Some(vec![Some(1), None]), None, Some(vec![])]);
        let field = Arc::new(Field::new("a", lists.data_type().clone(), true));
        let args = ScalarFunctionArgs {
            args: vec![ColumnarValue::Array(Arc::new(lists))],
            arg_fields: vec![Arc::clone(&field)],
            number_rows: 3,
            return_field: field,
            config_options: Arc::new(ConfigOptions::new()),
        };
        let ColumnarValue::Array(result) = or_empty().invoke_with_args(args).unwrap() else { panic!() };
        let lengths: Vec<_> = result.as_list::<i32>().iter().map(|elements| elements.map(|e| e.len())).collect();
        assert_eq!(lengths, [Some(2), Some(0), Some(0)]);
    }
}
