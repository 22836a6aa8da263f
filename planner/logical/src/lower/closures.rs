//! Expressions over a value that is computed once, or over each element of an array. DataFusion can name neither, so
//! such an expression is compiled into a function of its own.

use arrow::datatypes::DataType;
use datafusion::common::Column;

use super::{Lowering, Result, Value};
use crate::expansion::terms_of;
use crate::functions::closure::{Over, capture_inputs};
use crate::rules::nested_cases::compile_closure;

/// Most terms of an expression that is written twice. Nested forms would otherwise double a plan with each level.
const COPIED_TERMS_MAX: usize = 128;

impl Lowering<'_> {
    /// Builds an expression that may use `value` several times.
    pub(super) fn once(&mut self, value: Value, body: impl FnOnce(&mut Self, Value) -> Result<Value>) -> Result<Value> {
        if terms_of(&value.expr) <= COPIED_TERMS_MAX && !value.expr.is_volatile() {
            return body(self, value);
        }
        let data_type = value.data_type.clone();
        self.closure(Over::Value, value, data_type, body)
    }

    /// The array of an expression's values for the elements of `array`.
    pub(super) fn each(&mut self, array: Value, body: impl FnOnce(&mut Self, Value) -> Result<Value>) -> Result<Value> {
        let data_type = array.element().clone();
        self.closure(Over::Elements, array, data_type, body)
    }

    fn closure(
        &mut self,
        over: Over,
        argument: Value,
        data_type: DataType,
        body: impl FnOnce(&mut Self, Value) -> Result<Value>,
    ) -> Result<Value> {
        let name = self.name("variable");
        let variable = self.column(Column::new_unqualified(name), data_type);
        let result = body(self, variable.clone())?;
        if result == variable {
            return Ok(argument);
        }
        let mut inputs = vec![(variable.expr, variable.data_type)];
        let type_of = |column: &Column| Ok(self.columns.get(column).cloned().unwrap_or(DataType::Null));
        let body = capture_inputs(result.expr, &mut inputs, &type_of)?;
        let function = compile_closure(over, body, result.data_type, &inputs, self.statement.base)?;
        let captured = inputs.into_iter().skip(1).map(|(expr, data_type)| Value::new(expr, data_type));
        self.invoke(&function, [argument].into_iter().chain(captured).collect())
    }
}
