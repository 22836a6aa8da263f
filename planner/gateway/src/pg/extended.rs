//! The extended query protocol: Parse, Bind, Describe, Execute, Close, Sync. Clients may send any number of messages
//! without waiting.
//!
//! All messages up to a Sync are one transaction, unless BEGIN has opened one. The first Execute begins an implicit
//! transaction. If a Sync follows directly, the statement is alone: it commits by itself, which needs fewer steps.

use std::mem;
use std::sync::Arc;

use bytes::Bytes;
use datafusion::common::ScalarValue;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::statement_text::RecordedText;
use meridian_planner_logical::parameters::catalog_parameters;
use meridian_planner_session::{AnalyzedStatement, Session, TransactionStatus};
use meridian_planner_syntax::statement::Statement;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{
    DUPLICATE_CURSOR, DUPLICATE_PREPARED_STATEMENT, INVALID_CURSOR_NAME, INVALID_SQL_STATEMENT_NAME,
    OBJECT_NOT_IN_PREREQUISITE_STATE, SYNTAX_ERROR,
};
use tokio_util::sync::CancellationToken;

use super::budget::MessageReservation;
use super::cancel::StatementGuard;
use super::connection::PgConnection;
use super::failure::{RequestFailure, violation};
use super::frontend::{BindMessage, DescribeTarget};
use super::parameters::{declared_type, read_parameter};
use super::portal::{Portal, PortalState, SavedStatement};
use super::rows::{RowSource, resolve_formats};
use super::string_layout::StringLayout;
use super::{backend, copy_in, copy_out};
use crate::recording::{example_values, finish_prepared};

