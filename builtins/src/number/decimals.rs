//! Sums, differences and products of decimals whose declared digits leave no room for an overflow. A result of more
//! than 38 declared digits is held in 256 bits, but computed with 128 while the values fit.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, PrimitiveArray};
use arrow::buffer::{NullBuffer, ScalarBuffer};
use arrow::datatypes::{
    ArrowPrimitiveType, DECIMAL128_MAX_PRECISION, DECIMAL256_MAX_PRECISION, DataType, Decimal128Type, Decimal256Type,
    i256,
};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{
    ColumnarValue, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature, Volatility,
};
use meridian_types::SqlType;
use meridian_types::types::NUMERIC_UNLIMITED;

use crate::properties::Properties;

#[derive(Debug, PartialEq, Eq, Hash)]
pub(crate) struct DecimalArithmetic {
    op: Operator,
    signature: Signature,
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    let function = |op| DecimalArithmetic { op, signature: Signature::any(2, Volatility::Immutable) };
    [Operator::Plus, Operator::Minus, Operator::Multiply].map(|op| Arc::new(ScalarUDF::from(function(op)))).into()
}

/// The operator that a function computes, if it is one of these.
#[must_use]
pub fn operator_of(function: &ScalarUDF) -> Option<Operator> {
    function.inner().downcast_ref::<DecimalArithmetic>().map(|arithmetic| arithmetic.op)
}

/// The decimal that holds every result of an operator; `None` if there is none, or if an operand is no decimal.
#[must_use]
pub fn result_type(op: Operator, left: &DataType, right: &DataType) -> Option<DataType> {
    let operands = [left, right];
    let (left, right) = (digits_of(left)?, digits_of(right)?);
    let (whole, scale) = match op {
        Operator::Multiply => (left.0 + right.0, left.1 + right.1),
        Operator::Plus | Operator::Minus => (left.0.max(right.0), left.1.max(right.1)),
        _ => return None,
    };
    // A sum of rows may exceed its declared digits by a fraction of one, which the further digit covers.
    let (precision, scale) = (u8::try_from(whole + scale + 1).ok()?, i8::try_from(scale).ok()?);
    if precision <= DECIMAL128_MAX_PRECISION {
        return Some(DataType::Decimal128(precision, scale));
    }
    // A `numeric` column of release 0.1.0 has no fixed scale: the zeros at the end of its values do not count.
    let is_older = operands.contains(&&SqlType::Numeric(Some(NUMERIC_UNLIMITED)).arrow());
    (precision <= DECIMAL256_MAX_PRECISION && !is_older).then_some(DataType::Decimal256(precision, scale))
}

/// The digits before and after the point.
fn digits_of(data_type: &DataType) -> Option<(u32, u32)> {
    let (DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale)) = data_type else {
        return None;
    };
    let scale = u32::try_from(*scale).ok()?;
    Some((u32::from(*precision).checked_sub(scale)?, scale))
}

impl Properties for DecimalArithmetic {
    fn is_total(&self) -> bool {
        true
    }
}

impl ScalarUDFImpl for DecimalArithmetic {
    fn name(&self) -> &str {
        match self.op {
            Operator::Plus => "decimal_add",
            Operator::Minus => "decimal_subtract",
            _ => "decimal_multiply",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let result = if let [left, right] = types { result_type(self.op, left, right) } else { None };
        result.map_or_else(|| internal_err!("{} of {types:?}", self.name()), Ok)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let is_constant = args.args.iter().all(|argument| matches!(argument, ColumnarValue::Scalar(_)));
        let operands = args.args.iter().map(|argument| argument.to_array(1)).collect::<Result<Vec<_>>>()?;
        let types: Vec<_> = operands.iter().map(|column| column.data_type().clone()).collect();
        let data_type = self.return_type(&types)?;
        let result = match compute_short(self.op, &operands[0], &operands[1], &data_type) {
            Some(result) => result,
            None => {
                let columns = ColumnarValue::values_to_arrays(&args.args)?;
                compute(self.op, &columns[0], &columns[1], data_type)
            }
        };
        if is_constant {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&result, 0)?));
        }
        Ok(ColumnarValue::Array(result))
    }
}

/// The result if all values and their factors fit 64 bits. A column of one row stands for each row of the other.
fn compute_short(op: Operator, left: &ArrayRef, right: &ArrayRef, data_type: &DataType) -> Option<ArrayRef> {
    let rows = if left.len() == 1 { right.len() } else { left.len() };
    if [left, right].iter().any(|column| column.len() != rows && column.is_null(0)) {
        return None;
    }
    let operands =
        [left.as_primitive_opt::<Decimal128Type>()?.values(), right.as_primitive_opt::<Decimal128Type>()?.values()];
    let nulls =
        NullBuffer::union(left.nulls().filter(|_| left.len() == rows), right.nulls().filter(|_| right.len() == rows));
    if op == Operator::Multiply {
        return short_column(operands.map(|operand| &operand[..]), nulls, data_type, |a, b| a * b);
    }
    let factor = |array: &ArrayRef| 10_i64.checked_pow(digits_of(data_type)?.1 - digits_of(array.data_type())?.1);
    let (one, other) = (factor(left)?, factor(right)? * if op == Operator::Minus { -1 } else { 1 });
    short_column(operands.map(|operand| &operand[..]), nulls, data_type, |a, b| {
        a * i128::from(one) + b * i128::from(other)
    })
}

