//! Fires triggers for the rows of a batch.

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::ResolvedRoutine;
use meridian_planner_catalog::routines::datum::{Datum, DatumFields};
use meridian_planner_catalog::transition_tables::TransitionTables;
use meridian_planner_syntax::routines::program::EmbeddedSql;
use meridian_proto::TableId;

use crate::executor::{RoutineInterpreter, SqlFuture, with_stack};
use crate::frame::{CallFrame, FrameVariable, RecordValue, VariableValue};
use crate::kept_rows::KeptRows;
use crate::scalar::Scalar;

/// Positions of the rows among the variables of a trigger.
const OLD: usize = 0;
const NEW: usize = 1;

/// A trigger that is ready to be called.
pub struct PreparedTrigger {
    pub callee: Arc<ResolvedRoutine>,
    pub condition: Option<EmbeddedSql>,
    /// OLD, NEW and the variables that describe the trigger.
    pub variables: Vec<FrameVariable>,
    pub transition_tables: TransitionTables,
}

pub struct TriggerBatch<'a> {
    pub fields: &'a DatumFields,
    /// Old and new rows; `None` for statement triggers.
    pub rows: Option<(&'a RecordBatch, &'a RecordBatch)>,
    /// Whether each trigger returns the row for the next one, or NULL to skip it.
    pub decides: bool,
    /// Whether the caller needs the returned rows.
    pub changes_rows: bool,
    /// The table, if the triggers must see the new rows that they have passed. They then stop before the first row
    /// for which that takes more than a look-up in a copy.
    pub unsent_table: Option<TableId>,
}

/// The columns of OLD or of NEW; none if the event has no such rows.
struct RowColumns<'a> {
    fields: &'a DatumFields,
    columns: Vec<Datum>,
    row_count: usize,
}

