//! Dispatches a statement to the code that executes it, and describes its result in advance.

use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::session_calls::SessionFunctionCall;
use meridian_planner_syntax::calls::{REFRESH, REFRESH_POLICY, called_procedure};
use meridian_planner_syntax::routines::statement::{CallStatement, RoutineStatement};
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::{WriteStatement, has_write};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{ACTIVE_SQL_TRANSACTION, SUCCESSFUL_COMPLETION};
use tokio_util::sync::CancellationToken;

use crate::explain::plan_column;
use crate::results::{StatementDescription, done};
use crate::routines::{RoutineExecutor, describe_routine_statement};
use crate::session::Session;
use crate::settings::{is_role, show_all_columns, show_columns};

impl Session {
    pub(crate) async fn dispatch(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        self.check_stays_in_scope(statement)?;
        match statement {
            Statement::Query(query) if SessionFunctionCall::is_possible(query) => {
                Box::pin(RoutineExecutor::new(self).hypertable_query(query, parameters)).await
            }
            Statement::Query(query) => Box::pin(self.select(query, parameters, cancel)).await,
            Statement::LockingQuery(_)
            | Statement::Insert(_)
            | Statement::Change(_)
            | Statement::Merge(_)
            | Statement::Steps(_) => Box::pin(self.dml().write(statement, parameters, cancel)).await,
            Statement::Truncate { .. }
            | Statement::AlterObject(_)
            | Statement::Comment { .. }
            | Statement::CreateTable(_)
            | Statement::CreateTableAs(_)
            | Statement::DropTable { .. }
            | Statement::CreateHypertable(_)
            | Statement::ChangeSpace(_)
            | Statement::Continuous(_)
            | Statement::AlterCompression(_)
            | Statement::AlterTable(_)
            | Statement::CreateObject(_)
            | Statement::DropObjects(_)
            | Statement::Reindex(_)
            | Statement::Role(_)
            | Statement::CreateExtension { .. }
            | Statement::DropExtensions { .. }
            | Statement::Database(_)
            | Statement::CreateMaterialized(_)
            | Statement::RefreshMaterialized { .. } => Box::pin(self.ddl().run(statement, parameters, cancel)).await,
            Statement::DiscardTemporary => Box::pin(self.discard_temporary(cancel)).await,
            Statement::CopyFrom(copy) => Box::pin(self.dml().copy_from(copy, cancel)).await,
            Statement::CopyTo(copy) => Box::pin(self.dml().copy_to(copy, cancel)).await,
            Statement::Call(_, call)
                if Box::pin(RoutineExecutor::new(self).has_procedure_for(call, parameters)).await? =>
            {
                RoutineExecutor::new(self).run_call(call, parameters).await
            }
            Statement::Call(query, _) => match Box::pin(self.ddl().called_refresh(query, parameters, cancel)).await? {
                Some((refresh, batches)) => Box::pin(self.ddl().refresh_in_batches(refresh, batches, cancel)).await,
                None => Box::pin(self.call(query, parameters, cancel)).await,
            },
            Statement::Routine(code) => Box::pin(RoutineExecutor::new(self).run(code, parameters)).await,
            Statement::Begin { modes, start } => Box::pin(self.begin(modes, *start, cancel)).await,
            Statement::Commit { chain } => Box::pin(self.end(true, *chain)).await,
            Statement::Rollback { chain } => Box::pin(self.end(false, *chain)).await,
            Statement::Savepoint { name } => self.savepoint(name),
            Statement::RollbackTo { name } => Box::pin(self.rollback_to(name)).await,
            Statement::Release { name } => self.release(name),
            Statement::Declare(declare) => Box::pin(self.declare(declare, parameters, cancel)).await,
            Statement::Fetch { name, direction, moves } => Box::pin(self.fetch(name, *direction, *moves, cancel)).await,
            Statement::CloseCursor { name } => self.cursors.close(name.as_deref()),
            Statement::Nothing { tag } => Ok(done(tag)),
            Statement::SetConstraints { names, defers } => {
                Box::pin(self.dml().set_constraints(names, *defers, cancel)).await
            }
            Statement::LockTables(lock) => Box::pin(self.lock_tables(lock, cancel)).await,
            Statement::ImportSnapshot { id } => Box::pin(self.import_snapshot(id)).await,
            Statement::SetTransaction { modes, session } => {
                if *session {
                    self.set_modes(modes, true)?
                } else {
                    Box::pin(self.set_transaction(modes, cancel)).await?
                }
                Ok(done("SET"))
            }
            Statement::Set { name, value, local } => {
                self.check_past_setting(name)?;
                // This node's catalog may lag behind an acknowledged CREATE ROLE or REVOKE.
                if is_role(name) {
                    Box::pin(self.describing_catalog(true)).await?;
                }
                self.set(name, value, *local)
            }
            Statement::Show { name } => self.show(name),
            Statement::ShowAll => self.show_all(),
            Statement::Vacuum { tag, queries, waits } => {
                Box::pin(self.ddl().vacuum(tag, queries, *waits, cancel)).await
            }
            Statement::AlterWrapper => {
                let message =
                    "options of timescaledb_fdw have no effect: any small table is sent to the data nodes of a join";
                self.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
                Ok(done("ALTER FOREIGN DATA WRAPPER"))
            }
            Statement::Reset { name } => {
                self.check_past_setting(name.as_deref().unwrap_or_default())?;
                self.reset(name.as_deref())
            }
            Statement::Listen(change) => Box::pin(self.listen(change)).await,
            Statement::Notify { channel, payload } => self.notify(channel, payload),
            Statement::DiscardAll => self.discard_all(),
            Statement::DiscardSequences => {
                self.gateway.sequences.end_session(self.pid);
                Ok(done("DISCARD SEQUENCES"))
            }
            Statement::Prepare { name, types, statement, body } => {
                let mut known: Vec<_> = types.iter().cloned().map(Some).collect();
                let statement = match body {
                    Some(body) => Box::pin(self.describing_catalog(true)).await?.typed_statement(body, &mut known)?,
                    None => (**statement).clone(),
                };
                let prepared = Box::pin(self.prepare(statement, &known)).await?;
                self.save_prepared(name, prepared, true)?;
                Ok(done("PREPARE"))
            }
            Statement::Execute(execute) => Box::pin(self.execute_prepared(execute, None, cancel)).await,
            Statement::Deallocate { name } => self.deallocate(name.as_deref()),
            Statement::Explain { options, statement } => {
                Box::pin(self.explain(*options, statement, parameters, cancel)).await
            }
            Statement::Rejected(error) => Err(error.clone()),
        }
    }

