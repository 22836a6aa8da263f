//! `numeric_deviation`: the exact variance or standard deviation of numerics, with the scale of PostgreSQL. It takes
//! the count, the sum and the sum of squares, or an array of the numbers, and then `is_sample` and `is_root`.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::Int64Type;
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;
use meridian_types::numeric::{Decimal, Numeric, NumericError, round};

use crate::form::{FormType, FunctionForm, all_valid, functions as of_forms};
use crate::number::numerics::{NumericColumn, collect, numeric_error};

struct Sums {
    count: i64,
    values: Numeric,
    squares: Numeric,
}

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    use FormType::{BigInt, Bool, Exact, Unlimited};
    static FORMS: &[FunctionForm] = &[
        FunctionForm::new(&[BigInt, Exact, Exact, Bool, Bool], Unlimited, of_sums),
        FunctionForm::new(&[FormType::Array, Bool, Bool], Unlimited, of_arrays),
    ];
    of_forms(&[("numeric_deviation", FORMS)])
}

fn of_sums(columns: &[ArrayRef]) -> Result<ArrayRef> {
    let counts = columns[0].as_primitive::<Int64Type>();
    let (values, squares) = (NumericColumn::of(&columns[1])?, NumericColumn::of(&columns[2])?);
    deviations(columns, |row| {
        Ok(Sums { count: counts.value(row), values: values.value(row)?, squares: squares.value(row)? })
    })
}

fn of_arrays(columns: &[ArrayRef]) -> Result<ArrayRef> {
    deviations(columns, |row| {
        let elements = columns[0].as_list::<i32>().value(row);
        let numbers = NumericColumn::of(&elements)?;
        let mut sums = Sums { count: 0, values: Numeric::of_integer(0), squares: Numeric::of_integer(0) };
        for at in (0..elements.len()).filter(|at| elements.is_valid(*at)) {
            sums.add(&numbers.value(at)?).map_err(numeric_error)?;
        }
        Ok(sums)
    })
}

fn deviations(columns: &[ArrayRef], sums: impl Fn(usize) -> Result<Sums>) -> Result<ArrayRef> {
    let [is_sample, is_root] = [2, 1].map(|from_end| columns[columns.len() - from_end].as_boolean());
    collect((0..is_root.len()).map(|row| {
        if !all_valid(columns, row) {
            return Ok(None);
        }
        sums(row)?.deviation(is_sample.value(row), is_root.value(row)).map_err(numeric_error)
    }))
}

impl Sums {
    fn add(&mut self, value: &Numeric) -> std::result::Result<(), NumericError> {
        self.count += 1;
        self.values = self.values.plus(value)?;
        self.squares = self.squares.plus(&value.times(value)?)?;
        Ok(())
    }

    fn deviation(&self, is_sample: bool, is_root: bool) -> std::result::Result<Option<Numeric>, NumericError> {
        let (count, freedom) = (i128::from(self.count), i128::from(self.count) - i128::from(is_sample));
        if freedom <= 0 {
            return Ok(None);
        }
        let spread = self.squares.times(&Numeric::of_integer(count))?.minus(&self.values.times(&self.values)?)?;
        let Numeric::Finite(variance) = spread.divided_by(&Numeric::of_integer(count * freedom))? else {
            return Ok(Some(Numeric::NaN));
        };
        if spread.sign() <= 0 {
            return Ok(Some(Numeric::of_integer(0)));
        }
        if !is_root {
            return Ok(Some(Numeric::Finite(variance)));
        }
        // The root keeps the scale of the variance. One more digit decides its rounding.
        let root =
            Decimal::new(false, variance.digits.times_power(variance.scale + 2).square_root(), variance.scale + 1);
        round(&Numeric::Finite(root), variance.scale.into()).map(Some)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deviations_have_the_digits_of_postgresql() {
        let shown = |count, values, squares, is_sample, is_root| {
            let sums = Sums { count, values: Numeric::of_integer(values), squares: Numeric::of_integer(squares) };
            sums.deviation(is_sample, is_root).unwrap().map(|value| value.to_string())
        };
        assert_eq!(shown(3, 7, 21, true, false).unwrap(), "2.3333333333333333");
        assert_eq!(shown(3, 7, 21, true, true).unwrap(), "1.5275252316519467");
        assert_eq!(shown(1, 2, 4, false, true).unwrap(), "0");
        assert_eq!(shown(1, 2, 4, true, false), None);
    }
}
