//! Calls of routines: their arguments, settings and results. Also DO, CALL and `run_job`.

use std::sync::Arc;

use arrow::array::{Array, RecordBatch, new_empty_array};
use arrow::compute::concat;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn};
use meridian_planner_catalog::actor::role_name;
use meridian_planner_catalog::routines::callee::{Callee, Candidate, Declared, choose};
use meridian_planner_catalog::routines::datum::Fields;
use meridian_planner_catalog::routines::datum::{Datum, Type};
use meridian_planner_catalog::routines::function::{Calls, Results};
use meridian_planner_catalog::routines::lookup::INTERNAL;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_catalog::timescale::catalog_functions::call_of;
use meridian_planner_logical::plan::is_built_in;
use meridian_planner_syntax::routines::plpgsql::{parse_program, split_statements};
use meridian_planner_syntax::routines::program::Sql;
use meridian_planner_syntax::routines::routine::Routine;
use meridian_planner_syntax::routines::statement::{Call, CodeStatement};
use meridian_planner_syntax::statement::Query;
use meridian_planner_syntax::statements::update_delete::parameter_number;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{
    DATATYPE_MISMATCH, FUNCTION_EXECUTED_NO_RETURN_STATEMENT, UNDEFINED_OBJECT, WRONG_OBJECT_TYPE,
};
use sqlparser::ast;

use super::frame::{Frame, Rows, Value, within};
use super::interpret::{Flow, Interpreter};
use super::state::{Body, with_stack};
use crate::ddl::done;
use crate::dispatch::{Described, or_texts};
use crate::query::analyse;
use crate::query::columns::{column, schema_of};
use crate::query::learn;
use crate::session::Session;
use crate::stream::ready;

/// Memory of a piece of a column, besides its values.
const PIECE_BYTES: usize = 200;

impl Body {
    pub(super) fn parse(routine: &Routine) -> Result<Self, SqlError> {
        if routine.language == "sql" {
            split_statements(&routine.body).map(Self::Sql)
        } else {
            parse_program(&routine.body).map(Self::Program)
        }
    }
}

