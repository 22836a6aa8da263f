//! Interprets PL/pgSQL.

use std::sync::Arc;

use arrow::array::{Array, ListArray, new_null_array};
use arrow::buffer::OffsetBuffer;
use arrow::compute::concat;
use arrow::datatypes::Field;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::callee::Declared;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_syntax::name::Name;
use meridian_planner_syntax::routines::program::{
    Block, Declaration, Destination, Iteration, Line, Program, SUBJECT, Source, Sql, Step, Target,
};
use meridian_planner_syntax::routines::statement::CodeStatement;
use meridian_planner_syntax::routines::template::Reference;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{
    ASSERT_FAILURE, CASE_NOT_FOUND, DATATYPE_MISMATCH, ERROR_IN_ASSIGNMENT, INVALID_PARAMETER_VALUE, NO_DATA_FOUND,
    NULL_VALUE_NOT_ALLOWED, SYNTAX_ERROR, TOO_MANY_ROWS,
};

use super::frame::{Frame, Record, Rows, Value, Variable};
use super::raise::{caught, diagnostic};
use super::state::with_stack;
use crate::session::Session;
use crate::stream::check;

/// Highest subscript of an assignment. The elements before it are allocated.
const SUBSCRIPT_MAX: i32 = 1 << 20;

/// Where execution goes on after a statement.
pub(super) enum Flow {
    Next,
    Exit(Option<String>),
    Continue(Option<String>),
    Return(Option<Value>),
}

