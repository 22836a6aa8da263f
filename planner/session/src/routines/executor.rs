//! Runs the statements of routines in a session.

use std::any::Any;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::scalar::ScalarValue;
use meridian_pgtypes::FormatSettings;
use meridian_planner_base::activity::{ClientActivity, ListedStatement, ListedStatementKind};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{SqlNotice, StatementOutcome};
use meridian_planner_base::settings::SessionSettings;
use meridian_planner_base::statement_text::mentions_password;
use meridian_planner_binder::variables::StatementVariables;
use meridian_planner_catalog::actor::role_name;
use meridian_planner_catalog::routines::callee::ResolvedRoutine;
use meridian_planner_catalog::routines::datum::Datum;
use meridian_planner_catalog::routines::lookup::DISTRIBUTED_EXEC;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_catalog::transition_tables::TransitionTables;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_plpgsql::cache::RoutineCache;
use meridian_planner_plpgsql::executor::{
    BlockEnd, BlockKind, CursorOptions, JoinableWrite, JoinedExecutions, NestedStatement, ProcedureOutput,
    RoutineInterpreter, SqlFuture, StatementExecutor, VariableValues,
};
use meridian_planner_syntax::calls::{REFRESH, REFRESH_POLICY, called_procedure};
use meridian_planner_syntax::current_database::within_database;
use meridian_planner_syntax::grammar::SqlGrammar;
use meridian_planner_syntax::parse::parse;
use meridian_planner_syntax::routines::statement::CallStatement;
use meridian_planner_syntax::statement::Statement;
use meridian_proto::sqlstate::{
    ACTIVE_SQL_TRANSACTION, INVALID_CURSOR_DEFINITION, INVALID_TRANSACTION_TERMINATION, UNDEFINED_OBJECT,
};
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use super::state::changes_rows;
use crate::session::Session;
use crate::state::cursor_locks::CursorLocks;
use crate::state::nesting::NestingLevel;
use crate::state::open_transaction::TransactionExtent;
use crate::state::saved::RollbackPoint;
use crate::stream::{cancellable, check, forwarding, with_cancel};

pub(crate) struct RoutineExecutor<'s> {
    pub(super) session: &'s mut Session,
    /// The blocks that have been entered, each with the level around it.
    blocks: Vec<(NestingLevel, EnteredBlock)>,
    /// Whether the rows are stored that the calling statement had sent before this executor began.
    sees_callers_rows: bool,
}

enum EnteredBlock {
    Subtransaction {
        mark: Box<RollbackPoint>,
        settings: Box<SessionSettings>,
        cursor_mark: u64,
    },
    Routine {
        /// The names and former values of the settings that the routine's definition has changed.
        former: Vec<(String, String)>,
        /// Their values at the routine's start.
        initial: Vec<String>,
    },
}

pub(super) fn interpreter(session: &mut Session) -> RoutineInterpreter<'_> {
    RoutineInterpreter::new(RoutineExecutor::new(session))
}

