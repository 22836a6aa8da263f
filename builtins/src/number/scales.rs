//! The digits after the point of numerics: `scale`, `min_scale` and `trim_scale`. NaN and infinities have no scale.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Int32Array};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::numeric::{Decimal, Numeric, NumericError, truncate};

use crate::form::{FormType, FunctionForm, functions as of_forms};
use crate::number::numerics::{NumericColumn, each};

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{Exact, Integer, Unlimited};
    static SCALE: &[FunctionForm] =
        &[FunctionForm::new(&[Exact], Integer, |columns| scales(&columns[0], |value| value.scale)).total()];
    static LEAST: &[FunctionForm] =
        &[FunctionForm::new(&[Exact], Integer, |columns| scales(&columns[0], scale_min)).total()];
    static TRIM: &[FunctionForm] =
        &[FunctionForm::new(&[Exact], Unlimited, |columns| each(&columns[0], |_| None, trimmed)).total()];
    of_forms(&[("scale", SCALE), ("min_scale", LEAST), ("trim_scale", TRIM)])
}

fn scales(column: &ArrayRef, scale: fn(&Decimal) -> u32) -> Result<ArrayRef> {
    let numbers = NumericColumn::of(column)?;
    let one = |row| match column.is_valid(row).then(|| numbers.value(row)).transpose()? {
        Some(Numeric::Finite(value)) => Ok(Some(scale(&value) as i32)),
        _ => Ok(None),
    };
    Ok(Arc::new((0..column.len()).map(one).collect::<Result<Int32Array>>()?))
}

fn scale_min(value: &Decimal) -> u32 {
    let zeros = value.digits.to_digits().iter().rev().position(|digit| *digit != 0);
    zeros.map_or(0, |zeros| value.scale.saturating_sub(zeros as u32))
}

fn trimmed(value: Numeric) -> std::result::Result<Numeric, NumericError> {
    let Numeric::Finite(decimal) = &value else { return Ok(value) };
    truncate(&value, scale_min(decimal).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_fractional_zeros_are_trimmed() {
        let shown = [84_100, 1_000_000, 0].map(|digits| trimmed(Numeric::of_decimal(digits, 4)).unwrap().to_string());
        assert_eq!(shown, ["8.41", "100", "0"]);
    }
}
