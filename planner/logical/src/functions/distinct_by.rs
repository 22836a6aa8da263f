//! DISTINCT for aggregates that gather several arguments. DataFusion's `array_agg` compares only its own values.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{Array, AsArray, ListArray, UInt64Array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{cast, take};
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};

/// Takes an array of values and an array with a byte string for each. Keeps the first value of each byte string.
pub(crate) fn distinct_by() -> ScalarUDF {
    DistinctBy(Signature::any(2, Volatility::Immutable)).into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DistinctBy(Signature);

impl ScalarUDFImpl for DistinctBy {
    fn name(&self) -> &'static str {
        "distinct_by"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types[0].clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let lists = args.args[0].to_array(args.number_rows)?;
        let keys = args.args[1].to_array(args.number_rows)?;
        let (item, offsets, values, nulls) = lists.as_list::<i32>().clone().into_parts();
        let (mut kept, mut lengths) = (Vec::new(), Vec::with_capacity(lists.len()));
        for (start, keys) in offsets.iter().zip(keys.as_list::<i32>().iter()) {
            let keys = keys.map(|keys| cast(&keys, &DataType::LargeBinary)).transpose()?;
            let keys = keys.iter().flat_map(|keys| keys.as_binary::<i64>());
            let mut seen = HashSet::new();
            kept.extend((*start as u64..).zip(keys).filter(|(_, key)| seen.insert(*key)).map(|(place, _)| place));
            lengths.push(seen.len());
        }
        let values = take(&values, &UInt64Array::from(kept), None)?;
        let lists = ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, nulls)?;
        Ok(ColumnarValue::Array(Arc::new(lists)))
    }
}
