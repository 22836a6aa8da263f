//! Arithmetic, and the Arrow types of numerics. A numeric stays a decimal as long as every value fits 38 digits with
//! one scale. Otherwise it is a byte string ("without limits"), on which only our kernels compute. Within a chain of
//! operators, and into a sum or an average, results of up to 76 digits are handed on as decimals of 256 bits.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::datatypes::{DataType, Field};
use datafusion::common::{Column, DFSchema, ScalarValue};
use datafusion::logical_expr::type_coercion::binary::BinaryTypeCoercer;
use datafusion::logical_expr::{Expr, ExprSchemable, Operator, binary_expr};
use meridian_fragment::FIT_NUMERIC;
use meridian_hyperfunctions::SUMMED_DIGITS_MAX;
use meridian_hyperfunctions::arithmetic::decimal_to_double;
use meridian_hyperfunctions::decimals::result_type;
use meridian_hyperfunctions::numerics::{UNLIMITED, narrowed, numeric_function};
use meridian_pgtypes::FormatSettings;
use meridian_planner_binder::types::{ExprType, record_of};
use meridian_proto::SqlType;
use meridian_proto::types::{NUMERIC_DIGITS_MAX, NUMERIC_UNLIMITED};

use super::value::DeclaredType;
use super::{LoweredExpr, QueryLowering, Result};
use crate::functions::convert::{from_text, to_text};

const DIGITS_MAX: i16 = NUMERIC_DIGITS_MAX as i16;

