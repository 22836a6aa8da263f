//! The SQL of a call: a script, or one statement for each row of parameters. Either is one transaction.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::{Schema, SchemaRef};
use datafusion::scalar::ScalarValue;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryFutureExt, TryStreamExt};
use meridian_client::v1::{size_bytes, slices};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::{after_commit, canceled};
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::statement_text::{RecordedText, split};
use meridian_planner_base::typed_values::with_type;
use meridian_planner_session::stream::{cancellable, check};
use meridian_planner_syntax::statement::Statement;
use meridian_proto::SqlType;
use meridian_proto::sqlstate::{
    CHARACTER_NOT_IN_REPERTOIRE, INTERNAL_ERROR, SYNTAX_ERROR, TRANSACTION_RESOLUTION_UNKNOWN,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::{AuthenticatedCaller, CallSession};
use crate::recording::{example_values, finish_prepared, finish_text};
use meridian_planner_files::export;
use meridian_planner_files::import::{import, natural_type};

/// Size of a result's batch. gRPC clients reject messages above 4 MiB by default.
const BATCH_BYTES_MAX: usize = 2 << 20;
/// Rows that are withheld until their transaction has committed. Drivers take the first batch as a sign of success,
/// and may cancel the rest.
const WITHHELD_BYTES_MAX: usize = 16 << 20;

pub struct CallScript {
    pub sql: String,
    pub parameters: Option<RecordBatch>,
}

/// A result is at least one batch, then the number of rows that were returned or changed.
pub enum ResultPart {
    Rows(RecordBatch),
    RowCount(u64),
}

/// The way of rows to the client. The default discards them.
#[derive(Default)]
pub struct ResultSink {
    sender: Option<mpsc::Sender<RecordBatch>>,
    schema: Option<SchemaRef>,
    withheld: Vec<RecordBatch>,
    /// Bytes that may still be withheld.
    room_bytes: usize,
    has_rows: bool,
}

impl AuthenticatedCaller {
    /// Starts a script. Dropping the stream cancels it.
    pub fn stream(self: Arc<Self>, script: CallScript) -> BoxStream<'static, Result<ResultPart, SqlError>> {
        let (sender, batches) = mpsc::channel(2);
        let output = ResultSink { sender: Some(sender), ..ResultSink::default() };
        let count = self.run(|call| Box::pin(call.run_script(script, output)));
        ReceiverStream::new(batches)
            .map(|batch| Ok(ResultPart::Rows(batch)))
            .chain(stream::once(count.map_ok(ResultPart::RowCount)))
            .boxed()
    }
}

impl CallSession {
    /// Returns the row count of the last statement.
    pub async fn run_script(&mut self, script: CallScript, mut output: ResultSink) -> Result<u64, SqlError> {
        self.session.begin_statement(Some(&script.sql));
        let statements = self.parse(&script.sql)?;
        let parameters = script.parameters.filter(|parameters| parameters.num_columns() > 0);
        let is_repeated = parameters.as_ref().is_some_and(|parameters| parameters.num_rows() > 1);
        if statements.len() > 1 || is_repeated || statements.iter().any(has_returning) {
            self.session.begin_implicit().await;
            output.room_bytes = WITHHELD_BYTES_MAX;
        }
        let count = match parameters {
            Some(parameters) => self.run_bound(&script.sql, only(statements)?, &parameters, &mut output).await?,
            None => self.run_each(&script.sql, statements, &mut output).await?,
        };
        self.session.end_implicit(true).await?;
        if !output.has_rows {
            output.withheld.push(RecordBatch::new_empty(output.schema.take().unwrap_or_else(|| export::schema(&[]))));
        }
        let undelivered = |_| SqlError::new(TRANSACTION_RESOLUTION_UNKNOWN, "the call was canceled after its commit");
        self.release(&mut output).await.map_err(undelivered)?;
        Ok(count)
    }

