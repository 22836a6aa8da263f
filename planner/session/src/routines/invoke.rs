//! DO, CALL, `run_job`, and the calls of functions in plans.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_binder::binder::BoundCall;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::registry;
use meridian_planner_catalog::routines::callee::{DeclarationType, ResolvedRoutine, RoutineCandidate};
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_planner_catalog::routines::function::{RoutineCallBatch, RoutineResults};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_catalog::timescale::catalog_functions::call_of;
use meridian_planner_logical::spool::StoredRows;
use meridian_planner_plpgsql::executor::{ProcedureOutput, SqlFuture};
use meridian_planner_syntax::routines::statement::{CallStatement, RoutineStatement};
use meridian_proto::SqlType;
use meridian_proto::job::Job;
use tokio_util::sync::CancellationToken;

use super::executor::{RoutineExecutor, interpreter};
use crate::query::learn_of;
use crate::results::{StatementDescription, column, default_to_text, done, schema_of};
use crate::session::Session;
use crate::stream::ready;

impl RoutineExecutor<'_> {
    pub(crate) fn run<'a>(
        &'a mut self,
        code: &'a RoutineStatement,
        parameters: &'a [ScalarValue],
    ) -> SqlFuture<'a, StatementOutcome> {
        Box::pin(async move {
            match code {
                RoutineStatement::Define { tag, change } => {
                    Box::pin(self.session.define(tag, change)).await.map(|()| done(tag))
                }
                RoutineStatement::RunJob(call) if !self.has_procedure_for(call, parameters).await? => {
                    self.run_job(call, parameters).await.map(|()| done("CALL"))
                }
                RoutineStatement::Do(program) => {
                    let may_commit = self.may_commit();
                    // Declarations are resolved in the current catalog, which must not lag.
                    self.session.describing_catalog(true).await?;
                    let suspended = self.session.suspend(may_commit)?;
                    let result = interpreter(self.session).run_anonymous(program).await;
                    // The block's statements may be large, and never run again.
                    self.session.routine_state.cache.invalidate();
                    self.session.resume(suspended, result.map(|()| done("DO"))).await
                }
                RoutineStatement::Call(call) | RoutineStatement::RunJob(call) => self.run_call(call, parameters).await,
            }
        })
    }

    /// CALL of a user's procedure.
    pub(crate) fn run_call<'a>(
        &'a mut self,
        call: &'a CallStatement,
        parameters: &'a [ScalarValue],
    ) -> SqlFuture<'a, StatementOutcome> {
        Box::pin(async move {
            let (callee, outputs) = self.call_procedure(call, parameters).await?;
            let Some(columns) = output_columns(&callee) else { return Ok(done("CALL")) };
            let schema = Arc::new(schema_of(&columns));
            let values = outputs.into_iter().map(|output| output.value.values).collect();
            let row = RecordBatch::try_new(Arc::clone(&schema), values)?;
            Ok(StatementOutcome::Rows { columns, schema, rows: ready(row), tag: RowCommand::Call })
        })
    }

    pub(crate) async fn has_procedure_for(
        &mut self,
        call: &CallStatement,
        parameters: &[ScalarValue],
    ) -> Result<bool, SqlError> {
        let catalog = self.session.describing_catalog(true).await?;
        Ok(catalog.has_procedure_for(call, &self.session.planning(&catalog).with_parameters(parameters)))
    }

    /// Whether a procedure that is called now may end transactions. The caller's must have nothing to lose.
    fn may_commit(&self) -> bool {
        match self.session.routine_state.level.depth {
            0 => self.session.transaction.as_ref().is_none_or(|open| !open.is_block() && !open.has_run()),
            _ => self.session.routine_state.level.may_commit,
        }
    }

    pub(super) async fn call_procedure(
        &mut self,
        call: &CallStatement,
        parameters: &[ScalarValue],
    ) -> Result<(Arc<ResolvedRoutine>, Vec<ProcedureOutput>), SqlError> {
        let may_commit = self.may_commit();
        let catalog = self.catalog_for_call().await?;
        let bound = self
            .session
            .planning(&catalog)
            .with_parameters(parameters)
            .bind_call(call, &catalog.called_routines(&call.name)?)?;
        let candidate = RoutineCandidate::of_call(&bound.call)?;
        catalog.check_execute(&candidate.callee, &self.session.role_name())?;
        let arguments = self.arguments_of(&bound, &catalog).await?;
        let results =
            self.call_all(RoutineCallBatch { candidate: &candidate, arguments, count: 1 }, may_commit).await?;
        let outputs = candidate.callee.outputs().zip(results.columns).map(|(parameter, value)| ProcedureOutput {
            argument: bound.written_places.iter().position(|place| *place == parameter),
            value,
        });
        Ok((Arc::clone(&candidate.callee), outputs.collect()))
    }

    async fn catalog_for_call(&mut self) -> Result<StatementCatalog, SqlError> {
        self.session.dml().flush_inserts().await?;
        self.session.catalog_now(&self.session.routine_state.cancel()).await
    }

    async fn arguments_of(&mut self, bound: &BoundCall, catalog: &StatementCatalog) -> Result<Vec<Datum>, SqlError> {
        if bound.call.arguments.is_empty() {
            return Ok(Vec::new());
        }
        let cancel = self.session.routine_state.cancel();
        let row = self.start_query(&bound.arguments, catalog, &StoredRows::default(), &cancel).await?;
        Ok(interpreter(self.session).collect(row).await?.row(0))
    }

    pub(super) async fn start_query(
        &mut self,
        query: &OutputQuery,
        catalog: &StatementCatalog,
        stored: &StoredRows,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let (columns, plan) = {
            let planning = self.session.planning(catalog);
            let planned = planning.output(query, stored)?;
            (planned.columns.clone(), planning.optimize(planned)?)
        };
        let plan = self.session.physical(&plan, cancel).await?;
        let schema = plan.schema();
        Ok(StatementOutcome::Rows {
            columns,
            schema,
            rows: self.session.start_plan(plan, None, cancel).await?,
            tag: RowCommand::Select,
        })
    }

    /// Runs a job now, in this session and as its owner. As in TimescaleDB, its statistics do not count this.
    async fn run_job(&mut self, call: &CallStatement, parameters: &[ScalarValue]) -> Result<(), SqlError> {
        self.session.check_may_write("run_job()")?;
        let may_commit = self.may_commit();
        let catalog = self.catalog_for_call().await?;
        let bound = self
            .session
            .planning(&catalog)
            .with_parameters(parameters)
            .bind_call(call, registry::procedures(&call.name.name))?;
        let id = self.arguments_of(&bound, &catalog).await?.remove(0);
        // An argument such as `add_job(...)` may have changed the catalog.
        let catalog = self.catalog_for_call().await?;
        let job = catalog.own_job(id.as_integer(), "run")?;

        // A run in the background has a session of its own, which the job may use as it likes.
        let (owner, name) = catalog.owner_of_job(&job);
        if self.session.belongs_to(&name) {
            return self.call_job(&job, id, may_commit).await;
        }
        let mut scope = self.session.restrict_to(owner, &catalog.view)?;
        RoutineExecutor::new(&mut scope).call_job(&job, id, may_commit).await
    }

    async fn call_job(&mut self, job: &Job, id: Datum, may_commit: bool) -> Result<(), SqlError> {
        let catalog = self.session.current_catalog();
        if job.action.is_none() || job.is_backup_policy() {
            // A policy gets no transaction around it, but the argument may have opened one.
            let running = std::mem::take(&mut self.session.routine_state.running);
            let result = interpreter(self.session).run_text(call_of(job, &catalog.view).0).await;
            self.session.routine_state.running = running;
            return result.map(drop);
        }
        let candidate = RoutineCandidate { callee: catalog.job_routine(&job.procedure)?, places: vec![0, 1] };
        let config = Datum::text(Some(job.config.as_str()).filter(|config| !config.is_empty()));
        let may_commit = may_commit && candidate.callee.routine.is_procedure;
        self.call_all(RoutineCallBatch { candidate: &candidate, arguments: vec![id, config], count: 1 }, may_commit)
            .await
            .map(drop)
    }

    pub(super) async fn call_all(
        &mut self,
        calls: RoutineCallBatch<'_>,
        may_commit: bool,
    ) -> Result<RoutineResults, SqlError> {
        let suspended = self.session.suspend(may_commit && calls.candidate.callee.routine.language == "plpgsql")?;
        let result = interpreter(self.session).call(calls).await;
        self.session.resume(suspended, result).await
    }
}

