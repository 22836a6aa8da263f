//! Functions of exact numbers of any size (`meridian_types::numeric`): arithmetic, signs, roots, and the keys for
//! comparing, grouping and joining them.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray, BinaryBuilder, LargeBinaryArray, LargeBinaryBuilder, ListArray};
use arrow::datatypes::{DataType, Decimal128Type, Decimal256Type, Field, Int16Type, Int32Type, Int64Type};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_err};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::numeric::{BigNatural, Decimal, Numeric, NumericError, decode, encode, encode_small, key};
use meridian_types::sqlstate::{DIVISION_BY_ZERO, INVALID_ARGUMENT_FOR_POWER_FUNCTION, NUMERIC_VALUE_OUT_OF_RANGE};
use meridian_types::types::{NUMERIC_DIGITS_MAX, NUMERIC_UNLIMITED, SqlType};

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms};
use crate::number::arithmetic::doubles;

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bytes, Exact, Unlimited};
    macro_rules! of_two {
        ($operation:expr) => {{
            static FORMS: &[FunctionForm] =
                &[FunctionForm::new(&[Exact, Exact], Unlimited, |columns| pairs(columns, $operation))];
            FORMS
        }};
    }
    static ABSOLUTE: &[FunctionForm] =
        &[FunctionForm::new(&[Exact], Unlimited, |columns| each(&columns[0], |value| Ok(absolute(value)))).total()];
    static DOUBLE: &[FunctionForm] = &[
        FunctionForm::new(&[Unlimited], FormType::Double, |columns| doubles(&columns[0])),
        FunctionForm::new(&[FormType::Double], FormType::Double, |columns| Ok(Arc::clone(&columns[0]))),
    ];
    static KEY: &[FunctionForm] = &[FunctionForm::new(&[Exact], Bytes, |columns| keys(&columns[0])).total()];
    static KEYS: &[FunctionForm] =
        &[FunctionForm::new(&[FormType::Array], FormType::Keys, |columns| keys_of_lists(&columns[0])).with_shapes()];
    static NEGATE: &[FunctionForm] =
        &[FunctionForm::new(&[Exact], Unlimited, |columns| each(&columns[0], |value| Ok(value.negated()))).total()];
    static VALUE: &[FunctionForm] = &[FunctionForm::new(&[Exact], Unlimited, |columns| each(&columns[0], Ok)).total()];
    of_forms(&[
        ("double_of", DOUBLE),
        ("numeric_absolute", ABSOLUTE),
        ("numeric_add", of_two!(Numeric::plus)),
        ("numeric_divide", of_two!(Numeric::divided_by)),
        ("numeric_gcd", of_two!(common_divisor)),
        ("numeric_key", KEY),
        ("numeric_keys", KEYS),
        ("numeric_lcm", of_two!(common_multiple)),
        ("numeric_modulo", of_two!(Numeric::modulo)),
        ("numeric_multiply", of_two!(Numeric::times)),
        ("numeric_negate", NEGATE),
        ("numeric_subtract", of_two!(Numeric::minus)),
        ("numeric_value", VALUE),
    ])
}

/// The Arrow type of numerics without limits.
pub const UNLIMITED: DataType = DataType::LargeBinary;

/// The function of this module with this name.
///
/// # Panics
///
/// Panics if there is no such function.
#[must_use]
pub fn numeric_function(name: &str) -> Arc<ScalarUDF> {
    static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(functions);
    let found = FUNCTIONS.iter().find(|function| function.name() == name);
    Arc::clone(found.unwrap_or_else(|| panic!("no function {name}")))
}

/// An exact number as a decimal of 128 bits; `None` for other values, and for numbers that do not fit.
#[must_use]
pub fn narrowed(value: &ScalarValue) -> Option<ScalarValue> {
    let bytes = match value {
        ScalarValue::Decimal128(..) => return Some(value.clone()),
        ScalarValue::Int16(Some(number)) => return Some(ScalarValue::Decimal128(Some((*number).into()), 5, 0)),
        ScalarValue::Int32(Some(number)) => return Some(ScalarValue::Decimal128(Some((*number).into()), 10, 0)),
        ScalarValue::Int64(Some(number)) => return Some(ScalarValue::Decimal128(Some((*number).into()), 20, 0)),
        ScalarValue::LargeBinary(Some(bytes)) => bytes,
        _ => return None,
    };
    let Some(Numeric::Finite(decimal)) = decode(bytes) else { return None };
    let scale = i8::try_from(decimal.scale).ok()?;
    let precision = u8::try_from(decimal.digits.digit_count()).ok()?.max(scale.unsigned_abs()).max(1);
    let digits = decimal.to_i128().filter(|_| precision <= NUMERIC_DIGITS_MAX)?;
    Some(ScalarValue::Decimal128(Some(digits), precision, scale))
}

