//! Calls the functions of triggers, with OLD, NEW and the variables that describe a trigger.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch, StringArray, new_null_array};
use datafusion::common::utils::SingleRowListArrayBuilder;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::{DeclarationType, ResolvedRoutine};
use meridian_planner_catalog::routines::datum::{Datum, DatumFields, DatumType};
use meridian_planner_plpgsql::frame::{CallFrame, FrameVariable, RecordValue, VariableValue};
use meridian_planner_plpgsql::kept_rows::KeptRows;
use meridian_planner_syntax::routines::expressions::TRIGGER_GRAMMAR;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};
use meridian_proto::slices::single_row;

use super::executor::interpreter;
use crate::session::Session;
use meridian_planner_write::host::{TriggerCall, TriggerRows};

/// A trigger that is ready to be called.
struct PreparedTrigger {
    callee: Arc<ResolvedRoutine>,
    condition: Option<EmbeddedSql>,
    /// OLD, NEW and the variables that describe the trigger.
    variables: Vec<FrameVariable>,
}

impl Session {
    pub(super) async fn fire(&mut self, call: TriggerCall<'_>) -> Result<TriggerRows, SqlError> {
        let TriggerCall { catalog, table, event, triggers, rows, pending, is_within_action } = call;
        let fields = catalog.fields_of_table(table)?;
        let decides = rows.is_some() && triggers.iter().all(|trigger| trigger.is_before);
        let armed = |trigger: &Trigger| {
            let callee = catalog.callee_by_oid(trigger.function)?;
            let condition = TRIGGER_GRAMMAR.apply(|| trigger.condition.as_deref().map(EmbeddedSql::expression));
            Ok(PreparedTrigger { callee, condition, variables: variables_of(trigger, table, event, &fields) })
        };
        let triggers = triggers.iter().map(armed).collect::<Result<Vec<_>, SqlError>>()?;
        let suspended = self.suspend(false)?;
        self.routine_state.level.node = None;
        self.routine_state.level.pending.extend(pending);
        self.routine_state.level.trigger_depth += i32::from(is_within_action);
        let (deleted, inserted) = rows.unzip();
        let changes_rows = decides && event != TriggerEvent::Delete;
        let mut new_rows = KeptRows::within(self.routine_memory());
        let fired = async {
            let mut kept = Vec::new();
            for row in 0..rows.map_or(1, |(deleted, inserted)| deleted.num_rows().max(inserted.num_rows())) {
                let passed = self
                    .fire_row(&triggers, record(&fields, deleted, row), record(&fields, inserted, row), decides)
                    .await?;
                if decides {
                    kept.push(passed.is_some());
                }
                if changes_rows && let Some(values) = passed {
                    new_rows.push(values)?;
                }
            }
            Ok(kept)
        };
        let fired = fired.await;
        let kept = BooleanArray::from(self.resume(suspended, fired).await?);
        let columns = if changes_rows { stored_columns(table, &new_rows)? } else { Vec::new() };
        Ok((kept, columns))
    }

    /// `decides`: each trigger returns the row for the next one, or NULL to skip it.
    async fn fire_row(
        &mut self,
        triggers: &[PreparedTrigger],
        old: RecordValue,
        mut new: RecordValue,
        decides: bool,
    ) -> Result<Option<Vec<Datum>>, SqlError> {
        for PreparedTrigger { callee, condition, variables } in triggers {
            let mut frame =
                CallFrame { callee: Some(Arc::clone(callee)), variables: variables.clone(), ..CallFrame::default() };
            (frame.variables[0].value, frame.variables[1].value) =
                (VariableValue::Record(old.clone()), VariableValue::Record(new.clone()));
            if !interpreter(self).holds_if_any(&frame, condition.as_ref()).await? {
                continue;
            }
            self.routine_state.level.trigger_depth += 1;
            interpreter(self).run_routine(callee, &mut frame).await?;
            self.routine_state.level.trigger_depth -= 1;
            match frame.trigger_row {
                None if decides => return Ok(None),
                Some(row) if decides && !new.is_null => {
                    new.values = interpreter(self).convert_row(row, new.fields.iter().map(|(_, trigger)| trigger))?
                }
                _ => {}
            }
        }
        Ok(Some(new.values))
    }
}

fn stored_columns(table: &Table, rows: &KeptRows) -> Result<Vec<ArrayRef>, SqlError> {
    let columns = table.schema.columns.iter().enumerate().map(|(place, column)| match column.is_hidden() {
        true => Ok(new_null_array(&column.sql_type.arrow(), rows.row_count())),
        false => Ok(rows.column(place, column.sql_type.clone().into())?.values),
    });
    columns.collect()
}

fn record(fields: &DatumFields, rows: Option<&RecordBatch>, row: usize) -> RecordValue {
    let Some(rows) = rows.filter(|rows| row < rows.num_rows()) else { return RecordValue::null(fields) };
    let values = fields
        .iter()
        .zip(rows.columns())
        .map(|((_, field_type), values)| Datum { values: single_row(values, row), value_type: field_type.clone() });
    RecordValue { fields: Arc::clone(fields), values: values.collect(), is_null: false, value_type: None }
}

fn variables_of(trigger: &Trigger, table: &Table, event: TriggerEvent, fields: &DatumFields) -> Vec<FrameVariable> {
    let text = |name, text: &str| FrameVariable::scalar(name, Datum::text(Some(text)));
    let arguments =
        SingleRowListArrayBuilder::new(Arc::new(StringArray::from(trigger.arguments.clone()))).build_list_array();
    vec![
        FrameVariable::new("old", DeclarationType::Row(Arc::clone(fields))),
        FrameVariable::new("new", DeclarationType::Row(Arc::clone(fields))),
        text("tg_name", &trigger.name),
        text("tg_when", trigger.timing()),
        text("tg_level", trigger.level()),
        text("tg_op", event.word()),
        text("tg_table_name", &table.name),
        text("tg_relname", &table.name),
        text("tg_table_schema", &table.namespace),
        FrameVariable::scalar(
            "tg_relid",
            Datum { value_type: DatumType::named("oid"), ..Datum::text(Some(&table.id.0.to_string())) },
        ),
        FrameVariable::scalar("tg_nargs", Datum::integer(trigger.arguments.len() as i32)),
        FrameVariable {
            is_zero_based: true,
            ..FrameVariable::scalar(
                "tg_argv",
                Datum { values: Arc::new(arguments), value_type: SqlType::Array(Box::new(SqlType::Text)).into() },
            )
        },
    ]
}
