//! Calls the functions of triggers, with OLD, NEW and the variables that describe a trigger.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, StringArray, new_null_array};
use datafusion::common::utils::SingleRowListArrayBuilder;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::DeclarationType;
use meridian_planner_catalog::routines::datum::{Datum, DatumFields, DatumType};
use meridian_planner_catalog::transition_tables::{TransitionTable, TransitionTables};
use meridian_planner_plpgsql::frame::FrameVariable;
use meridian_planner_plpgsql::kept_rows::KeptRows;
use meridian_planner_plpgsql::triggers::{PreparedTrigger, TriggerBatch};
use meridian_planner_syntax::routines::expressions::TRIGGER_GRAMMAR;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};

use super::executor::interpreter;
use crate::session::Session;
use meridian_planner_write::host::{TriggerCall, TriggerRows};
use meridian_planner_write::parts::transitions::TransitionRows;

impl Session {
    pub(super) async fn fire(&mut self, call: TriggerCall<'_>) -> Result<TriggerRows, SqlError> {
        let TriggerCall {
            catalog,
            table,
            event,
            triggers,
            rows,
            transition,
            pending,
            is_within_action,
            sees_passed_rows,
        } = call;
        let fields = catalog.fields_of_table(table)?;
        let decides = rows.is_some() && triggers.iter().all(|trigger| trigger.is_before);
        let armed = |trigger: &Trigger| {
            let callee = catalog.callee_by_oid(trigger.function)?;
            let condition = TRIGGER_GRAMMAR.apply(|| trigger.condition.as_deref().map(EmbeddedSql::expression));
            let variables = variables_of(trigger, table, event, &fields);
            let transition_tables = name_transition_tables(trigger, table, transition)?;
            Ok(PreparedTrigger { callee, condition, variables, transition_tables })
        };
        let triggers = triggers.iter().map(armed).collect::<Result<Vec<_>, SqlError>>()?;
        let suspended = self.suspend(false)?;
        self.routine_state.level.node = None;
        self.routine_state.level.firing_source = Some(Arc::clone(&catalog.source));
        self.routine_state.level.reads_as_firing = false;
        self.routine_state.level.pending.extend(pending);
        self.routine_state.level.trigger_depth += i32::from(is_within_action);

        let changes_rows = decides && event != TriggerEvent::Delete;
        let unsent_table = sees_passed_rows.then_some(table.id);
        let batch = TriggerBatch { fields: &fields, rows, decides, changes_rows, unsent_table };
        let fired = interpreter(self).fire(&triggers, batch).await;

        let (kept, new_rows) = self.resume(suspended, fired).await?;
        let columns = if changes_rows { stored_columns(table, &new_rows)? } else { Vec::new() };
        Ok((BooleanArray::from(kept), columns))
    }
}

fn name_transition_tables(
    trigger: &Trigger,
    table: &Table,
    rows: &TransitionRows,
) -> Result<TransitionTables, SqlError> {
    let mut tables = Vec::new();
    for (name, batches) in [(&trigger.old_table, &rows.old), (&trigger.new_table, &rows.new)] {
        if let Some(name) = name {
            tables.push(TransitionTable::try_new(name, table, batches)?);
        }
    }
    Ok(if tables.is_empty() { None } else { Some(tables.into()) })
}

fn stored_columns(table: &Table, rows: &KeptRows) -> Result<Vec<ArrayRef>, SqlError> {
    let columns = table.schema.columns.iter().enumerate().map(|(place, column)| match column.is_hidden() {
        true => Ok(new_null_array(&column.sql_type.arrow(), rows.row_count())),
        false => Ok(rows.column(place, column.sql_type.clone().into())?.values),
    });
    columns.collect()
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
