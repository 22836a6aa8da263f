//! Defines functions as tables of their forms. A form lists the types of the arguments, the type of the result, and the
//! implementation. Overloads are chosen as in PostgreSQL: the first form that fits is taken. Strings, which may be
//! literals without a type, are accepted as times only if no form fits them as strings.

use std::hash::{Hash, Hasher};
use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, StringArray};
use arrow::datatypes::{DataType, Field, FieldRef, IntervalUnit, TimeUnit};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use meridian_types::SqlType;
use meridian_types::arrays::{flat, has_several_dimensions, has_shapes};
use meridian_types::sqlstate::ARRAY_SUBSCRIPT_ERROR;

use crate::distinct_strings::by_distinct_strings;
use crate::failures::{function_error, no_such_function};
use crate::properties::Properties;
use crate::string_budget::{check_spread, column_of};

/// A type of arguments or results.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum FormType {
    Text,
    Bool,
    SmallInt,
    Integer,
    BigInt,
    Real,
    Double,
    /// Decimals of any precision. Integers are converted to decimals of scale 0.
    Numeric,
    /// A numeric of scale 0, as a result.
    Whole,
    /// A numeric without limits.
    Unlimited,
    /// Integers, decimals and numerics without limits, unconverted.
    Exact,
    /// Like [`Self::Exact`], but without integers, which PostgreSQL converts to doubles.
    Fractional,
    /// The comparison keys of an array of numerics.
    Keys,
    Date,
    Time,
    Timestamp,
    Timestamptz,
    Interval,
    Bytes,
    Uuid,
    /// text[]
    Texts,
    /// jsonb, stored as text in normal form. The binder converts arguments to it.
    Jsonb,
    /// jsonb[]
    Jsonbs,
    /// An array of text[], as a result.
    Matches,
    /// double precision[], as a result.
    Doubles,
    /// timestamptz[], as a result.
    Timestamptzs,
    /// bigint[], as a result.
    BigInts,
    /// interval[], as a result.
    Intervals,
    /// bytea[], as a result.
    Byteas,
    /// An array of any type.
    Array,
    /// A value of any type.
    Any,
}

/// How an implementation gets the arrays that are not plain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ArrayPassing {
    /// As plain arrays of their elements.
    Elements,
    /// Likewise, but several dimensions are an error.
    OneDimension,
    WithShapes,
}

pub struct FunctionForm {
    pub takes: &'static [FormType],
    /// Whether the last argument may be repeated.
    pub repeats: bool,
    pub gives: FormType,
    /// Whether the implementation fails on no value.
    pub is_total: bool,
    /// The implementation. It gets columns of equal length and returns one of the same length.
    pub run: fn(&[ArrayRef]) -> Result<ArrayRef>,
    arrays: ArrayPassing,
}

impl FunctionForm {
    pub const fn new(takes: &'static [FormType], gives: FormType, run: fn(&[ArrayRef]) -> Result<ArrayRef>) -> Self {
        Self { takes, repeats: false, gives, is_total: false, run, arrays: ArrayPassing::Elements }
    }

    pub const fn repeated(
        takes: &'static [FormType],
        gives: FormType,
        run: fn(&[ArrayRef]) -> Result<ArrayRef>,
    ) -> Self {
        Self { takes, repeats: true, gives, is_total: false, run, arrays: ArrayPassing::Elements }
    }

    /// Marks a form that fails on no value.
    pub const fn total(self) -> Self {
        Self { is_total: true, ..self }
    }

    /// Marks a form that reads the shapes of arrays. Others get only their elements.
    pub const fn with_shapes(self) -> Self {
        Self { arrays: ArrayPassing::WithShapes, ..self }
    }

    /// Marks a form that rejects arrays of several dimensions.
    pub const fn with_one_dimension(self) -> Self {
        Self { arrays: ArrayPassing::OneDimension, ..self }
    }

