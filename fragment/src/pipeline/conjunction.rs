//! Filters a vector term by term. Comparisons of numbers and times come first: they cannot fail, and zone maps may
//! answer them. Each other term sees only the rows that those before it have left.

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DataType, Float64Type, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, Literal};
use datafusion::physical_expr::split_conjunction;
use meridian_proto::numeric::{leading_word, split_key};
use meridian_proto::rows::{bits_of, bits_of_pairs};

use super::expression::{VectorExpr, without_nulls};
use super::frame::VectorFrame;
use super::integers::{as_integers, integer_of, native_values};
use crate::bound::numeric_column_of;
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
    /// A column of numerics without limits, and a range of their leading words with both ends.
    NumericRange(usize, u64, u64),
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
        if let Some(column) = numeric_column_of(term.left()) {
            return Self::of_numerics(column, term, schema);
        }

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

    /// No key is a prefix of another one. So a constant of up to eight bytes is compared with as many of each value.
    fn of_numerics(column: usize, term: &BinaryExpr, schema: &Schema) -> Option<Self> {
        let ScalarValue::Binary(Some(key)) = term.right().downcast_ref::<Literal>()?.value() else { return None };
        let (key, []) = split_key(key)? else { return None };
        if *schema.field(column).data_type() != DataType::LargeBinary || key.len() > size_of::<u64>() {
            return None;
        }

        let first = leading_word(key, 0..key.len());
        let last = first | u64::MAX.unbounded_shr(8 * key.len() as u32);
        let (low, high) = match term.op() {
            Operator::Lt => (0, first.checked_sub(1)?),
            Operator::LtEq => (0, last),
            Operator::Gt => (last.checked_add(1)?, u64::MAX),
            Operator::GtEq => (first, u64::MAX),
            _ => (first, last),
        };
        Some(Self::NumericRange(column, low, high))
    }

    fn is_proven(&self, frame: &VectorFrame) -> bool {
        let Self::Range(column, low, high) = *self else { return false };
        frame.value_range(column).is_some_and(|(min, max)| low <= min && max <= high)
    }

    /// `None` for values that only the expression can compare.
    fn test(&self, frame: &mut VectorFrame) -> Result<Option<BooleanBuffer>> {
        let at = match *self {
            Self::Range(at, ..) | Self::NumericRange(at, ..) | Self::Float(at, ..) => at,
            Self::Less { columns: [at, _], .. } => at,
        };
        if let Self::Range(_, low, high) = *self
            && let Some(bits) = frame.within(at, (low, high))
        {
            return Ok(Some(bits));
        }
        let column = frame.compact(at)?;
        let bits = match *self {
            Self::Range(_, low, high) => within(&column, low, high),
            Self::NumericRange(_, low, high) => Some(compare_numerics(&column, low, high)),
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

fn compare_numerics(column: &ArrayRef, low: u64, high: u64) -> BooleanBuffer {
    let strings = column.as_binary::<i64>();
    let bytes = strings.value_data();

    // The bytes after a value's key decide nothing, so the word may reach into the next value.
    let word_at = |start: &i64| leading_word(bytes, *start as usize..*start as usize + size_of::<u64>());
    let words: Vec<u64> = strings.value_offsets()[..strings.len()].iter().map(word_at).collect();
    bits_of(&words, move |word| (low <= word) & (word <= high))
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
