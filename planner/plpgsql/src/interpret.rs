//! Interprets PL/pgSQL.

use std::sync::Arc;

use arrow::array::Array;
use futures::future::BoxFuture;
use meridian_planner_base::command_tag::{CommandTag, RowCommand};
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::DeclarationType;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_syntax::routines::program::{
    EmbeddedSql, IntoClause, LoopKind, PlBlock, PlDeclaration, PlLine, PlProgram, PlQuery, PlStatement, PlTarget,
    SUBJECT,
};
use meridian_planner_syntax::routines::statement::RoutineStatement;
use meridian_planner_syntax::statement::{CursorDirection, Statement};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{
    ASSERT_FAILURE, CASE_NOT_FOUND, DATATYPE_MISMATCH, INVALID_PARAMETER_VALUE, NO_DATA_FOUND, NULL_VALUE_NOT_ALLOWED,
    SYNTAX_ERROR, TOO_MANY_ROWS,
};

use crate::assign::{check_loop_variable, elements_of, slice_of};
use crate::cursors::refcursor;
use crate::executor::{BlockEnd, BlockKind, ProcedureOutput, RoutineInterpreter, with_stack};
use crate::frame::{CallFrame, FrameVariable, ResultRows, VariableValue};
use crate::lookups::FoundRow;
use crate::plain::{PlainType, PlainValue};
use crate::quick_steps::{QuickStep, StepFlow};
use crate::raise::{caught, diagnostic};
use crate::scalar::Scalar;

/// Lists of statements after which a routine yields and looks for a cancel request, unless a statement has done so.
const LISTS_PER_CHECK: usize = 256;