impl PgConnection<'_> {
    pub(super) async fn parse(
        &mut self,
        name: String,
        sql: &str,
        oids: Vec<u32>,
        held: MessageReservation,
    ) -> Result<(), RequestFailure> {
        if name.is_empty() {
            self.unnamed = None;
        } else if self.empty.contains(&name) || self.session.find_prepared(&name).is_ok() {
            return Err(SqlError::new(
                DUPLICATE_PREPARED_STATEMENT,
                format!("prepared statement \"{name}\" already exists"),
            )
            .into());
        }
        self.session.begin_statement(Some(sql));
        let running = self.start(CancellationToken::new());
        let (mut statements, tree) = running.parse(|| self.session.parse(sql))?;
        if statements.len() > 1 {
            let message = "cannot insert multiple commands into a prepared statement";
            return Err(SqlError::new(SYNTAX_ERROR, message).into());
        }
        let prepared = match statements.pop() {
            None => None,
            Some(statement) => {
                let known: Vec<_> = oids.iter().map(|&oid| declared_type(oid)).collect();
                Some(running.guard(self.wire, self.session.prepare(statement, &known)).await?)
            }
        };
        let oids = with_catalog_types(oids, prepared.as_ref(), sql, &self.session);
        self.keep(&name, held, tree);
        self.save(name, SavedStatement { prepared, oids, text: RecordedText::new(sql) })?;
        backend::parse_complete(self.wire.output());
        Ok(())
    }

    fn keep(&mut self, name: &str, held: MessageReservation, tree: Option<MemoryReservation>) {
        if held.is_empty() && tree.is_none() {
            self.statement_memory.remove(name);
        } else {
            self.statement_memory.insert(name.to_owned(), (held, tree));
        }
    }

    fn save(&mut self, name: String, saved: SavedStatement) -> Result<(), SqlError> {
        if name.is_empty() {
            self.unnamed = Some(saved);
            return Ok(());
        }
        match saved.prepared {
            Some(prepared) => {
                self.session.save_prepared(&name, prepared, false)?;
                self.declared.insert(name, (saved.oids, saved.text));
            }
            None => {
                self.empty.insert(name);
            }
        }
        Ok(())
    }

    pub(super) fn find(&self, name: &str) -> Result<SavedStatement, SqlError> {
        if name.is_empty() {
            let missing = || SqlError::new(INVALID_SQL_STATEMENT_NAME, "unnamed prepared statement does not exist");
            return self.unnamed.clone().ok_or_else(missing);
        }
        if self.empty.contains(name) {
            return Ok(SavedStatement { prepared: None, oids: Vec::new(), text: RecordedText::default() });
        }
        let prepared = self.session.find_prepared(name)?;
        let (oids, text) = self.declared.get(name).cloned().unwrap_or_default();
        Ok(SavedStatement { prepared: Some(prepared), oids, text })
    }

    pub(super) fn bind(&mut self, bind: BindMessage, held: MessageReservation) -> Result<(), RequestFailure> {
        let saved = self.find(&bind.statement)?;
        if !bind.portal.is_empty() && self.portals.contains_key(&bind.portal) {
            return Err(SqlError::new(DUPLICATE_CURSOR, format!("cursor \"{}\" already exists", bind.portal)).into());
        }
        let values = self.read_parameters(&saved, &bind)?;
        if let Some(columns) = saved.columns() {
            result_formats(&bind.result_formats, columns.len())?;
        }
        let portal = Portal {
            text: saved.text,
            prepared: saved.prepared.map(Arc::new),
            formats: bind.result_formats,
            token: CancellationToken::new(),
            state: PortalState::Bound(values),
            _reservation: held,
        };
        self.portals.insert(bind.portal, portal);
        backend::bind_complete(self.wire.output());
        Ok(())
    }

    pub(super) fn read_parameters(
        &self,
        saved: &SavedStatement,
        bind: &BindMessage,
    ) -> Result<Vec<ScalarValue>, SqlError> {
        let types = saved.prepared.as_ref().map_or(&[][..], |prepared| &prepared.parameters);
        let (given, wanted) = (bind.parameters.len(), types.len().max(saved.oids.len()));
        let binary = resolve_formats(&bind.formats, given)?.ok_or_else(|| {
            violation(format!("bind message has {} parameter formats but {given} parameters", bind.formats.len()))
        })?;
        if given != wanted {
            let name = &bind.statement;
            let message = format!(
                "bind message supplies {given} parameters, but prepared statement \"{name}\" requires {wanted}"
            );
            return Err(violation(message));
        }
        let (format, encoding) = (self.session.format(), self.wire.encoding());
        let values = types.iter().zip(&bind.parameters).zip(binary).enumerate();
        values
            .map(|(index, ((sql_type, value), is_binary))| {
                let declared = saved.oids.get(index).copied().unwrap_or_default();
                let value = value.as_ref().map(|value| {
                    if encoding.is_utf8() {
                        return Ok(value.clone());
                    }
                    let sent = declared_type(declared).unwrap_or_else(|| sql_type.clone());
                    let decode = |string: &[u8]| Ok(encoding.decode(string)?.into_owned());
                    let decoded = StringLayout::of_type(&sent, is_binary).recode(value, &decode);
                    decoded.map(|value| Bytes::from(value.into_owned()))
                });
                let value = value.transpose()?;
                read_parameter(sql_type, declared, is_binary, value.as_ref(), &format)
                    .map_err(|error| in_parameter(error, &bind.portal, index + 1))
            })
            .collect()
    }

    pub(super) fn describe(&mut self, target: &DescribeTarget) -> Result<(), RequestFailure> {
        match target {
            DescribeTarget::Statement(name) => {
                let saved = self.find(name)?;
                backend::parameter_description(self.wire.output(), saved.parameter_oids());
                self.describe_rows(saved.columns(), &[])
            }
            // DECLARE creates a portal, too.
            DescribeTarget::Portal(name) if !self.portals.contains_key(name) => {
                let columns = self.session.cursor_columns(name).ok_or_else(|| no_portal(name))?;
                self.describe_rows(Some(&columns), &[])
            }
            DescribeTarget::Portal(name) => {
                let portal = self.portals.get(name).ok_or_else(|| no_portal(name))?;
                let (prepared, formats) = (portal.prepared.clone(), portal.formats.clone());
                self.describe_rows(prepared.as_ref().and_then(|prepared| prepared.columns.as_deref()), &formats)
            }
        }
    }

    fn describe_rows(&mut self, columns: Option<&[OutputColumn]>, codes: &[i16]) -> Result<(), RequestFailure> {
        match columns {
            Some(columns) => {
                let binary = result_formats(codes, columns.len())?;
                backend::row_description(self.wire.output(), columns, &binary);
            }
            None => backend::no_data(self.wire.output()),
        }
        Ok(())
    }

    pub(super) fn close_target(&mut self, target: &DescribeTarget) -> Result<(), RequestFailure> {
        match target {
            DescribeTarget::Statement(name) if name.is_empty() => self.unnamed = None,
            DescribeTarget::Statement(name) => {
                self.session.drop_prepared(name);
                self.declared.remove(name);
                self.empty.remove(name);
            }
            DescribeTarget::Portal(name) => {
                self.portals.remove(name);
            }
        }
        backend::close_complete(self.wire.output());
        Ok(())
    }

    /// Executes a portal. A `rows_max` of 0 or less returns all rows.
    pub(super) async fn execute(&mut self, name: &str, rows_max: i32) -> Result<(), RequestFailure> {
        // Removed while it runs, since an error must drop it like all other portals.
        let mut portal = self.portals.remove(name).ok_or_else(|| no_portal(name))?;
        let rows_max = u64::try_from(rows_max).ok().filter(|max| *max > 0).unwrap_or(u64::MAX);
        let before = self.session.transaction_status();
        match mem::replace(&mut portal.state, PortalState::Done) {
            PortalState::Bound(values) => match portal.prepared.clone() {
                None => {
                    portal.state = PortalState::Bound(values);
                    backend::empty_query(self.wire.output());
                }
                Some(prepared) => {
                    let running = self.start(portal.token.clone());
                    let formats = &portal.formats;
                    self.session.begin_statement(Some(&portal.text.logged));
                    self.recorder.start();
                    let example = example_values(&values);
                    portal.state = self.execute_first(&running, &prepared, values, formats, rows_max).await?;
                    finish_prepared(
                        &mut self.recorder,
                        &self.session,
                        &portal.text,
                        (&prepared.parameters, &example),
                        1,
                    );
                }
            },
            PortalState::Streaming(source) => {
                let running = self.start(portal.token.clone());
                self.recorder.start();
                portal.state = self.send_some(&running, source, &portal.formats, rows_max).await?;
                finish_prepared(&mut self.recorder, &self.session, &portal.text, (&[], &[]), 0);
            }
            PortalState::Exhausted(source) => {
                backend::command_complete(self.wire.output(), &source.complete_tag(0));
                portal.state = PortalState::Exhausted(source);
            }
            PortalState::Done => {
                return Err(SqlError::new(
                    OBJECT_NOT_IN_PREREQUISITE_STATE,
                    format!("portal \"{name}\" cannot be run"),
                )
                .into());
            }
        }
        if before != TransactionStatus::Idle && self.session.transaction_status() == TransactionStatus::Idle {
            self.portals.clear();
        } else {
            self.portals.insert(name.to_owned(), portal);
        }
        Ok(())
    }

    async fn execute_first(
        &mut self,
        running: &StatementGuard,
        prepared: &AnalyzedStatement,
        values: Vec<ScalarValue>,
        formats: &[i16],
        rows_max: u64,
    ) -> Result<PortalState, RequestFailure> {
        self.front_end.counters.statements.add(1);
        let copies_writes = matches!(&prepared.statement, Statement::CopyTo(copy) if copy.writes());
        if self.implicit || copies_writes || !self.wire.next_is_sync() {
            self.session.begin_implicit().await;
            self.implicit = true;
        }
        if let Some(columns) =
            prepared.columns.as_ref().filter(|all| all.iter().any(|column| column.wire_type.is_some()))
        {
            self.session.set_binary_columns(columns, &result_formats(formats, columns.len())?);
        }
        self.session.expect_rows(prepared.columns.as_deref(), self.wire.encoding());
        let outcome = running.watch(self.wire, self.session.execute(prepared, values, running.token())).await;
        self.implicit |= matches!(outcome, Ok(StatementOutcome::CopyOut { .. }));
        let tag = match outcome.map_err(|error| running.explain(error))? {
            StatementOutcome::Rows { mut columns, rows, tag, .. } => {
                let binary = result_formats(formats, columns.len())?;
                let rows = self.session.in_binary_form(&mut columns, &binary, rows);
                let source = RowSource::new(columns, rows, tag, self.session.has_autocommitted());
                return self.send_some(running, source, formats, rows_max).await;
            }
            StatementOutcome::Done { tag } => tag,
            StatementOutcome::CopyIn(copy) => copy_in::receive(self, running, copy).await?,
            StatementOutcome::CopyOut { parquet: Some(options), columns, rows, .. } => {
                copy_out::send_parquet(self, running, options, &columns, rows).await?
            }
            StatementOutcome::CopyOut { options, parquet: None, columns, rows } => {
                copy_out::send(self, running, &options, &columns, rows).await?
            }
            StatementOutcome::Empty => {
                backend::empty_query(self.wire.output());
                return Ok(PortalState::Done);
            }
        };
        self.recorder.note_tag(&tag);
        self.send_notices();
        backend::command_complete(self.wire.output(), &tag);
        Ok(PortalState::Done)
    }

    async fn send_some(
        &mut self,
        running: &StatementGuard,
        mut source: RowSource,
        codes: &[i16],
        rows_max: u64,
    ) -> Result<PortalState, RequestFailure> {
        let binary = result_formats(codes, source.column_count())?;
        let format = self.session.format();
        let sent = source.send(self.wire, running, &format, &binary, rows_max).await?;
        self.front_end.counters.rows_sent.add(sent.rows);
        self.recorder.note_sent(sent.rows);
        self.send_notices();
        if !sent.is_end {
            backend::portal_suspended(self.wire.output());
            return Ok(PortalState::Streaming(source));
        }
        backend::command_complete(self.wire.output(), &source.complete_tag(sent.rows));
        Ok(PortalState::Exhausted(source))
    }

    pub(super) async fn sync(&mut self) -> Result<(), RequestFailure> {
        self.skip_until_sync = false;
        if self.implicit {
            Box::pin(self.end_implicit()).await?;
        }
        if self.session.transaction_status() == TransactionStatus::Idle {
            self.portals.clear();
        }
        self.ready();
        Ok(())
    }
}

