//! Functions of exact numbers of any size (`meridian_types::numeric`): arithmetic, signs, roots, and the keys for
//! comparing, grouping and joining them.

use std::cmp::Ordering;
use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray, BinaryArray, LargeBinaryArray, LargeBinaryBuilder, ListArray};
use arrow::buffer::{NullBuffer, OffsetBuffer};
use arrow::datatypes::{DataType, Field};
use datafusion::common::{DataFusionError, Result, ScalarValue, internal_err};
use datafusion::logical_expr::ScalarUDF;
use meridian_types::numeric::{
    Decimal, Numeric, NumericError, ShortNumeric, append_absolute, decode, encode, key, key_within,
};
use meridian_types::sqlstate::{DIVISION_BY_ZERO, INVALID_ARGUMENT_FOR_POWER_FUNCTION, NUMERIC_VALUE_OUT_OF_RANGE};
use meridian_types::types::NUMERIC_DIGITS_MAX;

use crate::failures::function_error;
use crate::form::{FormType, FunctionForm, functions as of_forms};
use crate::number::arithmetic::doubles;
pub(crate) use crate::number::numeric_column::{NumericColumn, of_wide_decimal};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Bytes, Exact, Unlimited};
    macro_rules! of_two {
        ($short:expr, $general:expr) => {{
            static FORMS: &[FunctionForm] =
                &[FunctionForm::new(&[Exact, Exact], Unlimited, |columns| pairs(columns, $short, $general))];
            FORMS
        }};
    }
    static ABSOLUTE: &[FunctionForm] = &[FunctionForm::new(&[Exact], Unlimited, drop_signs).total()];
    static DOUBLE: &[FunctionForm] = &[
        FunctionForm::new(&[Unlimited], FormType::Double, |columns| doubles(&columns[0])),
        FunctionForm::new(&[FormType::Double], FormType::Double, |columns| Ok(Arc::clone(&columns[0]))),
    ];
    static GREATEST: &[FunctionForm] =
        &[FunctionForm::repeated(&[Unlimited], Unlimited, |columns| pick_extremes(columns, Ordering::Greater)).total()];
    static LEAST: &[FunctionForm] =
        &[FunctionForm::repeated(&[Unlimited], Unlimited, |columns| pick_extremes(columns, Ordering::Less)).total()];
    static KEY: &[FunctionForm] = &[FunctionForm::new(&[Exact], Bytes, |columns| keys(&columns[0])).total()];
    static KEYS: &[FunctionForm] =
        &[FunctionForm::new(&[FormType::Array], FormType::Keys, |columns| keys_of_lists(&columns[0])).with_shapes()];
    static NEGATE: &[FunctionForm] = &[FunctionForm::new(&[Exact], Unlimited, |columns| {
        each(&columns[0], |value| Some(value.negated()), |value| Ok(value.negated()))
    })
    .total()];
    static VALUE: &[FunctionForm] =
        &[FunctionForm::new(&[Exact], Unlimited, |columns| each(&columns[0], Some, Ok)).total()];
    of_forms(&[
        ("double_of", DOUBLE),
        ("numeric_absolute", ABSOLUTE),
        ("numeric_add", of_two!(ShortNumeric::plus, Numeric::plus)),
        ("numeric_divide", of_two!(ShortNumeric::divided_by, Numeric::divided_by)),
        ("numeric_gcd", of_two!(|_, _| None, common_divisor)),
        ("numeric_greatest", GREATEST),
        ("numeric_key", KEY),
        ("numeric_keys", KEYS),
        ("numeric_lcm", of_two!(|_, _| None, common_multiple)),
        ("numeric_least", LEAST),
        ("numeric_modulo", of_two!(ShortNumeric::modulo, Numeric::modulo)),
        ("numeric_multiply", of_two!(ShortNumeric::times, Numeric::times)),
        ("numeric_negate", NEGATE),
        ("numeric_subtract", of_two!(ShortNumeric::minus, Numeric::minus)),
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

/// Builds a column of numerics without limits. `general` computes the rows that `short` declines.
#[inline(always)]
pub(crate) fn compute(
    row_count: usize,
    nulls: Option<NullBuffer>,
    short: impl Fn(usize) -> Option<ShortNumeric>,
    general: &dyn Fn(usize) -> Result<Numeric>,
) -> Result<ArrayRef> {
    let append = |row, bytes: &mut Vec<u8>| {
        match short(row) {
            Some(value) => value.encode(bytes),
            None => encode(&general(row)?, bytes),
        }
        Ok(())
    };
    encode_column(row_count, nulls, append)
}

/// Builds a column of numerics without limits. `append` encodes a row that is not NULL.
#[inline(always)]
pub(crate) fn encode_column(
    row_count: usize,
    nulls: Option<NullBuffer>,
    append: impl Fn(usize, &mut Vec<u8>) -> Result<()>,
) -> Result<ArrayRef> {
    let mut bytes = Vec::with_capacity(row_count * 8 + 16);
    let mut offsets = Vec::with_capacity(row_count + 1);
    offsets.push(0);

    for row in 0..row_count {
        if nulls.as_ref().is_none_or(|nulls| nulls.is_valid(row)) {
            append(row, &mut bytes)?;
        }
        offsets.push(bytes.len() as i64);
    }
    Ok(Arc::new(LargeBinaryArray::try_new(OffsetBuffer::new(offsets.into()), bytes.into(), nulls)?))
}

/// Applies a function to each number: `short` where it answers, and otherwise `general`.
pub(crate) fn each(
    column: &ArrayRef,
    short: impl Fn(ShortNumeric) -> Option<ShortNumeric>,
    general: impl Fn(Numeric) -> std::result::Result<Numeric, NumericError>,
) -> Result<ArrayRef> {
    let numbers = NumericColumn::of(column)?;
    let general = |row| general(numbers.value(row)?).map_err(numeric_error);
    compute(column.len(), column.nulls().cloned(), |row| short(numbers.short(row)?), &general)
}

/// Like [`each`], for two columns.
pub(crate) fn pairs(
    columns: &[ArrayRef],
    short: impl Fn(ShortNumeric, ShortNumeric) -> Option<ShortNumeric>,
    general: fn(&Numeric, &Numeric) -> std::result::Result<Numeric, NumericError>,
) -> Result<ArrayRef> {
    let [left, right] = columns else { return internal_err!("an operator of two numerics") };
    let nulls = NullBuffer::union(left.nulls(), right.nulls());
    let (a, b) = (NumericColumn::of(left)?, NumericColumn::of(right)?);

    let general = |row| general(&a.value(row)?, &b.value(row)?).map_err(numeric_error);
    // A variance multiplies a column by itself.
    let is_same = Arc::ptr_eq(left, right);
    let of_row = |row| {
        let first = a.short(row)?;
        short(first, if is_same { first } else { b.short(row)? })
    };
    compute(left.len(), nulls, of_row, &general)
}

fn drop_signs(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let Some(strings) = columns[0].as_binary_opt::<i64>() else {
        return each(&columns[0], |value| Some(value.absolute()), |value| Ok(absolute(value)));
    };

    // A sign does not change the length of a byte string.
    let offsets = OffsetBuffer::<i64>::from_lengths(strings.offsets().lengths());
    let mut bytes = Vec::with_capacity(offsets[strings.len()] as usize + 16);
    for ends in strings.value_offsets().windows(2) {
        append_absolute(strings.value_data(), ends[0] as usize..ends[1] as usize, &mut bytes);
    }
    Ok(Arc::new(LargeBinaryArray::try_new(offsets, bytes.into(), strings.nulls().cloned())?))
}

/// GREATEST or LEAST. Of equal numbers with different zeros the first one counts, as in PostgreSQL.
fn pick_extremes(columns: &[ArrayRef], wanted: Ordering) -> Result<ArrayRef> {
    let columns: Vec<&LargeBinaryArray> = columns.iter().map(|column| column.as_binary::<i64>()).collect();
    let pick = |row: usize| {
        let values = columns.iter().filter(|column| column.is_valid(row)).map(|column| column.value(row));
        values.reduce(|best, value| if value.cmp(best) == wanted && key(value) != key(best) { value } else { best })
    };
    Ok(Arc::new((0..columns[0].len()).map(pick).collect::<LargeBinaryArray>()))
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
    let strings = column.as_binary_opt::<i64>();
    let nulls = column.nulls();

    let mut bytes = Vec::with_capacity(column.len() * 8 + 16);
    let mut offsets = Vec::with_capacity(column.len() + 1);
    offsets.push(0);

    for row in 0..column.len() {
        if nulls.is_none_or(|nulls| nulls.is_valid(row)) {
            match strings {
                Some(strings) => append_key(strings, row, &mut bytes),
                None => encode_key(&numbers, row, &mut bytes)?,
            }
        }
        let Ok(end) = i32::try_from(bytes.len()) else { return internal_err!("keys of numerics exceed an array") };
        offsets.push(end);
    }
    Ok(Arc::new(BinaryArray::try_new(OffsetBuffer::new(offsets.into()), bytes.into(), nulls.cloned())?))
}

#[inline(always)]
fn append_key(strings: &LargeBinaryArray, row: usize, out: &mut Vec<u8>) {
    let start = strings.value_offsets()[row] as usize;
    let Some((window, length)) = key_within(&strings.value_data()[start..]) else {
        return out.extend_from_slice(key(strings.value(row)));
    };

    // A copy of a fixed length needs no call.
    let end = out.len() + length;
    out.extend_from_slice(window);
    out.truncate(end);
}

fn encode_key(numbers: &NumericColumn, row: usize, out: &mut Vec<u8>) -> Result<()> {
    if let Some(short) = numbers.short(row) {
        short.encode_key(out);
        return Ok(());
    }

    let start = out.len();
    encode(&numbers.value(row)?, out);
    out.truncate(start + key(&out[start..]).len());
    Ok(())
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
        let quotients = pairs(&columns, ShortNumeric::divided_by, Numeric::divided_by).unwrap();
        assert_eq!(shown(&quotients), ["0.33333333333333333333", "NULL", "-3.5000000000000000"]);
        let sums = pairs(&[quotients, Arc::clone(&columns[1])], ShortNumeric::plus, Numeric::plus).unwrap();
        assert_eq!(shown(&sums), ["3.33333333333333333333", "NULL", "-1.5000000000000000"]);
        let (a, b) = (keys(&columns[0]).unwrap(), keys(&each(&columns[0], Some, Ok).unwrap()).unwrap());
        assert_eq!(&a, &b);
        let by_zero = [Arc::clone(&columns[1]), Arc::new(Int32Array::from(vec![0, 1, 1]))];
        assert!(pairs(&by_zero, ShortNumeric::divided_by, Numeric::divided_by).is_err());
    }
}