/// The iterations of a running loop.
enum LoopIterations<'a> {
    While(Option<&'a EmbeddedSql>),
    Range { from: i64, step: i64, count: usize },
    Rows(&'a [PlTarget], ResultRows),
    Elements(&'a [PlTarget], Datum),
    Slices { target: &'a PlTarget, array: Datum, depth: usize },
    Cursor(String),
}

impl RoutineInterpreter<'_> {
    pub(crate) async fn run_program(
        &mut self,
        frame: &mut CallFrame,
        program: &PlProgram,
    ) -> Result<StepFlow, SqlError> {
        (frame.on_conflict, frame.found, frame.at) = (program.on_conflict, frame.variables.len(), (1, "DECLARE"));
        frame.moves_backward = program.moves_backward;
        frame.reads_counts = program.reads_counts;
        let not_found = VariableValue::Scalar(Scalar::flag(false));
        frame.variables.push(FrameVariable::with("found", not_found, DeclarationType::Value(SqlType::Bool.into())));

        let flow = self.run_block(frame, &program.block).await;
        flow.map_err(|error| if self.has_failed_write { error } else { frame.located(error, frame.at) })
    }

    async fn run_block(&mut self, frame: &mut CallFrame, block: &PlBlock) -> Result<StepFlow, SqlError> {
        for declaration in &block.declarations {
            self.declare_variable(frame, declaration, block.label.as_deref()).await?;
        }
        let flow = match block.handlers.is_empty() {
            true => self.run_lines(frame, &block.body).await?,
            false => Box::pin(self.run_guarded(frame, block)).await?,
        };
        Ok(if matches!(&flow, StepFlow::Exit(label @ Some(_)) if *label == block.label) {
            StepFlow::Next
        } else {
            flow
        })
    }

    async fn declare_variable(
        &mut self,
        frame: &mut CallFrame,
        declaration: &PlDeclaration,
        label: Option<&str>,
    ) -> Result<(), SqlError> {
        match declaration {
            PlDeclaration::Alias { name, target } => {
                let variable = frame.target(target)?.variable;
                if !frame.variables[variable].is_named(name) {
                    frame.variables[variable].names.push(name.as_str().into());
                }
            }
            PlDeclaration::Cursor { name, .. } => {
                frame.variables.push(FrameVariable {
                    label: label.map(Arc::from),
                    ..FrameVariable::scalar(name, refcursor(name))
                });
            }
            PlDeclaration::Variable { name, type_name, collation, is_constant, not_null, value } => {
                let mut declared = self.type_in(frame, type_name)?;
                if let Some(collation) = collation {
                    declared = self.executor.catalog().collated_variable(declared, collation)?;
                }
                let mut variable = FrameVariable::new(name, declared);
                (variable.label, variable.is_constant, variable.not_null) =
                    (label.map(Arc::from), *is_constant, *not_null);
                let value = match value {
                    Some(sql) => self.evaluate(frame, sql).await?,
                    None => variable.value.clone(),
                };
                self.store(&mut variable, value)?;
                frame.variables.push(variable);
            }
        }
        Ok(())
    }

    /// Runs a block with handlers. A caught error undoes the block's changes of the database, but not of variables.
    async fn run_guarded(&mut self, frame: &mut CallFrame, block: &PlBlock) -> Result<StepFlow, SqlError> {
        self.settle().await?;
        self.executor.enter(BlockKind::Subtransaction).await?;
        self.guard_depth += 1;
        let result = self.run_lines(frame, &block.body).await;
        self.guard_depth -= 1;

        let error = match self.settle_after(result).await {
            Ok(flow) => return self.executor.leave(BlockEnd::Succeeded).await.map(|()| flow),
            Err(error) => error,
        };
        let Some(handler) = block.handlers.iter().find(|handler| handler.catches(&error.sqlstate)) else {
            return self.executor.leave(BlockEnd::Failed).await.and(Err(error));
        };
        self.executor.leave(BlockEnd::Caught).await?;
        frame.variables.push(FrameVariable::scalar("sqlstate", Datum::text(Some(&error.sqlstate))));
        frame.variables.push(FrameVariable::scalar("sqlerrm", Datum::text(Some(&error.message))));
        let outer = frame.caught.replace((error, frame.at));
        let result = self.run_lines(frame, &handler.body).await;
        frame.caught = outer;
        result
    }

    async fn run_lines(&mut self, frame: &mut CallFrame, lines: &[PlLine]) -> Result<StepFlow, SqlError> {
        self.list_count += 1;
        if self.list_count.is_multiple_of(LISTS_PER_CHECK) {
            self.pause().await?;
        }

        let mut rest = lines;
        // The statements after each IF whose branch is running.
        let mut enclosing = Vec::new();
        loop {
            let Some((line, later)) = rest.split_first() else {
                let Some(outer) = enclosing.pop() else { return Ok(StepFlow::Next) };
                rest = outer;
                continue;
            };
            rest = later;
            frame.at = (line.number, line.step.title());

            let flow = match self.try_step(frame, &line.step) {
                Some(QuickStep::Done(flow)) => flow?,
                Some(QuickStep::Branch(chosen)) => {
                    if !later.is_empty() && !chosen.is_empty() {
                        enclosing.push(later);
                    }
                    rest = if chosen.is_empty() { later } else { chosen };
                    continue;
                }
                None => self.run_declined(frame, &line.step).await?,
            };
            if !matches!(flow, StepFlow::Next) {
                return Ok(flow);
            }
        }
    }

    fn run_declined<'a>(
        &'a mut self,
        frame: &'a mut CallFrame,
        step: &'a PlStatement,
    ) -> BoxFuture<'a, Result<StepFlow, SqlError>> {
        with_stack(Box::pin(async move {
            self.pause().await?;
            let in_scope = frame.variables.len();
            let flow = self.run_step(frame, step).await;
            frame.variables.truncate(in_scope);
            flow
        }))
    }

    /// A loop without statements of SQL would never yield or end.
    pub(crate) async fn pause(&mut self) -> Result<(), SqlError> {
        tokio::task::coop::consume_budget().await;
        self.executor.check_canceled()
    }

    async fn run_step(&mut self, frame: &mut CallFrame, step: &PlStatement) -> Result<StepFlow, SqlError> {
        match step {
            PlStatement::Block(block) => return Box::pin(self.run_block(frame, block)).await,
            PlStatement::Loop { label, over, body } => {
                return Box::pin(self.run_loop(frame, label.as_deref(), over, body)).await;
            }
            PlStatement::Choose { subject, branches, otherwise } => {
                let chosen = self.choose_branch(frame, subject.as_ref(), branches).await?.or(otherwise.as_ref());
                return self
                    .run_lines(frame, chosen.ok_or_else(|| SqlError::new(CASE_NOT_FOUND, "case not found"))?)
                    .await;
            }
            PlStatement::Leave { continues, label, condition } => {
                if self.holds_if_any(frame, condition.as_ref()).await? {
                    return Ok(StepFlow::leaving(*continues, label));
                }
            }
            PlStatement::Return(value) => {
                return self.evaluate_if_any(frame, value.as_ref()).await.map(StepFlow::Return);
            }
            PlStatement::ReturnNext(value) => {
                check_returns_set(frame, step)?;
                let value = self.evaluate_if_any(frame, value.as_ref()).await?;
                self.return_row(frame, value)?;
            }
            PlStatement::ReturnQuery(source) => {
                check_returns_set(frame, step)?;
                let rows = Box::pin(self.run_source(frame, source)).await?;
                note_count(frame, rows.count, true);
                self.return_rows(frame, rows.columns)?;
            }
            PlStatement::Assign { target, index, whole, value } => {
                self.run_assignment(frame, target, index.as_ref().zip(whole.as_ref()), value).await?
            }
            PlStatement::Raise(raise) => Box::pin(self.raise(frame, raise)).await?,
            PlStatement::RaiseAgain => {
                let (error, at) = caught(frame, "RAISE without parameters")?;
                frame.at = at;
                return Err(error);
            }
            PlStatement::Assert { condition, message } => {
                self.run_assertion(frame, condition, message.as_ref()).await?
            }
            PlStatement::Perform(sql) => {
                let count = match self.look_up(frame, sql).await? {
                    Some(found) => found.count,
                    None => Box::pin(self.run_sql(frame, sql)).await?.count,
                };
                note_count(frame, count, true);
            }
            PlStatement::Open(open) => drop(Box::pin(self.open(frame, open, false)).await?),
            PlStatement::Fetch { variable, motion, targets } => {
                Box::pin(self.run_fetch(frame, variable, motion, targets.as_deref())).await?
            }
            PlStatement::Close(variable) => {
                let name = self.assigned_cursor_name(frame, variable)?;
                Box::pin(self.close(name)).await?;
            }
            PlStatement::Run { source, into } => {
                if !self.run_on_one_row(frame, source, into.as_ref()).await? {
                    Box::pin(self.run_into(frame, source, into.as_ref())).await?;
                }
            }
            PlStatement::Call { call, targets } => Box::pin(self.run_call(frame, call, targets)).await?,
            PlStatement::Diagnostics(items) => {
                for (target, item) in items {
                    let value = VariableValue::text(Some(&diagnostic(frame, item)?));
                    self.assign(frame, target, value)?;
                }
            }
            PlStatement::EndTransaction { commits } => {
                self.settle().await?;
                self.executor.end_transaction(*commits).await?;
            }
        }
        Ok(StepFlow::Next)
    }

    async fn evaluate_if_any(
        &mut self,
        frame: &CallFrame,
        sql: Option<&EmbeddedSql>,
    ) -> Result<Option<VariableValue>, SqlError> {
        let Some(sql) = sql else { return Ok(None) };
        self.evaluate(frame, sql).await.map(Some)
    }

    async fn choose_branch<'a>(
        &mut self,
        frame: &mut CallFrame,
        subject: Option<&EmbeddedSql>,
        branches: &'a [(EmbeddedSql, Vec<PlLine>)],
    ) -> Result<Option<&'a Vec<PlLine>>, SqlError> {
        if let Some(subject) = self.evaluate_if_any(frame, subject).await? {
            frame.declare(SUBJECT, subject);
        }
        for (condition, lines) in branches {
            if self.holds(frame, condition).await? {
                return Ok(Some(lines));
            }
        }
        Ok(None)
    }

    async fn run_loop(
        &mut self,
        frame: &mut CallFrame,
        label: Option<&str>,
        over: &LoopKind,
        body: &[PlLine],
    ) -> Result<StepFlow, SqlError> {
        // A cursor variable that was NULL has its generated name only within the loop.
        let unnamed = match over {
            LoopKind::Cursor { open, .. } if self.cursor_name(frame, &open.variable)?.is_none() => Some(&open.variable),
            _ => None,
        };
        let iterations = self.iterations(frame, over, label).await?;
        let flow = self.run_iterations(frame, label, &iterations, body).await;
        let LoopIterations::Cursor(name) = iterations else { return flow };
        let closed = self.close(name).await;
        if let Some(variable) = unnamed {
            self.assign(frame, variable, VariableValue::text(None))?;
        }
        flow.and_then(|flow| closed.map(|()| flow))
    }

    async fn run_iterations(
        &mut self,
        frame: &mut CallFrame,
        label: Option<&str>,
        iterations: &LoopIterations<'_>,
        body: &[PlLine],
    ) -> Result<StepFlow, SqlError> {
        let is_own = |named: &Option<String>| named.is_none() || named.as_deref() == label;
        let mut count = 0;
        let flow = loop {
            let has_begun = match self.try_begin_iteration(frame, iterations, count) {
                Some(has_begun) => has_begun,
                None => self.begin_iteration(frame, iterations, count).await?,
            };
            if !has_begun {
                break StepFlow::Next;
            }
            count += 1;

            let rest = self.run_plain_assignments(frame, body);
            if rest.is_empty() {
                if count.is_multiple_of(LISTS_PER_CHECK) {
                    self.pause().await?;
                }
                continue;
            }
            match self.run_lines(frame, rest).await? {
                StepFlow::Next => {}
                StepFlow::Continue(named) if is_own(&named) => {}
                StepFlow::Exit(named) if is_own(&named) => break StepFlow::Next,
                other => break other,
            }
        };

        if !matches!(iterations, LoopIterations::While(_)) {
            frame.set_found(count);
        }
        Ok(flow)
    }

    async fn iterations<'a>(
        &mut self,
        frame: &mut CallFrame,
        over: &'a LoopKind,
        label: Option<&str>,
    ) -> Result<LoopIterations<'a>, SqlError> {
        Ok(match over {
            LoopKind::While(condition) => LoopIterations::While(condition.as_ref()),
            LoopKind::Rows { targets, source } => {
                let rows = with_columns(self.run_source(frame, source).await?)?;
                self.expect_rows(frame, targets, &rows);
                LoopIterations::Rows(targets, rows)
            }
            LoopKind::Cursor { record, open } => {
                let name = Box::pin(self.open(frame, open, true)).await?;
                frame.variables.push(FrameVariable {
                    label: label.map(Arc::from),
                    ..FrameVariable::new(record, DeclarationType::Record)
                });
                LoopIterations::Cursor(name)
            }
            LoopKind::Elements { targets, slice_depth, array } => {
                let array = self.evaluate_scalar(frame, array).await?;
                if array.is_null() {
                    return Err(SqlError::new(NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null"));
                }
                let elements = elements_of(&array)?;
                check_loop_variable(frame, targets, *slice_depth)?;
                match *slice_depth {
                    0 => LoopIterations::Elements(targets, elements),
                    depth => LoopIterations::Slices { target: &targets[0], array, depth },
                }
            }
            LoopKind::Range { name, is_reverse, from, to, by } => {
                let from = i64::from(self.evaluate_integer(frame, from, "lower bound of FOR loop").await?);
                let to = i64::from(self.evaluate_integer(frame, to, "upper bound of FOR loop").await?);
                let by = match by {
                    Some(by) => i64::from(self.evaluate_integer(frame, by, "BY value of FOR loop").await?),
                    None => 1,
                };
                if by <= 0 {
                    return Err(SqlError::new(
                        INVALID_PARAMETER_VALUE,
                        "BY value of FOR loop must be greater than zero",
                    ));
                }
                let (step, distance) = if *is_reverse { (-by, from - to) } else { (by, to - from) };
                frame.variables.push(FrameVariable {
                    label: label.map(Arc::from),
                    ..FrameVariable::scalar(name, Datum::integer(0))
                });
                LoopIterations::Range { from, step, count: usize::try_from(distance.div_euclid(by) + 1).unwrap_or(0) }
            }
        })
    }

    /// Tells later look-ups which values the targets of a loop will have.
    fn expect_rows(&mut self, frame: &CallFrame, targets: &[PlTarget], rows: &ResultRows) {
        for (target, column) in targets.iter().zip(&rows.columns) {
            let Some((variable, None)) = frame.find_position(target) else { continue };
            if frame.names_record(target) {
                self.copies.expect(variable, (0..).map(Some).zip(rows.columns.iter().cloned()));
            } else {
                self.copies.expect(variable, std::iter::once((None, column.clone())));
            }
        }
    }

    /// Like [`Self::begin_iteration`], without a future. `None` if the loop needs one.
    fn try_begin_iteration(
        &self,
        frame: &mut CallFrame,
        iterations: &LoopIterations<'_>,
        iteration: usize,
    ) -> Option<bool> {
        match iterations {
            LoopIterations::While(None) => Some(true),
            LoopIterations::While(Some(condition)) => self.try_holds(frame, condition),
            LoopIterations::Range { count, .. } if iteration >= *count => Some(false),
            LoopIterations::Range { from, step, .. } => {
                let counter = frame.variables.last_mut().expect("a range declares its counter");
                counter.replace_plain(PlainType::Int4, PlainValue::Integer(from + step * iteration as i64));
                Some(true)
            }
            _ => None,
        }
    }

    /// Sets the variables of a loop for an iteration. Returns false after the last one.
    async fn begin_iteration(
        &mut self,
        frame: &mut CallFrame,
        iterations: &LoopIterations<'_>,
        iteration: usize,
    ) -> Result<bool, SqlError> {
        match iterations {
            LoopIterations::While(condition) => return self.holds_if_any(frame, *condition).await,
            LoopIterations::Rows(targets, rows) if iteration < rows.count => {
                self.assign_row(frame, targets, rows.record(iteration))?
            }
            // A query without rows sets the variables to NULL.
            LoopIterations::Rows(targets, rows) if iteration == 0 => {
                return self.assign_row(frame, targets, rows.record(0)).map(|()| false);
            }
            LoopIterations::Elements([target], all) if iteration < all.values.len() => {
                self.assign(frame, target, VariableValue::Scalar(Scalar::of_row(all, iteration)))?
            }
            LoopIterations::Elements(targets, all) if iteration < all.values.len() => {
                let VariableValue::Record(row) = VariableValue::of(all.row(iteration)) else {
                    return Err(SqlError::new(
                        DATATYPE_MISMATCH,
                        "cannot assign non-composite value to a row variable",
                    ));
                };
                self.assign_row(frame, targets, row)?;
            }
            LoopIterations::Slices { target, array, depth } => {
                let Some(slice) = slice_of(array, *depth, iteration)? else { return Ok(false) };
                self.assign(frame, target, VariableValue::Scalar(slice.into()))?;
            }
            LoopIterations::Cursor(name) => {
                let rows = Box::pin(self.fetch(name.clone(), CursorDirection::Forward(1), false)).await?;
                let last = frame.variables.len() - 1;
                frame.variables[last].value = VariableValue::Record(rows.record(0));
                return Ok(rows.count > 0);
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    async fn run_assertion(
        &mut self,
        frame: &CallFrame,
        condition: &EmbeddedSql,
        message: Option<&EmbeddedSql>,
    ) -> Result<(), SqlError> {
        if self.holds(frame, condition).await? {
            return Ok(());
        }
        let message = match message {
            Some(message) => self.evaluate_text(frame, message).await?,
            None => None,
        };
        Err(SqlError::new(ASSERT_FAILURE, message.as_deref().unwrap_or("assertion failed")))
    }

    /// Runs a look-up or a write of one row without a statement of its own. Returns false if it needs one.
    async fn run_on_one_row(
        &mut self,
        frame: &mut CallFrame,
        source: &PlQuery,
        into: Option<&IntoClause>,
    ) -> Result<bool, SqlError> {
        let PlQuery::Static(sql) = source else { return Ok(false) };
        let Some(into) = into else {
            let Some(count) = self.write_row(frame, sql).await? else { return Ok(false) };
            note_count(frame, count, true);
            return Ok(true);
        };

        let Some(FoundRow { row, count }) = self.look_up(frame, sql).await? else { return Ok(false) };
        note_count(frame, count, true);
        if count == 0 && into.is_strict {
            return Err(no_rows());
        }
        self.assign_row(frame, &into.targets, row).map(|()| true)
    }

    async fn run_into(
        &mut self,
        frame: &mut CallFrame,
        source: &PlQuery,
        into: Option<&IntoClause>,
    ) -> Result<(), SqlError> {
        let is_static = matches!(source, PlQuery::Static(_));
        let rows = match (source, into) {
            (PlQuery::Static(sql), Some(into)) => {
                self.first_rows(frame, sql, 1 + usize::from(into.is_strict), true).await?
            }
            _ => self.run_source(frame, source).await?,
        };
        let command = match rows.tag {
            Some(CommandTag::Counted(command, _)) if is_static => Some(command),
            _ => None,
        };
        note_count(frame, rows.count, command.is_some());
        let Some(into) = into else {
            let unused = || {
                SqlError::new(SYNTAX_ERROR, "query has no destination for result data")
                    .with_hint("Use PERFORM to discard rows.")
            };
            return if is_static && !rows.columns.is_empty() { Err(unused()) } else { Ok(()) };
        };
        let has_written = matches!(command, Some(RowCommand::Insert | RowCommand::Update | RowCommand::Delete));
        match rows.count {
            0 if into.is_strict => Err(no_rows()),
            2.. if into.is_strict || has_written => {
                Err(SqlError::new(TOO_MANY_ROWS, "query returned more than one row"))
            }
            _ => self.assign_row(frame, &into.targets, with_columns(rows)?.record(0)),
        }
    }

    /// Calls a procedure, and assigns its outputs to the variables that were passed for them.
    async fn run_call(
        &mut self,
        frame: &mut CallFrame,
        call: &EmbeddedSql,
        targets: &[Option<PlTarget>],
    ) -> Result<(), SqlError> {
        let runnable = self.runnable(frame, call)?;
        let call = match &*runnable.statements {
            [Statement::Routine(code)] if let RoutineStatement::Call(call) = code.as_ref() => call,
            [Statement::Routine(code)]
                if let RoutineStatement::RunJob(call) = code.as_ref()
                    && self.has_procedure_for(call, &runnable.variables) =>
            {
                call
            }
            [Statement::Call(_, call)] if self.has_procedure_for(call, &runnable.variables) => call.as_ref(),
            _ => return self.run(runnable).await.map(drop),
        };
        self.settle().await?;
        for ProcedureOutput { argument, value } in self.executor.call(call, &runnable.variables).await? {
            let target = argument.and_then(|position| targets.get(position)?.as_ref());
            let unwritable =
                || SqlError::new(SYNTAX_ERROR, "the argument for an output parameter of a procedure is not writable");
            self.assign(frame, target.ok_or_else(unwritable)?, VariableValue::Scalar(value.into()))?;
        }
        Ok(())
    }
}

fn note_count(frame: &mut CallFrame, count: usize, sets_found: bool) {
    frame.row_count = count;
    if sets_found {
        frame.set_found(count);
    }
}

fn no_rows() -> SqlError {
    SqlError::new(NO_DATA_FOUND, "query returned no rows")
}

fn with_columns(rows: ResultRows) -> Result<ResultRows, SqlError> {
    if rows.columns.is_empty() {
        Err(SqlError::new(SYNTAX_ERROR, "the statement cannot return data"))
    } else {
        Ok(rows)
    }
}

fn check_returns_set(frame: &CallFrame, step: &PlStatement) -> Result<(), SqlError> {
    let rejection = || SqlError::new(DATATYPE_MISMATCH, format!("cannot use {} in a non-SETOF function", step.title()));
    frame.callee.as_ref().filter(|callee| callee.routine.returns_set).map(drop).ok_or_else(rejection)
}
