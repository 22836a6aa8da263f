//! DISTINCT for aggregates that gather several arguments, or equal values with different bytes. DataFusion's
//! `array_agg` compares only the bytes of its own values.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::{Array, AsArray, ListArray, UInt64Array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::{SortOptions, cast, take};
use arrow::datatypes::DataType;
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};

/// Takes an array of values and an array with a byte string for each. Keeps the first value of each byte string.
/// With an `order`, the values are sorted by their byte strings.
pub(crate) fn distinct_by(order: Option<SortOptions>) -> ScalarUDF {
    DistinctBy { signature: Signature::any(2, Volatility::Immutable), order }.into()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct DistinctBy {
    signature: Signature,
    order: Option<SortOptions>,
}

impl ScalarUDFImpl for DistinctBy {
    fn name(&self) -> &'static str {
        "distinct_by"
    }

    fn signature(&self) -> &Signature {
        &self.signature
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
            let mut firsts: Vec<_> = (*start as u64..).zip(keys).filter(|(_, key)| seen.insert(*key)).collect();
            if let Some(order) = self.order {
                firsts.sort_by(|(_, one), (_, other)| if order.descending { other.cmp(one) } else { one.cmp(other) });
                firsts.sort_by_key(|(_, key)| key.is_some() == order.nulls_first);
            }
            kept.extend(firsts.into_iter().map(|(place, _)| place));
            lengths.push(seen.len());
        }
        let values = take(&values, &UInt64Array::from(kept), None)?;
        let lists = ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, nulls)?;
        Ok(ColumnarValue::Array(Arc::new(lists)))
    }
}
