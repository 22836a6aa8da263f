//! Expressions over a value that is computed once, or over each element of an array. DataFusion can name neither, so
//! such an expression is compiled into a function of its own.

use std::sync::Arc;

use arrow::datatypes::{DataType, Field, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema};
use datafusion::logical_expr::{Expr, ExprSchemable};
use meridian_fragment::TreeWalk;

use super::{Lowering, Result, Value};
use crate::expansion::terms_of;
use crate::functions::closure::{Closure, Over};
use crate::rules::effects::blocking;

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
        let mut inputs = vec![variable];
        let body = self.captured(result.expr, &mut inputs)?;
        let field = |(place, input): (usize, &Value)| Field::new(input_name(place), input.data_type.clone(), true);
        let schema = Arc::new(Schema::new(inputs.iter().enumerate().map(field).collect::<Vec<_>>()));
        let body = blocking(body)?;
        let compiled =
            self.statement.base.create_physical_expr(body.clone(), &DFSchema::try_from(Arc::clone(&schema))?)?;
        inputs[0] = argument;
        self.invoke(&Closure::new(over, body, compiled, schema, result.data_type).into(), inputs)
    }

    /// Replaces everything that comes from outside of an expression by a column, and adds it to `inputs`.
    fn captured(&self, body: Expr, inputs: &mut Vec<Value>) -> Result<Expr> {
        let replaced = body.transform_down(|expr| {
            let data_type = match &expr {
                Expr::Column(column) => self.columns.get(column).cloned().unwrap_or(DataType::Null),
                Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_) => DataType::Boolean,
                Expr::OuterReferenceColumn(..) | Expr::Placeholder(_) | Expr::ScalarSubquery(_) => {
                    expr.get_type(&DFSchema::empty())?
                }
                _ => return Ok(Transformed::no(expr)),
            };
            let place = inputs.iter().position(|input| input.expr == expr).unwrap_or(inputs.len());
            inputs.extend((place == inputs.len()).then(|| Value::new(expr, data_type)));
            Ok(Transformed::new(
                Expr::Column(Column::new_unqualified(input_name(place))),
                true,
                TreeNodeRecursion::Jump,
            ))
        });
        Ok(replaced.data()?)
    }
}

fn input_name(place: usize) -> String {
    format!("input{place}")
}