impl SavedStatement {
    fn columns(&self) -> Option<&[OutputColumn]> {
        self.prepared.as_ref()?.columns.as_deref()
    }

    /// The declared types of the parameters, completed by the inferred ones.
    fn parameter_oids(&self) -> Vec<u32> {
        let inferred = self.prepared.as_ref().map_or(&[][..], |prepared| &prepared.parameters);
        (0..inferred.len().max(self.oids.len()))
            .map(|index| match (self.oids.get(index), inferred.get(index)) {
                (Some(&oid), _) if oid != 0 && oid != UNKNOWN_OID => oid,
                (_, Some(sql_type)) => sql_type.oid(),
                _ => TEXT_OID,
            })
            .collect()
    }
}

const TEXT_OID: u32 = 25;
const UNKNOWN_OID: u32 = 705;

/// Adds types that follow from casts in the statement to the declared ones.
fn with_catalog_types(
    mut oids: Vec<u32>,
    prepared: Option<&AnalyzedStatement>,
    sql: &str,
    session: &Session,
) -> Vec<u32> {
    let Some(AnalyzedStatement { statement: Statement::Query(query), parameters, .. }) = prepared else { return oids };
    let mut found = catalog_parameters(query);
    // The search plans the query again, so it is left out where no catalog is named.
    if parameters.contains(&SqlType::Int8) && sql.contains("pg_") {
        let mut compared = session.oid_parameters(query).unwrap_or_default();
        compared.retain(|index| parameters.get(*index) == Some(&SqlType::Int8));
        found.extend(compared.into_iter().map(|index| (index, CatalogType::Oid)));
    }
    for (index, catalog_type) in found {
        if oids.len() <= index {
            oids.resize(index + 1, 0);
        }
        if oids[index] == 0 {
            oids[index] = catalog_type.oid();
        }
    }
    oids
}

/// Adds the parameter's number to the context of an error, as PostgreSQL does.
pub(super) fn in_parameter(mut error: SqlError, portal: &str, number: usize) -> SqlError {
    let place = match portal {
        "" => format!("unnamed portal parameter ${number}"),
        name => format!("portal \"{name}\" parameter ${number}"),
    };
    error.context = Some(error.context.map_or(place.clone(), |context| format!("{context}\n{place}")));
    error
}

fn no_portal(name: &str) -> SqlError {
    SqlError::new(INVALID_CURSOR_NAME, format!("portal \"{name}\" does not exist"))
}

fn result_formats(codes: &[i16], column_count: usize) -> Result<Vec<bool>, SqlError> {
    resolve_formats(codes, column_count)?.ok_or_else(|| {
        violation(format!("bind message has {} result formats but query has {column_count} columns", codes.len()))
    })
}