pub(crate) fn numeric_error(fault: NumericError) -> DataFusionError {
    let sqlstate = match fault {
        NumericError::DivisionByZero => DIVISION_BY_ZERO,
        NumericError::Overflow => NUMERIC_VALUE_OUT_OF_RANGE,
        NumericError::RootOfNegative => INVALID_ARGUMENT_FOR_POWER_FUNCTION,
    };
    function_error(sqlstate, fault.to_string())
}

/// A column of exact numbers.
pub(crate) enum NumericColumn<'a> {
    Integers(ArrayRef),
    Decimals(&'a ArrayRef, i8),
    WideDecimals(&'a ArrayRef, i8),
    Unlimited(&'a LargeBinaryArray),
}

impl<'a> NumericColumn<'a> {
    pub(crate) fn of(column: &'a ArrayRef) -> Result<Self> {
        Ok(match column.data_type() {
            DataType::Decimal128(_, scale) => Self::Decimals(column, *scale),
            DataType::Decimal256(_, scale) => Self::WideDecimals(column, *scale),
            &UNLIMITED => Self::Unlimited(column.as_binary::<i64>()),
            integer if integer.is_integer() => Self::Integers(Arc::clone(column)),
            other => return internal_err!("expected a numeric, got {other}"),
        })
    }

    /// The digits and the scale of a decimal, if they fit.
    fn small(&self, row: usize) -> Option<(i64, u32)> {
        let (digits, scale) = match self {
            Self::Decimals(column, scale) => (column.as_primitive::<Decimal128Type>().value(row), scale),
            Self::WideDecimals(column, scale) => (column.as_primitive::<Decimal256Type>().value(row).to_i128()?, scale),
            Self::Integers(_) | Self::Unlimited(_) => return None,
        };
        Some((digits.try_into().ok()?, (*scale).try_into().ok()?))
    }

    fn is_older(&self) -> bool {
        let older = SqlType::Numeric(Some(NUMERIC_UNLIMITED)).arrow();
        matches!(self, Self::Decimals(column, _) if *column.data_type() == older)
    }

    /// The number in a row, which must not be NULL.
    pub(crate) fn value(&self, row: usize) -> Result<Numeric> {
        Ok(match self {
            Self::Integers(column) => Numeric::of_integer(match column.data_type() {
                DataType::Int16 => column.as_primitive::<Int16Type>().value(row).into(),
                DataType::Int32 => column.as_primitive::<Int32Type>().value(row).into(),
                DataType::Int64 => column.as_primitive::<Int64Type>().value(row).into(),
                other => return internal_err!("a numeric of {other}"),
            }),
            Self::Decimals(column, scale) => {
                let mut value = column.as_primitive::<Decimal128Type>().value(row);
                let mut scale = *scale;
                // Older columns without limits do not store how many trailing zeros were written.
                let is_older = scale == NUMERIC_UNLIMITED.1 && self.is_older();
                while is_older && scale > 0 && value % 10 == 0 {
                    (value, scale) = (value / 10, scale - 1);
                }
                Numeric::of_decimal(value, scale)
            }
            Self::WideDecimals(column, scale) => {
                let value = column.as_primitive::<Decimal256Type>().value(row);
                let wide = || of_text(&value.to_string(), *scale);
                value.to_i128().map_or_else(wide, |narrow| Numeric::of_decimal(narrow, *scale))
            }
            Self::Unlimited(column) => match decode(column.value(row)) {
                Some(value) => value,
                None => return internal_err!("malformed numeric value"),
            },
        })
    }
}

/// Parses the digits of a decimal of 256 bits.
fn of_text(digits: &str, scale: i8) -> Numeric {
    let (is_negative, digits) = digits.strip_prefix('-').map_or((false, digits), |digits| (true, digits));
    let digits: Vec<u8> = digits.bytes().map(|byte| byte.wrapping_sub(b'0')).collect();
    Numeric::Finite(Decimal::new(is_negative, BigNatural::of_digits(&digits), u32::try_from(scale).unwrap_or(0)))
}

/// Builds a column of numerics without limits from rows.
pub(crate) fn collect(rows: impl ExactSizeIterator<Item = Result<Option<Numeric>>>) -> Result<ArrayRef> {
    let mut builder = LargeBinaryBuilder::with_capacity(rows.len(), rows.len() * 8);
    let mut bytes = Vec::new();
    for row in rows {
        match row? {
            Some(value) => {
                bytes.clear();
                encode(&value, &mut bytes);
                builder.append_value(&bytes);
            }
            None => builder.append_null(),
        }
    }
    Ok(Arc::new(builder.finish()))
}

pub(crate) fn each(
    column: &ArrayRef,
    function: impl Fn(Numeric) -> std::result::Result<Numeric, NumericError>,
) -> Result<ArrayRef> {
    let numbers = NumericColumn::of(column)?;
    collect((0..column.len()).map(|row| {
        let value = column.is_valid(row).then(|| numbers.value(row)).transpose()?;
        value.map(&function).transpose().map_err(numeric_error)
    }))
}

pub(crate) fn pairs(
    columns: &[ArrayRef],
    operation: fn(&Numeric, &Numeric) -> std::result::Result<Numeric, NumericError>,
) -> Result<ArrayRef> {
    let [left, right] = columns else { return internal_err!("an operator of two numerics") };
    let (a, b) = (NumericColumn::of(left)?, NumericColumn::of(right)?);
    collect((0..left.len()).map(|row| {
        if left.is_null(row) || right.is_null(row) {
            return Ok(None);
        }
        operation(&a.value(row)?, &b.value(row)?).map(Some).map_err(numeric_error)
    }))
}

/// Euclid's algorithm. The result has the larger scale of the two numbers.
fn common_divisor(left: &Numeric, right: &Numeric) -> std::result::Result<Numeric, NumericError> {
    let (Numeric::Finite(one), Numeric::Finite(other)) = (left, right) else { return Ok(Numeric::NaN) };
    let (mut divisor, mut rest) = (left.clone(), right.clone());
    while rest.sign() != 0 {
        (rest, divisor) = (divisor.modulo(&rest)?, rest);
    }
    meridian_types::numeric::round(&absolute(divisor), one.scale.max(other.scale).into())
}

fn common_multiple(left: &Numeric, right: &Numeric) -> std::result::Result<Numeric, NumericError> {
    let divisor = common_divisor(left, right)?;
    let Numeric::Finite(Decimal { scale, .. }) = divisor else { return Ok(divisor) };
    let multiple = if divisor.sign() == 0 { divisor } else { left.whole_quotient(&divisor)?.times(right)? };
    meridian_types::numeric::round(&absolute(multiple), scale.into())
}

fn absolute(value: Numeric) -> Numeric {
    match value {
        Numeric::NegInfinity => Numeric::Infinity,
        Numeric::Finite(value) => Numeric::Finite(Decimal { is_negative: false, ..value }),
        value => value,
    }
}

/// The comparison keys of numbers, as bytes.
pub fn keys(column: &ArrayRef) -> Result<ArrayRef> {
    let numbers = NumericColumn::of(column)?;
    let mut builder = BinaryBuilder::with_capacity(column.len(), column.len() * 8);
    let mut bytes = Vec::new();
    for row in 0..column.len() {
        match &numbers {
            _ if column.is_null(row) => builder.append_null(),
            NumericColumn::Unlimited(values) => builder.append_value(key(values.value(row))),
            numbers => {
                bytes.clear();
                if !numbers.small(row).is_some_and(|(digits, scale)| encode_small(digits, scale, &mut bytes)) {
                    encode(&numbers.value(row)?, &mut bytes);
                }
                builder.append_value(key(&bytes));
            }
        }
    }
    Ok(Arc::new(builder.finish()))
}

fn keys_of_lists(column: &ArrayRef) -> Result<ArrayRef> {
    let Some(lists) = column.as_list_opt::<i32>() else { return internal_err!("numeric keys need an array") };
    let item = Arc::new(Field::new("item", DataType::Binary, true));
    let keys = keys(lists.values())?;
    Ok(Arc::new(ListArray::try_new(item, lists.offsets().clone(), keys, lists.nulls().cloned())?))
}

#[cfg(test)]
mod tests {
    use arrow::array::{Decimal128Array, Int32Array};

    use super::*;

    fn shown(column: &ArrayRef) -> Vec<String> {
        let numbers = NumericColumn::of(column).unwrap();
        let text = |row| if column.is_valid(row) { numbers.value(row).unwrap().to_string() } else { "NULL".to_owned() };
        (0..column.len()).map(text).collect()
    }

    #[test]
    fn numeric_representations_can_be_mixed() {
        let integers: ArrayRef = Arc::new(Int32Array::from(vec![Some(1), None, Some(-7)]));
        let decimals = Decimal128Array::from(vec![30, 5, 20]).with_precision_and_scale(5, 1).unwrap();
        let columns = [integers, Arc::new(decimals) as ArrayRef];
        let quotients = pairs(&columns, Numeric::divided_by).unwrap();
        assert_eq!(shown(&quotients), ["0.33333333333333333333", "NULL", "-3.5000000000000000"]);
        let sums = pairs(&[quotients, Arc::clone(&columns[1])], Numeric::plus).unwrap();
        assert_eq!(shown(&sums), ["3.33333333333333333333", "NULL", "-1.5000000000000000"]);
        let (a, b) = (keys(&columns[0]).unwrap(), keys(&each(&columns[0], Ok).unwrap()).unwrap());
        assert_eq!(&a, &b);
        assert!(
            pairs(&[Arc::clone(&columns[1]), Arc::new(Int32Array::from(vec![0, 1, 1]))], Numeric::divided_by).is_err()
        );
    }
}
