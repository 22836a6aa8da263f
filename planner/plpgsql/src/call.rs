//! Calls of routines: their arguments, defaults and bodies.

use std::sync::Arc;

use arrow::array::Array;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::{DeclarationType, INTERNAL, ResolvedRoutine};
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_catalog::routines::function::{RoutineCallBatch, RoutineResults};
use meridian_planner_syntax::routines::program::{EmbeddedSql, PlProgram};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{DATATYPE_MISMATCH, FUNCTION_EXECUTED_NO_RETURN_STATEMENT};

use crate::cache::RoutineBody;
use crate::executor::{BlockEnd, BlockKind, RoutineInterpreter, SqlFuture, with_stack};
use crate::frame::{CallFrame, ResultRows, VariableValue, within};
use crate::kept_rows::KeptRows;
use crate::quick_steps::StepFlow;
use crate::scalar::Scalar;

impl RoutineInterpreter<'_> {
    /// Makes the calls in their order.
    pub fn call<'a>(&'a mut self, calls: RoutineCallBatch<'a>) -> SqlFuture<'a, RoutineResults> {
        with_stack(Box::pin(async move {
            let results = self.call_each(calls).await;
            self.finish_calls(results).await
        }))
    }

    /// DO
    pub fn run_anonymous<'a>(&'a mut self, program: &'a PlProgram) -> SqlFuture<'a, ()> {
        with_stack(Box::pin(async move {
            let result = self.run_program(&mut CallFrame::default(), program).await.map(drop);
            self.finish_calls(result).await
        }))
    }

    async fn call_each(
        &mut self,
        RoutineCallBatch { candidate, arguments, count }: RoutineCallBatch<'_>,
    ) -> Result<RoutineResults, SqlError> {
        let callee = &candidate.callee;
        let mut given = vec![None; callee.types.len()];
        for (place, argument) in candidate.places.iter().zip(arguments) {
            given[*place] = Some(self.convert(argument, &callee.types[*place])?);
        }
        if let Some(column) = self.call_at_once(callee, &given, count)? {
            return Ok(RoutineResults { columns: vec![column], counts: vec![1; count] });
        }
        let defaults: Vec<_> = callee.routine.grammar.apply(|| {
            callee
                .routine
                .parameters
                .iter()
                .map(|parameter| parameter.default.as_deref().map(EmbeddedSql::expression))
                .collect()
        });
        let mut frame = CallFrame::of_call(callee, callee.types.iter().map(Datum::null).collect());
        frame.rows = KeptRows::within(self.executor.memory());
        let template = frame.variables.clone();

        // A body in SQL has no variables for its outputs.
        let parameters = &callee.routine.parameters;
        let has_variable = |place: &usize| callee.routine.language != "sql" || parameters[*place].is_input();
        let places: Vec<_> = (0..parameters.len()).filter(has_variable).collect();
        for (variable, place) in places.iter().enumerate() {
            self.copies.expect(variable, given[*place].clone().map(|values| (None, values)).into_iter());
        }

        let mut counts = Vec::with_capacity(count);
        for row in 0..count {
            frame.restart(&template, 0);
            let mut has_null = false;
            for (variable, place) in places.iter().copied().enumerate() {
                let is_input = parameters[place].is_input();
                match (&given[place], &defaults[place]) {
                    (Some(given), _) if is_input => frame.variables[variable].value = VariableValue::of_row(given, row),
                    (_, Some(default)) => {
                        self.leave_routine().await?;
                        let value = self.evaluate_scalar(&CallFrame::default(), default).await?;
                        frame.variables[variable].value = VariableValue::of(self.convert(value, &callee.types[place])?);
                    }
                    _ => {}
                }
                has_null |= is_input && frame.variables[variable].value.is_null();
            }

            let earlier_count = frame.rows.row_count();
            if !(has_null && callee.routine.is_strict) {
                self.run_routine(callee, &mut frame).await?;
            }
            if frame.rows.row_count() == earlier_count && !callee.routine.returns_set {
                frame.rows.push_row(callee.columns().iter().map(|(_, column_type)| Scalar::null(column_type)))?;
            }
            counts.push(frame.rows.row_count() - earlier_count);
        }

        frame.rows.finish_rows()?;
        let columns = callee.columns().into_iter().enumerate();
        let columns = columns.map(|(place, (_, column_type))| frame.rows.column(place, column_type));
        Ok(RoutineResults { columns: columns.collect::<Result<_, _>>()?, counts })
    }

    /// Evaluates a function in SQL for all rows together; `None` unless it is one expression over its arguments.
    fn call_at_once(
        &mut self,
        callee: &Arc<ResolvedRoutine>,
        given: &[Option<Datum>],
        count: usize,
    ) -> Result<Option<Datum>, SqlError> {
        let routine = &callee.routine;
        let (DeclarationType::Value(result_type), Some(values)) =
            (&callee.result, given.iter().cloned().collect::<Option<Vec<_>>>())
        else {
            return Ok(None);
        };
        let skips_rows = routine.is_strict && values.iter().any(|datum| datum.values.null_count() > 0);
        // A variable holds the fields of only one record.
        let has_records = callee.types.iter().any(|datum_type| matches!(datum_type.sql, SqlType::Record(_)));
        if routine.language != "sql"
            || skips_rows
            || has_records
            || routine.returns_set
            || routine.is_definer
            || !routine.settings.is_empty()
        {
            return Ok(None);
        }
        match self.executor.cache().body(callee)?.as_ref() {
            RoutineBody::Sql(statements) if statements.len() == 1 => {
                let column = self.evaluate_simple(&CallFrame::of_call(callee, values), &statements[0], count)?;
                column.map(|column| self.result_of(vec![column], result_type)).transpose()
            }
            _ => Ok(None),
        }
    }

    /// Runs a routine with its own role and settings. Its result is left in the frame. [`Self::finish_calls`] must
    /// follow the last call, also after an error.
    pub(crate) async fn run_routine(
        &mut self,
        callee: &Arc<ResolvedRoutine>,
        frame: &mut CallFrame,
    ) -> Result<(), SqlError> {
        if self.entered.as_ref().is_none_or(|entered| !Arc::ptr_eq(entered, callee)) {
            self.leave_routine().await?;
            if callee.routine.is_definer || !callee.routine.settings.is_empty() {
                self.settle().await?;
                self.executor.enter(BlockKind::Routine(callee)).await?;
                self.entered = Some(Arc::clone(callee));
            }
        }

        self.has_settled = false;
        self.run_body(callee, frame).await?;
        // The next call must begin with the settings of its definition.
        if self.has_settled { self.leave_routine().await } else { Ok(()) }
    }

    /// Returns to the role and the settings of the caller.
    pub(crate) async fn leave_routine(&mut self) -> Result<(), SqlError> {
        if self.entered.is_none() { Ok(()) } else { self.finish_calls(Ok(())).await }
    }

    /// Runs the deferred writes, and returns to the role and the settings of the caller.
    pub(crate) async fn finish_calls<T>(&mut self, result: Result<T, SqlError>) -> Result<T, SqlError> {
        let result = self.settle_after(result).await;
        if self.entered.take().is_none() {
            return result;
        }
        let end = if result.is_ok() { BlockEnd::Succeeded } else { BlockEnd::Failed };
        let left = self.executor.leave(end).await;
        result.and_then(|value| left.map(|()| value))
    }

    fn body_of(&mut self, callee: &Arc<ResolvedRoutine>) -> Result<Arc<RoutineBody>, SqlError> {
        if let Some((last, body)) = &self.last_called
            && Arc::ptr_eq(last, callee)
        {
            return Ok(Arc::clone(body));
        }
        let body = self.executor.cache().body(callee)?;
        self.last_called = Some((Arc::clone(callee), Arc::clone(&body)));
        Ok(body)
    }

    async fn run_body(&mut self, callee: &Arc<ResolvedRoutine>, frame: &mut CallFrame) -> Result<(), SqlError> {
        let routine = &callee.routine;
        if routine.language == INTERNAL {
            let arguments = frame.variables.iter().map(|variable| variable.value.clone().into_datum());
            let arguments = arguments.collect::<Result<_, _>>()?;
            self.settle().await?;
            let rows = self.executor.call_internal(callee, arguments).await?;
            return rows.into_iter().try_for_each(|row| self.return_rows(frame, row));
        }
        let body = self.body_of(callee)?;
        let flow = match body.as_ref() {
            RoutineBody::Program(program) => self.run_program(frame, program).await?,
            RoutineBody::Sql(statements) => {
                let result = self.run_sql_body(callee, frame, statements).await;
                return result.map_err(|error| within(error, &format!("SQL function \"{}\"", routine.name.name)));
            }
        };
        let takes_value =
            !routine.returns_set && callee.result != DeclarationType::Void && callee.outputs().next().is_none();
        match flow {
            StepFlow::Return(Some(value)) if takes_value => self.return_row(frame, Some(value)),
            StepFlow::Return(Some(_)) => Err(SqlError::new(
                DATATYPE_MISMATCH,
                format!("RETURN cannot have a parameter in this {}", routine.word()),
            )),
            _ if takes_value => Err(SqlError::new(
                FUNCTION_EXECUTED_NO_RETURN_STATEMENT,
                "control reached end of function without RETURN",
            )),
            _ if routine.returns_set => Ok(()),
            _ => self.return_row(frame, None),
        }
        .map_err(|error| frame.located(error, frame.at))
    }

    async fn run_sql_body(
        &mut self,
        callee: &ResolvedRoutine,
        frame: &mut CallFrame,
        statements: &[EmbeddedSql],
    ) -> Result<(), SqlError> {
        self.pause().await?;
        if let [only] = statements {
            if matches!(callee.result, DeclarationType::Value(_))
                && let Some(value) = self.evaluate_lone(frame, only)?
            {
                return self.return_values(frame, callee, vec![value]);
            }
            if callee.result != DeclarationType::Void
                && let Some(found) = self.look_up(frame, only).await?
            {
                let is_composite = matches!(&callee.result, DeclarationType::Value(own) if own.fields().is_some());
                let has_row = found.count > 0 || !(callee.routine.returns_set || is_composite);
                return if has_row { self.return_values(frame, callee, found.row.values) } else { Ok(()) };
            }
        }
        Box::pin(self.run_sql_statements(callee, frame, statements)).await
    }

    /// The value of a body that is one expression without a table.
    fn evaluate_lone(&mut self, frame: &CallFrame, sql: &EmbeddedSql) -> Result<Option<Scalar>, SqlError> {
        if let Some(VariableValue::Scalar(value)) = self.try_evaluate(frame, sql) {
            return Ok(Some(value));
        }
        Ok(self.evaluate_simple(frame, sql, 1)?.map(Scalar::from))
    }

    async fn run_sql_statements(
        &mut self,
        callee: &ResolvedRoutine,
        frame: &mut CallFrame,
        statements: &[EmbeddedSql],
    ) -> Result<(), SqlError> {
        let mut rows = ResultRows::default();
        let takes_one_row = !callee.routine.returns_set && callee.result != DeclarationType::Void;
        for (number, sql) in (1..).zip(statements) {
            rows = match takes_one_row && number == statements.len() {
                true => self.first_rows(frame, sql, 1, false).await?,
                false => self.run_sql(frame, sql).await?,
            };
        }
        match callee.result {
            DeclarationType::Void => Ok(()),
            DeclarationType::Value(ref result_type) if rows.count == 0 && result_type.fields().is_some() => Ok(()),
            _ if callee.routine.returns_set => self.return_rows(frame, rows.columns),
            _ => self.return_rows(frame, rows.row(0)),
        }
    }
}
