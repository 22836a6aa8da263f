//! The requests of a protocol front end: parse, prepare and execute a statement, and close the session.

use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_planner_base::activity::ClientRegistration;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::panics::caught;
use meridian_planner_syntax::current_database::within_database;
use meridian_planner_syntax::fingerprint::Fingerprint;
use meridian_planner_syntax::ignored_clauses::with_ignored_clauses;
use meridian_planner_syntax::parse::parse_repeated;
use meridian_planner_syntax::statement::{QueryStatement, Statement};
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{PROTOCOL_VIOLATION, SUCCESSFUL_COMPLETION};
use tokio_util::sync::CancellationToken;
use tracing::{Instrument, Span, debug_span};

use crate::session::{AnalyzedStatement, Session};

impl Session {
    /// Parses the text of a simple Query message, which may have several statements or none, or of a Parse message.
    ///
    /// A statement with a cached plan or binding is not parsed, since both are found by the text.
    pub fn parse(&self, sql: &str) -> Result<Vec<Statement>, SqlError> {
        let uses_caches = self.caches_plans();
        if uses_caches
            && let Some(fingerprint) =
                Fingerprint::of(sql).filter(|fingerprint| self.gateway.plans.has_plans_of(fingerprint))
        {
            return Ok(vec![Statement::Query(QueryStatement::unread(fingerprint))]);
        }
        let earlier =
            |shape: &str| if uses_caches { self.gateway.plans.find_syntax(shape, &self.database) } else { None };
        let (statements, ignored) =
            with_ignored_clauses(|| within_database(&self.database, || parse_repeated(sql, &earlier)));
        for clause in ignored.iter().filter(|_| statements.is_ok()) {
            self.notice("NOTICE", SUCCESSFUL_COMPLETION, format!("{clause} has no effect"));
        }
        statements
    }

    /// Analyses a statement. `parameter_types` are the types that the client declared for `$1`, `$2`, ...
    pub fn prepare<'a>(
        &'a mut self,
        statement: Statement,
        parameter_types: &'a [Option<SqlType>],
    ) -> BoxFuture<'a, Result<AnalyzedStatement, SqlError>> {
        Box::pin(async move {
            self.check_not_failed(&statement)?;
            let (parameters, columns) = caught(self.describe(&statement, parameter_types)).await?;
            Ok(AnalyzedStatement { statement, parameters, columns })
        })
    }

    /// Executes a statement. The returned rows must be read before the next call.
    pub fn execute<'a>(
        &'a mut self,
        prepared: &'a AnalyzedStatement,
        parameters: Vec<ScalarValue>,
        cancel: CancellationToken,
    ) -> BoxFuture<'a, Result<StatementOutcome, SqlError>> {
        Box::pin(async move {
            let binary_columns = std::mem::take(&mut self.binary_columns);
            self.check_not_failed(&prepared.statement)?;
            if parameters.len() != prepared.parameters.len() {
                let (given, wanted) = (parameters.len(), prepared.parameters.len());
                let message =
                    format!("bind message supplies {given} parameters, but prepared statement requires {wanted}");
                return Err(SqlError::new(PROTOCOL_VIOLATION, message));
            }
            self.settings().end_autocommit(true);
            self.has_committed = false;
            self.needs_audit = false;
            self.binary_columns = binary_columns;
            let span = self.statement_span();
            let outcome = caught(self.run_statement(&prepared.statement, &parameters, &cancel)).instrument(span).await;
            self.binary_columns.clear();
            self.conclude(&prepared.statement, outcome)
        })
    }

    /// Prepares and executes a statement with a single timestamp, for the simple protocol.
    pub fn run(
        &mut self,
        statement: Statement,
        cancel: CancellationToken,
    ) -> BoxFuture<'_, Result<StatementOutcome, SqlError>> {
        Box::pin(async move {
            self.check_not_failed(&statement)?;
            self.settings().end_autocommit(true);
            self.has_committed = false;
            self.needs_audit = false;
            let span = self.statement_span();
            let outcome = caught(self.run_statement(&statement, &[], &cancel)).instrument(span).await;
            self.conclude(&statement, outcome)
        })
    }

    /// Names the running statement in each line that it logs. The fields are computed only if the span is enabled.
    pub(crate) fn statement_span(&self) -> Span {
        let text = || self.registration.as_ref().map(ClientRegistration::statement);
        debug_span!(target: "statement", "statement", pid = self.pid, user = self.user, database = self.database, text = text())
    }

    fn conclude(
        &mut self,
        statement: &Statement,
        outcome: Result<StatementOutcome, SqlError>,
    ) -> Result<StatementOutcome, SqlError> {
        // The next transaction may begin before the session rests.
        if matches!(statement, Statement::Commit { .. } | Statement::Rollback { .. }) {
            self.gateway.locks.end(self.pid, true);
        }
        self.audit(statement, None, &outcome);
        self.log_statement(statement);
        if let (Some(expected), Ok(StatementOutcome::Rows { columns, .. })) = (self.result_format.take(), &outcome) {
            expected.check_types(columns)?;
        }
        outcome
    }

    /// Ends the session. An open transaction is aborted.
    pub fn close(mut self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.log_duration();
            self.copy = None;
            self.rollback().await;
            self.notifications.unlisten_all();
            self.gateway.locks.end(self.pid, false);
            self.gateway.table_locks.end(self.pid);
            self.gateway.sequences.end_session(self.pid);
        })
    }
}