impl QueryLowering<'_> {
    pub(super) fn arithmetic(
        &mut self,
        op: Operator,
        left: LoweredExpr,
        right: LoweredExpr,
        result: &ExprType,
    ) -> Result<LoweredExpr> {
        let word = match op {
            Operator::Plus => "add",
            Operator::Minus => "subtract",
            Operator::Multiply => "multiply",
            Operator::Divide => "divide",
            _ => "modulo",
        };
        if *result == ExprType::Time {
            return Ok(left.with(op, right));
        }
        if *result == ExprType::Numeric {
            let (wide_left, wide_right) = (self.wide_decimal(&left), self.wide_decimal(&right));
            let (of_left, of_right) = (wide_left.as_ref().unwrap_or(&left), wide_right.as_ref().unwrap_or(&right));
            if let Some(data_type) = result_type(op, &of_left.data_type, &of_right.data_type) {
                let operands = vec![wide_left.unwrap_or(left), wide_right.unwrap_or(right)];
                let result = self.kernel(&format!("decimal_{word}"), operands)?;
                let is_wide = matches!(data_type, DataType::Decimal256(..));
                return if is_wide { self.kernel("numeric_value", vec![result]) } else { Ok(result) };
            }
            if op == Operator::Divide || !fits(op, &left.data_type, &right.data_type) {
                return self.kernel(&format!("numeric_{word}"), vec![left, right]);
            }
            let types = BinaryTypeCoercer::new(&left.data_type, &op, &right.data_type);
            let ((of_left, of_right), data_type) = (types.get_input_types()?, types.get_result_type()?);
            return Ok(LoweredExpr::new(
                binary_expr(left.arrow_cast(&of_left).expr, op, right.arrow_cast(&of_right).expr),
                data_type,
            ));
        }
        let (left, right) = (left.arrow_cast(&result.arrow(None)), right.arrow_cast(&result.arrow(None)));
        match op {
            _ if result.is_float() => self.kernel(&format!("float_{word}"), vec![left, right]),
            Operator::Divide | Operator::Modulo => Ok(left.with(op, right)),
            _ => self.kernel(&format!("int_{word}"), vec![left, right]),
        }
    }

    /// The decimal of 256 bits that [`Self::arithmetic`] has turned into this byte string.
    fn wide_decimal(&self, value: &LoweredExpr) -> Option<LoweredExpr> {
        let Expr::ScalarFunction(call) = &value.expr else { return None };
        let [decimal] = call.args.as_slice() else { return None };
        if call.func != numeric_function("numeric_value") {
            return None;
        }
        let field = |column: &Column| {
            let field = Field::new(&column.name, self.columns.get(column)?.clone(), true);
            Some((column.relation.clone(), Arc::new(field)))
        };
        let fields = decimal.column_refs().into_iter().map(field).collect::<Option<_>>()?;
        let data_type = decimal.get_type(&DFSchema::new_with_metadata(fields, HashMap::new()).ok()?).ok()?;
        matches!(data_type, DataType::Decimal256(..)).then(|| LoweredExpr::new(decimal.clone(), data_type))
    }

    /// The aggregate and its arguments, with wide decimals in place of byte strings where it can add those.
    pub(super) fn over_wide_decimals<'n>(
        &self,
        name: &'n str,
        values: Vec<LoweredExpr>,
    ) -> (&'n str, Vec<LoweredExpr>) {
        let fits = |wide: &LoweredExpr| matches!(wide.data_type, DataType::Decimal256(..=SUMMED_DIGITS_MAX, _));
        match (name, values.first().and_then(|value| self.wide_decimal(value)).filter(fits)) {
            ("sum", Some(wide)) => ("decimal_sum", vec![wide]),
            ("avg", Some(wide)) => ("decimal_avg", vec![wide]),
            _ => (name, values),
        }
    }

    pub(super) fn negate(&mut self, value: LoweredExpr) -> Result<LoweredExpr> {
        match &value.data_type {
            &UNLIMITED => self.kernel("numeric_negate", vec![value]),
            DataType::Interval(_) => self.kernel(
                "interval_subtract",
                vec![LoweredExpr::constant(ScalarValue::new_interval_mdn(0, 0, 0)), value],
            ),
            number if number.is_integer() => {
                self.kernel("int_subtract", vec![LoweredExpr::constant(ScalarValue::new_zero(number)?), value])
            }
            number if number.is_floating() => self.kernel("float_negate", vec![value]),
            _ => Ok(LoweredExpr { expr: Expr::Negative(Box::new(value.expr)), ..value }),
        }
    }

    /// A cast between two types of numbers.
    pub(super) fn cast_number(&mut self, value: LoweredExpr, to: DeclaredType<'_>) -> Result<LoweredExpr> {
        let (wanted, from) = (to.value_type.sql_type(to.typmod), value.data_type.clone());
        let is_fraction = matches!(from, DataType::Decimal128(_, 1..));
        Ok(match &wanted {
            SqlType::Numeric(None) if from.is_integer() => {
                let digits = value.literal().map_or(0, |number| number.to_string().trim_start_matches('-').len());
                let digits = u8::try_from(digits).ok().filter(|digits| *digits > 0);
                value.arrow_cast(&DataType::Decimal128(digits.unwrap_or(whole_digits(&from) as u8), 0))
            }
            SqlType::Numeric(_) if from.is_floating() => self.by_digits(value, wanted),
            SqlType::Numeric(None) => value,
            SqlType::Numeric(Some(limits))
                if from == UNLIMITED || (*limits == NUMERIC_UNLIMITED && from != wanted.arrow()) =>
            {
                self.by_digits(value, wanted)
            }
            SqlType::Float4 if from == DataType::Float64 => self.kernel("double_to_real", vec![value])?,
            SqlType::Float4 | SqlType::Float8 if !from.is_integer() && !from.is_floating() => {
                self.exact_to_float(value, to)?
            }
            _ if !to.value_type.is_integer() => value.arrow_cast(&wanted.arrow()),
            _ if from.is_floating() => self.kernel("round_half_even", vec![value])?.arrow_cast(&wanted.arrow()),
            _ if from == UNLIMITED => self.invoke(&FIT_NUMERIC, vec![value, LoweredExpr::null(&wanted.arrow())?])?,
            // Arrow cuts fractions off. A cast to a decimal without them rounds.
            _ if is_fraction => {
                value.arrow_cast(&DataType::Decimal128(NUMERIC_DIGITS_MAX, 0)).arrow_cast(&wanted.arrow())
            }
            _ => value.arrow_cast(&wanted.arrow()),
        })
    }

    /// Converts to a numeric by the digits, of a float those that are certainly exact: 15 for a double, 6 for a real.
    fn by_digits(&self, value: LoweredExpr, wanted: SqlType) -> LoweredExpr {
        let format = &self.statement.environment.format;
        let exact = Arc::new(FormatSettings { extra_float_digits: 0, ..FormatSettings::clone(format) });
        let given = SqlType::of_arrow(&value.data_type).unwrap_or(SqlType::Numeric(None));
        let data_type = wanted.arrow();
        LoweredExpr::new(from_text(to_text(value.expr, given, &exact), wanted, format), data_type)
    }

    fn exact_to_float(&mut self, value: LoweredExpr, to: DeclaredType<'_>) -> Result<LoweredExpr> {
        if let Some(ScalarValue::Decimal128(Some(digits), _, scale)) = value.literal() {
            // A real is read from the digits, so that it is rounded only once.
            match (to.value_type, format!("{digits}e{}", -i16::from(*scale)).parse::<f32>()) {
                (ExprType::Float8, _) => return Ok(LoweredExpr::constant(decimal_to_double(*digits, *scale))),
                (_, Ok(real)) if real.is_normal() || *digits == 0 => return Ok(LoweredExpr::constant(real)),
                _ => {}
            }
        }
        let double = self.kernel("numeric_to_double", vec![value])?;
        self.cast_number(double, to)
    }

    /// Holds values of one SQL type in one Arrow type, without a change of their digits.
    pub(super) fn align(&mut self, values: Vec<LoweredExpr>) -> Result<Vec<LoweredExpr>> {
        let common = common_of(&values.iter().collect::<Vec<_>>());
        values.into_iter().map(|value| self.represent(value, &common)).collect()
    }
}