impl StatementExecutor for RoutineExecutor<'_> {
    fn cache(&mut self) -> &mut RoutineCache {
        let set_config_count = self.session.settings().set_config_count;
        let code = &mut self.session.routine_state;
        if std::mem::replace(&mut code.cache.set_config_count, set_config_count) != set_config_count {
            code.cache.invalidate();
        }

        if !code.cache.is_confirmed(&code.level.scope) {
            let catalog = self.session.current_catalog();
            let origin = self.session.find_cache_origin(&catalog);
            let code = &mut self.session.routine_state;
            code.cache.confirm(&code.level.scope, origin, &catalog.view);
        }
        let code = &mut self.session.routine_state;
        code.cache.of_scope(&code.level.scope)
    }

    fn catalog(&self) -> StatementCatalog {
        self.session.current_catalog()
    }

    fn planning<'a>(&'a self, catalog: &'a StatementCatalog) -> StatementPlanner<'a> {
        self.session.planning(catalog)
    }

    fn format(&self) -> FormatSettings {
        self.session.format()
    }

    fn memory(&self) -> MemoryReservation {
        self.session.routine_memory()
    }

    fn check_canceled(&self) -> Result<(), SqlError> {
        check(&self.session.routine_state.cancel())
    }

    fn notify(&self, notice: SqlNotice) -> Result<(), SqlError> {
        if notice.severity == "LOG" {
            info!(user = self.session.user, text = notice.message, "RAISE LOG");
        }
        if !self.session.settings().sends_severity(notice.severity) {
            return Ok(());
        }
        self.session.notices.lock().raise(notice, &self.session.memory_pool())
    }

    fn parse(&self, text: &str, grammar: SqlGrammar) -> Result<Vec<Statement>, SqlError> {
        match grammar {
            SqlGrammar::Current => self.session.parse(text),
            // The session would skip a text that has a cached plan, and later read it by the current grammar.
            SqlGrammar::Second | SqlGrammar::Legacy => {
                grammar.apply(|| within_database(&self.session.database, || parse(text)))
            }
        }
    }

    fn execute<'a>(&'a mut self, nested: NestedStatement<'a>) -> SqlFuture<'a, StatementOutcome> {
        Box::pin(async move {
            let cancel = self.session.routine_state.cancel();
            match nested.statement {
                // A cursor has its snapshot, so these need not flush buffered INSERTs.
                Statement::Fetch { name, direction, moves } => self
                    .session
                    .fetch(name, *direction, *moves, &cancel)
                    .await
                    .map(|fetched| until_canceled(fetched, cancel.clone())),
                Statement::CloseCursor { name } => self.session.cursors.close(name.as_deref()),
                Statement::Call(call, written)
                    if self.session.routine_state.is_nested()
                        && called_procedure(call, &[REFRESH, REFRESH_POLICY]).is_some()
                        && !interpreter(self.session).has_procedure_for(written, nested.variables) =>
                {
                    Box::pin(self.run_refresh(nested)).await
                }
                _ => self.run_nested(nested).await,
            }
        })
    }

    fn execute_first<'a>(&'a mut self, query: NestedStatement<'a>, count: usize) -> SqlFuture<'a, StatementOutcome> {
        Box::pin(async move {
            self.session.rows_wanted = Some(count);
            let outcome = self.run_nested(query).await;
            self.session.rows_wanted = None;
            outcome
        })
    }

    fn describe_write(
        &mut self,
        statement: &Statement,
        variables: &StatementVariables,
        schema: &SchemaRef,
    ) -> Option<JoinableWrite> {
        self.session.describe_joinable(statement, variables, schema)
    }

    fn write_joined<'a>(&'a mut self, executions: &'a JoinedExecutions<'a>) -> SqlFuture<'a, bool> {
        self.session.routine_state.level.reads_as_firing = false;
        Box::pin(self.session.write_joined(executions))
    }

    fn read_together<'a>(
        &'a mut self,
        queries: &'a [(Statement, Vec<ScalarValue>)],
    ) -> SqlFuture<'a, Vec<StatementOutcome>> {
        Box::pin(self.session.read_together(queries))
    }

    fn add_trigger_depth(&mut self, change: i32) {
        self.session.routine_state.level.trigger_depth += change;
    }

    fn read_as_firing_statement(&mut self, is_on: bool) {
        self.session.routine_state.level.reads_as_firing = is_on;
    }

    fn show_transition_tables(&mut self, tables: TransitionTables) {
        self.session.routine_state.level.transition_tables = tables;
    }

    fn open_cursor<'a>(&'a mut self, query: NestedStatement<'a>, options: CursorOptions) -> SqlFuture<'a, String> {
        Box::pin(async move {
            let name = self.session.cursors.free_name(options.name)?;
            let cancel = self.session.routine_state.cancel();
            let stop = CancellationToken::new();
            self.session.routine_state.detach_host(&stop);
            self.session.cursor_locks = CursorLocks::wanted_if(matches!(query.statement, Statement::LockingQuery(_)));
            let outcome = forwarding(&cancel, &stop, self.run_nested(query)).await;
            let locks = std::mem::take(&mut self.session.cursor_locks);
            self.session.routine_state.attach_host();
            let StatementOutcome::Rows { columns, schema, rows, .. } = outcome? else {
                return Err(SqlError::new(INVALID_CURSOR_DEFINITION, "cannot open a statement without rows as cursor"));
            };
            let cursors = &self.session.cursors;
            cursors.open(&name, (columns, schema, rows), stop, options.scrolls, &self.session.memory_pool());
            let kind = ListedStatementKind::Cursor { holds: false, scrolls: options.scrolls };
            let row =
                ListedStatement { name: name.clone(), query: query.text.to_owned(), created_us: clock_us(), kind };
            cursors.attach(&name, self.session.gateway.activity.list(self.session.pid, row), locks);
            if options.is_pinned && self.session.routine_state.level.may_commit {
                cancellable(&cancel, cursors.pin(&name)).await?;
            }
            Ok(name)
        })
    }

    fn call<'a>(
        &'a mut self,
        call: &'a CallStatement,
        variables: &'a VariableValues,
    ) -> SqlFuture<'a, Vec<ProcedureOutput>> {
        Box::pin(async move {
            self.session.routine_state.running = Default::default();
            let outer = self.enter_scope(variables);
            let called = self.call_procedure(call, &variables.parameters).await;
            self.session.routine_state.level.variables = outer;
            Ok(called?.1)
        })
    }

    fn call_internal<'a>(
        &'a mut self,
        callee: &'a ResolvedRoutine,
        arguments: Vec<Datum>,
    ) -> SqlFuture<'a, Vec<Vec<Datum>>> {
        Box::pin(async move {
            match callee.routine.name.name.as_str() {
                DISTRIBUTED_EXEC => self.distributed_exec(&arguments, callee.routine.is_procedure).await,
                "crosstab" => self.crosstab(callee, &arguments).await,
                _ => Ok(vec![self.hypertable_call(callee, arguments).await?]),
            }
        })
    }

    fn enter<'a>(&'a mut self, block: BlockKind<'a>) -> SqlFuture<'a, ()> {
        Box::pin(async move {
            // INSERTs must not share a buffer with those of another subtransaction, role or search path.
            self.session.dml().flush_inserts().await?;
            self.session.dml().flush_changes().await?;
            let outer = self.session.routine_state.level.clone();
            let entered = match block {
                BlockKind::Routine(callee) => self.enter_routine(callee)?,
                BlockKind::Subtransaction => {
                    let mark = Box::new(self.session.open_mut()?.rollback_point());
                    let settings = Box::new(self.session.settings().clone());
                    EnteredBlock::Subtransaction { mark, settings, cursor_mark: self.session.cursors.mark() }
                }
            };
            self.session.routine_state.level.may_commit = false;
            self.blocks.push((outer, entered));
            Ok(())
        })
    }

    fn leave(&mut self, end: BlockEnd) -> SqlFuture<'_, ()> {
        Box::pin(async move {
            let Some((outer, entered)) = self.blocks.pop() else { return Ok(()) };
            // A routine stays entered after its trigger has returned, so the depth at its start may be outdated.
            let level = &mut self.session.routine_state.level;
            *level = NestingLevel { trigger_depth: level.trigger_depth, ..outer };

            match entered {
                EnteredBlock::Routine { former, initial } => {
                    // The next call begins with the initial values again, and must find nothing compiled with others.
                    if self.read_settings(&former) != initial {
                        self.session.routine_state.cache.invalidate();
                    }

                    let sent =
                        if end == BlockEnd::Succeeded { self.session.dml().flush_inserts().await } else { Ok(()) };
                    self.restore_settings(former);
                    sent?;
                }
                EnteredBlock::Subtransaction { mark, settings, cursor_mark } if end == BlockEnd::Caught => {
                    self.session.cursors.end_since(cursor_mark);
                    if self.session.is_reader() {
                        self.session.notifications.roll_back_to(mark.number);
                    } else {
                        self.session.roll_back_subtransaction(*mark).await?;
                    }
                    self.session.settings().roll_back_to(*settings);
                    self.session.routine_state.cache.invalidate();
                }
                EnteredBlock::Subtransaction { .. } => {}
            }
            Ok(())
        })
    }

    fn end_transaction(&mut self, commits: bool) -> SqlFuture<'_, ()> {
        let session = &mut *self.session;
        Box::pin(async move {
            if !session.routine_state.level.may_commit {
                return Err(SqlError::new(INVALID_TRANSACTION_TERMINATION, "invalid transaction termination"));
            }
            // R86: the routine's variables outlast a rollback, with all that it has read.
            if !commits {
                session.confirm_writes().await?;
            }
            let ended = session.end_implicit(commits).await;
            session.gateway.locks.end(session.pid, true);
            session.open(TransactionExtent::Message);
            session.routine_state.cache.invalidate();
            ended
        })
    }
}