    /// The argument as the implementation gets it.
    fn passed(&self, argument: ColumnarValue) -> Result<ColumnarValue> {
        let lists = match &argument {
            ColumnarValue::Array(column) => column.as_list_opt::<i32>(),
            ColumnarValue::Scalar(ScalarValue::List(list)) => Some(list.as_ref()),
            ColumnarValue::Scalar(_) => None,
        };
        let Some(lists) = lists else { return Ok(argument) };
        if self.arrays == ArrayPassing::WithShapes || !has_shapes(lists) {
            return Ok(argument);
        }
        if self.arrays == ArrayPassing::OneDimension && has_several_dimensions(lists) {
            return Err(function_error(ARRAY_SUBSCRIPT_ERROR, "wrong number of array subscripts"));
        }

        let elements = Arc::new(flat(lists)?);
        Ok(match argument {
            ColumnarValue::Array(_) => ColumnarValue::Array(elements),
            ColumnarValue::Scalar(_) => ColumnarValue::Scalar(ScalarValue::List(elements)),
        })
    }

    /// The types to which arguments are converted for this form; `None` if the form does not fit.
    fn fit(&self, types: &[DataType], is_lenient: bool) -> Option<Vec<DataType>> {
        let is_count = if self.repeats { types.len() >= self.takes.len() } else { types.len() == self.takes.len() };
        if !is_count {
            return None;
        }
        let kinds = self.takes.iter().chain(self.takes.last().into_iter().cycle());
        types.iter().zip(kinds).map(|(data_type, kind)| kind.fit(data_type, is_lenient)).collect()
    }
}

impl FormType {
    /// The Arrow type; `None` for kinds that cover several types.
    pub fn arrow(self) -> Option<DataType> {
        Some(match self {
            Self::Text => DataType::Utf8,
            Self::Bool => DataType::Boolean,
            Self::SmallInt => DataType::Int16,
            Self::Integer => DataType::Int32,
            Self::BigInt => DataType::Int64,
            Self::Real => DataType::Float32,
            Self::Double => DataType::Float64,
            Self::Whole => DataType::Decimal128(38, 0),
            Self::Unlimited => DataType::LargeBinary,
            Self::Keys | Self::Byteas => DataType::List(Arc::new(Field::new("item", DataType::Binary, true))),
            Self::Date => DataType::Date32,
            Self::Time => DataType::Time64(TimeUnit::Microsecond),
            Self::Timestamp => DataType::Timestamp(TimeUnit::Microsecond, None),
            Self::Timestamptz => DataType::Timestamp(TimeUnit::Microsecond, Some(Arc::from("UTC"))),
            Self::Interval => DataType::Interval(IntervalUnit::MonthDayNano),
            Self::Bytes => DataType::Binary,
            Self::Uuid => SqlType::Uuid.arrow(),
            Self::BigInts => DataType::new_list(DataType::Int64, true),
            Self::Intervals => DataType::new_list(Self::Interval.arrow()?, true),
            Self::Texts => text_array_type(),
            Self::Doubles => DataType::new_list(DataType::Float64, true),
            Self::Timestamptzs => DataType::new_list(Self::Timestamptz.arrow()?, true),
            Self::Matches => DataType::List(Arc::new(Field::new("item", text_array_type(), true))),
            Self::Jsonb | Self::Jsonbs => return self.sql_type().map(|sql_type| sql_type.arrow()),
            Self::Numeric | Self::Exact | Self::Fractional | Self::Array | Self::Any => return None,
        })
    }

    /// The SQL type of a result, if its Arrow type does not imply it.
    fn sql_type(self) -> Option<SqlType> {
        match self {
            Self::Jsonb => Some(SqlType::Jsonb),
            Self::Jsonbs => Some(SqlType::Array(Box::new(SqlType::Jsonb))),
            _ => None,
        }
    }

