//! Arithmetic of numerics without limits in 64 bits. A vector has one scale, as a vector of decimals has, and also
//! knows how many digits each of its rows shows. A vector with a longer number is left to the general operators.

use arrow::array::{Array, AsArray, Int64Array};
use arrow::buffer::NullBuffer;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::{Result, ScalarValue};
use datafusion::physical_expr::ScalarFunctionExpr;
use datafusion::physical_expr::expressions::Literal;
use meridian_hyperfunctions::numerics::{UNLIMITED, narrowed, numeric_function};
use meridian_proto::numeric::ScaledNumerics;
use meridian_proto::rows::{map_pairs, vectorised};
use meridian_proto::types::NUMERIC_UNLIMITED;

use super::frame::VectorFrame;
use super::integers::{IntegerExpr, combine, digits_of, magnitude};
use crate::join::{JoinExprRef, position_of};

/// Greatest scale of a vector. Its power of ten fits 128 bits.
const SCALE_MAX: u8 = 38;

/// An expression of exact numbers, which fails on no row.
#[derive(Clone, PartialEq)]
pub(super) enum NumericExpr {
    Column(usize),
    /// An expression of integers or decimals, and its scale.
    Decimal(IntegerExpr, u8),
    /// The digits and the scale.
    Constant(i64, u8),
    Sum(Box<[Self; 2]>),
    Product(Box<[Self; 2]>),
}

pub(super) struct NumericVector {
    /// Each number times 10^`scale`.
    pub digits: Int64Array,
    pub scale: u8,
    /// The digits that each number shows behind its point, at most `scale`; `None` if all show that many.
    pub own_scales: Option<Vec<u8>>,
}

impl NumericExpr {
    pub fn compile(expr: &JoinExprRef, schema: &Schema) -> Option<Self> {
        let data_type = expr.data_type(schema).ok()?;
        // The decimals of release 0.1.0 show no zeros at their ends.
        if data_type == DataType::Decimal128(NUMERIC_UNLIMITED.0, NUMERIC_UNLIMITED.1) {
            return None;
        }

        if let Some(literal) = expr.downcast_ref::<Literal>() {
            let ScalarValue::Decimal128(Some(digits), _, scale) = narrowed(literal.value())? else { return None };
            return Some(Self::Constant(digits.try_into().ok()?, scale.try_into().ok()?));
        }
        if data_type != UNLIMITED {
            let (_, scale) = digits_of(&data_type)?;
            return Some(Self::Decimal(IntegerExpr::compile(expr, schema)?, scale.try_into().ok()?));
        }
        match position_of(expr) {
            Some(at) => Some(Self::Column(at)),
            None => Self::compile_call(expr.downcast_ref()?, schema),
        }
    }

    fn compile_call(call: &ScalarFunctionExpr, schema: &Schema) -> Option<Self> {
        let calls = |name: &str| call.fun() == numeric_function(name).as_ref();
        let negate = |value: Self| Self::Product(Box::new([value, Self::Constant(-1, 0)]));

        match call.args() {
            [value] if calls("numeric_value") => Self::compile(value, schema),
            [value] if calls("numeric_negate") => Self::compile(value, schema).map(negate),
            [left, right] => {
                let (left, right) = (Self::compile(left, schema)?, Self::compile(right, schema)?);
                if calls("numeric_add") {
                    Some(Self::Sum(Box::new([left, right])))
                } else if calls("numeric_subtract") {
                    Some(Self::Sum(Box::new([left, negate(right)])))
                } else if calls("numeric_multiply") {
                    Some(Self::Product(Box::new([left, right])))
                } else {
                    None
                }
            }
            _ => None,
        }
    }