impl<'s> RoutineExecutor<'s> {
    pub(crate) fn new(session: &'s mut Session) -> Self {
        Self { session, blocks: Vec::new(), sees_callers_rows: false }
    }

    pub(super) async fn run_nested(&mut self, nested: NestedStatement<'_>) -> Result<StatementOutcome, SqlError> {
        let NestedStatement { statement, text, variables } = nested;
        let session = &mut *self.session;
        debug!(depth = session.routine_state.level.depth, "a routine runs a statement");
        if matches!(statement, Statement::Role(_)) && mentions_password(text) {
            session.gateway.activity.note(session.pid, ClientActivity::hide_strings);
        }
        check_nested(statement, session.is_reader())?;
        let touches_only_rows =
            changes_rows(statement) || matches!(statement, Statement::Query(_) | Statement::LockingQuery(_));
        if !touches_only_rows {
            session.routine_state.cache.invalidate();
            session.evaluation.note_irreversible();
        }
        // PostgreSQL rejects a write by a STABLE trigger function. Here it makes the function a volatile one.
        if !matches!(statement, Statement::Query(_)) {
            session.routine_state.level.reads_as_firing = false;
        }
        // A trigger's statements must see the rows that the firing statement has sent. They then follow one another
        // as those of a client's transaction do, whose changes of single rows wait for no disk (R49).
        if !self.sees_callers_rows
            && let Some(open) = session.transaction.as_mut()
            && open.inserts().buffer.is_none()
        {
            if let Some(writes) = open.writes_mut() {
                writes.wait_for_answers().await?;
            }
            self.sees_callers_rows = true;
        }
        if let Some(writes) = session.open_writes() {
            writes.allow_early_answers();
        }
        let cancel = session.routine_state.cancel();
        let variables = if statement.takes_variables() { variables } else { &VariableValues::default() };
        let outer = self.enter_scope(variables);
        let outer_needs_audit = std::mem::take(&mut self.session.needs_audit);

        // A view or a policy would outlast the transition tables that it names.
        let transition_tables = self.session.routine_state.level.transition_tables.clone();
        if !statement.takes_variables() && !matches!(statement, Statement::CopyTo(_)) {
            self.session.routine_state.level.transition_tables = None;
        }
        let outcome = self.session.run_statement(statement, &variables.parameters, &cancel).await;
        self.session.routine_state.level.transition_tables = transition_tables;

        self.session.routine_state.level.variables = outer;
        self.session.audit(statement, Some(text), &outcome);
        self.session.needs_audit = outer_needs_audit;
        outcome
    }