    pub fn fit(self, data_type: &DataType, is_lenient: bool) -> Option<DataType> {
        use DataType::{Binary, Date32, Date64, Decimal128, Decimal256, Interval, LargeBinary, List, Timestamp, Utf8};
        if data_type.is_null() {
            return Some(match self {
                // PostgreSQL converts a literal without a type to a double here.
                Self::Fractional => return None,
                Self::Numeric | Self::Exact => Decimal128(20, 0),
                Self::Array => text_array_type(),
                kind => kind.arrow().unwrap_or(Utf8),
            });
        }
        let fits = match self {
            Self::Text | Self::Jsonb => data_type.is_string(),
            Self::Bool => *data_type == DataType::Boolean,
            Self::SmallInt => *data_type == DataType::Int16,
            Self::Integer => data_type.is_integer() && *data_type != DataType::Int64,
            Self::BigInt => data_type.is_integer(),
            Self::Real => *data_type == DataType::Float32,
            Self::Double => data_type.is_numeric() || *data_type == LargeBinary,
            Self::Numeric => match data_type {
                Decimal128(..) | Decimal256(..) => return Some(data_type.clone()),
                integer if integer.is_integer() => return Some(Decimal128(20, 0)),
                _ => false,
            },
            Self::Whole => matches!(data_type, Decimal128(38, 0)),
            Self::Unlimited => *data_type == LargeBinary,
            Self::Exact => match data_type {
                Decimal128(..) | Decimal256(..) | LargeBinary => return Some(data_type.clone()),
                DataType::Int16 | DataType::Int32 | DataType::Int64 => return Some(data_type.clone()),
                integer if integer.is_integer() => return Some(Decimal128(20, 0)),
                _ => false,
            },
            Self::Fractional => match data_type {
                Decimal128(..) | Decimal256(..) | LargeBinary => return Some(data_type.clone()),
                _ => false,
            },
            Self::Keys | Self::Byteas | Self::Doubles | Self::Timestamptzs | Self::BigInts | Self::Intervals => false,
            Self::Uuid => *data_type == SqlType::Uuid.arrow(),
            Self::Date => matches!(data_type, Date32 | Date64),
            Self::Time => matches!(data_type, DataType::Time32(_) | DataType::Time64(_)),
            Self::Timestamp => matches!(data_type, Timestamp(_, None)),
            Self::Timestamptz => matches!(data_type, Timestamp(_, Some(_))),
            Self::Interval => matches!(data_type, Interval(_) | DataType::Duration(_)),
            Self::Bytes => matches!(data_type, Binary | DataType::BinaryView),
            Self::Texts | Self::Jsonbs => matches!(data_type, List(element) if element.data_type().is_string()),
            Self::Matches => return self.arrow().filter(|wanted| wanted == data_type),
            Self::Array => match data_type {
                List(_) => return Some(data_type.clone()),
                _ => false,
            },
            Self::Any => return Some(data_type.clone()),
        };
        let is_read = matches!(self, Self::Date | Self::Timestamp | Self::Timestamptz | Self::Interval | Self::Texts);
        // The lenient attempt converts a literal without a type to the wanted type, and a date or timestamp to a more
        // specific one.
        let leans = is_lenient
            && match data_type {
                Date32 | Date64 => matches!(self, Self::Timestamp | Self::Timestamptz),
                Timestamp(_, None) => self == Self::Timestamptz,
                text => is_read && text.is_string(),
            };
        if fits || leans { self.arrow() } else { None }
    }
}

fn text_array_type() -> DataType {
    DataType::List(Arc::new(Field::new("item", DataType::Utf8, true)))
}

/// A function that is defined by its forms.
#[derive(Debug)]
pub(crate) struct OverloadedFunction {
    name: &'static str,
    forms: &'static [FunctionForm],
    signature: Signature,
}

impl std::fmt::Debug for FunctionForm {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} -> {:?}", self.takes, self.gives)
    }
}

// Function names are unique.
impl PartialEq for OverloadedFunction {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Eq for OverloadedFunction {}

impl Hash for OverloadedFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.name.hash(state);
    }
}

/// Creates functions from a table of names and forms.
pub fn functions(table: &[(&'static str, &'static [FunctionForm])]) -> Vec<Arc<ScalarUDF>> {
    let function = |(name, forms): &(&'static str, &'static [FunctionForm])| {
        let signature = match forms.first().map(|form| form.takes) {
            // For a call without arguments, DataFusion does not ask the function for coercions, so the signature must
            // allow it.
            Some([]) => {
                Signature::one_of(vec![TypeSignature::Nullary, TypeSignature::UserDefined], Volatility::Immutable)
            }
            _ => Signature::user_defined(Volatility::Immutable),
        };
        Arc::new(ScalarUDF::from(OverloadedFunction { name, forms, signature }))
    };
    table.iter().map(function).collect()
}

