//! Functions of a row's values that stand in for its position, which differs between replicas and changes with each
//! compaction: the value of `ctid`, and the draw of a TABLESAMPLE with a seed.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, StringArray};
use arrow::compute::cast;
use arrow::datatypes::{DataType, Int64Type};
use datafusion::common::{Result, exec_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_builtins::failures::function_error;
use meridian_proto::row_hash::value_hashes;
use meridian_proto::sqlstate::FEATURE_NOT_SUPPORTED;

/// Takes a row's number among its equals, and its values. NULL if the number is.
pub const ROW_ADDRESS: &str = "_row_address";
/// Takes a seed and a row's values, and returns a number from 0 up to 1.
pub const ROW_DRAW: &str = "_row_draw";

/// An odd number without a pattern. Multiplying by it makes the hash of a row depend on the order of its values.
const MIXER: u128 = 0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835;

#[derive(Debug, PartialEq, Eq, Hash)]
struct RowFunction {
    name: &'static str,
    signature: Signature,
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |name| RowFunction { name, signature: Signature::variadic_any(Volatility::Immutable) };
    [ROW_ADDRESS, ROW_DRAW].map(|name| Arc::new(ScalarUDF::from(function(name)))).into()
}

impl ScalarUDFImpl for RowFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(if self.name == ROW_ADDRESS { DataType::Utf8 } else { DataType::Float64 })
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let row_count = args.number_rows;
        let columns = args.args.iter().map(|argument| argument.to_array(row_count)).collect::<Result<Vec<_>>>()?;
        let values = if self.name == ROW_ADDRESS { addresses(&columns, row_count) } else { draws(&columns, row_count) };
        values.map(ColumnarValue::Array)
    }
}

fn addresses(columns: &[ArrayRef], row_count: usize) -> Result<ArrayRef> {
    let Some(numbers) = columns.first().and_then(|numbers| numbers.as_primitive_opt::<Int64Type>()) else {
        return exec_err!("{ROW_ADDRESS} needs the number of a row");
    };
    let rows = hash_rows(&columns[1..], row_count)?.into_iter().zip(numbers);
    let addresses = rows.map(|(hash, number)| number.map(|number| format!("({hash:032x},{number})")));
    Ok(Arc::new(addresses.collect::<StringArray>()))
}

fn draws(columns: &[ArrayRef], row_count: usize) -> Result<ArrayRef> {
    let bit_count = f64::MANTISSA_DIGITS;
    let draw = |hash: u128| (hash >> (u128::BITS - bit_count)) as f64 / f64::from(bit_count).exp2();
    Ok(Arc::new(Float64Array::from_iter_values(hash_rows(columns, row_count)?.into_iter().map(draw))))
}

fn hash_rows(columns: &[ArrayRef], row_count: usize) -> Result<Vec<u128>> {
    let mut hashes = vec![0_u128; row_count];
    for column in columns.iter().filter(|column| !column.data_type().is_null()) {
        let column = if column.data_type().is_string() { cast(column, &DataType::Utf8)? } else { Arc::clone(column) };
        let values =
            value_hashes(&column, 0).map_err(|error| function_error(FEATURE_NOT_SUPPORTED, error.to_string()))?;
        for (row, (hash, value)) in hashes.iter_mut().zip(values).enumerate() {
            let value = if column.is_valid(row) { value } else { 0 };
            *hash = (hash.rotate_left(u128::BITS / 2) ^ value).wrapping_mul(MIXER);
        }
    }
    Ok(hashes)
}
