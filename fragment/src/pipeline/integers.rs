//! Arithmetic of integers and decimals in 64 bits. Each vector carries a bound of its values, which proves beforehand
//! that no row overflows. A vector without that proof is left to the operators that check each row, or have more bits.

use arrow::array::{Array, ArrayRef, AsArray, Int32Array, Int64Array};
use arrow::buffer::{NullBuffer, ScalarBuffer};
use arrow::datatypes::{ArrowNativeType, DataType, Decimal128Type, Int16Type, Int64Type, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::{CastExpr, Literal};
use meridian_hyperfunctions::arithmetic::integer_operator_of;
use meridian_hyperfunctions::decimals::operator_of;
use meridian_proto::rows::{map_pairs, vectorised};

use super::frame::VectorFrame;
use crate::join::{JoinExprRef, position_of};

/// An expression of integers and unscaled decimals. It declines each vector on which it could fail.
#[derive(Clone, PartialEq)]
pub(super) enum IntegerExpr {
    Column(usize),
    /// `input * factor + addend`
    Linear {
        input: Box<Self>,
        factor: i64,
        addend: i64,
    },
    Sum(Box<[Self; 2]>),
    Product(Box<[Self; 2]>),
    /// The result of an operator of integers, which fails beyond the greatest value of its type.
    Checked {
        input: Box<Self>,
        max: i64,
    },
}

enum Operand {
    Constant(i64),
    Varying(IntegerExpr),
}

impl IntegerExpr {
    pub fn compile(expr: &JoinExprRef, schema: &Schema) -> Option<Self> {
        match Operand::compile(expr, schema)? {
            (Operand::Varying(compiled), _) => Some(compiled),
            (Operand::Constant(_), _) => None,
        }
    }

    /// The expression as `input * factor + addend`, and the greatest magnitude of the input at which it cannot fail.
    pub fn split_linear(&self) -> Option<(&Self, i64, i64, i64)> {
        let (linear, max) = match self {
            Self::Checked { input, max } => (&**input, *max),
            other => (other, i64::MAX),
        };
        let Self::Linear { input, factor, addend } = linear else { return None };
        let input_max = max.checked_sub(addend.checked_abs()?)?.checked_div(factor.checked_abs()?)?;
        Some((&**input, *factor, *addend, input_max))
    }

    /// `None` if a value may need more than 64 bits, or more than its type has.
    pub fn evaluate(&self, frame: &mut VectorFrame) -> Result<Option<Int64Array>> {
        match self {
            Self::Column(at) => Ok(as_integers(&frame.compact(*at)?)),
            _ => Ok(self.bounded(frame)?.map(|(values, _)| values)),
        }
    }

    /// The values, and a bound of their magnitude.
    fn bounded(&self, frame: &mut VectorFrame) -> Result<Option<(Int64Array, i64)>> {
        Ok(match self {
            Self::Column(at) => as_integers(&frame.compact(*at)?)
                .and_then(|values| magnitude(values.values()).map(|bound| (values, bound))),
            &Self::Linear { ref input, factor, addend } => input.bounded(frame)?.and_then(|(values, bound)| {
                let bound = bound.checked_mul(factor.checked_abs()?)?.checked_add(addend.checked_abs()?)?;
                let values = match factor {
                    1 => combine(&values, &values, move |value, _| addend + value),
                    -1 => combine(&values, &values, move |value, _| addend - value),
                    _ => combine(&values, &values, move |value, _| value * factor + addend),
                };
                Some((values, bound))
            }),
            Self::Checked { input, max } => input.bounded(frame)?.filter(|(_, bound)| bound <= max),
            Self::Sum(sides) => sides[0].bounded(frame)?.zip(sides[1].bounded(frame)?).and_then(|(left, right)| {
                left.1.checked_add(right.1).map(|bound| (combine(&left.0, &right.0, |a, b| a + b), bound))
            }),
            Self::Product(sides) => sides[0].bounded(frame)?.zip(sides[1].bounded(frame)?).and_then(|(left, right)| {
                // AVX2 multiplies 32 bits in one instruction, and 64 in seven.
                if left.1.max(right.1) <= i32::MAX.into() {
                    return Some((
                        combine(&left.0, &right.0, |a, b| i64::from(a as i32) * i64::from(b as i32)),
                        left.1 * right.1,
                    ));
                }
                left.1.checked_mul(right.1).map(|bound| (combine(&left.0, &right.0, |a, b| a * b), bound))
            }),
        })
    }
}

impl Operand {
    /// Also returns the expression's type.
    fn compile(expr: &JoinExprRef, schema: &Schema) -> Option<(Self, DataType)> {
        if let Some(at) = position_of(expr) {
            let data_type = schema.fields().get(at)?.data_type();
            return digits_of(data_type).map(|_| (Self::Varying(IntegerExpr::Column(at)), data_type.clone()));
        }
        if let Some(literal) = expr.downcast_ref::<Literal>() {
            return Some((Self::Constant(integer_of(literal.value())?), literal.value().data_type()));
        }
        if let Some(cast) = expr.downcast_ref::<CastExpr>() {
            let ((input, from), to) = (Self::compile(cast.expr(), schema)?, cast.cast_type());
            let is_wider = (to.is_decimal() || from.is_integer()) && digits_of(to)?.0 >= digits_of(&from)?.0;
            return Some((input.linear(rescaling(&from, to).filter(|_| is_wider)?, 0)?, to.clone()));
        }
        let call = expr.downcast_ref::<ScalarFunctionExpr>()?;
        let operator = operator_of(call.fun()).or_else(|| integer_operator_of(call.fun()))?;
        let ([left, right], to) = (call.args(), call.return_type()) else { return None };
        let ((left, left_type), (right, right_type)) = (Self::compile(left, schema)?, Self::compile(right, schema)?);
        let result = if operator == Operator::Multiply {
            left.times(right)
        } else {
            let sign = if operator == Operator::Minus { -1 } else { 1 };
            left.linear(rescaling(&left_type, to)?, 0)?.plus(right.linear(sign * rescaling(&right_type, to)?, 0)?)
        };
        Some((result?.checked(to)?, to.clone()))
    }

    /// An operator's result within the range of its type. That of a decimal holds all results.
    fn checked(self, data_type: &DataType) -> Option<Self> {
        let max = match data_type {
            DataType::Int16 => i16::MAX.into(),
            DataType::Int32 => i32::MAX.into(),
            DataType::Int64 => i64::MAX,
            _ => return Some(self),
        };
        let Self::Varying(input) = self else { return None };
        Some(Self::Varying(IntegerExpr::Checked { input: Box::new(input), max }))
    }

    fn times(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Constant(factor), other) | (other, Self::Constant(factor)) => other.linear(factor, 0),
            (Self::Varying(left), Self::Varying(right)) => {
                Some(Self::Varying(IntegerExpr::Product(Box::new([left, right]))))
            }
        }
    }

    fn plus(self, other: Self) -> Option<Self> {
        match (self, other) {
            (Self::Constant(addend), other) | (other, Self::Constant(addend)) => other.linear(1, addend),
            (Self::Varying(left), Self::Varying(right)) => {
                Some(Self::Varying(IntegerExpr::Sum(Box::new([left, right]))))
            }
        }
    }

    fn linear(self, factor: i64, addend: i64) -> Option<Self> {
        let apply = |value: i64| value.checked_mul(factor)?.checked_add(addend);
        Some(match self {
            _ if (factor, addend) == (1, 0) => self,
            Self::Constant(value) => Self::Constant(apply(value)?),
            Self::Varying(IntegerExpr::Linear { input, factor: inner, addend }) => {
                Self::Varying(IntegerExpr::Linear { input, factor: inner.checked_mul(factor)?, addend: apply(addend)? })
            }
            Self::Varying(input) => Self::Varying(IntegerExpr::Linear { input: Box::new(input), factor, addend }),
        })
    }
}

