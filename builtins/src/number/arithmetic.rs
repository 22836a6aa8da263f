//! Arithmetic that fails and rounds as in PostgreSQL. Integers do not wrap around. Floats do not overflow and cannot be
//! divided by zero. Floats become integers by rounding, and numerics become the nearest double.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray, Datum, Float32Array, Float64Array, LargeBinaryArray};
use arrow::buffer::NullBuffer;
use arrow::compute::kernels::numeric;
use arrow::datatypes::{ArrowPrimitiveType, DataType, Decimal128Type, Float32Type, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_types::nan::CanonicalNan;
use meridian_types::numeric::{ShortNumeric, write_text};
use meridian_types::sqlstate::{DIVISION_BY_ZERO, NUMERIC_VALUE_OUT_OF_RANGE};

use crate::failures::{function_error, no_such_function};
use crate::properties::Properties;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Operation {
    IntegerAdd,
    IntegerSubtract,
    IntegerMultiply,
    FloatAdd,
    FloatSubtract,
    FloatMultiply,
    FloatDivide,
    FloatNegate,
    Round,
    NumericToDouble,
    DoubleToReal,
}

impl Operation {
    const ALL: [Self; 11] = [
        Self::IntegerAdd,
        Self::IntegerSubtract,
        Self::IntegerMultiply,
        Self::FloatAdd,
        Self::FloatSubtract,
        Self::FloatMultiply,
        Self::FloatDivide,
        Self::FloatNegate,
        Self::Round,
        Self::NumericToDouble,
        Self::DoubleToReal,
    ];

    fn name(self) -> &'static str {
        match self {
            Self::IntegerAdd => "int_add",
            Self::IntegerSubtract => "int_subtract",
            Self::IntegerMultiply => "int_multiply",
            Self::FloatAdd => "float_add",
            Self::FloatSubtract => "float_subtract",
            Self::FloatMultiply => "float_multiply",
            Self::FloatDivide => "float_divide",
            Self::FloatNegate => "float_negate",
            Self::Round => "round_half_even",
            Self::NumericToDouble => "numeric_to_double",
            Self::DoubleToReal => "double_to_real",
        }
    }

    fn takes(self, data_type: &DataType) -> bool {
        match self {
            Self::IntegerAdd | Self::IntegerSubtract | Self::IntegerMultiply => data_type.is_integer(),
            Self::NumericToDouble => matches!(data_type, DataType::Decimal128(..) | DataType::LargeBinary),
            Self::DoubleToReal => *data_type == DataType::Float64,
            _ => data_type.is_floating(),
        }
    }

    fn takes_one(self) -> bool {
        matches!(self, Self::FloatNegate | Self::Round | Self::NumericToDouble | Self::DoubleToReal)
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct CheckedArithmetic {
    operation: Operation,
    signature: Signature,
}

static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let function = |operation| {
        let signature = Signature::user_defined(Volatility::Immutable);
        Arc::new(ScalarUDF::from(CheckedArithmetic { operation, signature }))
    };
    Operation::ALL.into_iter().map(function).collect()
});

/// All functions of this module.
#[must_use]
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.clone()
}

/// The operator that a function computes, if it adds, subtracts or multiplies integers.
#[must_use]
pub fn integer_operator_of(function: &ScalarUDF) -> Option<Operator> {
    match function.inner().downcast_ref::<CheckedArithmetic>()?.operation {
        Operation::IntegerAdd => Some(Operator::Plus),
        Operation::IntegerSubtract => Some(Operator::Minus),
        Operation::IntegerMultiply => Some(Operator::Multiply),
        _ => None,
    }
}