    /// `None` if a value is not finite, or may need more than 64 bits.
    pub fn evaluate(&self, frame: &mut VectorFrame) -> Result<Option<NumericVector>> {
        let vector = match self {
            Self::Column(at) => decode_column(frame, *at)?,
            Self::Decimal(integers, scale) => {
                integers.evaluate(frame)?.map(|digits| NumericVector { digits, scale: *scale, own_scales: None })
            }
            Self::Constant(digits, scale) => {
                let digits = Int64Array::from_value(*digits, frame.row_count);
                Some(NumericVector { digits, scale: *scale, own_scales: None })
            }
            Self::Sum(sides) | Self::Product(sides) => {
                let Some(left) = sides[0].evaluate(frame)? else { return Ok(None) };
                let Some(right) = sides[1].evaluate(frame)? else { return Ok(None) };
                if matches!(self, Self::Sum(_)) { left.plus(&right) } else { left.times(&right) }
            }
        };
        Ok(vector.filter(|vector| vector.scale <= SCALE_MAX))
    }
}

impl NumericVector {
    /// The digits at a scale that is not less than the vector's; `None` if they may not fit.
    pub fn digits_at(&self, scale: u8) -> Option<Int64Array> {
        if scale == self.scale {
            return Some(self.digits.clone());
        }

        let factor = 10_i64.checked_pow((scale - self.scale).into())?;
        magnitude(self.digits.values())?.checked_mul(factor)?;
        Some(combine(&self.digits, &self.digits, move |digits, _| digits * factor))
    }

    fn plus(&self, other: &Self) -> Option<Self> {
        let scale = self.scale.max(other.scale);
        let (left, right) = (self.digits_at(scale)?, other.digits_at(scale)?);
        magnitude(left.values())?.checked_add(magnitude(right.values())?)?;

        let digits = combine(&left, &right, |left, right| left + right);
        Some(Self { digits, scale, own_scales: self.combine_scales(other, u8::max) })
    }

    fn times(&self, other: &Self) -> Option<Self> {
        magnitude(self.digits.values())?.checked_mul(magnitude(other.digits.values())?)?;

        let digits = combine(&self.digits, &other.digits, |left, right| left * right);
        let own_scales = self.combine_scales(other, |left, right| left + right);
        Some(Self { digits, scale: self.scale + other.scale, own_scales })
    }

    fn combine_scales(&self, other: &Self, combine: impl Fn(u8, u8) -> u8) -> Option<Vec<u8>> {
        match (&self.own_scales, &other.own_scales) {
            (None, None) => None,
            (Some(left), None) => Some(map_pairs(left, left, |left, _| combine(left, other.scale))),
            (None, Some(right)) => Some(map_pairs(right, right, |right, _| combine(self.scale, right))),
            (Some(left), Some(right)) => Some(map_pairs(left, right, combine)),
        }
    }
}

/// The byte strings are read where they lie, without a copy of those that a filter has left.
fn decode_column(frame: &mut VectorFrame, at: usize) -> Result<Option<NumericVector>> {
    let (column, picked) = frame.unpicked(at)?;
    let strings = column.as_binary::<i64>();
    let (offsets, bytes) = (strings.value_offsets(), strings.value_data());
    let rows: Option<&[u32]> = picked.as_ref().map(|picked| &picked.values()[..]);

    let place = |row: usize| offsets[row] as usize..offsets[row + 1] as usize;
    let decoded = vectorised(
        #[inline(always)]
        || match rows {
            Some(rows) => ScaledNumerics::decode(bytes, rows.len(), |at| place(rows[at] as usize)),
            None => ScaledNumerics::decode(bytes, strings.len(), place),
        },
    );
    let Some(ScaledNumerics { digits, scale, own_scales }) = decoded else { return Ok(None) };

    let nulls: Option<NullBuffer> = match (strings.nulls(), rows) {
        (Some(nulls), Some(rows)) => Some(rows.iter().map(|row| nulls.is_valid(*row as usize)).collect()),
        (nulls, _) => nulls.cloned(),
    };
    Ok(Some(NumericVector { digits: Int64Array::new(digits.into(), nulls), scale, own_scales }))
}