    /// The parameters and the result of one statement. A script has neither before it runs.
    pub async fn describe(&mut self, sql: String) -> Result<(SchemaRef, SchemaRef), SqlError> {
        let Ok(statement) = only(self.parse(&sql)?) else { return Ok((export::schema(&[]), export::schema(&[]))) };
        let prepared = self.session.prepare(statement, &[]).await?;
        let parameter = |(number, sql_type)| export::field(&format!("${number}"), sql_type);
        let parameters: Vec<_> = (1..).zip(&prepared.parameters).map(parameter).collect();
        Ok((Arc::new(Schema::new(parameters)), export::schema(&prepared.columns.unwrap_or_default())))
    }

    /// Runs a statement of the gateway's own. Returns its row count.
    pub async fn execute(&mut self, sql: &str, parameters: Vec<ScalarValue>) -> Result<u64, SqlError> {
        let outcome = self.start(sql, parameters).await?;
        self.deliver(outcome, &mut ResultSink::default()).await
    }

    /// Runs a query of the gateway's own.
    pub async fn fetch(&mut self, sql: &str, parameters: Vec<ScalarValue>) -> Result<RecordBatch, SqlError> {
        let StatementOutcome::Rows { columns, rows, .. } = self.start(sql, parameters).await? else {
            return Err(SqlError::new(INTERNAL_ERROR, "a query returned no result"));
        };
        let schema = export::schema(&columns);
        let batches: Vec<_> = rows.map(|batch| export::batch(&batch?, &columns, &schema)).try_collect().await?;
        Ok(concat_batches(&schema, &batches)?)
    }

    /// Starts one statement with parameters.
    pub async fn start(&mut self, sql: &str, values: Vec<ScalarValue>) -> Result<StatementOutcome, SqlError> {
        let types: Vec<_> = values.iter().map(|value| SqlType::of_arrow(&value.data_type())).collect();
        let prepared = self.session.prepare(only(self.session.parse(sql)?)?, &types).await?;
        self.session.execute(&prepared, values, self.cancel.clone()).await
    }

    /// Parses a script, which must not try to span calls.
    pub fn parse(&self, sql: &str) -> Result<Vec<Statement>, SqlError> {
        if sql.contains('\0') {
            return Err(SqlError::new(
                CHARACTER_NOT_IN_REPERTOIRE,
                "invalid byte sequence for encoding \"UTF8\": 0x00",
            ));
        }
        let statements = self.session.parse(sql)?;
        let controls = |statement: &Statement| {
            matches!(statement, Statement::Begin { .. } | Statement::Commit { .. } | Statement::Rollback { .. })
        };
        // These would succeed, and have no effect on the calls that the client means them for.
        if statements.iter().any(controls) || matches!(statements[..], [Statement::Set { .. }]) {
            return Err(SqlError::unsupported("transactions and settings cannot span calls")
                .with_hint("Send the statements in one call, which is one transaction."));
        }
        Ok(statements)
    }

    async fn run_each(
        &mut self,
        sql: &str,
        statements: Vec<Statement>,
        output: &mut ResultSink,
    ) -> Result<u64, SqlError> {
        let (mut count, mut discarded) = (0, ResultSink::default());
        let mut statements = split(sql, statements.len()).into_iter().zip(statements);
        while let Some((text, statement)) = statements.next() {
            self.recorder.start();
            self.front_end.counters.statements.add(1);
            self.session.note_statement(text);
            let outcome = self.session.run(statement, self.cancel.clone()).await?;
            count = self.deliver(outcome, if statements.len() == 0 { output } else { &mut discarded }).await?;
            self.recorder.note_changed(count);
            finish_text(&mut self.recorder, &self.session, text);
        }
        Ok(count)
    }

