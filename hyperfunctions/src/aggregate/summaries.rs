//! Summaries of a group's values, and the functions that read them: `rate(counter_agg(time, value))`. Names and results
//! are those of TimescaleDB's toolkit. A summary is a struct, and the names of its fields tell which one it is.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, Float64Array, Int64Array, StructArray};
use arrow::datatypes::{DataType, Field, Fields, Float64Type};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility};

use crate::failures::{no_such_function, refusal};
use crate::number::numerics::UNLIMITED;

const US_PER_SECOND: f64 = 1e6;

/// Argument types of an aggregate over one number.
pub(crate) fn one_number(function: &str, types: &[DataType]) -> Result<Vec<DataType>> {
    match types {
        [value] if value.is_numeric() || value.is_null() || *value == UNLIMITED => Ok(vec![DataType::Float64]),
        _ => Err(no_such_function(function, types)),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Summary {
    /// `counter_agg`
    Counter,
    /// `time_weight`
    TimeWeight,
    /// `stats_agg`
    Statistics,
}

impl Summary {
    /// The numbers of a summary, in this order.
    const fn names(self) -> &'static [&'static str] {
        match self {
            Self::Counter => {
                &["counter_span_us", "counter_first", "counter_last", "reset_sum", "resets", "changes", "elements"]
            }
            Self::TimeWeight => &["weight_span_us", "weighted_sum"],
            Self::Statistics => &["values_count", "values_sum", "values_squares"],
        }
    }

    fn fields(self) -> Fields {
        self.names().iter().map(|name| Field::new(*name, DataType::Float64, true)).collect()
    }

    pub(crate) fn data_type(self) -> DataType {
        DataType::Struct(self.fields())
    }

    /// A summary with these numbers; NULL without them.
    pub(crate) fn of(self, numbers: Option<&[f64]>) -> Result<ScalarValue> {
        let Some(numbers) = numbers else { return ScalarValue::try_from(&self.data_type()) };
        let columns = numbers.iter().map(|number| Arc::new(Float64Array::from(vec![*number])) as ArrayRef).collect();
        Ok(ScalarValue::Struct(Arc::new(StructArray::try_new(self.fields(), columns, None)?)))
    }
}

/// A number of a summary. `is_sample` is the second argument of deviations.
type Read = fn(numbers: &[f64], is_sample: bool) -> Option<f64>;

/// A function that reads a summary.
#[derive(Clone, Copy)]
struct Form {
    name: &'static str,
    summary: Summary,
    gives: DataTypeOf,
    read: Read,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum DataTypeOf {
    Double,
    Count,
    /// A double. The function has a second argument: `sample` or `population`.
    Deviation,
}

const fn form(name: &'static str, summary: Summary, gives: DataTypeOf, read: Read) -> Form {
    Form { name, summary, gives, read }
}

/// Functions whose names aggregates have, too. The planner calls them by these names.
pub const STATS_SUM: &str = "stats_sum";
pub const STATS_STDDEV: &str = "stats_stddev";
pub const STATS_VARIANCE: &str = "stats_variance";

const FORMS: [Form; 13] = {
    use DataTypeOf::{Count, Deviation, Double};
    use Summary::{Counter, Statistics, TimeWeight};
    [
        form("delta", Counter, Double, |n, _| Some(change(n))),
        form("increase", Counter, Double, |n, _| Some(change(n))),
        form("rate", Counter, Double, |n, _| (n[0] > 0.0).then(|| change(n) / (n[0] / US_PER_SECOND))),
        form("time_delta", Counter, Double, |n, _| Some(n[0] / US_PER_SECOND)),
        form("num_resets", Counter, Count, |n, _| Some(n[4])),
        form("num_changes", Counter, Count, |n, _| Some(n[5])),
        form("num_elements", Counter, Count, |n, _| Some(n[6])),
        form("average", TimeWeight, Double, |n, _| (n[0] > 0.0).then(|| n[1] / n[0])),
        form("average", Statistics, Double, |n, _| Some(n[1] / n[0])),
        form("num_vals", Statistics, Count, |n, _| Some(n[0])),
        form(STATS_SUM, Statistics, Double, |n, _| Some(n[1])),
        form(STATS_STDDEV, Statistics, Deviation, |n, is_sample| variance(n, is_sample).map(f64::sqrt)),
        form(STATS_VARIANCE, Statistics, Deviation, variance),
    ]
};

/// The change of a counter, which begins at zero again after each reset.
fn change(numbers: &[f64]) -> f64 {
    numbers[2] + numbers[3] - numbers[1]
}

fn variance(numbers: &[f64], is_sample: bool) -> Option<f64> {
    let divisor = numbers[0] - f64::from(u8::from(is_sample));
    (divisor > 0.0).then(|| numbers[2] / divisor)
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let mut names: Vec<&'static str> = FORMS.iter().map(|form| form.name).collect();
    names.dedup();
    let function = |name| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::from(Reader { name, signature }))
    };
    names.into_iter().map(function).collect()
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Reader {
    name: &'static str,
    signature: Signature,
}

impl Reader {
    fn form(&self, summary: &DataType) -> Option<&'static Form> {
        FORMS.iter().find(|form| form.name == self.name && form.summary.data_type() == *summary)
    }
}