fn short_column(
    operands: [&[i128]; 2],
    nulls: Option<NullBuffer>,
    data_type: &DataType,
    op: impl Fn(i128, i128) -> i128,
) -> Option<ArrayRef> {
    Some(match data_type {
        DataType::Decimal128(..) => {
            column_of::<Decimal128Type>(short_results(operands, op)?.into(), nulls, data_type.clone())
        }
        _ => {
            let values = short_results(operands, |a, b| i256::from_i128(op(a, b)))?;
            column_of::<Decimal256Type>(values.into(), nulls, data_type.clone())
        }
    })
}

/// Computes with the low 64 bits of each value, and checks in the same pass that those are all.
fn short_results<T>(operands: [&[i128]; 2], op: impl Fn(i128, i128) -> T) -> Option<Vec<T>> {
    let mut lost = 0;
    let mut result = |a: i128, b: i128| {
        let (short_a, short_b) = (i128::from(a as i64), i128::from(b as i64));
        lost |= ((a ^ short_a | b ^ short_b) >> 64) as u64;
        op(short_a, short_b)
    };
    let results = match operands {
        [[a], right] => right.iter().map(|b| result(*a, *b)).collect(),
        [left, [b]] => left.iter().map(|a| result(*a, *b)).collect(),
        [left, right] => left.iter().zip(right).map(|(a, b)| result(*a, *b)).collect(),
    };
    (lost == 0).then_some(results)
}

/// Wrapping operations are exact here, since the result's type holds all results. Only values under a NULL may wrap.
fn compute(op: Operator, left: &ArrayRef, right: &ArrayRef, data_type: DataType) -> ArrayRef {
    let scale_of = |data_type: &DataType| digits_of(data_type).map_or(0, |(_, scale)| scale);
    let added = |column: &ArrayRef| scale_of(&data_type) - scale_of(column.data_type());
    let (left_zeros, right_zeros) = (added(left), added(right));
    let sign = if op == Operator::Minus { -1 } else { 1 };
    let nulls = NullBuffer::union(left.nulls(), right.nulls());
    if let DataType::Decimal128(..) = data_type {
        let (of_left, of_right) = (10_i128.wrapping_pow(left_zeros), 10_i128.wrapping_pow(right_zeros) * sign);
        let pairs = narrow_values(left).iter().zip(narrow_values(right));
        let values = match op {
            Operator::Multiply => pairs.map(|(a, b)| a.wrapping_mul(*b)).collect(),
            _ => pairs.map(|(a, b)| a.wrapping_mul(of_left).wrapping_add(b.wrapping_mul(of_right))).collect(),
        };
        return column_of::<Decimal128Type>(values, nulls, data_type);
    }
    let ten = i256::from_i128(10);
    let of_left = ten.wrapping_pow(left_zeros);
    let of_right = ten.wrapping_pow(right_zeros).wrapping_mul(i256::from_i128(sign));
    let (left, right) = (WideColumn::of(left), WideColumn::of(right));
    let pairs = (0..left.len()).map(|row| (left.value(row), right.value(row)));
    let values = match op {
        Operator::Multiply => pairs.map(|(a, b)| product(a, b)).collect(),
        _ => pairs.map(|(a, b)| product(a, of_left).wrapping_add(product(b, of_right))).collect(),
    };
    column_of::<Decimal256Type>(values, nulls, data_type)
}

fn narrow_values(column: &ArrayRef) -> &[i128] {
    column.as_primitive::<Decimal128Type>().values()
}

fn column_of<T: ArrowPrimitiveType>(
    values: ScalarBuffer<T::Native>,
    nulls: Option<NullBuffer>,
    data_type: DataType,
) -> ArrayRef {
    Arc::new(PrimitiveArray::<T>::new(values, nulls).with_data_type(data_type))
}

/// A column of decimals of either width, read with 256 bits.
enum WideColumn<'a> {
    Widened(&'a [i128]),
    Held(&'a [i256]),
}

impl<'a> WideColumn<'a> {
    fn of(column: &'a ArrayRef) -> Self {
        match column.as_primitive_opt::<Decimal256Type>() {
            Some(values) => Self::Held(values.values()),
            None => Self::Widened(narrow_values(column)),
        }
    }

    fn len(&self) -> usize {
        match self {
            Self::Widened(values) => values.len(),
            Self::Held(values) => values.len(),
        }
    }

    #[inline]
    fn value(&self, row: usize) -> i256 {
        match self {
            Self::Widened(values) => i256::from_i128(values[row]),
            Self::Held(values) => values[row],
        }
    }
}

/// Two factors of 64 bits need one instruction, and two of 256 bits ten.
#[inline]
fn product(one: i256, other: i256) -> i256 {
    let short = |value: i256| value.to_i128().and_then(|value| i64::try_from(value).ok());
    match (short(one), short(other)) {
        (Some(one), Some(other)) => i256::from_i128(i128::from(one) * i128::from(other)),
        _ => one.wrapping_mul(other),
    }
}
