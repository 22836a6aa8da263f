//! Whole rows as single values. Two of them are equal only if all their bytes are, which is how tombstones compare
//! rows. SQL's own equality would not do: it takes -0 for 0 and 1.0 for 1.00, and some types have none.

use std::sync::{Arc, LazyLock};

use arrow::array::{ArrayRef, BinaryArray};
use arrow::datatypes::{DataType, Schema};
use arrow::row::{RowConverter, SortField};
use datafusion::common::Result;
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};

/// Packs its arguments into one value, which is never NULL.
pub static PACK_ROW: LazyLock<Arc<ScalarUDF>> =
    LazyLock::new(|| Arc::new(ScalarUDF::from(PackRow(Signature::variadic_any(Volatility::Immutable)))));

#[derive(Debug, PartialEq, Eq, Hash)]
struct PackRow(Signature);

impl ScalarUDFImpl for PackRow {
    fn name(&self) -> &'static str {
        "pack_row"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(DataType::Binary)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|values| values.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
        let converter = converter_for(columns.iter().map(|column| column.data_type()))?;
        Ok(ColumnarValue::Array(Arc::new(converter.convert_columns(&columns)?.try_into_binary()?)))
    }
}

/// The columns from which [`PACK_ROW`] has made these values. They must have had the types of `schema`.
pub fn unpack_rows(packed: &BinaryArray, schema: &Schema) -> Result<Vec<ArrayRef>> {
    let converter = converter_for(schema.fields().iter().map(|field| field.data_type()))?;
    let parser = converter.parser();
    Ok(converter.convert_rows(packed.iter().flatten().map(|bytes| parser.parse(bytes)))?)
}

fn converter_for<'a>(types: impl Iterator<Item = &'a DataType>) -> Result<RowConverter> {
    Ok(RowConverter::new(types.cloned().map(SortField::new).collect())?)
}
