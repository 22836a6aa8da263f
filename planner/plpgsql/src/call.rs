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
use crate::frame::{CallFrame, ResultRows, within};
use crate::interpret::StepFlow;
use crate::kept_rows::KeptRows;

impl RoutineInterpreter<'_> {
    /// Makes the calls in their order.
    pub fn call<'a>(&'a mut self, calls: RoutineCallBatch<'a>) -> SqlFuture<'a, RoutineResults> {
        with_stack(Box::pin(self.call_each(calls)))
    }

    /// DO
    pub fn run_anonymous<'a>(&'a mut self, program: &'a PlProgram) -> SqlFuture<'a, ()> {
        Box::pin(async move { self.run_program(&mut CallFrame::default(), program).await.map(drop) })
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
        let mut rows = KeptRows::within(self.executor.memory());
        let mut counts = Vec::with_capacity(count);
        for row in 0..count {
            let (mut values, mut has_null) = (Vec::with_capacity(given.len()), false);
            for (place, parameter) in callee.routine.parameters.iter().enumerate() {
                values.push(match (&given[place], &defaults[place]) {
                    (Some(given), _) if parameter.is_input() => given.row(row),
                    (_, Some(default)) => {
                        let value = self.evaluate_scalar(&CallFrame::default(), default).await?;
                        self.convert(value, &callee.types[place])?
                    }
                    _ => Datum::null(&callee.types[place]),
                });
                has_null |= parameter.is_input() && values[place].is_null();
            }

            let earlier_count = rows.row_count();
            let mut frame = CallFrame { rows, ..CallFrame::of_call(callee, values) };
            if !(has_null && callee.routine.is_strict) {
                self.run_routine(callee, &mut frame).await?;
            }
            rows = frame.rows;
            if rows.row_count() == earlier_count && !callee.routine.returns_set {
                rows.push(callee.columns().iter().map(|(_, column_type)| Datum::null(column_type)).collect())?;
            }
            counts.push(rows.row_count() - earlier_count);
        }
        let columns =
            callee.columns().into_iter().enumerate().map(|(place, (_, column_type))| rows.column(place, column_type));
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

    /// Runs a routine with its own role and settings. Its result is left in the frame.
    pub fn run_routine<'a>(&'a mut self, callee: &'a ResolvedRoutine, frame: &'a mut CallFrame) -> SqlFuture<'a, ()> {
        Box::pin(async move {
            if !callee.routine.is_definer && callee.routine.settings.is_empty() {
                return self.run_body(callee, frame).await;
            }
            self.executor.enter(BlockKind::Routine(callee)).await?;
            let result = self.run_body(callee, frame).await;
            let end = if result.is_ok() { BlockEnd::Succeeded } else { BlockEnd::Failed };
            result.and(self.executor.leave(end).await)
        })
    }

    async fn run_body(&mut self, callee: &ResolvedRoutine, frame: &mut CallFrame) -> Result<(), SqlError> {
        let routine = &callee.routine;
        if routine.language == INTERNAL {
            let arguments = frame.variables.iter().map(|variable| variable.value.clone().into_datum());
            let rows = self.executor.call_internal(callee, arguments.collect::<Result<_, _>>()?).await?;
            return rows.into_iter().try_for_each(|row| self.return_rows(frame, row));
        }
        let body = self.executor.cache().body(callee)?;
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
        if let ([only], DeclarationType::Value(_)) = (statements, &callee.result)
            && let Some(value) = self.evaluate_simple(frame, only, 1)?
        {
            return self.return_rows(frame, vec![value]);
        }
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
            _ => self.return_rows(frame, rows.record(0).values),
        }
    }
}