    /// Shows variables to the binder, and returns those of the enclosing statement.
    fn enter_scope(&mut self, variables: &VariableValues) -> Option<Arc<dyn Any + Send + Sync>> {
        let scope = variables.scope.clone().map(|scope| Arc::new(scope) as Arc<dyn Any + Send + Sync>);
        std::mem::replace(&mut self.session.routine_state.level.variables, scope)
    }

    /// Refreshes a continuous aggregate in a transaction of its own. The refresh must see the caller's rows, and must
    /// be durable before the caller drops their chunks.
    async fn run_refresh(&mut self, call: NestedStatement<'_>) -> Result<StatementOutcome, SqlError> {
        if !self.session.routine_state.level.may_commit {
            let message = "refresh_continuous_aggregate() cannot run inside a transaction block";
            return Err(SqlError::new(ACTIVE_SQL_TRANSACTION, message));
        }
        self.end_transaction(true).await?;
        let outcome = self.run_nested(call).await?;
        self.end_transaction(true).await.map(|()| outcome)
    }

    fn enter_routine(&mut self, callee: &ResolvedRoutine) -> Result<EnteredBlock, SqlError> {
        let mut former = Vec::new();
        if callee.routine.is_definer {
            let owner = role_name(&self.session.view_of_roles(), callee.owner);
            let owner =
                owner.ok_or_else(|| SqlError::new(UNDEFINED_OBJECT, "the owner of the routine does not exist"))?;
            former.push(("role".to_owned(), self.session.switch_role(owner)));
        }
        let changed = callee.routine.settings.iter().try_for_each(|(name, value)| {
            let name = name.to_ascii_lowercase();
            let mut settings = self.session.settings();
            former.push((name.clone(), settings.text(&name).to_owned()));
            settings.set(&name, value, true).map(drop)
        });
        if let Err(error) = changed {
            self.restore_settings(former);
            return Err(error);
        }
        self.session.routine_state.level.enter_scope(callee.oid, callee.routine.is_definer);
        let initial = self.read_settings(&former);
        Ok(EnteredBlock::Routine { former, initial })
    }

