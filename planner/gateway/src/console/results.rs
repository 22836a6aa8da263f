//! Runs the SQL of a request, and gives its last result as JSON. Values are the strings that psql would show.

use arrow::array::RecordBatch;
use bytes::BytesMut;
use datafusion::scalar::ScalarValue;
use futures::TryStreamExt;
use meridian_pgtypes::{FormatSettings, ValueEncoder};
use meridian_planner_base::command_tag::CommandTag;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::statement_text::split;
use meridian_planner_syntax::positions::locate;
use meridian_planner_syntax::statement::Statement;
use serde_json::{Value, json};

use crate::call::CallSession;
use crate::recording::finish_text;

/// Most rows of a result. A browser gets slow with more.
const ROWS_MAX: usize = 10_000;
/// Memory of a result's values, beyond which it is cut.
const BYTES_MAX: usize = 16 << 20;
const NOTICES_MAX: usize = 100;
/// Ends a query whose only value is the query to run, as in psql. A table's name cannot be a parameter.
const GENERATES: &str = "\\gexec";

pub enum ConsoleQuery {
    /// A query of the page. It is left out of the statistics, which it would fill.
    View(&'static str, Vec<ScalarValue>),
    /// One EXPLAIN, which the statistics leave out as well.
    Plan(String),
    /// Statements that are only parsed. Each gets a row that tells whether it has a plan.
    Explainable(Vec<String>),
    /// Statements of the user, which are one transaction.
    Script(String),
}

#[derive(Default)]
pub(super) struct ResultTable {
    columns: Vec<OutputColumn>,
    pub rows: Vec<Value>,
    bytes: usize,
    is_cut: bool,
    /// The command tag of a statement without rows.
    tag: Option<CommandTag>,
}

impl ConsoleQuery {
    pub async fn run(self, call: &mut CallSession) -> Result<Value, SqlError> {
        let table = match self {
            Self::View(sql, parameters) => run_view(call, sql, parameters).await?,
            Self::Explainable(statements) => explainable(call, &statements),
            Self::Plan(sql) => run_one(call, &sql, Vec::new()).await?,
            Self::Script(sql) => run_script(call, &sql).await.map_err(|error| locate(error, &sql))?,
        };
        let columns: Vec<_> =
            table.columns.iter().map(|column| json!({ "name": column.name, "type": column.type_oid() })).collect();
        let notices = call.session.take_notices().into_iter().take(NOTICES_MAX);
        let notices: Vec<_> = notices.map(|notice| format!("{}: {}", notice.severity, notice.message)).collect();
        let tag = table.tag.as_ref().map(CommandTag::to_string);
        let mut body = json!({ "columns": columns, "isCut": table.is_cut, "tag": tag, "notices": notices });
        body["rows"] = Value::Array(table.rows);
        Ok(body)
    }
}

async fn run_view(call: &mut CallSession, sql: &str, parameters: Vec<ScalarValue>) -> Result<ResultTable, SqlError> {
    let Some(generator) = sql.strip_suffix(GENERATES) else { return run_one(call, sql, parameters).await };
    let generated = run_one(call, generator, parameters).await?;
    match generated.rows.first().and_then(|row| row[0].as_str()) {
        Some(sql) => run_one(call, sql, Vec::new()).await,
        None => Ok(ResultTable::default()),
    }
}

fn explainable(call: &CallSession, statements: &[String]) -> ResultTable {
    let has_plan = |sql: &str| {
        use Statement::{Change, Insert, LockingQuery, Merge, Query, Steps};
        matches!(
            call.parse(sql).as_deref(),
            Ok([Query(_) | LockingQuery(_) | Insert(_) | Change(_) | Merge(_) | Steps(_)])
        )
    };
    let rows = statements.iter().take(ROWS_MAX).map(|sql| json!([if has_plan(sql) { "t" } else { "f" }]));
    ResultTable { rows: rows.collect(), ..ResultTable::default() }
}

pub(super) async fn run_one(
    call: &mut CallSession,
    sql: &str,
    parameters: Vec<ScalarValue>,
) -> Result<ResultTable, SqlError> {
    call.session.begin_statement(Some(sql));
    let outcome = call.start(sql, parameters).await?;
    // The page reads the times in a result, so the role's styles must not apply.
    collect(outcome, FormatSettings::default(), true).await
}

async fn run_script(call: &mut CallSession, sql: &str) -> Result<ResultTable, SqlError> {
    call.session.begin_statement(Some(sql));
    let statements = call.parse(sql)?;
    let (count, mut table) = (statements.len(), ResultTable::default());
    if count > 1 {
        call.session.begin_implicit().await;
    }
    for (index, (statement, text)) in statements.into_iter().zip(split(sql, count)).enumerate() {
        call.front_end.counters.statements.add(1);
        call.recorder.start();
        call.session.note_statement(text);
        let outcome = call.session.run(statement, call.cancel.clone()).await?;
        table = collect(outcome, call.session.format(), index + 1 == count).await?;
        call.recorder.note_sent(table.rows.len() as u64);
        if let Some(tag) = &table.tag {
            call.recorder.note_tag(tag);
        }
        finish_text(&mut call.recorder, &call.session, text);
    }
    call.session.end_implicit(true).await?;
    Ok(table)
}

/// A result that is shown ends where it is cut. Others run to their end, since their functions may have effects.
async fn collect(outcome: StatementOutcome, format: FormatSettings, is_shown: bool) -> Result<ResultTable, SqlError> {
    let (columns, mut rows) = match outcome {
        StatementOutcome::Rows { columns, rows, .. } | StatementOutcome::CopyOut { columns, rows, .. } => {
            (columns, rows)
        }
        StatementOutcome::Done { tag } => return Ok(ResultTable { tag: Some(tag), ..ResultTable::default() }),
        StatementOutcome::Empty => return Ok(ResultTable::default()),
        StatementOutcome::CopyIn(_) => return Err(SqlError::unsupported("COPY FROM STDIN needs the SQL port")),
    };
    let mut table = ResultTable { columns, ..ResultTable::default() };
    while !table.is_cut
        && let Some(batch) = rows.try_next().await?
    {
        if is_shown {
            table.add(&batch, &format);
        }
    }
    Ok(table)
}

impl ResultTable {
    fn add(&mut self, batch: &RecordBatch, format: &FormatSettings) {
        let columns = self.columns.iter().zip(batch.columns());
        let encoders: Vec<_> = columns
            .map(|(column, array)| {
                ValueEncoder::new(&column.sql_type, array, format).with_element_oid(column.element_oid())
            })
            .collect();
        let mut text = BytesMut::new();
        for row in 0..batch.num_rows() {
            if self.rows.len() == ROWS_MAX || self.bytes > BYTES_MAX {
                self.is_cut = true;
                return;
            }
            let cells = encoders.iter().map(|encoder| {
                text.clear();
                let value = (!encoder.is_null(row)).then(|| {
                    encoder.text(row, &mut text);
                    String::from_utf8_lossy(&text).into_owned()
                });
                self.bytes += size_of::<Value>() + text.len();
                Value::from(value)
            });
            let cells = cells.collect();
            self.rows.push(Value::Array(cells));
        }
    }
}