/// The Arrow type that holds all these values of one SQL type.
pub(super) fn common_of(values: &[&LoweredExpr]) -> DataType {
    let types = values.iter().filter(|value| !value.is_null()).map(|value| value.data_type.clone());
    let first = || values.first().map_or(DataType::Null, |first| first.data_type.clone());
    types.reduce(|one, other| merged(&one, &other)).unwrap_or_else(first)
}

pub(super) fn merged(one: &DataType, other: &DataType) -> DataType {
    use DataType::{Decimal128, List, Struct};
    match (one, other) {
        _ if one == other => one.clone(),
        (Decimal128(digits, scale), Decimal128(more, same)) if scale == same => Decimal128(*digits.max(more), *scale),
        (Decimal128(..) | &UNLIMITED, Decimal128(..) | &UNLIMITED) => UNLIMITED,
        (List(one), List(other)) => DataType::new_list(merged(one.data_type(), other.data_type()), true),
        (Struct(one), Struct(other)) => {
            record_of(one.iter().zip(other).map(|(a, b)| merged(a.data_type(), b.data_type())))
        }
        (DataType::Null, known) | (known, _) => known.clone(),
    }
}

/// Numerics as decimals of one type, in which they are compared; `None` if no decimal holds them all.
pub(super) fn as_decimals(values: &[LoweredExpr]) -> Option<Vec<LoweredExpr>> {
    let narrow =
        |value: &LoweredExpr| value.literal().and_then(narrowed).map_or_else(|| value.clone(), LoweredExpr::constant);
    let values: Vec<LoweredExpr> = values.iter().map(narrow).collect();
    let types = || values.iter().filter(|value| !value.is_null()).map(|value| &value.data_type);
    let (whole, fraction) = (types().map(whole_digits).max().unwrap_or(1), types().map(scale).max().unwrap_or(0));
    if types().any(|data_type| !matches!(data_type, DataType::Decimal128(..))) || whole + fraction > DIGITS_MAX {
        return None;
    }
    let common = DataType::Decimal128((whole + fraction).max(1) as u8, fraction as i8);
    let widened = |value: LoweredExpr| {
        if value.is_null() { LoweredExpr::null(&common).ok() } else { Some(value.arrow_cast(&common)) }
    };
    values.into_iter().map(widened).collect()
}

/// The most digits before the point in values of a type.
fn whole_digits(data_type: &DataType) -> i16 {
    match data_type {
        DataType::Int8 | DataType::Int16 | DataType::UInt8 => 5,
        DataType::Int32 | DataType::UInt16 => 10,
        DataType::Decimal128(precision, scale) => i16::from(*precision) - i16::from(*scale),
        _ => 20,
    }
}

fn scale(data_type: &DataType) -> i16 {
    if let DataType::Decimal128(_, scale) = data_type { (*scale).into() } else { 0 }
}

/// Whether every result of an operator fits a decimal.
fn fits(op: Operator, left: &DataType, right: &DataType) -> bool {
    let (whole, scales) = ((whole_digits(left), whole_digits(right)), (scale(left), scale(right)));
    let digits = match op {
        Operator::Multiply => whole.0 + whole.1 + scales.0 + scales.1 + 1,
        Operator::Modulo => whole.0.max(whole.1) + scales.0.max(scales.1),
        _ => whole.0.max(whole.1) + scales.0.max(scales.1) + 1,
    };
    matches!((left, right), (DataType::Decimal128(..), DataType::Decimal128(..))) && digits <= DIGITS_MAX
}