macro_rules! getters {
    ($($(#[$doc:meta])* $name:ident = $operation:ident;)*) => {
        $($(#[$doc])*
        #[must_use]
        pub fn $name() -> Arc<ScalarUDF> {
            Arc::clone(&FUNCTIONS[Operation::$operation as usize])
        })*
    };
}

getters! {
    /// `a + b` of one integer type.
    int_add = IntegerAdd;
    /// `a - b` of one integer type.
    int_subtract = IntegerSubtract;
    /// `a * b` of one integer type.
    int_multiply = IntegerMultiply;
    /// `a + b` of one float type.
    float_add = FloatAdd;
    /// `a - b` of one float type.
    float_subtract = FloatSubtract;
    /// `a * b` of one float type.
    float_multiply = FloatMultiply;
    /// `a / b` of one float type.
    float_divide = FloatDivide;
    /// The nearest whole number of a float; halves go to the even one.
    round_half_even = Round;
    /// The double that is nearest to a numeric.
    numeric_to_double = NumericToDouble;
    /// The real that is nearest to a double.
    double_to_real = DoubleToReal;
}

impl Properties for CheckedArithmetic {
    fn is_total(&self) -> bool {
        self.operation.takes_one() && self.operation != Operation::DoubleToReal
    }
}

impl ScalarUDFImpl for CheckedArithmetic {
    fn name(&self) -> &str {
        self.operation.name()
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn coerce_types(&self, types: &[DataType]) -> Result<Vec<DataType>> {
        let count = if self.operation.takes_one() { 1 } else { 2 };
        let uniform = types.windows(2).all(|pair| pair[0] == pair[1]);
        if types.len() == count && uniform && types.iter().all(|t| self.operation.takes(t)) {
            return Ok(types.to_vec());
        }
        Err(no_such_function(self.name(), types))
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match (self.operation, types) {
            (Operation::NumericToDouble, _) => Ok(DataType::Float64),
            (Operation::DoubleToReal, _) => Ok(DataType::Float32),
            (_, [first, ..]) => Ok(first.clone()),
            _ => internal_err!("{} without arguments", self.name()),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let whole = args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_)));
        let result = match (self.operation, args.args.as_slice()) {
            (Operation::FloatNegate, [value]) => numeric::neg(&value.to_array(args.number_rows)?)?.with_one_nan(),
            (Operation::Round, [value]) => round(&value.to_array(args.number_rows)?)?,
            (Operation::NumericToDouble, [value]) => doubles(&value.to_array(args.number_rows)?)?,
            (Operation::DoubleToReal, [value]) => reals(&value.to_array(args.number_rows)?)?,
            (
                Operation::FloatAdd | Operation::FloatSubtract | Operation::FloatMultiply | Operation::FloatDivide,
                [left, right],
            ) => floats(self.operation, left, right, args.number_rows)?,
            (operation, [left, right]) => integer(operation, left, right)?,
            _ => return internal_err!("{} with {} arguments", self.name(), args.args.len()),
        };
        if whole && !result.is_empty() {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

fn integer(operation: Operation, left: &ColumnarValue, right: &ColumnarValue) -> Result<ArrayRef> {
    let kernel = match operation {
        Operation::IntegerAdd => numeric::add,
        Operation::IntegerSubtract => numeric::sub,
        _ => numeric::mul,
    };
    let (left, right) = (datum(left)?, datum(right)?);
    Ok(kernel(left.as_ref(), right.as_ref())?)
}

fn datum(value: &ColumnarValue) -> Result<Box<dyn Datum>> {
    Ok(match value {
        ColumnarValue::Array(array) => Box::new(Arc::clone(array)),
        ColumnarValue::Scalar(scalar) => Box::new(scalar.to_scalar()?),
    })
}

fn floats(operation: Operation, left: &ColumnarValue, right: &ColumnarValue, rows: usize) -> Result<ArrayRef> {
    let result = match operation {
        Operation::FloatAdd => numeric::add(datum(left)?.as_ref(), datum(right)?.as_ref())?,
        Operation::FloatSubtract => numeric::sub(datum(left)?.as_ref(), datum(right)?.as_ref())?,
        Operation::FloatMultiply => numeric::mul(datum(left)?.as_ref(), datum(right)?.as_ref())?,
        _ => divide_floats(left, right, rows)?,
    };
    match result.data_type() {
        DataType::Float64 => checked_floats::<Float64Type>(operation, result, left, right),
        DataType::Float32 => checked_floats::<Float32Type>(operation, result, left, right),
        other => internal_err!("float arithmetic of {other}"),
    }
}

/// Rejects an infinite result of finite numbers, and a zero that results from other numbers by underflow.
fn checked_floats<T: ArrowPrimitiveType>(
    operation: Operation,
    result: ArrayRef,
    left: &ColumnarValue,
    right: &ColumnarValue,
) -> Result<ArrayRef>
where
    T::Native: Into<f64>,
{
    let scales = matches!(operation, Operation::FloatMultiply | Operation::FloatDivide);
    let is_suspect = |value: f64| !value.is_finite() | (scales & (value == 0.0));
    let results = result.as_primitive::<T>();
    if !results.values().iter().fold(false, |found, value| found | is_suspect((*value).into())) {
        return Ok(result);
    }
    let (left, right) = (left.to_array(result.len())?, right.to_array(result.len())?);
    let (left, right) = (left.as_primitive::<T>(), right.as_primitive::<T>());
    for row in (0..result.len()).filter(|row| results.is_valid(*row)) {
        let (value, a, b): (f64, f64, f64) =
            (results.value(row).into(), left.value(row).into(), right.value(row).into());
        if value.is_infinite() && a.is_finite() && b.is_finite() {
            return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
        }
        // An infinite divisor gives an exact zero.
        if scales && value == 0.0 && a != 0.0 && (operation == Operation::FloatDivide || b != 0.0) && !b.is_infinite() {
            return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: underflow"));
        }
    }
    Ok(result.with_one_nan())
}

/// The nearest doubles of numerics without limits. Those of many digits are found by parsing their text.
fn doubles_of_unlimited(values: &LargeBinaryArray) -> Result<ArrayRef> {
    let offsets = values.value_offsets();
    let mut doubles = vec![0.0; values.len()];
    let mut text = Vec::new();

    for (row, double) in doubles.iter_mut().enumerate().filter(|(row, _)| values.is_valid(*row)) {
        let short = ShortNumeric::decode_within(values.value_data(), offsets[row] as usize..offsets[row + 1] as usize);
        *double = match short.and_then(ShortNumeric::to_double) {
            Some(double) => double,
            None => {
                text.clear();
                write_text(values.value(row), &mut text);
                parse_double(&String::from_utf8_lossy(&text))?
            }
        };
    }
    Ok(Arc::new(Float64Array::new(doubles.into(), values.nulls().cloned())))
}

fn parse_double(text: &str) -> Result<f64> {
    match text.parse::<f64>() {
        Ok(double) if double.is_infinite() && !text.ends_with("Infinity") => Err(function_error(
            NUMERIC_VALUE_OUT_OF_RANGE,
            format!("\"{text}\" is out of range for type double precision"),
        )),
        Ok(double) => Ok(double),
        Err(_) => internal_err!("malformed numeric value"),
    }
}

/// The nearest doubles of numerics.
pub fn doubles(values: &ArrayRef) -> Result<ArrayRef> {
    if let Some(values) = values.as_binary_opt::<i64>() {
        return doubles_of_unlimited(values);
    }
    let Some(values) = values.as_primitive_opt::<Decimal128Type>() else {
        return internal_err!("numeric_to_double of {}", values.data_type());
    };
    let scale = values.scale();
    let doubles: Float64Array = values.unary(|value| decimal_to_double(value, scale));
    Ok(Arc::new(doubles))
}

fn reals(values: &ArrayRef) -> Result<ArrayRef> {
    let real = |double: f64| {
        let real = double as f32;
        if real.is_infinite() && double.is_finite() {
            return Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: overflow"));
        }
        if real == 0.0 && double != 0.0 {
            Err(function_error(NUMERIC_VALUE_OUT_OF_RANGE, "value out of range: underflow"))
        } else {
            Ok(real)
        }
    };
    let reals: Float32Array = values.as_primitive::<Float64Type>().try_unary(real)?;
    Ok(Arc::new(reals))
}

/// The double nearest to `value` x 10^-`scale`, the same as from parsing its digits.
#[must_use]
#[inline]
pub fn decimal_to_double(value: i128, scale: i8) -> f64 {
    let short = u32::try_from(scale).ok().and_then(|scale| ShortNumeric::new(value, scale)?.to_double());
    short.unwrap_or_else(|| format!("{value}e{}", -i32::from(scale)).parse().unwrap_or(f64::NAN))
}

fn divide_floats(left: &ColumnarValue, right: &ColumnarValue, rows: usize) -> Result<ArrayRef> {
    // A constant divisor needs to be checked only once.
    let may_be_zero = match right {
        ColumnarValue::Scalar(ScalarValue::Float64(divisor)) => *divisor == Some(0.0),
        ColumnarValue::Scalar(ScalarValue::Float32(divisor)) => *divisor == Some(0.0),
        _ => true,
    };
    if !may_be_zero {
        return Ok(numeric::div(datum(left)?.as_ref(), datum(right)?.as_ref())?);
    }
    let (left, right) = (left.to_array(rows)?, right.to_array(rows)?);
    match right.data_type() {
        DataType::Float64 => check_divisors::<Float64Type>(&left, &right)?,
        DataType::Float32 => check_divisors::<Float32Type>(&left, &right)?,
        other => return internal_err!("float division of {other}"),
    }
    Ok(numeric::div(&left, &right)?)
}

fn check_divisors<T: ArrowPrimitiveType>(left: &ArrayRef, right: &ArrayRef) -> Result<()>
where
    T::Native: Into<f64>,
{
    // A NULL on either side gives NULL, even for a divisor of zero. A dividend of NaN gives NaN.
    let nulls = NullBuffer::union(left.nulls(), right.nulls());
    let valid = |row: usize| nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row));
    let (left, right) = (left.as_primitive::<T>().values(), right.as_primitive::<T>().values());
    let is_zero = |(row, value): (usize, &T::Native)| {
        let (divisor, dividend): (f64, f64) = ((*value).into(), left[row].into());
        divisor == 0.0 && !dividend.is_nan() && valid(row)
    };
    if right.iter().enumerate().any(is_zero) {
        Err(function_error(DIVISION_BY_ZERO, "division by zero"))
    } else {
        Ok(())
    }
}

fn round(values: &ArrayRef) -> Result<ArrayRef> {
    Ok(match values.data_type() {
        DataType::Float64 => {
            let rounded: Float64Array = values.as_primitive::<Float64Type>().unary(f64::round_ties_even);
            Arc::new(rounded)
        }
        DataType::Float32 => {
            let rounded = values.as_primitive::<Float32Type>().unary::<_, Float32Type>(f32::round_ties_even);
            Arc::new(rounded)
        }
        other => return internal_err!("rounding of {other}"),
    })
}

#[cfg(test)]
mod tests {
    use arrow::datatypes::Field;
    use datafusion::common::DataFusionError;
    use datafusion::common::config::ConfigOptions;

    use super::*;

    fn call(function: &ScalarUDF, values: Vec<ScalarValue>) -> Result<ScalarValue> {
        let types: Vec<_> = values.iter().map(ScalarValue::data_type).collect();
        let fields = types.iter().map(|t| Arc::new(Field::new("a", t.clone(), true))).collect();
        let args = ScalarFunctionArgs {
            args: values.into_iter().map(ColumnarValue::Scalar).collect(),
            arg_fields: fields,
            number_rows: 1,
            return_field: Arc::new(Field::new("b", function.return_type(&types)?, true)),
            config_options: Arc::new(ConfigOptions::default()),
        };
        match function.invoke_with_args(args)? {
            ColumnarValue::Scalar(value) => Ok(value),
            ColumnarValue::Array(_) => internal_err!("an array"),
        }
    }

    fn decimal(value: i128, scale: i8) -> ScalarValue {
        ScalarValue::Decimal128(Some(value), 38, scale)
    }

    #[test]
    fn integers_do_not_wrap_around() {
        let int = |value: i32| ScalarValue::Int32(Some(value));
        assert_eq!(call(&int_add(), vec![int(1), int(2)]).unwrap(), int(3));
        let error = call(&int_add(), vec![int(i32::MAX), int(1)]).unwrap_err();
        assert!(matches!(error, DataFusionError::ArrowError(..)), "{error}");
        assert!(call(&int_subtract(), vec![int(0), int(i32::MIN)]).is_err());
        assert!(call(&int_multiply(), vec![int(i32::MAX), int(2)]).is_err());
    }

    #[test]
    fn floats_are_not_divided_by_zero() {
        let float = |value: f64| ScalarValue::Float64(Some(value));
        assert_eq!(call(&float_divide(), vec![float(1.0), float(4.0)]).unwrap(), float(0.25));
        assert!(call(&float_divide(), vec![float(1.0), float(-0.0)]).is_err());
        let null = ScalarValue::Float64(None);
        assert_eq!(call(&float_divide(), vec![null.clone(), float(0.0)]).unwrap(), null);
        let left: ArrayRef = Arc::new(Float64Array::from(vec![None, Some(1.0)]));
        let right: ArrayRef = Arc::new(Float64Array::from(vec![Some(0.0), Some(2.0)]));
        assert!(check_divisors::<Float64Type>(&left, &right).is_ok());
        assert!(check_divisors::<Float64Type>(&right, &right).is_err());
    }

    #[test]
    fn floats_do_not_overflow() {
        let float = |value: f64| ScalarValue::Float64(Some(value));
        let message = |result: Result<ScalarValue>| result.unwrap_err().to_string();
        assert!(message(call(&float_multiply(), vec![float(1e308), float(10.0)])).contains("overflow"));
        assert!(message(call(&float_add(), vec![float(f64::MAX), float(f64::MAX)])).contains("overflow"));
        assert!(message(call(&float_multiply(), vec![float(1e-300), float(1e-300)])).contains("underflow"));
        assert!(message(call(&float_divide(), vec![float(1e-300), float(1e300)])).contains("underflow"));
        let infinity = float(f64::INFINITY);
        assert_eq!(call(&float_multiply(), vec![infinity.clone(), float(2.0)]).unwrap(), infinity);
        assert_eq!(call(&float_divide(), vec![float(1.0), infinity]).unwrap(), float(0.0));
        assert_eq!(call(&float_multiply(), vec![float(0.0), float(2.0)]).unwrap(), float(0.0));
    }

    #[test]
    fn numerics_become_the_nearest_double() {
        assert_eq!(decimal_to_double(1, -15), 1e15);
        assert_eq!(decimal_to_double(1, 1), 0.1);
        assert_eq!(
            decimal_to_double(123_456_789_012_345_678_901_234_567_890, 10),
            12_345_678_901_234_567_890.123_456_789
        );
        assert_eq!(decimal_to_double(-5, 38), -5e-38);
        assert_eq!(call(&numeric_to_double(), vec![decimal(25, 1)]).unwrap(), ScalarValue::Float64(Some(2.5)));
    }

    #[test]
    fn ties_round_to_even() {
        let float = |value: f64| ScalarValue::Float64(Some(value));
        for (value, rounded) in [(0.5, 0.0), (1.5, 2.0), (-2.5, -2.0), (2.6, 3.0)] {
            assert_eq!(call(&round_half_even(), vec![float(value)]).unwrap(), float(rounded));
        }
    }
}