    /// The present values of the settings that `former` names.
    fn read_settings(&self, former: &[(String, String)]) -> Vec<String> {
        let settings = self.session.settings();
        former.iter().map(|(name, _)| settings.text(name).to_owned()).collect()
    }

    fn restore_settings(&self, former: Vec<(String, String)>) {
        former.into_iter().rev().for_each(|(name, value)| self.session.settings().assign(&name, Some(value), true));
    }
}

/// The query of a cursor has a token of its own, which canceling a FETCH does not reach.
fn until_canceled(fetched: StatementOutcome, cancel: CancellationToken) -> StatementOutcome {
    let StatementOutcome::Rows { columns, schema, rows, tag } = fetched else { return fetched };
    StatementOutcome::Rows { columns, schema, rows: with_cancel(rows, cancel), tag }
}

pub(super) fn check_nested(statement: &Statement, is_reader: bool) -> Result<(), SqlError> {
    use Statement::{Begin, Commit, CopyFrom, CopyTo, Declare, DiscardAll, Release, Rollback, RollbackTo, Savepoint};
    match statement {
        Statement::Query(_) | Statement::Show { .. } | Statement::Rejected(_) => Ok(()),
        Begin { .. } | Commit { .. } | Rollback { .. } | Savepoint { .. } | RollbackTo { .. } | Release { .. } => {
            Err(SqlError::unsupported("this transaction command is not supported in routines"))
        }
        CopyFrom(copy) if copy.file.url.is_some() && !is_reader => Ok(()),
        CopyTo(copy) if copy.file.url.is_some() && !is_reader => Ok(()),
        CopyFrom(_) | CopyTo(_) | Declare(_) | DiscardAll => {
            Err(SqlError::unsupported("COPY without a URL, DECLARE and DISCARD ALL are not supported in routines"))
        }
        _ if is_reader => Err(SqlError::unsupported("this call of a function may only read").with_hint(
            "A function that writes must be VOLATILE. It cannot write from a policy, or from the cursor of a \
                 DECLARE statement.",
        )),
        _ => Ok(()),
    }
}
