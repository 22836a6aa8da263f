//! Calls a function of times whose first argument, the unit, is NULL or differs by row.

use std::collections::BTreeMap;

use arrow::array::{Array, ArrayRef, AsArray, UInt32Array, new_null_array};
use arrow::compute::{cast, interleave, take};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, ScalarFunctionArgs, ScalarUDFImpl};

/// Calls the function once for each unit, with that unit as a constant and with the rows that have it.
pub(crate) fn for_each_unit(function: &dyn ScalarUDFImpl, args: &ScalarFunctionArgs) -> Result<ColumnarValue> {
    let units = args.args[0].to_array(args.number_rows)?;
    let Some(units) = units.as_string_opt::<i32>() else { return internal_err!("time unit is not a string") };
    let mut rows_by_unit: BTreeMap<&str, Vec<u32>> = BTreeMap::new();
    for (row, unit) in (0..).zip(units).filter_map(|(row, unit)| Some((row, unit?))) {
        rows_by_unit.entry(unit).or_default().push(row);
    }
    // Rows without a unit keep the first source, a NULL.
    let mut results = vec![new_null_array(args.return_type(), 1)];
    let mut sources = vec![(0, 0); args.number_rows];
    for (unit, rows) in rows_by_unit {
        for (at, row) in rows.iter().enumerate() {
            sources[*row as usize] = (results.len(), at);
        }
        results.push(with_unit(function, args, unit, &rows.into())?);
    }
    let results: Vec<&dyn Array> = results.iter().map(AsRef::as_ref).collect();
    Ok(ColumnarValue::Array(interleave(&results, &sources)?))
}

fn with_unit(
    function: &dyn ScalarUDFImpl,
    all: &ScalarFunctionArgs,
    unit: &str,
    rows: &UInt32Array,
) -> Result<ArrayRef> {
    let mut args = vec![ColumnarValue::Scalar(ScalarValue::from(unit))];
    for argument in &all.args[1..] {
        args.push(match argument {
            ColumnarValue::Array(column) => ColumnarValue::Array(take(column, rows, None)?),
            constant @ ColumnarValue::Scalar(_) => constant.clone(),
        });
    }
    let result = function.invoke_with_args(ScalarFunctionArgs { args, number_rows: rows.len(), ..all.clone() })?;
    // The scale of `extract` differs by unit.
    Ok(cast(&result.into_array(rows.len())?, all.return_type())?)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::array::{Date32Array, Float64Array, StringArray};
    use arrow::datatypes::{DataType, Field};

    use super::*;

    #[test]
    fn each_row_has_its_own_unit() {
        let units = StringArray::from(vec![Some("year"), None, Some("day"), Some("year")]);
        let columns: [ArrayRef; 2] = [Arc::new(units), Arc::new(Date32Array::from(vec![0, 1, 2, 365]))];
        let args = ScalarFunctionArgs {
            args: columns.map(ColumnarValue::Array).into(),
            arg_fields: Vec::new(),
            number_rows: 4,
            return_field: Arc::new(Field::new("part", DataType::Float64, true)),
            config_options: Arc::default(),
        };
        let date_part = crate::time::parts::functions().into_iter().find(|function| function.name() == "date_part");
        let parts = date_part.unwrap().invoke_with_args(args).unwrap().into_array(4).unwrap();
        assert_eq!(parts.as_primitive(), &Float64Array::from(vec![Some(1970.0), None, Some(3.0), Some(1971.0)]));
    }
}