/// The digits before and behind the point.
pub(super) fn digits_of(data_type: &DataType) -> Option<(i16, i8)> {
    Some(match data_type {
        DataType::Int16 => (5, 0),
        DataType::Int32 => (10, 0),
        DataType::Int64 => (19, 0),
        DataType::Decimal128(precision, scale) | DataType::Decimal256(precision, scale) => {
            (i16::from(*precision) - i16::from(*scale), *scale)
        }
        _ => return None,
    })
}

/// The factor that gives a value a greater scale.
fn rescaling(from: &DataType, to: &DataType) -> Option<i64> {
    10_i64.checked_pow(u32::try_from(digits_of(to)?.1.checked_sub(digits_of(from)?.1)?).ok()?)
}

/// The number that stands for an integer, a time or a decimal.
pub(super) fn integer_of(value: &ScalarValue) -> Option<i64> {
    match value {
        ScalarValue::Int16(value) => value.map(i64::from),
        ScalarValue::Int32(value) | ScalarValue::Date32(value) => value.map(i64::from),
        ScalarValue::Int64(value) | ScalarValue::TimestampMicrosecond(value, _) => *value,
        ScalarValue::Decimal128(value, ..) => (*value)?.try_into().ok(),
        _ => None,
    }
}

/// The numbers that stand for integers, times or decimals; `None` unless all fit.
pub(super) fn as_integers(column: &ArrayRef) -> Option<Int64Array> {
    match column.data_type() {
        DataType::Int64 => Some(column.as_primitive::<Int64Type>().clone()),
        DataType::Timestamp(..) => Some(Int64Array::new(native_values(column), column.nulls().cloned())),
        DataType::Int32 | DataType::Date32 => {
            Some(Int32Array::new(native_values(column), column.nulls().cloned()).unary(i64::from))
        }
        DataType::Int16 => Some(column.as_primitive::<Int16Type>().unary(i64::from)),
        DataType::Decimal128(..) => {
            let wide = column.as_primitive::<Decimal128Type>();
            let lost =
                wide.values().iter().fold(0, |lost, value| lost | ((*value >> 64) as i64 ^ (*value as i64 >> 63)));
            (lost == 0).then(|| wide.unary(|value| value as i64))
        }
        _ => None,
    }
}

/// The values of a primitive column of this width.
pub(super) fn native_values<T: ArrowNativeType>(column: &ArrayRef) -> ScalarBuffer<T> {
    let data = column.to_data();
    ScalarBuffer::new(data.buffers()[0].clone(), data.offset(), data.len())
}

/// A bound of the absolute values, less than twice the greatest.
pub(super) fn magnitude(values: &[i64]) -> Option<i64> {
    vectorised(
        #[inline(always)]
        || values.iter().fold(0, |bits, value| bits | (value ^ (value >> 63))),
    )
    .checked_add(1)
}

pub(super) fn combine(left: &Int64Array, right: &Int64Array, operator: impl Fn(i64, i64) -> i64) -> Int64Array {
    let values = map_pairs(left.values(), right.values(), operator);
    Int64Array::new(values.into(), NullBuffer::union(left.nulls(), right.nulls()))
}