impl OverloadedFunction {
    fn form(&self, types: &[DataType]) -> Option<(&FunctionForm, Vec<DataType>)> {
        [false, true].into_iter().find_map(|is_lenient| {
            self.forms.iter().find_map(|form| form.fit(types, is_lenient).map(|types| (form, types)))
        })
    }
}

impl Properties for OverloadedFunction {
    fn is_total(&self) -> bool {
        self.forms.iter().all(|form| form.is_total)
    }
}

impl ScalarUDFImpl for OverloadedFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        if let Some((_, types)) = self.form(types) {
            return Ok(types);
        }
        Err(no_such_function(self.name, types))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match self.form(types).and_then(|(form, _)| form.gives.arrow()) {
            Some(data_type) => Ok(data_type),
            None => internal_err!("{} got unexpected argument types", self.name),
        }
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let types: Vec<_> = args.arg_fields.iter().map(|field| field.data_type().clone()).collect();
        let data_type = self.return_type(&types)?;
        let sql_type = self.form(&types).and_then(|(form, _)| form.gives.sql_type());
        Ok(Arc::new(match sql_type {
            Some(sql_type) => sql_type.field(self.name, true),
            None => Field::new(self.name, data_type, true),
        }))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let rows = if whole { 1 } else { args.number_rows };
        let types: Vec<_> = args.args.iter().map(ColumnarValue::data_type).collect();
        let Some((form, _)) = self.form(&types) else { return internal_err!("{} of {types:?}", self.name) };
        let arguments = args.args.into_iter().map(|argument| form.passed(argument)).collect::<Result<Vec<_>>>()?;
        let result = match by_distinct_strings(&arguments, form.run)? {
            Some(result) => result,
            None => (form.run)(&arguments.iter().map(|arg| column_of(arg, rows)).collect::<Result<Vec<_>>>()?)?,
        };
        if whole {
            let value = ScalarValue::try_from_array(&result, 0)?;
            check_spread(&value, args.number_rows)?;
            return Ok(ColumnarValue::Scalar(value));
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// Whether an argument is a string, or a NULL without a type.
pub fn is_text(data_type: &DataType) -> bool {
    matches!(data_type, DataType::Utf8 | DataType::Utf8View | DataType::LargeUtf8 | DataType::Null)
}

/// The strings of a column.
pub fn strings_of(column: &ArrayRef) -> &StringArray {
    column.as_string::<i32>()
}

/// Whether all columns have a value in a row.
pub fn all_valid(columns: &[ArrayRef], row: usize) -> bool {
    columns.iter().all(|column| column.is_valid(row))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nothing(_columns: &[ArrayRef]) -> Result<ArrayRef> {
        internal_err!("never called")
    }

    #[test]
    fn first_matching_signature_is_chosen() {
        static FORMS: &[FunctionForm] = &[
            FunctionForm::new(&[FormType::Timestamptz, FormType::Text], FormType::Text, nothing),
            FunctionForm::new(&[FormType::Integer, FormType::Text], FormType::Integer, nothing),
            FunctionForm::new(&[FormType::BigInt, FormType::Text], FormType::BigInt, nothing),
            FunctionForm::repeated(&[FormType::Text, FormType::Any], FormType::Text, nothing),
        ];
        let function =
            OverloadedFunction { name: "f", forms: FORMS, signature: Signature::user_defined(Volatility::Immutable) };
        let gives = |types: &[DataType]| function.form(types).map(|(form, types)| (form.gives, types.len()));
        assert_eq!(gives(&[DataType::Int16, DataType::Utf8]), Some((FormType::Integer, 2)));
        assert_eq!(gives(&[DataType::Int64, DataType::Utf8]), Some((FormType::BigInt, 2)));
        assert_eq!(gives(&[DataType::Utf8, DataType::Boolean, DataType::Utf8]), Some((FormType::Text, 3)));
        assert_eq!(gives(&[DataType::Utf8, DataType::Boolean]), Some((FormType::Text, 2)));
        assert_eq!(gives(&[DataType::Utf8]), None);
        assert_eq!(gives(&[DataType::Boolean, DataType::Utf8]), None);
        assert!(function.coerce_types(&[DataType::Boolean]).is_err());
    }
}
