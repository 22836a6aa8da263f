//! The simple query protocol. A text may have several statements, each of which is answered completely before the next
//! one starts.

use meridian_planner_base::command_tag::{CommandTag, RowCommand};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, RowStream, StatementOutcome};
use meridian_planner_base::statement_text::split;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::databases::DatabaseAction;
use meridian_proto::sqlstate::ACTIVE_SQL_TRANSACTION;
use tokio_util::sync::CancellationToken;

use super::cancel::StatementGuard;
use super::connection::PgConnection;
use super::failure::RequestFailure;
use super::rows::RowSource;
use super::{backend, copy_in, copy_out};
use crate::recording::finish_text;

impl PgConnection<'_> {
    pub(super) async fn query(&mut self, sql: &str) -> Result<(), RequestFailure> {
        // As in PostgreSQL, a simple query removes the unnamed statement and portal.
        self.unnamed = None;
        self.portals.remove("");

        self.session.begin_statement(Some(sql));
        let (statements, _trees) = self.start(CancellationToken::new()).parse(|| self.session.parse(sql))?;
        if statements.is_empty() {
            backend::empty_query(self.wire.output());
        }

        let count = statements.len();
        for (index, (statement, text)) in statements.into_iter().zip(split(sql, count)).enumerate() {
            if count > 1 {
                // Repeated for each statement, since a COMMIT among them ends the implicit transaction.
                self.session.begin_implicit().await;
                self.implicit = true;
                check_may_be_among_others(&statement)?;
                self.session.note_statement(text);
            }

            self.recorder.start();
            self.query_statement(statement, index + 1 == count).await?;
            finish_text(&mut self.recorder, &self.session, text);
        }

        self.end_implicit().await?;
        self.ready();
        Ok(())
    }

    async fn query_statement(&mut self, statement: Statement, is_last: bool) -> Result<(), RequestFailure> {
        self.front_end.counters.statements.add(1);

        // Deleted rows that cannot be sent must stay.
        if matches!(&statement, Statement::CopyTo(copy) if copy.writes()) {
            self.session.begin_implicit().await;
            self.implicit = true;
        }

        let running = self.start(CancellationToken::new());
        self.session.expect_rows(None, self.wire.encoding());
        let outcome = running.watch(self.wire, self.session.run(statement, running.token())).await;
        self.implicit |= matches!(outcome, Ok(StatementOutcome::CopyOut { .. }));

        let tag = match outcome.map_err(|error| running.explain(error))? {
            StatementOutcome::Rows { columns, rows, tag, .. } => {
                Some(self.send_all(&running, columns, rows, tag).await?)
            }
            StatementOutcome::Done { tag } => Some(tag),
            StatementOutcome::CopyIn(copy) => Some(copy_in::receive(self, &running, copy).await?),
            StatementOutcome::CopyOut { parquet: Some(options), columns, rows, .. } => {
                Some(copy_out::send_parquet(self, &running, options, &columns, rows).await?)
            }
            StatementOutcome::CopyOut { options, parquet: None, columns, rows } => {
                Some(copy_out::send(self, &running, &options, &columns, rows).await?)
            }
            StatementOutcome::Empty => None,
        };

        if is_last {
            // Committed before the command tag is sent, so that a failed commit does not follow a message of success.
            self.end_implicit().await?;
        }

        if let Some(tag) = &tag {
            self.recorder.note_tag(tag);
        }

        self.send_notices();
        match tag {
            Some(tag) => backend::command_complete(self.wire.output(), &tag),
            None => backend::empty_query(self.wire.output()),
        }
        Ok(())
    }

    /// Sends all rows as text, and returns the command tag.
    async fn send_all(
        &mut self,
        running: &StatementGuard,
        columns: Vec<OutputColumn>,
        rows: RowStream,
        tag: RowCommand,
    ) -> Result<CommandTag, RequestFailure> {
        let binary = vec![false; columns.len()];
        backend::row_description(self.wire.output(), &columns, &binary);

        let mut source = RowSource::new(columns, rows, tag, self.session.has_autocommitted());
        let format = self.session.format();
        let sent = source.send(self.wire, running, &format, &binary, u64::MAX).await?;

        self.front_end.counters.rows_sent.add(sent.rows);
        self.recorder.note_sent(sent.rows);
        Ok(source.complete_tag(sent.rows))
    }

    /// Commits the implicit transaction, if there is one.
    pub(super) async fn end_implicit(&mut self) -> Result<(), RequestFailure> {
        if !std::mem::take(&mut self.implicit) {
            return Ok(());
        }
        if !self.session.has_deferred_keys() {
            return Ok(self.session.end_implicit(true).await?);
        }

        let running = self.start(CancellationToken::new());
        let committed = running.watch(self.wire, self.session.commit_implicit(running.token())).await;
        committed.map_err(|error| running.explain(error))
    }
}

/// Rejects the statements that cannot be undone if a later one of the same text fails.
fn check_may_be_among_others(statement: &Statement) -> Result<(), SqlError> {
    match statement {
        Statement::Database(database)
            if matches!(database.action, DatabaseAction::Create(_) | DatabaseAction::Drop { .. }) =>
        {
            Err(SqlError::new(
                ACTIVE_SQL_TRANSACTION,
                format!("{} cannot run inside a transaction block", database.tag()),
            ))
        }
        _ => Ok(()),
    }
}
