//! Filters a vector term by term. Comparisons of numbers and times come first: they cannot fail, and zone maps may
//! answer them. Each other term sees only the rows that those before it have left.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DataType, Float64Type, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Literal};
use datafusion::physical_expr::split_conjunction;
use meridian_proto::rows::{bits_of, bits_of_pairs};

use super::expression::{VectorExpr, without_nulls};
use super::frame::VectorFrame;
use super::integers::{as_integers, integer_of, native_values};
use crate::join::{JoinExprRef, position_of};

/// Rows for each passing one up to which the next comparison tests them all. That is cheaper than picking some.
const TESTED_PER_PASSING_MAX: usize = 16;

pub(super) struct VectorConjunction {
    /// Each comparison with its expression, which serves decimals beyond 64 bits.
    comparisons: Vec<(Comparison, VectorExpr)>,
    others: Vec<VectorExpr>,
}

enum Comparison {
    /// A column of integers, times or decimals, and a range with both ends.
    Range(usize, i64, i64),
    /// A column of doubles, and a constant that is not NaN.
    Float(usize, Operator, f64),
    /// The first column is less than the second, or with `is_negated` it is not.
    Less { columns: [usize; 2], is_negated: bool },
}

impl VectorConjunction {
    pub fn try_new(predicate: &JoinExprRef, schema: &Schema) -> Result<Self> {
        let (mut comparisons, mut others) = (Vec::new(), Vec::new());
        for term in split_conjunction(predicate) {
            let expr = VectorExpr::try_new(term, schema)?;
            match Comparison::of(term, schema) {
                Some(comparison) => comparisons.push((comparison, expr)),
                None => others.push(expr),
            }
        }
        Ok(Self { comparisons, others })
    }

    pub fn apply(&mut self, frame: &mut VectorFrame) -> Result<()> {
        let mut passing: Option<BooleanBuffer> = None;
        for (comparison, expr) in &mut self.comparisons {
            if frame.row_count == 0 || comparison.is_proven(frame) {
                continue;
            }
            let bits = comparison.test(frame)?.map_or_else(|| expr.passing(frame), Ok)?;
            passing = Some(passing.map_or_else(|| bits.clone(), |earlier| &earlier & &bits));
            if let Some(few) = passing.take_if(|bits| bits.count_set_bits() * TESTED_PER_PASSING_MAX < bits.len()) {
                frame.keep(&few)?;
            }
        }
        passing.map_or(Ok(()), |bits| frame.keep(&bits))?;
        for term in &mut self.others {
            if frame.row_count > 0 {
                let bits = term.passing(frame)?;
                frame.keep(&bits)?;
            }
        }
        Ok(())
    }
}

impl Comparison {
    fn of(term: &JoinExprRef, schema: &Schema) -> Option<Self> {
        use Operator::{Eq, Gt, GtEq, Lt, LtEq};
        let term = term.downcast_ref::<BinaryExpr>().filter(|term| matches!(term.op(), Eq | Lt | LtEq | Gt | GtEq))?;
        let (column, operator) = (compared_column(term.left())?, *term.op());
        let data_type = schema.field(column).data_type();
        let Some(constant) = term.right().downcast_ref::<Literal>().map(Literal::value) else {
            let other = compared_column(term.right()).filter(|at| schema.field(*at).data_type() == data_type)?;
            let columns = if matches!(operator, Lt | GtEq) { [column, other] } else { [other, column] };
            return (operator != Eq && data_type.is_primitive())
                .then_some(Self::Less { columns, is_negated: matches!(operator, LtEq | GtEq) });
        };
        Some(match (constant, operator) {
            _ if constant.data_type() != *data_type => return None,
            (ScalarValue::Float64(value), _) => Self::Float(column, operator, value.filter(|value| !value.is_nan())?),
            (_, Lt) => Self::Range(column, i64::MIN, integer_of(constant)?.checked_sub(1)?),
            (_, LtEq) => Self::Range(column, i64::MIN, integer_of(constant)?),
            (_, Gt) => Self::Range(column, integer_of(constant)?.checked_add(1)?, i64::MAX),
            (_, GtEq) => Self::Range(column, integer_of(constant)?, i64::MAX),
            _ => Self::Range(column, integer_of(constant)?, integer_of(constant)?),
        })
    }

    fn is_proven(&self, frame: &VectorFrame) -> bool {
        let Self::Range(column, low, high) = *self else { return false };
        frame.value_range(column).is_some_and(|(min, max)| low <= min && max <= high)
    }

    /// `None` for values that only the expression can compare.
    fn test(&self, frame: &mut VectorFrame) -> Result<Option<BooleanBuffer>> {
        let (Self::Range(at, ..) | Self::Float(at, ..) | Self::Less { columns: [at, _], .. }) = *self;
        if let Self::Range(_, low, high) = *self
            && let Some(bits) = frame.within(at, (low, high))
        {
            return Ok(Some(bits));
        }
        let column = frame.compact(at)?;
        let bits = match *self {
            Self::Range(_, low, high) => within(&column, low, high),
            Self::Float(_, operator, constant) => {
                Some(compare_floats(column.as_primitive::<Float64Type>().values(), operator, constant))
            }
            Self::Less { columns: [_, other], is_negated } => {
                let other = frame.compact(other)?;
                less(&column, &other).map(|bits| without_nulls(if is_negated { !&bits } else { bits }, other.nulls()))
            }
        };
        Ok(bits.map(|bits| without_nulls(bits, column.nulls())))
    }
}

/// The planner adds zero to a double, so that both zeros are equal. Here they are anyway.
fn compared_column(expr: &JoinExprRef) -> Option<usize> {
    let is_zero = |addend: &Literal| matches!(addend.value(), ScalarValue::Float64(Some(0.0)));
    let sum = expr.downcast_ref::<BinaryExpr>().filter(|sum| *sum.op() == Operator::Plus);
    position_of(sum.filter(|sum| sum.right().downcast_ref().is_some_and(is_zero)).map_or(expr, BinaryExpr::left))
}

fn within(column: &ArrayRef, low: i64, high: i64) -> Option<BooleanBuffer> {
    if let (DataType::Int32 | DataType::Date32, Ok(low), Ok(high)) =
        (column.data_type(), i32::try_from(low.max(i32::MIN.into())), i32::try_from(high.min(i32::MAX.into())))
    {
        return Some(bits_of(&native_values(column), move |value: i32| (low <= value) & (value <= high)));
    }
    Some(bits_of(as_integers(column)?.values(), move |value| (low <= value) & (value <= high)))
}

/// NaN is greater than all numbers.
fn compare_floats(values: &[f64], operator: Operator, constant: f64) -> BooleanBuffer {
    let bits = match operator {
        Operator::Lt | Operator::GtEq => bits_of(values, move |value| value < constant),
        Operator::LtEq | Operator::Gt => bits_of(values, move |value| value <= constant),
        _ => bits_of(values, move |value| value == constant),
    };
    if matches!(operator, Operator::Gt | Operator::GtEq) { !&bits } else { bits }
}

fn less(left: &ArrayRef, right: &ArrayRef) -> Option<BooleanBuffer> {
    Some(match left.data_type() {
        DataType::Int32 | DataType::Date32 => {
            bits_of_pairs(&native_values(left), &native_values(right), |a: i32, b| a < b)
        }
        DataType::Float64 => {
            bits_of_pairs(&native_values(left), &native_values(right), |a: f64, b| (a < b) | (b.is_nan() & !a.is_nan()))
        }
        _ => bits_of_pairs(as_integers(left)?.values(), as_integers(right)?.values(), |a, b| a < b),
    })
}
