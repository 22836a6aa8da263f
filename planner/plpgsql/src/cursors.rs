//! OPEN, FETCH, MOVE and CLOSE. A cursor belongs to the session, and a variable only has its name.

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_planner_syntax::routines::program::{CursorMotion, CursorQuery, OpenCursor, PlTarget};
use meridian_planner_syntax::statement::{CursorDirection, Statement};
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, INVALID_CURSOR_DEFINITION, NULL_VALUE_NOT_ALLOWED};

use crate::executor::{CursorOptions, NestedStatement, RoutineInterpreter, VariableValues};
use crate::frame::{CallFrame, FrameVariable, ResultRows, VariableValue};
use crate::scalar::Scalar;
use crate::statements::RunnableSql;

pub(crate) fn refcursor(name: &str) -> Datum {
    Datum { value_type: DatumType::named(CatalogType::Refcursor.name()), ..Datum::text(Some(name)) }
}

impl RoutineInterpreter<'_> {
    /// Returns the cursor's name.
    pub(crate) async fn open(
        &mut self,
        frame: &mut CallFrame,
        open: &OpenCursor,
        is_pinned: bool,
    ) -> Result<String, SqlError> {
        let name = self.cursor_name(frame, &open.variable)?;
        let is_unnamed = name.is_none();
        let RunnableSql { text, statements, variables, .. } = self.cursor_query(frame, open).await?;
        self.settle().await?;
        let [statement] = &*statements else {
            return Err(SqlError::new(INVALID_CURSOR_DEFINITION, "cannot open multi-query plan as cursor"));
        };
        let options = CursorOptions { name, scrolls: open.scrolls.unwrap_or(frame.moves_backward), is_pinned };
        let query = NestedStatement { statement, text: &text, variables: &variables };
        let name = self.executor.open_cursor(query, options).await?;
        if is_unnamed {
            self.assign(frame, &open.variable, VariableValue::Scalar(refcursor(&name).into()))?;
        }
        Ok(name)
    }

    async fn cursor_query(&mut self, frame: &CallFrame, open: &OpenCursor) -> Result<RunnableSql, SqlError> {
        let (definition, arguments) = match &open.query {
            CursorQuery::Bound(definition, arguments) => (definition, arguments),
            CursorQuery::Unbound(source) => return self.runnable_source(frame, source).await,
        };
        // The query sees the variables that are declared before its cursor, with their present values.
        let position = frame.target(&open.variable)?.variable;
        let variables = frame.variables[..position].to_vec();
        let mut visible = CallFrame { variables, on_conflict: frame.on_conflict, ..CallFrame::default() };
        for ((name, type_name), argument) in definition.parameters.iter().zip(arguments) {
            let mut parameter = FrameVariable::new(name, self.type_in(&visible, type_name)?);
            parameter.label = frame.variables[position].names.first().cloned();
            let value = self.evaluate(frame, argument).await?;
            self.store(&mut parameter, value)?;
            visible.variables.push(parameter);
        }
        self.runnable(&visible, &definition.query)
    }

    /// FETCH, or MOVE if there are no targets.
    pub(crate) async fn run_fetch(
        &mut self,
        frame: &mut CallFrame,
        variable: &PlTarget,
        motion: &CursorMotion,
        targets: Option<&[PlTarget]>,
    ) -> Result<(), SqlError> {
        let name = self.assigned_cursor_name(frame, variable)?;
        let direction = match motion {
            CursorMotion::Fixed(direction) => *direction,
            CursorMotion::Counted(direction, count) => {
                direction(self.evaluate_integer(frame, count, "relative or absolute cursor position").await?.into())
            }
        };
        let rows = self.fetch(name, direction, targets.is_none()).await?;
        frame.row_count = rows.count;
        frame.set_found(rows.count);
        targets.map_or(Ok(()), |targets| self.assign_row(frame, targets, rows.record(0)))
    }

    pub(crate) async fn fetch(
        &mut self,
        name: String,
        direction: CursorDirection,
        moves: bool,
    ) -> Result<ResultRows, SqlError> {
        // A cursor has its own snapshot, and so cannot tell that writes are deferred.
        self.check_rows_are_sent()?;
        let statement = &Statement::Fetch { name, direction, moves };
        self.execute(NestedStatement { statement, text: "FETCH", variables: &VariableValues::default() }).await
    }

    pub(crate) async fn close(&mut self, name: String) -> Result<(), SqlError> {
        self.check_rows_are_sent()?;
        let statement = &Statement::CloseCursor { name: Some(name) };
        self.execute(NestedStatement { statement, text: "CLOSE", variables: &VariableValues::default() })
            .await
            .map(drop)
    }

    pub(crate) fn assigned_cursor_name(&self, frame: &CallFrame, variable: &PlTarget) -> Result<String, SqlError> {
        let null =
            || SqlError::new(NULL_VALUE_NOT_ALLOWED, format!("cursor variable \"{}\" is null", variable.join(".")));
        self.cursor_name(frame, variable)?.ok_or_else(null)
    }

    pub(crate) fn cursor_name(&self, frame: &CallFrame, variable: &PlTarget) -> Result<Option<String>, SqlError> {
        match frame.value(&frame.target(variable)?)? {
            VariableValue::Scalar(Scalar::Boxed(name))
                if name.value_type.name.as_deref() == Some(CatalogType::Refcursor.name()) =>
            {
                Ok(name.shown(&self.executor.format()))
            }
            _ => {
                let message = format!("variable \"{}\" must be of type cursor or refcursor", variable.join("."));
                Err(SqlError::new(DATATYPE_MISMATCH, message))
            }
        }
    }
}