impl Session {
    pub(crate) fn run_code<'a>(
        &'a mut self,
        code: &'a CodeStatement,
        parameters: &'a [ScalarValue],
    ) -> BoxFuture<'a, Result<Outcome, SqlError>> {
        Box::pin(async move {
            match code {
                CodeStatement::Define { tag, change } => Box::pin(self.define(tag, change)).await.map(|()| done(tag)),
                CodeStatement::RunJob(call) => self.run_job(call, parameters).await.map(|()| done("CALL")),
                CodeStatement::Do(program) => {
                    let may_commit = self.may_commit();
                    // Declarations are resolved in the current catalog, which must not lag.
                    self.describing_catalog(true).await?;
                    let suspended = self.suspend(may_commit)?;
                    let result = Interpreter::new(self).run_program(&mut Frame::default(), program).await;
                    self.resume(suspended, result.map(|_| done("DO"))).await
                }
                CodeStatement::Call(call) => {
                    let (candidate, outputs) = self.call_procedure(call, parameters).await?;
                    let Some(columns) = output_columns(&candidate.callee) else { return Ok(done("CALL")) };
                    let schema = Arc::new(schema_of(&columns));
                    let row =
                        RecordBatch::try_new(Arc::clone(&schema), outputs.into_iter().map(|of| of.values).collect())?;
                    Ok(Outcome::Rows { columns, schema, rows: ready(row), tag: "CALL" })
                }
            }
        })
    }

    pub(crate) fn describe_code(
        &self,
        catalog: &StatementCatalog,
        code: &CodeStatement,
        known: &[Option<SqlType>],
    ) -> Result<Described, SqlError> {
        let mut known = known.to_vec();
        let (call, candidates) = match code {
            CodeStatement::Call(call) => (call, procedures(catalog, call)?),
            CodeStatement::RunJob(call) => (call, Vec::new()),
            _ => return Ok((or_texts(known), None)),
        };
        let wanted = match candidates.as_slice() {
            [] => vec![SqlType::Int4],
            [only] => only.types().map(|of| of.sql.clone()).collect(),
            _ => Vec::new(),
        };
        let items =
            call.arguments.iter().filter_map(|query| query.body.as_select()).flat_map(|select| &select.projection);
        for (item, wanted) in items.zip(&wanted) {
            if let ast::SelectItem::UnnamedExpr(expr) = item
                && let Some(number) = parameter_number(expr)
            {
                learn(&mut known, number, wanted);
            }
        }
        let (parameters, given) = match &call.arguments {
            Some(query) => analyse(self.planning(catalog), query, &known)?,
            None => (or_texts(known), Vec::new()),
        };
        let given: Vec<_> = given.into_iter().map(|column| Some(Type::from(column.sql_type))).collect();
        Ok((parameters, choose(&candidates, &call.name, &given).ok().and_then(|chosen| output_columns(&chosen.callee))))
    }

    /// Whether a procedure that is called now may end transactions. The caller's must have nothing to lose.
    fn may_commit(&self) -> bool {
        match self.code.level.depth {
            0 => self.transaction.as_ref().is_none_or(|open| !open.is_block() && !open.has_run()),
            _ => self.code.level.may_commit,
        }
    }

    pub(super) fn call_procedure<'a>(
        &'a mut self,
        call: &'a Call,
        parameters: &'a [ScalarValue],
    ) -> BoxFuture<'a, Result<(Candidate, Vec<Datum>), SqlError>> {
        Box::pin(async move {
            let may_commit = self.may_commit();
            let (catalog, arguments) = self.arguments_of(call, parameters).await?;
            let given: Vec<_> = arguments.iter().map(|argument| Some(argument.of.clone())).collect();
            let candidate = choose(&procedures(&catalog, call)?, &call.name, &given)?.clone();
            catalog.check_execute(&candidate.callee, &self.role_name())?;
            let results = self.call_all(Calls { candidate: &candidate, arguments, count: 1 }, may_commit).await?;
            Ok((candidate, results.columns))
        })
    }

    async fn arguments_of(
        &mut self,
        call: &Call,
        parameters: &[ScalarValue],
    ) -> Result<(StatementCatalog, Vec<Datum>), SqlError> {
        let cancel = self.code.cancel();
        self.dml().end_run(false).await?;
        let mut values = Vec::new();
        if let Some(query) = &call.arguments {
            let outcome = self.select(&Query::of_tree(Arc::clone(query)), parameters, &cancel).await?;
            values = self.rows_of_outcome(outcome).await?.record(0).values;
        }
        // An argument such as `add_job(...)` may have changed the catalog.
        Ok((self.catalog_now(&cancel).await?, values))
    }

    /// Runs a job now, in this session. As in TimescaleDB, its statistics do not count this.
    async fn run_job(&mut self, call: &Call, parameters: &[ScalarValue]) -> Result<(), SqlError> {
        self.check_may_write("run_job()")?;
        let may_commit = self.may_commit();
        let (catalog, mut arguments) = self.arguments_of(call, parameters).await?;
        let id = self.convert(arguments.remove(0), &SqlType::Int4.into())?;
        let job = catalog.own_job(id.as_integer(), "run")?;
        if job.action.is_none() || job.is_backup_policy() {
            // A policy gets no transaction around it, but the argument may have opened one.
            let running = std::mem::take(&mut self.code.running);
            let result = self.run_text(&call_of(&job, &catalog.view).0).await;
            self.code.running = running;
            return result.map(drop);
        }
        let candidate = Candidate { callee: catalog.job_routine(&job.procedure)?, places: vec![0, 1] };
        let config = Datum::text(Some(job.config.as_str()).filter(|config| !config.is_empty()));
        let may_commit = may_commit && candidate.callee.routine.is_procedure;
        self.call_all(Calls { candidate: &candidate, arguments: vec![id, config], count: 1 }, may_commit)
            .await
            .map(drop)
    }

    pub(super) fn call_all<'a>(
        &'a mut self,
        calls: Calls<'a>,
        may_commit: bool,
    ) -> BoxFuture<'a, Result<Results, SqlError>> {
        with_stack(Box::pin(async move {
            let suspended = self.suspend(may_commit)?;
            let result = self.call_each(calls).await;
            self.resume(suspended, result).await
        }))
    }

    async fn call_each(&mut self, Calls { candidate, arguments, count }: Calls<'_>) -> Result<Results, SqlError> {
        let callee = &candidate.callee;
        let mut given = vec![None; callee.types.len()];
        for (place, argument) in candidate.places.iter().zip(arguments) {
            given[*place] = Some(self.convert(argument, &callee.types[*place])?);
        }
        if let Some(column) = self.call_at_once(callee, &given, count)? {
            return Ok(Results { columns: vec![column], counts: vec![1; count] });
        }
        let defaults: Vec<_> =
            callee.routine.parameters.iter().map(|of| of.default.as_deref().map(Sql::expression)).collect();
        let (mut pieces, mut counts, mut memory) = (Vec::new(), Vec::with_capacity(count), Some(self.code_memory()));
        for row in 0..count {
            let (mut values, mut has_null) = (Vec::with_capacity(given.len()), false);
            for (place, parameter) in callee.routine.parameters.iter().enumerate() {
                values.push(match (&given[place], &defaults[place]) {
                    (Some(given), _) if parameter.is_input() => given.row(row),
                    (_, Some(default)) => {
                        let value = self.evaluate_scalar(&Frame::default(), default).await?;
                        self.convert(value, &callee.types[place])?
                    }
                    _ => Datum::null(&callee.types[place]),
                });
                has_null |= parameter.is_input() && values[place].is_null();
            }
            let mut frame = Frame { memory, ..Frame::of_call(callee, values) };
            if !(has_null && callee.routine.is_strict) {
                self.run_routine(callee, &mut frame).await?;
            }
            if frame.rows.is_empty() && !callee.routine.returns_set {
                frame.rows.push(callee.columns().iter().map(|(_, of)| Datum::null(of)).collect());
            }
            counts.push(frame.rows.iter().map(|piece| piece[0].values.len()).sum());
            pieces.append(&mut frame.rows);
            memory = frame.memory;
        }
        let columns = callee.columns().into_iter().enumerate().map(|(place, (_, of))| joined(&pieces, place, of));
        Ok(Results { columns: columns.collect::<Result<_, _>>()?, counts })
    }

    /// Evaluates a function in SQL for all rows together; `None` unless it is one expression over its arguments.
    fn call_at_once(
        &mut self,
        callee: &Arc<Callee>,
        given: &[Option<Datum>],
        count: usize,
    ) -> Result<Option<Datum>, SqlError> {
        let routine = &callee.routine;
        let (Declared::Value(of), Some(values)) = (&callee.result, given.iter().cloned().collect::<Option<Vec<_>>>())
        else {
            return Ok(None);
        };
        let skips_rows = routine.is_strict && values.iter().any(|datum| datum.values.null_count() > 0);
        // A variable holds the fields of only one record.
        let has_records = callee.types.iter().any(|of| matches!(of.sql, SqlType::Record(_)));
        if skips_rows || has_records || routine.returns_set || routine.is_definer || !routine.settings.is_empty() {
            return Ok(None);
        }
        match self.body_of(callee)?.as_ref() {
            Body::Sql(statements) if statements.len() == 1 => {
                let column = self.evaluate_simple(&Frame::of_call(callee, values), &statements[0], count)?;
                column.map(|column| self.result_of(vec![column], of)).transpose()
            }
            _ => Ok(None),
        }
    }

    fn body_of(&mut self, callee: &Callee) -> Result<Arc<Body>, SqlError> {
        if let Some(body) = self.code.cache.bodies.get(&callee.oid) {
            return Ok(Arc::clone(body));
        }
        let body = Arc::new(Body::parse(&callee.routine)?);
        self.code.cache.bodies.insert(callee.oid, Arc::clone(&body));
        Ok(body)
    }

    /// Runs a routine with its own role and settings. Its result is left in the frame.
    pub(super) async fn run_routine(&mut self, callee: &Callee, frame: &mut Frame) -> Result<(), SqlError> {
        if !callee.routine.is_definer && callee.routine.settings.is_empty() {
            return self.run_body(callee, frame).await;
        }
        // INSERTs must not share a run with those of another role or search path.
        Box::pin(self.dml().end_run(false)).await?;
        let (level, mut before) = (self.code.level.clone(), Vec::new());
        let result = match self.enter_scope(callee, &mut before) {
            Ok(()) => self.run_body(callee, frame).await,
            failed => failed,
        };
        let result = if result.is_ok() { Box::pin(self.dml().end_run(false)).await } else { result };
        before.into_iter().rev().for_each(|(name, value)| self.settings().assign(&name, Some(value), true));
        self.code.level = level;
        result
    }

    /// Changes role and settings, and notes their former values.
    fn enter_scope(&mut self, callee: &Callee, before: &mut Vec<(String, String)>) -> Result<(), SqlError> {
        (self.code.level.scope, self.code.level.may_commit) = (callee.oid, false);
        if callee.routine.is_definer {
            let owner = role_name(&self.gateway.cluster.catalog.current(), callee.owner);
            let owner =
                owner.ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, "the owner of the routine does not exist"))?;
            before.push(("role".to_owned(), self.switch_role(owner)));
            self.code.level.is_in_definer = true;
        }
        let mut settings = self.settings();
        for (name, value) in &callee.routine.settings {
            let name = name.to_ascii_lowercase();
            before.push((name.clone(), settings.text(&name).to_owned()));
            settings.set(&name, value, true)?;
        }
        Ok(())
    }

    async fn run_body(&mut self, callee: &Callee, frame: &mut Frame) -> Result<(), SqlError> {
        let routine = &callee.routine;
        if routine.language == INTERNAL {
            return Box::pin(self.distributed_exec(frame, routine.is_procedure)).await;
        }
        let body = self.body_of(callee)?;
        let flow = match body.as_ref() {
            Body::Program(program) => Interpreter::new(self).run_program(frame, program).await?,
            Body::Sql(statements) => {
                let result = self.run_sql_body(callee, frame, statements).await;
                return result.map_err(|error| within(error, &format!("SQL function \"{}\"", routine.name.name)));
            }
        };
        let takes_value = !routine.returns_set && callee.result != Declared::Void && callee.outputs().next().is_none();
        match flow {
            Flow::Return(Some(value)) if takes_value => self.return_row(frame, Some(value)),
            Flow::Return(Some(_)) => Err(SqlError::new(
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

    async fn run_sql_body(&mut self, callee: &Callee, frame: &mut Frame, statements: &[Sql]) -> Result<(), SqlError> {
        self.code.level.may_commit = false;
        if let ([only], Declared::Value(_)) = (statements, &callee.result)
            && let Some(value) = self.evaluate_simple(frame, only, 1)?
        {
            return self.return_rows(frame, vec![value]);
        }
        let mut rows = Rows::default();
        for sql in statements {
            let text = self.filled(frame, sql)?;
            rows = self.run_text(&text).await?;
        }
        match callee.result {
            Declared::Void => Ok(()),
            Declared::Value(ref of) if rows.count == 0 && of.fields().is_some() => Ok(()),
            _ if callee.routine.returns_set => self.return_rows(frame, rows.columns),
            _ => self.return_rows(frame, rows.record(0).values),
        }
    }

    /// Adds a row to the result: the value, or else the output parameters.
    pub(super) fn return_row(&mut self, frame: &mut Frame, value: Option<Value>) -> Result<(), SqlError> {
        let Some(callee) = frame.callee.clone() else { return Ok(()) };
        let row = match (value, &callee.result) {
            (_, Declared::Void) => vec![Datum::text(Some(""))],
            (None, _) => callee.outputs().map(|place| self.scalar_of(frame.variables[place].value.clone())).collect(),
            (Some(record @ Value::Record(_)), declared @ Declared::Value(_)) => {
                let value = self.coerce(record, declared)?;
                vec![self.scalar_of(value)]
            }
            (Some(value), Declared::Value(_)) => vec![self.scalar_of(value)],
            (Some(value), Declared::Trigger) if value.is_null() => return Ok(()),
            (Some(value), Declared::Row(fields)) if value.is_null() => {
                fields.iter().map(|(_, of)| Datum::null(of)).collect()
            }
            (Some(value), _) => self.fields_of(value)?,
        };
        if callee.result == Declared::Trigger {
            frame.rows.push(row);
            return Ok(());
        }
        self.return_rows(frame, row)
    }

    pub(super) fn return_rows(&mut self, frame: &mut Frame, columns: Vec<Datum>) -> Result<(), SqlError> {
        let wanted = frame.callee.as_ref().map(|callee| callee.columns()).unwrap_or_default();
        let piece = match frame.callee.as_ref().map(|callee| &callee.result) {
            Some(Declared::Value(of)) => vec![self.result_of(columns, of)?],
            _ => self.convert_row(columns, wanted.iter().map(|(_, of)| of))?,
        };
        if let Some(memory) = &frame.memory {
            let sizes = piece.iter().filter_map(|column| column.values.to_data().get_slice_memory_size().ok());
            memory.try_grow(sizes.map(|bytes| bytes + PIECE_BYTES).sum())?;
        }
        frame.rows.push(piece);
        Ok(())
    }

    /// The one column of a result. For a composite type the query may have returned the fields.
    fn result_of(&mut self, columns: Vec<Datum>, of: &Type) -> Result<Datum, SqlError> {
        let is_whole = |fields: &Fields| match (columns.as_slice(), &fields[..]) {
            // A record without a type of its own has arrived as a text.
            ([only], [(_, field)]) => {
                only.of.sql == of.sql || (only.of.sql == SqlType::Text && field.sql.stored() != SqlType::Text)
            }
            (columns, _) => columns.len() == 1,
        };
        let Some(fields) = of.fields().filter(|fields| !is_whole(fields)) else {
            return Ok(self.convert_row(columns, [of].into_iter())?.remove(0));
        };
        let count = columns.first().map_or(1, |first| first.values.len());
        Datum::of_fields(&self.convert_row(columns, fields.iter().map(|(_, of)| of))?, count, of)
    }

    pub(super) fn convert_row<'a>(
        &mut self,
        row: Vec<Datum>,
        wanted: impl ExactSizeIterator<Item = &'a Type>,
    ) -> Result<Vec<Datum>, SqlError> {
        if row.len() != wanted.len() {
            return Err(SqlError::new(DATATYPE_MISMATCH, "structure of query does not match function result type")
                .with_detail(format!("{} columns were returned, but {} were expected.", row.len(), wanted.len())));
        }
        row.into_iter().zip(wanted).map(|(values, of)| self.convert(values, of)).collect()
    }
}

/// One column of all pieces.
pub(super) fn joined(pieces: &[Vec<Datum>], place: usize, of: Type) -> Result<Datum, SqlError> {
    let arrays: Vec<&dyn Array> = pieces.iter().map(|piece| piece[place].values.as_ref()).collect();
    Ok(Datum { values: if arrays.is_empty() { new_empty_array(&of.sql.arrow()) } else { concat(&arrays)? }, of })
}

fn procedures(catalog: &StatementCatalog, call: &Call) -> Result<Vec<Candidate>, SqlError> {
    let name = &call.name.name;
    if catalog.routines(name).is_empty() && is_built_in(&name.name) {
        let error = SqlError::new(WRONG_OBJECT_TYPE, format!("{} is not a procedure", name.name));
        return Err(error.with_hint("To call a function, use SELECT."));
    }
    catalog.procedures(&call.name)
}

fn output_columns(callee: &Callee) -> Option<Vec<OutputColumn>> {
    let Declared::Row(fields) = &callee.result else { return None };
    Some(fields.iter().map(|(name, of)| column(name, of.sql.clone())).collect())
}
