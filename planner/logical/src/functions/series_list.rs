//! `generate_series` over columns. Each row gets a series of its own as an array, which callers unnest.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{ArrayRef, ListArray};
use arrow::buffer::OffsetBuffer;
use arrow::datatypes::{DataType, Field};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;

use super::series::{array, series};

/// Name of the function. No client can write it.
const SERIES_LIST: &str = "\u{1}series_list";

/// Maximum number of elements of all series in a batch. They are all in memory at once.
const ELEMENTS_MAX: usize = 16 << 20;

/// The bounds have one type, and so has the step of numbers. Days and months are added in the time zone of `format`.
pub(crate) fn series_list(format: &Arc<FormatSettings>) -> ScalarUDF {
    let signature = Signature::variadic_any(Volatility::Immutable);
    ScalarUDF::from(SeriesList { format: Arc::clone(format), signature })
}

#[derive(Debug, PartialEq)]
struct SeriesList {
    format: Arc<FormatSettings>,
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
            elements.extend(values.take(ELEMENTS_MAX + 1 - before));
            if elements.len() > ELEMENTS_MAX {
                return Err(external(SqlError::new(
                    PROGRAM_LIMIT_EXCEEDED,
                    "series of columns have too many elements",
                )));
            }
            lengths.push(elements.len() - before);
        }
        let values = array(&elements, &element)?;
        let DataType::List(item) = list_of(&element) else { return internal_err!("a series is a list") };
        let lists = ListArray::try_new(item, OffsetBuffer::from_lengths(lengths), values, None)?;
        Ok(ColumnarValue::Array(Arc::new(lists)))
    }
}
