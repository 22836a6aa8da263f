//! Value of a scalar subquery that may return several rows. `up_to_two` is an aggregate within the subquery and
//! collects its first two values. `only_one` replaces the subquery in its expression, and fails if there are two. So a
//! subquery fails only where its value is used, as in PostgreSQL.

use std::sync::{Arc, LazyLock};

use arrow::array::{Array, ArrayRef, AsArray};
use arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::{AccumulatorArgs, StateFieldsArgs};
use datafusion::logical_expr::{Accumulator, AggregateUDF, AggregateUDFImpl, Expr, Signature, Volatility};

const ROWS_KEPT: usize = 2;

/// Aggregates the first two values to a list. The result is NULL without rows.
pub(crate) fn up_to_two(value: Expr) -> Expr {
    static FUNCTION: LazyLock<AggregateUDF> =
        LazyLock::new(|| AggregateUDF::from(UpToTwo { signature: Signature::any(1, Volatility::Immutable) }));
    FUNCTION.call(vec![value])
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct UpToTwo {
    signature: Signature,
}

impl AggregateUDFImpl for UpToTwo {
    fn name(&self) -> &'static str {
        "up_to_two"
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [value] => Ok(DataType::new_list(value.clone(), true)),
            _ => internal_err!("up_to_two takes one value"),
        }
    }

    /// The list's metadata names the SQL type of its elements.
    fn return_field(&self, arguments: &[FieldRef]) -> Result<FieldRef> {
        let [value] = arguments else { return internal_err!("up_to_two takes one value") };
        let field = Field::new(self.name(), DataType::new_list(value.data_type().clone(), true), true);
        Ok(Arc::new(field.with_metadata(value.metadata().clone())))
    }

    fn state_fields(&self, args: StateFieldsArgs) -> Result<Vec<FieldRef>> {
        let list = args.return_field.data_type().clone();
        Ok(vec![Arc::new(Field::new(format!("{}[values]", args.name), list, true))])
    }

    fn accumulator(&self, args: AccumulatorArgs) -> Result<Box<dyn Accumulator>> {
        match args.return_field.data_type() {
            DataType::List(element) => {
                Ok(Box::new(FirstValues { element: element.data_type().clone(), values: Vec::new() }))
            }
            other => internal_err!("up_to_two cannot give {other}"),
        }
    }
}

#[derive(Debug)]
struct FirstValues {
    element: DataType,
    values: Vec<ScalarValue>,
}

impl FirstValues {
    fn gather(&mut self, values: &ArrayRef) -> Result<()> {
        for row in 0..values.len().min(ROWS_KEPT - self.values.len()) {
            let mut value = ScalarValue::try_from_array(values, row)?;
            value.compact();
            self.values.push(value);
        }
        Ok(())
    }
}

impl Accumulator for FirstValues {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let [values] = values else { return internal_err!("one column expected") };
        self.gather(values)
    }

    fn merge_batch(&mut self, states: &[ArrayRef]) -> Result<()> {
        let [lists] = states else { return internal_err!("one column expected") };
        lists.as_list::<i32>().iter().flatten().try_for_each(|values| self.gather(&values))
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        if self.values.is_empty() {
            return ScalarValue::try_from(&DataType::new_list(self.element.clone(), true));
        }
        Ok(ScalarValue::List(ScalarValue::new_list(&self.values, &self.element, true)))
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        Ok(vec![self.evaluate()?])
    }

    fn size(&self) -> usize {
        size_of_val(self) + self.values.iter().map(ScalarValue::size).sum::<usize>()
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::Int32Array;
    use arrow::datatypes::Int32Type;
    use meridian_fragment::only_one::only_values;

    use super::*;

    fn gathered(batches: &[&[Option<i32>]]) -> ArrayRef {
        let mut values = FirstValues { element: DataType::Int32, values: Vec::new() };
        for batch in batches {
            values.update_batch(&[Arc::new(Int32Array::from(batch.to_vec()))]).unwrap();
        }
        values.evaluate().unwrap().to_array().unwrap()
    }

    #[test]
    fn one_value_is_the_value_and_none_is_null() {
        let value = |batches: &[&[Option<i32>]]| {
            let values = only_values(&gathered(batches)).unwrap();
            values.as_primitive::<Int32Type>().iter().next().flatten()
        };
        assert_eq!(value(&[&[], &[Some(7)]]), Some(7));
        assert_eq!(value(&[&[None]]), None);
        assert_eq!(value(&[]), None);
    }

    #[test]
    fn a_second_value_is_an_error_even_if_null() {
        for batches in [&[&[Some(1), None][..]][..], &[&[Some(1)], &[Some(1)]], &[&[None], &[None, None]]] {
            assert!(only_values(&gathered(batches)).is_err(), "{batches:?}");
        }
    }

    #[test]
    fn partial_lists_are_merged() {
        let mut values = FirstValues { element: DataType::Int32, values: Vec::new() };
        for batches in [&[][..], &[&[Some(1)][..]], &[&[Some(2)]]] {
            values.merge_batch(&[gathered(batches)]).unwrap();
        }
        assert_eq!(values.values.len(), 2);
    }
}
