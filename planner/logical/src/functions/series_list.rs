//! `generate_series` over columns. Each row gets a series of its own as an array, which callers unnest.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{ArrayRef, Int64Array, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::compute::cast;
use arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, ScalarValue, internal_err, plan_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_pgtypes::Format;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;

use super::series::series;

/// Name of the function. No client can write it.
pub(crate) const SERIES_LIST: &str = "\u{1}series_list";

/// Maximum number of elements of all series in a batch. They are all in memory at once.
const ELEMENTS_MAX: usize = 16 << 20;

/// Days and months are added in the time zone of `format`.
pub(crate) fn series_list(format: &Arc<Format>) -> ScalarUDF {
    ScalarUDF::from(SeriesList {
        format: Arc::clone(format),
        signature: Signature::user_defined(Volatility::Immutable),
    })
}

#[derive(Debug, PartialEq)]
struct SeriesList {
    format: Arc<Format>,
    signature: Signature,
}

impl Eq for SeriesList {}

impl Hash for SeriesList {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.signature.hash(state);
    }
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
        if let [start, stop, DataType::Interval(_) | DataType::Utf8] = types
            && (start.is_temporal() || stop.is_temporal())
        {
            let has = |sql_type: SqlType| types.contains(&sql_type.arrow());
            let is_local = has(SqlType::Timestamp) && !has(SqlType::Timestamptz);
            let time = if is_local { SqlType::Timestamp } else { SqlType::Timestamptz };
            return Ok(vec![time.arrow(), time.arrow(), SqlType::Interval.arrow()]);
        }
        let is_integer = types.iter().all(|data_type| data_type.is_integer() || data_type.is_null());
        if !is_integer || !(2..=3).contains(&types.len()) {
            return plan_err!("Unsupported series of columns that are neither integers nor times");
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
        let columns = args.args.iter().map(|arg| arg.to_array(args.number_rows)).collect::<Result<Vec<ArrayRef>>>()?;
        let element = args.args.first().map_or(DataType::Int32, ColumnarValue::data_type);
        let sql_type = SqlType::of_arrow(&element).unwrap_or(SqlType::Int8);
        let (mut elements, mut lengths) = (Vec::new(), Vec::with_capacity(args.number_rows));
        for row in 0..args.number_rows {
            let before = elements.len();
            let bounds = columns.iter().map(|column| ScalarValue::try_from_array(column, row));
            let (_, values) = series(sql_type.clone(), &bounds.collect::<Result<Vec<_>>>()?, &self.format)?;
            // Every value lies between two bounds of 64 bits.
            elements.extend(values.take(ELEMENTS_MAX + 1 - before).map(|value| value as i64));
            if elements.len() > ELEMENTS_MAX {
                return Err(external(SqlError::new(
                    PROGRAM_LIMIT_EXCEEDED,
                    "series of columns have too many elements",
                )));
            }
            lengths.push(elements.len() - before);
        }
        let values = cast(&Int64Array::from(elements), &element)?;
        let DataType::List(item) = list_of(&element) else { return internal_err!("a series is a list") };
        let lists = ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, None)?;
        Ok(ColumnarValue::Array(Arc::new(lists)))
    }
}