    fn deallocate(&mut self, name: Option<&str>) -> Result<StatementOutcome, SqlError> {
        match name {
            None => self.prepared.clear(),
            Some(name) => {
                self.find_prepared(name)?;
                self.drop_prepared(name);
            }
        }
        let tag = if name.is_none() { "DEALLOCATE ALL" } else { "DEALLOCATE" };
        Ok(done(tag))
    }

    fn discard_all(&mut self) -> Result<StatementOutcome, SqlError> {
        if self.is_in_block() {
            return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, "DISCARD ALL cannot run inside a transaction block"));
        }
        self.temporary = None;
        self.prepared.clear();
        self.cursors.close(None)?;
        self.settings().reset_all();
        self.gateway.locks.unlock_all(self.pid, 0);
        self.gateway.sequences.end_session(self.pid);
        self.notifications.unlisten_all();
        Ok(done("DISCARD ALL"))
    }

    /// The types of a statement's parameters, and the columns of its result.
    pub(crate) async fn describe(
        &mut self,
        statement: &Statement,
        known: &[Option<SqlType>],
    ) -> Result<StatementDescription, SqlError> {
        let plain: Vec<SqlType> = known.iter().map(|t| t.clone().unwrap_or(SqlType::Text)).collect();
        Ok(match statement {
            Statement::Query(query) if SessionFunctionCall::is_possible(query) => {
                RoutineExecutor::new(self).describe_hypertable_query(query, known).await?
            }
            Statement::Query(query) => {
                let (parameters, columns) = self.describe_prepared(query, known).await?;
                (parameters, Some(columns))
            }
            Statement::CreateTableAs(create) if has_write(&create.query) => {
                let write = Statement::Steps(WriteStatement::of_query(&create.query).into());
                (Box::pin(self.describe(&write, known)).await?.0, None)
            }
            Statement::CreateTableAs(create) => (self.describe_query(&create.query, known).await?.0, None),
            Statement::Call(query, call) => {
                let catalog = self.describing_catalog(true).await?;
                if catalog.has_procedure_for(call, &self.planning(&catalog).with_types(known)) {
                    return describe_routine_statement(
                        self,
                        &catalog,
                        &RoutineStatement::Call(CallStatement::clone(call)),
                        known,
                    );
                }
                let arguments = called_procedure(query, &[REFRESH, REFRESH_POLICY]).map(|(_, arguments)| arguments);
                (self.describe_query(arguments.as_ref().unwrap_or(query), known).await?.0, None)
            }
            Statement::Routine(code) => {
                self.describing(|session, catalog| describe_routine_statement(session, catalog, code, known)).await?
            }
            Statement::LockingQuery(_)
            | Statement::Insert(_)
            | Statement::Change(_)
            | Statement::Merge(_)
            | Statement::Steps(_) => {
                self.describing(|session, catalog| session.describe_write(catalog, statement, known)).await?
            }
            Statement::Explain { options, statement } => {
                let (parameters, _) = Box::pin(self.describe(statement, known)).await?;
                (parameters, Some(vec![plan_column(*options)]))
            }
            Statement::Execute(execute) if execute.new_table.is_none() => {
                (plain, self.find_prepared(&execute.name)?.columns)
            }
            Statement::Declare(declare) => (self.describe_prepared(&declare.query, known).await?.0, None),
            Statement::Fetch { name, moves: false, .. } => (plain, Some(self.cursors.columns(name)?)),
            Statement::Show { name } => {
                // Fails for an unknown name already here, as PostgreSQL does.
                self.settings().get(name)?;
                (plain, Some(show_columns(name)))
            }
            Statement::ShowAll => (plain, Some(show_all_columns())),
            Statement::Rejected(error) => return Err(error.clone()),
            _ => (plain, None),
        })
    }
}
