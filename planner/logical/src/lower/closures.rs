//! Expressions over a value that is computed once, or over each element of an array. DataFusion can name neither, so
//! such an expression is compiled into a function of its own.

use arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema};

use super::{Lowering, Result, Value};
use crate::expansion::terms_of;
use crate::functions::closure::{Over, capture_inputs, input_schema};
use crate::rules::guards::guard;
use crate::rules::nested_cases::{compile_closure, is_costly_to_type};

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

    /// Compiles a deep nest of CASEs, so that the levels around it see only a call.
    pub(super) fn bound_nesting(&mut self, value: Value) -> Result<Value> {
        if is_costly_to_type(&value.expr) { self.opaque(value) } else { Ok(value) }
    }

    /// Compiles an expression, so that no rule sees its parts.
    pub(super) fn opaque(&mut self, value: Value) -> Result<Value> {
        // A closure needs one input to know the number of rows.
        self.closure(Over::Value, Value::constant(true), DataType::Boolean, |_, _| Ok(value))
    }

    /// Compiles an expression so that all its calls for one row come before those for the next.
    pub(super) fn row_by_row(&mut self, value: Value) -> Result<Value> {
        self.closure(Over::Rows, Value::constant(true), DataType::Boolean, |_, _| Ok(value))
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
        let body = guard(body, &DFSchema::try_from(input_schema(&inputs))?)?.data;
        let function = compile_closure(over, body, result.data_type, &inputs, self.statement.base)?;
        let captured = inputs.into_iter().skip(1).map(|(expr, data_type)| Value::new(expr, data_type));
        self.invoke(&function, [argument].into_iter().chain(captured).collect())
    }
}
