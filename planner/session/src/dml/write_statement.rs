//! The steps of every statement that writes or locks rows: a snapshot, the binder, table locks, privileges, its
//! operations, and then their AFTER events.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_binder::statement::{BoundOperation, BoundStatement, TableUse};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::spool::StoredRows;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{QueryStatement, Statement};
use meridian_planner_syntax::statements::insert::InsertStatement;
use meridian_planner_syntax::statements::update_delete::foreign_form;
use meridian_planner_syntax::statements::writes::{WriteStatement, WriteSyntax, has_write};
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::WITH_CHECK_OPTION_VIOLATION;
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::cached_binding::WriteBinding;
use super::executor::WriteExecutor;
use super::locking::limit_rows;
use super::routine_host::RoutineHost;
use super::write_context::{CacheLookup, LockedWrite, WriteContext};
use crate::query::syntax_of;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;
use crate::write::table_rewrite::TableRewrite;

/// Binds a statement against a catalog. The statement's plans get the same environment.
type Binding<'a> =
    &'a (dyn Fn(&Session, &StatementCatalog) -> (Result<WriteBinding, SqlError>, Arc<StatementEnvironment>) + Sync);

impl WriteExecutor<'_> {
    pub(crate) async fn write(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.run(syntax_of(statement)?, parameters, cancel).await
    }

    /// Runs the write by which DDL changes or copies all rows of a table.
    pub(crate) async fn rewrite(
        &mut self,
        rewrite: TableRewrite,
        statement: &Statement,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.session.write_state_mut().rewrite = Some(rewrite);
        let outcome = self.write(statement, &[], cancel).await;
        self.session.write_state_mut().rewrite = None;
        outcome.map(drop)
    }

    /// Runs a query in which the binder has found row locks.
    pub(crate) async fn run_query(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let statement = WriteStatement::of_query(&*query.tree()?);
        self.run(WriteSyntax::Other(&statement), parameters, cancel).await
    }

    pub(crate) async fn run(
        &mut self,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let bind = |session: &Session, catalog: &StatementCatalog| {
            let environment = session.environment();
            (session.bind_cached(syntax, parameters, catalog, &environment), environment)
        };
        let mut locked = self.lock_bound(&bind, cancel).await?;
        let early_lookup = self.find_query(&mut locked, syntax, parameters, cancel).await?;
        let LockedWrite { mut bound, generic, snapshot, catalog, environment } = locked;
        if let Some(count) = self.session.evaluation.get().rows_max {
            limit_rows(&mut bound.main, count);
        }
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        context.environment = environment.into();
        context.cacheable = CacheableStatement::of_write(syntax).zip(bound.cacheable_query());
        context.generic = generic.as_deref();
        context.syntax = Some(syntax);
        context.early_lookup = early_lookup.into();
        let outcome = match syntax {
            _ if bound.has_steps() || matches!(bound.main, BoundOperation::Merge(_)) => {
                Box::pin(self.run_steps(&bound, &mut context, snapshot)).await
            }
            WriteSyntax::Insert(insert) => self.run_single(&bound, Some(insert), &mut context, snapshot).await,
            WriteSyntax::Other(_) => self.run_single(&bound, None, &mut context, snapshot).await,
        };
        self.end_writes(outcome, &catalog, cancel).await.map_err(|error| without_hidden_values(error, &bound, &catalog))
    }

    /// A cached UPDATE or DELETE has no query. It needs a cached plan, or else the binder after all.
    async fn find_query(
        &self,
        locked: &mut LockedWrite,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<CacheLookup>, SqlError> {
        let (BoundOperation::Change(change), Some(_)) = (&locked.bound.main, &locked.generic) else { return Ok(None) };
        let mut context = WriteContext::new(&locked.catalog, parameters, cancel);
        context.environment = Arc::clone(&locked.environment).into();
        context.cacheable = CacheableStatement::of_write(syntax).zip(Some(&change.rows));
        let lookup = Box::pin(self.cached_plan(&change.rows, &context)).await?;
        if !matches!(lookup, CacheLookup::Found(_)) {
            let bound = self.planning_in(&context).with_parameters(parameters).bind_write(syntax);
            (locked.bound, locked.generic) = (self.authorized(bound, &mut locked.catalog)?, None);
        }
        Ok(Some(lookup))
    }

    /// The columns of the query of a CREATE TABLE AS.
    pub(crate) fn columns_to_fill(
        &self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        catalog: &StatementCatalog,
    ) -> Result<Vec<OutputColumn>, SqlError> {
        let planning = self.session.planning(catalog).with_parameters(parameters);
        let query = query.tree()?;
        if !has_write(&query) {
            return Ok(planning.query(&query)?.columns);
        }
        let bound = planning.bind_write(WriteSyntax::Other(&WriteStatement::of_query(&query)))?;
        let (rows, width) = bound.main.result().filter(|_| !bound.main.writes()).ok_or_else(foreign_form)?;
        let mut columns = planning.output(rows, &StoredRows { is_explained: true, ..StoredRows::default() })?.columns;
        columns.truncate(width);
        Ok(columns)
    }

    /// Like [`Self::fill_table`], for a query that has writes in WITH.
    pub(crate) async fn fill_table_with_writes(
        &mut self,
        table: &Arc<Table>,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let query = query.tree()?;
        let bind = |session: &Session, catalog: &StatementCatalog| {
            // The new table shadows no name.
            let mut catalog = catalog.clone();
            Arc::make_mut(&mut catalog.overlay).dropped.push(table.id);
            let planning = session.planning(&catalog).with_parameters(parameters);
            (planning.bind_table_rows(table, &query).map(WriteBinding::from), Arc::clone(planning.environment()))
        };
        let LockedWrite { bound, snapshot, mut catalog, environment, .. } = self.lock_bound(&bind, cancel).await?;
        Arc::make_mut(&mut catalog.overlay).dropped.push(table.id);
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        context.environment = environment.into();
        let outcome = Box::pin(self.run_steps(&bound, &mut context, snapshot)).await;
        match self.end_writes(outcome, &catalog, cancel).await {
            Ok(StatementOutcome::Done { tag }) => Ok(StatementOutcome::counted(RowCommand::Select, tag.row_count())),
            other => other.map_err(|error| without_hidden_values(error, &bound, &catalog)),
        }
    }

    /// Binds a statement, and locks the tables that it turns out to write. It is bound again if it has waited for DDL.
    pub(super) async fn bind_and_lock(
        &mut self,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<LockedWrite, SqlError> {
        let bind = |session: &Session, catalog: &StatementCatalog| {
            let planning = session.planning(catalog).with_parameters(parameters);
            (planning.bind_write(syntax).map(WriteBinding::from), Arc::clone(planning.environment()))
        };
        self.lock_bound(&bind, cancel).await
    }

    async fn lock_bound(&mut self, bind: Binding<'_>, cancel: &CancellationToken) -> Result<LockedWrite, SqlError> {
        let bind = |session: &Session, catalog: &StatementCatalog| {
            let (bound, environment) = bind(session, catalog);
            let locks = match &bound {
                _ if environment.read_only => Vec::new(),
                Ok(binding) => binding.bound.table_uses().map(|used| (used.table.id, used.lock)).collect(),
                // The holder of a lock may be adding the very column that is missing.
                Err(_) => catalog.named.ids().into_iter().map(|table| (table, LockMode::RowShare)).collect(),
            };
            ((bound, environment), locks)
        };
        let (snapshot, mut catalog, (bound, environment)) = self.session.snapshot_with_locks(bind, cancel).await?;
        let generic = bound.as_ref().ok().and_then(|binding| binding.generic.clone());
        let bound = bound.map(|binding| binding.bound);
        if let Some(command) = bound.iter().flat_map(BoundStatement::operations).find_map(BoundOperation::command) {
            self.session.check_may_write(command)?;
        }
        let bound = self.authorized(bound, &mut catalog)?;
        Ok(LockedWrite { bound, generic, snapshot, catalog, environment })
    }

    /// Checks that the role may run all operations of a statement.
    pub(crate) fn authorized(
        &self,
        bound: Result<BoundStatement, SqlError>,
        catalog: &mut StatementCatalog,
    ) -> Result<BoundStatement, SqlError> {
        // The schema change that a write waits for may mend its error. FOR UPDATE does not wait.
        if !bound.as_ref().is_ok_and(|bound| matches!(bound.main, BoundOperation::Lock(_)) && bound.parts.is_empty()) {
            self.session.check_unfenced(&catalog.view)?;
        }
        let bound = bound?;
        for used in bound.table_uses() {
            catalog.check_use(&used)?;
            if used.privileges.has(Privileges::INSERT) {
                catalog.check_takes_rows(used.table)?;
                if !used.access.views.is_empty() {
                    Arc::make_mut(&mut catalog.overlay).inserted_through_views.push(used.table.id);
                }
            }
        }
        Ok(bound)
    }

    /// Runs a statement whose parts only read. With its `syntax`, an INSERT may be buffered.
    pub(super) async fn run_single(
        &mut self,
        statement: &BoundStatement,
        syntax: Option<&Arc<InsertStatement>>,
        context: &mut WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        for index in statement.first_parts() {
            Box::pin(self.run_part(statement, index, context)).await?;
        }
        self.run_operation(&statement.main, syntax, context, snapshot).await
    }

    pub(super) async fn run_operation(
        &mut self,
        operation: &BoundOperation,
        syntax: Option<&Arc<InsertStatement>>,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let started = self.session.observed_plans.start_operation();
        self.begin_operation(operation, context.catalog).await?;
        let outcome = match operation {
            BoundOperation::Query(rows) => {
                let planned = Box::pin(self.plan_output(rows, context)).await?;
                let schema = planned.plan.schema();
                let plan = self.session.observed_plans.note(planned.plan)?;
                let rows = self.session.run_plan(plan, None, context.cancel).await?;
                StatementOutcome::Rows { columns: planned.columns, schema, rows, tag: RowCommand::Select }
            }
            BoundOperation::Lock(lock) => Box::pin(self.select_locked(lock, context, snapshot)).await?,
            BoundOperation::Insert(insert) => Box::pin(self.insert(insert, syntax, context, snapshot)).await?,
            BoundOperation::Change(change) if let Some(cursor) = &change.cursor => {
                let change = Box::pin(self.at_cursor(change, cursor, context)).await?;
                Box::pin(self.run_change(&change, context, snapshot)).await?
            }
            BoundOperation::Change(change) => Box::pin(self.run_change(change, context, snapshot)).await?,
            BoundOperation::Merge(merge) => Box::pin(self.merge(merge, context, snapshot)).await?,
        };
        self.end_operation();
        match started {
            Some(started) => Box::pin(self.session.note_operation(operation, outcome, started)).await,
            None => Ok(outcome),
        }
    }
}

/// The detail of a violation quotes stored values, which the role may have no other way to read.
fn without_hidden_values(mut error: SqlError, statement: &BoundStatement, catalog: &StatementCatalog) -> SqlError {
    let is_hidden = |used: TableUse<'_>| {
        let has_only_given_values = used.privileges == Privileges::INSERT && used.access.views.is_empty();
        catalog.hides_rows(used.table)
            || !has_only_given_values && catalog.check_table(used.table, Privileges::SELECT).is_err()
    };
    // The action of a foreign key may fail on a row of another table.
    let about = error
        .about
        .as_ref()
        .map(|about| QualifiedName { schema: Some(about.schema.clone()), name: about.table.clone() });
    let is_protected = about.and_then(|name| catalog.resolve(&name)).is_some_and(|table| catalog.hides_rows(&table));
    let is_violation = error.about.is_some() || error.sqlstate == WITH_CHECK_OPTION_VIOLATION;
    error.detail.take_if(|_| is_protected || is_violation && statement.table_uses().any(is_hidden));
    error
}