    async fn run_bound(
        &mut self,
        sql: &str,
        statement: Statement,
        rows: &RecordBatch,
        output: &mut ResultSink,
    ) -> Result<u64, SqlError> {
        let fields = rows.schema_ref().fields();
        let given = fields.iter().map(|field| natural_type(field)).collect::<Result<Vec<_>, _>>()?;
        // A string or a NULL takes the type that its place in the statement asks for, like a literal.
        let declared: Vec<_> =
            given.into_iter().map(|given| Some(given).filter(|given| *given != SqlType::Text)).collect();
        let prepared = self.session.prepare(statement, &declared).await?;
        let format = self.session.format();
        let columns = fields.iter().zip(rows.columns()).zip(&prepared.parameters);
        let columns = columns.map(|((field, array), wanted)| import(field.name(), array, wanted, &format));
        let columns = columns.collect::<Result<Vec<_>, _>>()?;
        output.schema = prepared.columns.as_deref().map(export::schema);
        let (mut count, text) = (0, RecordedText::new(sql));
        for row in 0..rows.num_rows() {
            check(&self.cancel)?;
            self.front_end.counters.statements.add(1);
            self.recorder.start();
            let values: Vec<_> = columns
                .iter()
                .zip(&prepared.parameters)
                .map(|(column, sql_type)| with_type(ScalarValue::try_from_array(column, row)?, sql_type))
                .collect::<Result<_, _>>()?;
            let example = example_values(&values);
            let outcome = self.session.execute(&prepared, values, self.cancel.clone()).await?;
            let rows = self.deliver(outcome, output).await?;
            self.recorder.note_changed(rows);
            finish_prepared(&mut self.recorder, &self.session, &text, (&prepared.parameters, &example), 1);
            count += rows;
        }
        Ok(count)
    }

    /// Passes a statement's rows on. Returns its row count.
    async fn deliver(&mut self, outcome: StatementOutcome, output: &mut ResultSink) -> Result<u64, SqlError> {
        let is_committed = self.session.has_autocommitted();
        self.send_rows(outcome, output).await.map_err(|error| if is_committed { after_commit(&error) } else { error })
    }

    async fn send_rows(&mut self, outcome: StatementOutcome, output: &mut ResultSink) -> Result<u64, SqlError> {
        let (columns, mut rows) = match outcome {
            StatementOutcome::Rows { columns, rows, .. } | StatementOutcome::CopyOut { columns, rows, .. } => {
                (columns, rows)
            }
            StatementOutcome::Done { tag } => return Ok(tag.row_count()),
            StatementOutcome::Empty => return Ok(0),
            StatementOutcome::CopyIn(_) => {
                return Err(SqlError::unsupported("COPY FROM STDIN needs the SQL port").with_hint("Use a writer."));
            }
        };
        let schema = Arc::clone(output.schema.insert(export::schema(&columns)));
        let mut count = 0;
        while let Some(batch) = rows.try_next().await? {
            count += batch.num_rows() as u64;
            self.recorder.note_sent(batch.num_rows() as u64);
            if output.sender.is_none() || batch.num_rows() == 0 {
                continue;
            }
            let batch = export::batch(&batch, &columns, &schema)?;
            output.has_rows = true;
            output.room_bytes = output.room_bytes.saturating_sub(size_bytes(&batch));
            output.withheld.extend(slices(&batch, usize::MAX, BATCH_BYTES_MAX));
            if output.room_bytes == 0 {
                self.release(output).await?;
            }
        }
        Ok(count)
    }

    async fn release(&mut self, output: &mut ResultSink) -> Result<(), SqlError> {
        let Some(sender) = &output.sender else { return Ok(()) };
        for batch in std::mem::take(&mut output.withheld) {
            self.front_end.counters.rows_sent.add(batch.num_rows() as u64);
            cancellable(&self.cancel, sender.send(batch).map_err(|_| canceled())).await?;
        }
        Ok(())
    }
}

/// Whether a statement can fail while its rows are delivered, after it has changed a table.
fn has_returning(statement: &Statement) -> bool {
    match statement {
        Statement::Insert(insert) => insert.returning.is_some(),
        Statement::Change(change) => change.has_returning,
        Statement::CopyTo(copy) => copy.writes(),
        Statement::Steps(_) => true,
        _ => false,
    }
}

pub fn only(statements: Vec<Statement>) -> Result<Statement, SqlError> {
    let [statement] =
        statements.try_into().map_err(|_| SqlError::new(SYNTAX_ERROR, "parameters need exactly one statement"))?;
    Ok(statement)
}