impl ScalarUDFImpl for Reader {
    fn name(&self) -> &'static str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let form = types.first().and_then(|summary| self.form(summary));
        match (form, types) {
            (Some(_), [summary]) => Ok(vec![summary.clone()]),
            (Some(form), [summary, method]) if form.gives == DataTypeOf::Deviation && method.is_string() => {
                Ok(vec![summary.clone(), DataType::Utf8])
            }
            _ => {
                let name = |given: &DataType| if given.is_nested() { "summary".to_owned() } else { given.to_string() };
                let types: Vec<_> = types.iter().map(name).collect();
                let shown = self.name.trim_start_matches("stats_");
                Err(DataFusionError::Plan(format!("function {shown}({}) does not exist", types.join(", "))))
            }
        }
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types.first().and_then(|summary| self.form(summary)) {
            Some(form) if form.gives == DataTypeOf::Count => Ok(DataType::Int64),
            Some(_) => Ok(DataType::Float64),
            None => internal_err!("{} of no summary", self.name),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let columns = args.args.iter().map(|value| value.to_array(args.number_rows)).collect::<Result<Vec<_>>>()?;
        let Some(form) = columns.first().and_then(|summaries| self.form(summaries.data_type())) else {
            return internal_err!("{} of no summary", self.name);
        };
        let summaries = columns[0].as_struct();
        let numbers: Vec<_> = summaries.columns().iter().map(|column| column.as_primitive::<Float64Type>()).collect();
        let read = |row: usize| -> Result<Option<f64>> {
            let method = columns.get(1).map(|methods| methods.as_string::<i32>());
            if summaries.is_null(row) || method.is_some_and(|methods| methods.is_null(row)) {
                return Ok(None);
            }
            let is_sample = match method.map(|methods| methods.value(row).to_ascii_lowercase()).as_deref() {
                None | Some("sample" | "samp") => true,
                Some("population" | "pop") => false,
                Some(_) => return Err(refusal("22023", "unknown analysis method")),
            };
            let numbers: Vec<f64> = numbers.iter().map(|column| column.value(row)).collect();
            Ok((form.read)(&numbers, is_sample))
        };
        let values = (0..summaries.len()).map(read).collect::<Result<Vec<_>>>()?;
        Ok(ColumnarValue::Array(if form.gives == DataTypeOf::Count {
            // Counts are whole, and exact up to 2^53.
            Arc::new(values.into_iter().map(|value| value.map(|value| value as i64)).collect::<Int64Array>())
        } else {
            Arc::new(Float64Array::from(values))
        }))
    }
}