pub(crate) fn describe_routine_statement(
    session: &Session,
    catalog: &StatementCatalog,
    code: &RoutineStatement,
    known: &[Option<SqlType>],
) -> Result<StatementDescription, SqlError> {
    let planning = session.planning(catalog).with_types(known);
    let columns = match code {
        RoutineStatement::RunJob(call)
            if !catalog.has_procedure_for(call, &session.planning(catalog).with_types(known)) =>
        {
            planning.bind_call(call, registry::procedures(&call.name.name)).map(|_| None)?
        }
        RoutineStatement::Call(call) | RoutineStatement::RunJob(call) => {
            let bound = planning.bind_call(call, &catalog.called_routines(&call.name)?)?;
            output_columns(&RoutineCandidate::of_call(&bound.call)?.callee)
        }
        RoutineStatement::Do(_) | RoutineStatement::Define { .. } => None,
    };
    let mut known = known.to_vec();
    learn_of(&planning, &mut known);
    Ok((default_to_text(known), columns))
}

fn output_columns(callee: &ResolvedRoutine) -> Option<Vec<OutputColumn>> {
    let DeclarationType::Row(fields) = &callee.result else { return None };
    let output = |(name, field): &(String, DatumType)| OutputColumn {
        // Drivers fetch from a cursor that they get as one.
        catalog_type: Some(CatalogType::Refcursor).filter(|cursor| field.name.as_deref() == Some(cursor.name())),
        ..column(name, if field.is_anonymous() { field.sql.stored() } else { field.sql.clone() })
    };
    Some(fields.iter().map(output).collect())
}