/// The turns of a running loop.
enum Turns<'a> {
    While(Option<&'a Sql>),
    Range { from: i64, step: i64, count: usize },
    Rows(&'a [Target], Rows),
    Elements(&'a Target, Datum),
}

/// Runs the statements of a program. The session runs the SQL within them.
pub(super) struct Interpreter<'s> {
    session: &'s mut Session,
}

impl<'s> Interpreter<'s> {
    pub(super) fn new(session: &'s mut Session) -> Self {
        Self { session }
    }

    pub(super) async fn run_program(&mut self, frame: &mut Frame, program: &Program) -> Result<Flow, SqlError> {
        (frame.on_conflict, frame.found, frame.at) = (program.on_conflict, frame.variables.len(), (1, "DECLARE"));
        frame.variables.push(Variable::scalar("found", Datum::flag(false)));
        self.run_block(frame, &program.block).await.map_err(|error| frame.located(error, frame.at))
    }

    async fn run_block(&mut self, frame: &mut Frame, block: &Block) -> Result<Flow, SqlError> {
        for declaration in &block.declarations {
            self.declare_variable(frame, declaration, block.label.as_deref()).await?;
        }
        let flow = match block.handlers.is_empty() {
            true => self.run_lines(frame, &block.body).await?,
            false => Box::pin(self.run_guarded(frame, block)).await?,
        };
        Ok(if matches!(&flow, Flow::Exit(label @ Some(_)) if *label == block.label) { Flow::Next } else { flow })
    }

    async fn declare_variable(
        &mut self,
        frame: &mut Frame,
        declaration: &Declaration,
        label: Option<&str>,
    ) -> Result<(), SqlError> {
        match declaration {
            Declaration::Alias { name, of } => {
                let variable = frame.target(of)?.variable;
                frame.variables[variable].names.push(name.as_str().into());
            }
            Declaration::Variable { name, type_name, is_constant, not_null, value } => {
                let mut variable = Variable::new(name, self.type_in(frame, type_name)?);
                (variable.label, variable.is_constant, variable.not_null) =
                    (label.map(Arc::from), *is_constant, *not_null);
                let value = match value {
                    Some(sql) => self.session.evaluate(frame, sql).await?,
                    None => variable.value.clone(),
                };
                self.store(&mut variable, value)?;
                frame.variables.push(variable);
            }
        }
        Ok(())
    }

    fn type_in(&mut self, frame: &Frame, text: &str) -> Result<Declared, SqlError> {
        let like = text
            .split_once('%')
            .filter(|(_, kind)| kind.eq_ignore_ascii_case("type"))
            .and_then(|(name, _)| Name::parse(name).ok());
        if let Some(other) = like.filter(|like| like.schema.is_none()).and_then(|like| frame.find(&[like.name])) {
            return Ok(frame.variables[other.variable].declared.clone());
        }
        let key = (self.session.code.level.scope, text.to_owned());
        if !self.session.code.cache.types.contains_key(&key) {
            let declared = self.session.current_catalog().declared(text)?;
            self.session.code.cache.types.insert(key.clone(), declared);
        }
        Ok(self.session.code.cache.types[&key].clone())
    }

    /// Runs a block with handlers. A caught error undoes the block's changes of the database, but not of variables.
    async fn run_guarded(&mut self, frame: &mut Frame, block: &Block) -> Result<Flow, SqlError> {
        self.session.dml().end_run(false).await?;
        let (mark, settings) = (self.session.open_mut()?.mark(), self.session.settings().clone());
        let may_commit = std::mem::take(&mut self.session.code.level.may_commit);
        let result = self.run_lines(frame, &block.body).await;
        self.session.code.level.may_commit = may_commit;
        let Err(error) = result else { return result };
        let Some(handler) = block.handlers.iter().find(|handler| handler.catches(&error.sqlstate)) else {
            return Err(error);
        };
        if !self.session.is_reader() {
            self.session.go_back(mark).await?;
        }
        self.session.settings().go_back_to(settings);
        self.session.code.cache.expressions.clear();
        frame.variables.push(Variable::scalar("sqlstate", Datum::text(Some(&error.sqlstate))));
        frame.variables.push(Variable::scalar("sqlerrm", Datum::text(Some(&error.message))));
        let outer = frame.caught.replace((error, frame.at));
        let result = self.run_lines(frame, &handler.body).await;
        frame.caught = outer;
        result
    }

    fn run_lines<'a>(&'a mut self, frame: &'a mut Frame, lines: &'a [Line]) -> BoxFuture<'a, Result<Flow, SqlError>> {
        with_stack(Box::pin(async move {
            // A loop without statements of SQL would never yield or end.
            tokio::task::coop::consume_budget().await;
            check(&self.session.code.cancel())?;
            let in_scope = frame.variables.len();
            for line in lines {
                frame.at = (line.number, line.step.title());
                let flow = self.run_step(frame, &line.step).await;
                frame.variables.truncate(in_scope);
                if !matches!(flow, Ok(Flow::Next)) {
                    return flow;
                }
            }
            Ok(Flow::Next)
        }))
    }

    async fn run_step(&mut self, frame: &mut Frame, step: &Step) -> Result<Flow, SqlError> {
        match step {
            Step::Block(block) => return self.run_block(frame, block).await,
            Step::Loop { label, over, body } => return self.run_loop(frame, label.as_deref(), over, body).await,
            Step::Choose { subject, branches, otherwise } => {
                let chosen = self.choose_branch(frame, subject.as_ref(), branches).await?.or(otherwise.as_ref());
                return self
                    .run_lines(frame, chosen.ok_or_else(|| SqlError::new(CASE_NOT_FOUND, "case not found"))?)
                    .await;
            }
            Step::Leave { continues, label, condition } => {
                if self.session.holds_if_any(frame, condition.as_ref()).await? {
                    return Ok(if *continues { Flow::Continue(label.clone()) } else { Flow::Exit(label.clone()) });
                }
            }
            Step::Return(value) => return self.evaluate_if_any(frame, value.as_ref()).await.map(Flow::Return),
            Step::ReturnNext(value) => {
                check_returns_set(frame, step)?;
                let value = self.evaluate_if_any(frame, value.as_ref()).await?;
                self.session.return_row(frame, value)?;
            }
            Step::ReturnQuery(source) => {
                check_returns_set(frame, step)?;
                let rows = self.session.run_source(frame, source).await?;
                note_count(frame, &rows, true);
                self.session.return_rows(frame, rows.columns)?;
            }
            Step::Assign { target, index, value } => self.run_assignment(frame, target, index.as_ref(), value).await?,
            Step::Raise(raise) => self.session.raise(frame, raise).await?,
            Step::RaiseAgain => {
                let (error, at) = caught(frame, "RAISE without parameters")?;
                frame.at = at;
                return Err(error);
            }
            Step::Assert { condition, message } => self.run_assertion(frame, condition, message.as_ref()).await?,
            Step::Perform(sql) => {
                let text = self.session.filled(frame, sql)?;
                note_count(frame, &self.session.perform(&text).await?, true);
            }
            Step::Run { source, into } => self.run_into(frame, source, into.as_ref()).await?,
            Step::Call { call, targets } => Box::pin(self.run_call(frame, call, targets)).await?,
            Step::Diagnostics(items) => {
                for (target, item) in items {
                    let value = Datum::text(Some(&diagnostic(frame, item)?));
                    self.assign(frame, target, Value::Scalar(value))?;
                }
            }
            Step::EndTransaction { commits } => Box::pin(self.session.next_transaction(*commits)).await?,
        }
        Ok(Flow::Next)
    }

    async fn evaluate_if_any(&mut self, frame: &Frame, sql: Option<&Sql>) -> Result<Option<Value>, SqlError> {
        let Some(sql) = sql else { return Ok(None) };
        self.session.evaluate(frame, sql).await.map(Some)
    }

    async fn choose_branch<'a>(
        &mut self,
        frame: &mut Frame,
        subject: Option<&Sql>,
        branches: &'a [(Sql, Vec<Line>)],
    ) -> Result<Option<&'a Vec<Line>>, SqlError> {
        if let Some(subject) = self.evaluate_if_any(frame, subject).await? {
            frame.declare(SUBJECT, subject);
        }
        for (condition, lines) in branches {
            if self.session.holds(frame, condition).await? {
                return Ok(Some(lines));
            }
        }
        Ok(None)
    }

    async fn run_loop(
        &mut self,
        frame: &mut Frame,
        label: Option<&str>,
        over: &Iteration,
        body: &[Line],
    ) -> Result<Flow, SqlError> {
        let turns = self.turns(frame, over, label).await?;
        let is_own = |named: &Option<String>| named.is_none() || named.as_deref() == label;
        let (mut count, mut flow) = (0, Flow::Next);
        while matches!(flow, Flow::Next) && self.begin_turn(frame, &turns, count).await? {
            count += 1;
            match self.run_lines(frame, body).await? {
                Flow::Continue(named) if is_own(&named) => {}
                Flow::Exit(named) if is_own(&named) => break,
                other => flow = other,
            }
        }
        if !matches!(turns, Turns::While(_)) {
            frame.set_found(count);
        }
        Ok(flow)
    }

    async fn turns<'a>(
        &mut self,
        frame: &mut Frame,
        over: &'a Iteration,
        label: Option<&str>,
    ) -> Result<Turns<'a>, SqlError> {
        Ok(match over {
            Iteration::While(condition) => Turns::While(condition.as_ref()),
            Iteration::Rows { targets, source } => {
                Turns::Rows(targets, with_columns(self.session.run_source(frame, source).await?)?)
            }
            Iteration::Elements { target, array } => {
                let array = self.session.evaluate_scalar(frame, array).await?;
                if array.is_null() {
                    return Err(SqlError::new(NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null"));
                }
                Turns::Elements(target, elements_of(&array)?)
            }
            Iteration::Range { name, is_reverse, from, to, by } => {
                let from = i64::from(self.session.evaluate_integer(frame, from, "lower bound of FOR loop").await?);
                let to = i64::from(self.session.evaluate_integer(frame, to, "upper bound of FOR loop").await?);
                let by = match by {
                    Some(by) => i64::from(self.session.evaluate_integer(frame, by, "BY value of FOR loop").await?),
                    None => 1,
                };
                if by <= 0 {
                    return Err(SqlError::new(
                        INVALID_PARAMETER_VALUE,
                        "BY value of FOR loop must be greater than zero",
                    ));
                }
                let (step, distance) = if *is_reverse { (-by, from - to) } else { (by, to - from) };
                frame
                    .variables
                    .push(Variable { label: label.map(Arc::from), ..Variable::scalar(name, Datum::integer(0)) });
                Turns::Range { from, step, count: usize::try_from(distance.div_euclid(by) + 1).unwrap_or(0) }
            }
        })
    }

    /// Sets the variables of a loop for a turn. Returns false behind the last one.
    async fn begin_turn(&mut self, frame: &mut Frame, turns: &Turns<'_>, turn: usize) -> Result<bool, SqlError> {
        match turns {
            Turns::While(condition) => return self.session.holds_if_any(frame, *condition).await,
            Turns::Range { from, step, count } if turn < *count => {
                let last = frame.variables.len() - 1;
                frame.variables[last].value = Value::Scalar(Datum::integer((from + step * turn as i64) as i32));
            }
            Turns::Rows(targets, rows) if turn < rows.count => self.assign_row(frame, targets, rows.record(turn))?,
            // A query without rows sets the variables to NULL.
            Turns::Rows(targets, rows) if turn == 0 => {
                return self.assign_row(frame, targets, rows.record(0)).map(|()| false);
            }
            Turns::Elements(target, all) if turn < all.values.len() => {
                self.assign(frame, target, Value::Scalar(all.row(turn)))?
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    async fn run_assignment(
        &mut self,
        frame: &mut Frame,
        target: &Target,
        index: Option<&Sql>,
        value: &Sql,
    ) -> Result<(), SqlError> {
        let mut value = self.session.evaluate(frame, value).await?;
        if let Some(index) = index {
            let array = self.session.scalar_of(frame.value(&frame.target(target)?)?);
            if array.of.sql == SqlType::Jsonb {
                return Err(SqlError::unsupported("assignments to subscripts of jsonb are not supported")
                    .with_hint("Use jsonb_set."));
            }
            let index = self.session.evaluate_integer(frame, index, "array subscript in assignment").await?;
            let element = self.session.convert(self.session.scalar_of(value), &elements_of(&array)?.of)?;
            value = Value::Scalar(with_element(array, index, &element)?);
        }
        self.assign(frame, target, value)
    }

    fn assign(&mut self, frame: &mut Frame, target: &Target, value: Value) -> Result<(), SqlError> {
        if let (None, [outer @ .., name]) = (frame.find(target), target.as_slice())
            && outer.len() > 1
        {
            // `r.c.a` is a field of the composite value in `r.c`.
            let mut whole =
                Variable::scalar(&outer.join("."), self.session.scalar_of(frame.value(&frame.target(outer)?)?));
            self.assign_field(&mut whole, name, value)?;
            return self.assign(frame, &outer.to_vec(), whole.value);
        }
        let Reference { variable, field } = frame.target(target)?;
        let variable = &mut frame.variables[variable];
        if variable.is_constant {
            return Err(SqlError::new(
                ERROR_IN_ASSIGNMENT,
                format!("variable \"{}\" is declared CONSTANT", variable.names[0]),
            ));
        }
        match field {
            Some(field) => self.assign_field(variable, &field, value),
            None => self.store(variable, value),
        }
    }

    fn assign_field(&mut self, variable: &mut Variable, field: &str, value: Value) -> Result<(), SqlError> {
        let (position, old) = variable.field(field)?;
        let new = self.session.convert(self.session.scalar_of(value), &old.of)?;
        if let Value::Record(record) = &mut variable.value {
            (record.values[position], record.is_null) = (new, false);
        }
        Ok(())
    }

    fn store(&mut self, variable: &mut Variable, value: Value) -> Result<(), SqlError> {
        if variable.not_null && value.is_null() {
            let message =
                format!("null value cannot be assigned to variable \"{}\" declared NOT NULL", variable.names[0]);
            return Err(SqlError::new(NULL_VALUE_NOT_ALLOWED, message));
        }
        variable.value = self.session.coerce(value, &variable.declared)?;
        Ok(())
    }

    /// Assigns a row to one record, or its fields to several variables.
    fn assign_row(&mut self, frame: &mut Frame, targets: &[Target], row: Record) -> Result<(), SqlError> {
        if let [target] = targets
            && matches!(frame.value(&frame.target(target)?)?, Value::Record(_))
        {
            return self.assign(frame, target, Value::Record(row));
        }
        let values = row.values.into_iter().chain(std::iter::repeat_with(|| Datum::text(None)));
        targets.iter().zip(values).try_for_each(|(target, value)| self.assign(frame, target, Value::Scalar(value)))
    }

    async fn run_assertion(&mut self, frame: &Frame, condition: &Sql, message: Option<&Sql>) -> Result<(), SqlError> {
        if self.session.holds(frame, condition).await? {
            return Ok(());
        }
        let message = self
            .evaluate_if_any(frame, message)
            .await?
            .and_then(|value| self.session.scalar_of(value).shown(&self.session.format()));
        Err(SqlError::new(ASSERT_FAILURE, message.as_deref().unwrap_or("assertion failed")))
    }

    async fn run_into(
        &mut self,
        frame: &mut Frame,
        source: &Source,
        into: Option<&Destination>,
    ) -> Result<(), SqlError> {
        let (rows, is_static) = (self.session.run_source(frame, source).await?, matches!(source, Source::Static(_)));
        note_count(frame, &rows, is_static && rows.tag.ends_with(|last: char| last.is_ascii_digit()));
        let Some(into) = into else {
            let unused = || {
                SqlError::new(SYNTAX_ERROR, "query has no destination for result data")
                    .with_hint("Use PERFORM to discard rows.")
            };
            return if is_static && !rows.columns.is_empty() { Err(unused()) } else { Ok(()) };
        };
        let has_written = is_static && ["INSERT", "UPDATE", "DELETE"].iter().any(|verb| rows.tag.starts_with(verb));
        match rows.count {
            0 if into.is_strict => Err(SqlError::new(NO_DATA_FOUND, "query returned no rows")),
            2.. if into.is_strict || has_written => {
                Err(SqlError::new(TOO_MANY_ROWS, "query returned more than one row"))
            }
            _ => self.assign_row(frame, &into.targets, with_columns(rows)?.record(0)),
        }
    }

    /// Calls a procedure, and assigns its outputs to the variables that were passed for them.
    async fn run_call(&mut self, frame: &mut Frame, call: &Sql, targets: &[Option<Target>]) -> Result<(), SqlError> {
        let text = self.session.filled(frame, call)?;
        let Some(Statement::Code(code)) = self.session.parse(&text)?.pop() else {
            return self.session.run_text(&text).await.map(drop);
        };
        let CodeStatement::Call(call) = code.as_ref() else { return self.session.run_text(&text).await.map(drop) };
        self.session.code.running = Default::default();
        let (candidate, outputs) = self.session.call_procedure(call, &[]).await?;
        for (parameter, value) in candidate.callee.outputs().zip(outputs) {
            let target =
                candidate.places.iter().position(|place| *place == parameter).and_then(|at| targets.get(at)?.as_ref());
            let unwritable =
                || SqlError::new(SYNTAX_ERROR, "the argument for an output parameter of a procedure is not writable");
            self.assign(frame, target.ok_or_else(unwritable)?, Value::Scalar(value))?;
        }
        Ok(())
    }
}

fn note_count(frame: &mut Frame, rows: &Rows, sets_found: bool) {
    frame.row_count = rows.count;
    if sets_found {
        frame.set_found(rows.count);
    }
}

fn with_columns(rows: Rows) -> Result<Rows, SqlError> {
    if rows.columns.is_empty() {
        Err(SqlError::new(SYNTAX_ERROR, "the statement cannot return data"))
    } else {
        Ok(rows)
    }
}

fn check_returns_set(frame: &Frame, step: &Step) -> Result<(), SqlError> {
    let refusal = || SqlError::new(DATATYPE_MISMATCH, format!("cannot use {} in a non-SETOF function", step.title()));
    frame.callee.as_ref().filter(|of| of.routine.returns_set).map(drop).ok_or_else(refusal)
}

fn elements_of(array: &Datum) -> Result<Datum, SqlError> {
    array
        .elements()
        .ok_or_else(|| SqlError::new(DATATYPE_MISMATCH, format!("type {} is not an array", array.of.shown())))
}

fn with_element(array: Datum, index: i32, element: &Datum) -> Result<Datum, SqlError> {
    if !(1..=SUBSCRIPT_MAX).contains(&index) {
        return Err(SqlError::unsupported(format!("subscripts of assignments must be between 1 and {SUBSCRIPT_MAX}")));
    }
    let (old, index) = (elements_of(&array)?.values, index as usize);
    let (before, behind) = ((index - 1).min(old.len()), index.min(old.len()));
    let gap = new_null_array(old.data_type(), index - 1 - before);
    let values = concat(&[&old.slice(0, before), &gap, &element.values, &old.slice(behind, old.len() - behind)])?;
    let item = Arc::new(Field::new_list_field(values.data_type().clone(), true));
    let list = ListArray::try_new(item, OffsetBuffer::from_lengths([values.len()]), values, None)?;
    Ok(Datum { values: Arc::new(list), of: array.of })
}
