//! `num_nulls` and `num_nonnulls`: the number of arguments that are NULL, or are not.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, Int32Array};
use datafusion::common::Result;
use datafusion::logical_expr::ScalarUDF;

use crate::form::{FormType, FunctionForm, functions as of_forms};

pub fn functions() -> Vec<Arc<ScalarUDF>> {
    static NULLS: &[FunctionForm] =
        &[FunctionForm::repeated(&[FormType::Any], FormType::Integer, |columns| count(columns, false))];
    static VALUES: &[FunctionForm] =
        &[FunctionForm::repeated(&[FormType::Any], FormType::Integer, |columns| count(columns, true))];
    of_forms(&[("num_nulls", NULLS), ("num_nonnulls", VALUES)])
}

fn count(columns: &[ArrayRef], are_valid: bool) -> Result<ArrayRef> {
    let one = |row: usize| columns.iter().filter(|column| column.is_valid(row) == are_valid).count() as i32;
    Ok(Arc::new((0..columns[0].len()).map(one).collect::<Int32Array>()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nulls_are_counted_row_by_row() {
        let columns: [ArrayRef; 2] = [
            Arc::new(Int32Array::from(vec![Some(1), None, None])),
            Arc::new(Int32Array::from(vec![None, None, Some(1)])),
        ];
        assert_eq!(count(&columns, false).unwrap().as_ref(), &Int32Array::from(vec![1, 2, 1]));
        assert_eq!(count(&columns, true).unwrap().as_ref(), &Int32Array::from(vec![1, 0, 1]));
    }
}