impl RoutineInterpreter<'_> {
    /// Returns whether each row has passed, if the triggers decide that, and the passed rows.
    pub fn fire<'a>(
        &'a mut self,
        triggers: &'a [PreparedTrigger],
        batch: TriggerBatch<'a>,
    ) -> SqlFuture<'a, (Vec<bool>, KeptRows)> {
        with_stack(Box::pin(async move {
            let fired = self.fire_each(triggers, &batch).await;
            self.finish_calls(fired).await
        }))
    }

    async fn fire_each(
        &mut self,
        triggers: &[PreparedTrigger],
        batch: &TriggerBatch<'_>,
    ) -> Result<(Vec<bool>, KeptRows), SqlError> {
        let (deleted, inserted) = batch.rows.unzip();
        let sides = [RowColumns::new(batch.fields, deleted), RowColumns::new(batch.fields, inserted)];
        for (variable, side) in [OLD, NEW].into_iter().zip(&sides) {
            self.copies.expect(variable, (0..).map(Some).zip(side.columns.iter().cloned()));
        }
        if !triggers.iter().all(PreparedTrigger::is_stable) {
            self.copies.unsent = batch.unsent_table.map(|table| (table, Vec::new()));
        }

        let frame_of = |trigger: &PreparedTrigger| CallFrame {
            callee: Some(Arc::clone(&trigger.callee)),
            variables: trigger.variables.clone(),
            ..CallFrame::default()
        };
        let mut frames: Vec<_> = triggers.iter().map(frame_of).collect();
        let mut kept = Vec::new();
        let mut new_rows = KeptRows::within(self.executor.memory());

        for row in 0..batch.rows.map_or(1, |_| sides[OLD].row_count.max(sides[NEW].row_count)) {
            let passed = match self.fire_row(triggers, &mut frames, &sides, row, batch.decides).await {
                // The row has had no effect. Its own error must follow those of the earlier rows.
                Err(_) if self.copies.has_unsent_rows() && !self.has_failed_write => break,
                passed => passed?,
            };
            if batch.decides {
                kept.push(passed.is_some());
            }
            if batch.changes_rows
                && let Some(values) = passed
            {
                self.copies.push_unsent(&values);
                new_rows.push_row(values)?;
            }
        }

        new_rows.finish_rows()?;
        Ok((kept, new_rows))
    }

    /// Returns the new row if the triggers decide, and pass it.
    async fn fire_row(
        &mut self,
        triggers: &[PreparedTrigger],
        frames: &mut [CallFrame],
        sides: &[RowColumns<'_>; 2],
        row: usize,
        decides: bool,
    ) -> Result<Option<Vec<Scalar>>, SqlError> {
        let has_new_row = row < sides[NEW].row_count;
        let mut returned = None;
        for (trigger, frame) in triggers.iter().zip(frames) {
            frame.restart(&trigger.variables, NEW + 1);
            sides[OLD].fill(&mut frame.variables[OLD], row, None);
            sides[NEW].fill(&mut frame.variables[NEW], row, returned.clone());

            if let Some(condition) = &trigger.condition {
                self.leave_routine().await?;
                if !self.holds(frame, condition).await? {
                    continue;
                }
            }

            self.choose_visible_rows(trigger).await?;
            self.choose_transition_tables(trigger).await?;
            self.executor.add_trigger_depth(1);
            self.left_trigger_depth = 0;
            let result = self.run_routine(&trigger.callee, frame).await;
            self.executor.add_trigger_depth(-1);
            self.left_trigger_depth = 1;
            result?;

            match frame.trigger_row.take() {
                None if decides => return Ok(None),
                Some(values) if decides && has_new_row => {
                    let types = sides[NEW].fields.iter().map(|(_, field_type)| field_type);
                    returned = Some(self.convert_scalars(values, types)?);
                }
                _ => {}
            }
        }
        Ok(if decides { Some(returned.unwrap_or_else(|| sides[NEW].values(row).collect())) } else { None })
    }

    /// A function that is not volatile sees no change of its statement, so it shares no copies with one that is.
    async fn choose_visible_rows(&mut self, trigger: &PreparedTrigger) -> Result<(), SqlError> {
        if trigger.is_stable() {
            self.check_rows_are_sent()?;
        }
        if trigger.is_stable() != self.is_trigger_stable {
            self.leave_routine().await?;
            self.settle().await?;
            self.is_trigger_stable = trigger.is_stable();
            self.executor.read_as_firing_statement(self.is_trigger_stable);
        }
        Ok(())
    }

    async fn choose_transition_tables(&mut self, trigger: &PreparedTrigger) -> Result<(), SqlError> {
        let are_shown = match (&trigger.transition_tables, &self.transition_tables) {
            (Some(own), Some(shown)) => Arc::ptr_eq(own, shown),
            (own, shown) => own.is_none() && shown.is_none(),
        };
        if are_shown {
            return Ok(());
        }
        self.leave_routine().await?;
        self.settle().await?;
        self.transition_tables.clone_from(&trigger.transition_tables);
        self.executor.show_transition_tables(trigger.transition_tables.clone());
        Ok(())
    }
}

impl PreparedTrigger {
    fn is_stable(&self) -> bool {
        self.callee.routine.stability.is_some()
    }
}

impl<'a> RowColumns<'a> {
    fn new(fields: &'a DatumFields, rows: Option<&RecordBatch>) -> Self {
        let Some(rows) = rows.filter(|rows| rows.num_rows() > 0) else {
            return Self { fields, columns: Vec::new(), row_count: 0 };
        };
        let typed = fields.iter().zip(rows.columns());
        let columns = typed.map(|((_, own), values)| Datum { values: Arc::clone(values), value_type: own.clone() });
        Self { fields, columns: columns.collect(), row_count: rows.num_rows() }
    }

    fn values(&self, row: usize) -> impl Iterator<Item = Scalar> {
        self.columns.iter().map(move |column| Scalar::of_row(column, row))
    }

    /// Gives OLD or NEW the values of a row, or those that an earlier trigger has returned for it.
    fn fill(&self, variable: &mut FrameVariable, row: usize, returned: Option<Vec<Scalar>>) {
        if row >= self.row_count {
            if !variable.value.is_null() {
                variable.value = VariableValue::Record(RecordValue::null(self.fields));
            }
            return;
        }

        let values = returned.unwrap_or_else(|| self.values(row).collect());
        let fields = Arc::clone(self.fields);
        variable.value = VariableValue::Record(RecordValue { fields, values, is_null: false, value_type: None });
    }
}
