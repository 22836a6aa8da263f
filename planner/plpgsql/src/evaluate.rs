//! Evaluates the expressions of a routine: on single values, by kernels, from copies of rows, or else as a query.

use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{CARDINALITY_VIOLATION, NULL_VALUE_NOT_ALLOWED};

use crate::executor::RoutineInterpreter;
use crate::expression::RowInputs;
use crate::frame::{CallFrame, RecordValue, VariableValue};
use crate::plain::{PlainType, PlainValue};
use crate::scalar::Scalar;

impl RoutineInterpreter<'_> {
    /// `None` unless the expression has been used lately, and needs no kernel for these values.
    pub(crate) fn try_evaluate(&self, frame: &CallFrame, sql: &EmbeddedSql) -> Option<VariableValue> {
        let prepared = self.recent.find(sql, frame)?;
        if let Some(variable) = &prepared.lone_variable {
            return frame.value(variable).ok();
        }
        let compiled = prepared.compiled.get()?.as_ref()?;
        compiled.evaluate_scalar(RowInputs::of_variables(&prepared.scope, frame)).map(VariableValue::Scalar)
    }

    /// Like [`Self::try_evaluate`], for a value of a plain type.
    pub(crate) fn try_evaluate_plain(&self, frame: &CallFrame, sql: &EmbeddedSql) -> Option<(PlainType, PlainValue)> {
        let prepared = self.recent.find(sql, frame)?;
        if let Some(reference) = &prepared.lone_variable {
            let variable = &frame.variables[reference.variable];
            let value = match (&reference.field, &variable.value) {
                (Some(field), _) => variable.field(field).ok()?.1,
                (None, VariableValue::Scalar(value)) => value,
                (None, VariableValue::Record(_)) => return None,
            };
            let Scalar::Plain(plain_type, value) = value else { return None };
            return Some((*plain_type, value.clone()));
        }

        let compiled = prepared.compiled.get()?.as_ref()?;
        let result = PlainType::of(&compiled.result)?;
        Some((result, compiled.evaluate_plain(RowInputs::of_variables(&prepared.scope, frame))?))
    }

    pub(crate) async fn evaluate(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<VariableValue, SqlError> {
        if let Some(value) = self.evaluate_in_place(frame, sql).await? {
            return Ok(value);
        }
        Box::pin(self.evaluate_query(frame, sql)).await
    }

    /// `None` if the expression needs a query.
    async fn evaluate_in_place(
        &mut self,
        frame: &CallFrame,
        sql: &EmbeddedSql,
    ) -> Result<Option<VariableValue>, SqlError> {
        let prepared = self.prepare(frame, sql)?;
        if let Some(variable) = &prepared.lone_variable {
            return frame.value(variable).map(Some);
        }
        let Some(compiled) = self.compiled(&prepared, sql) else { return Ok(None) };
        let inputs = RowInputs::of_variables(&prepared.scope, frame);
        if let Some(value) = compiled.evaluate_scalar(inputs) {
            return Ok(Some(VariableValue::Scalar(value)));
        }

        if !compiled.ignores_timing {
            self.settle().await?;
        }
        let values = self.compute_batch(compiled, inputs, 1)?;
        values.map(|values| VariableValue::computed(&values, &compiled.result)).transpose()
    }

    async fn evaluate_query(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<VariableValue, SqlError> {
        if let Some(found) = self.look_up(frame, sql).await? {
            return Ok(value_of_row(found.row));
        }
        let rows = Box::pin(self.run_sql(frame, sql)).await?;
        if rows.count > 1 {
            return Err(SqlError::new(CARDINALITY_VIOLATION, "query returned more than one row"));
        }
        Ok(value_of_row(rows.record(0)))
    }

    pub(crate) async fn holds_if_any(
        &mut self,
        frame: &CallFrame,
        condition: Option<&EmbeddedSql>,
    ) -> Result<bool, SqlError> {
        let Some(condition) = condition else { return Ok(true) };
        self.holds(frame, condition).await
    }

    pub(crate) async fn evaluate_scalar(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Datum, SqlError> {
        let value = self.evaluate(frame, sql).await?;
        value.into_datum()
    }

    pub async fn evaluate_text(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Option<String>, SqlError> {
        Ok(self.evaluate_scalar(frame, sql).await?.shown(&self.executor.format()))
    }

    pub(crate) async fn holds(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<bool, SqlError> {
        Ok(self.evaluate_as(frame, sql, SqlType::Bool).await? == Some(PlainValue::Bool(true)))
    }

    /// `what` names the number in the error for NULL.
    pub(crate) async fn evaluate_integer(
        &mut self,
        frame: &CallFrame,
        sql: &EmbeddedSql,
        what: &str,
    ) -> Result<i32, SqlError> {
        let value = self.evaluate_as(frame, sql, SqlType::Int4).await?;
        let number = value.and_then(|value| i32::try_from(value.as_integer()?).ok());
        number.ok_or_else(|| SqlError::new(NULL_VALUE_NOT_ALLOWED, format!("{what} cannot be null")))
    }

    async fn evaluate_as(
        &mut self,
        frame: &CallFrame,
        sql: &EmbeddedSql,
        wanted: SqlType,
    ) -> Result<Option<PlainValue>, SqlError> {
        let value = self.evaluate(frame, sql).await?.into_scalar()?;
        Ok(self.convert_scalar(value, &wanted.into())?.to_plain())
    }
}

fn value_of_row(mut row: RecordValue) -> VariableValue {
    if row.values.len() == 1 { VariableValue::Scalar(row.values.remove(0)) } else { VariableValue::Record(row) }
}
