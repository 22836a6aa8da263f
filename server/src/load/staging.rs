//! Loads a file through a temporary table, where its rows need more than a COPY: an expression for their time, a
//! comparison with the rows of the table, or a rule for its key. All steps of a file are one transaction.

use std::io::Write;

use bytes::Bytes;
use futures::{SinkExt, TryStreamExt};
use meridian_planner_files::load::{
    AllowedLoss, ClockChanges, EarlierRows, FileCopy, LoadOptions, TargetColumn, pick_chunk_days, quoted,
};
use meridian_proto::SqlType;
use tokio::runtime::Handle;

use super::arguments::ConflictAction;
use super::target::{TargetTable, failed, find_key};
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, first_row, literal, reason};

const STAGE: &str = "pg_temp._load_stage";
const BLOCK_BYTES: usize = 256 << 10;
/// The first rows of a file, which are looked up in other zones. So many rarely recur by chance.
const SHIFTED_ROWS: u64 = 16;
/// The first rows of a file, among which those of a second time are sought.
pub(super) const SHIFT_SEARCH_ROWS: u64 = 4096;
/// The greatest offset of a zone from UTC. All offsets are multiples of 15 minutes.
const SHIFT_MINUTES_MAX: i32 = 14 * 60;

/// The rows of a file that go into the table.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum RowFilter {
    /// All but this many at its start.
    After(u64),
    /// Those that the table lacks. Equal rows count as often as they occur.
    Missing,
}

/// A file in the temporary table, within an open transaction.
pub(super) struct StagedFile<'a> {
    target: &'a TargetTable<'a>,
    copy: &'a FileCopy,
    /// Each column of the table that gets values, and the SQL for them.
    values: Vec<(&'a TargetColumn, String)>,
}

impl<'a> StagedFile<'a> {
    pub(super) async fn send(
        target: &'a TargetTable<'a>,
        computed: Option<&'a TargetColumn>,
        copy: &'a FileCopy,
        options: &LoadOptions,
    ) -> Result<Self, CommandFailure> {
        let mut staged = Self::send_some(0.., target, copy, options).await?;
        if let (Some(column), Some(expression)) = (computed, &options.time_expression) {
            let value = staged.compute_time(column, expression, options).await?;
            staged.values.retain(|(replaced, _)| replaced.name != column.name);
            staged.values.push((column, value));
        }
        Ok(staged)
    }

    /// Sends the rows at these ascending positions.
    pub(super) async fn send_some(
        positions: impl Iterator<Item = u64>,
        target: &'a TargetTable<'a>,
        copy: &'a FileCopy,
        options: &LoadOptions,
    ) -> Result<Self, CommandFailure> {
        let definition = |column: &TargetColumn| format!("{} {}", quoted(&column.name), column.declared);
        let columns = copy.columns().map(definition).collect::<Vec<_>>().join(", ");
        let create =
            format!("CREATE TEMPORARY TABLE {STAGE} (_load_row bigint, _load_line bigint, {columns}) ON COMMIT DROP");
        target.begin("").await?;
        target.client.batch_execute(&create).await.tried("create a temporary table")?;

        let values = copy.columns().map(|column| (column, quoted(&column.name))).collect();
        let staged = Self { target, copy, values };
        staged.send_rows(positions, options).await?;
        Ok(staged)
    }

    /// The number of rows that meet `condition`, and that equal a row of the table in the `compared` columns.
    pub(super) async fn count_known(&self, compared: &[String], condition: &str) -> Result<u64, CommandFailure> {
        let TargetTable { client, name: table, .. } = self.target;
        let values: Vec<_> = self.values.iter().filter(|(column, _)| compared.contains(&column.name)).collect();
        if values.is_empty() {
            return Ok(0);
        }

        // A sample has few times, and only the table's rows at those are worth spelling.
        let mut filter = self.select_time_range().await?;
        if let Some((column, value)) = self.find_time() {
            filter += &format!(" AND {} IN (SELECT {value} FROM {STAGE})", quoted(&column.name));
        }
        let names = values.iter().map(|(column, _)| quoted(&column.name)).collect::<Vec<_>>().join(", ");
        let staged = values.iter().map(|(_, value)| value.as_str()).collect::<Vec<_>>().join(", ");
        let query = format!(
            "SELECT count(*) FROM {STAGE}
             WHERE {condition} AND ROW({staged})::text IN (SELECT ROW({names})::text FROM {table} WHERE {filter})"
        );
        let found = client.query_one(&query, &[]).await.map_err(|error| self.reject(&error))?;
        Ok(found.get::<_, i64>(0).unsigned_abs())
    }

    /// The number of rows from the position `start` on that the table lacks.
    pub(super) async fn count_missing(&self, start: u64) -> Result<u64, CommandFailure> {
        let missing = self.select_missing().await?;
        let query = format!("SELECT count(*) FROM ({missing}) AS missing WHERE _load_row >= {start}");
        let found = self.target.client.query_one(&query, &[]).await.map_err(|error| self.reject(&error))?;
        Ok(found.get::<_, i64>(0).unsigned_abs())
    }

    /// The position of the first row that the table lacks.
    pub(super) async fn find_first_missing(&self) -> Result<Option<u64>, CommandFailure> {
        let query = format!("SELECT min(_load_row) FROM ({}) AS missing", self.select_missing().await?);
        let found = self.target.client.query_one(&query, &[]).await.map_err(|error| self.reject(&error))?;
        Ok(found.get::<_, Option<i64>>(0).map(i64::unsigned_abs))
    }

    /// The least number of minutes by which the table has the first rows later than the file. Rows beyond the table's
    /// last time do not count, since the file may have grown. Series that keep their values would match at any
    /// distance, and a few rows may match by chance, so those count only at the table's start.
    pub(super) async fn find_shift(&self) -> Result<Option<i32>, CommandFailure> {
        let TargetTable { client, name: table, .. } = self.target;
        let Some((column, value)) = self.find_time() else { return Ok(None) };
        let others: Vec<_> = self.values.iter().filter(|(other, _)| other.name != column.name).collect();
        if column.sql_type != SqlType::Timestamptz || others.is_empty() {
            return Ok(None);
        }

        // At most half of the rows have the first time, since only a second time shows that values change. Its rows
        // with new values go first. Those of later times would let a series that seldom changes match by chance.
        let staged = others.iter().map(|(_, value)| value.as_str()).collect::<Vec<_>>().join(", ");
        let first = format!("(SELECT {value} FROM {STAGE} WHERE _load_row = 0)");
        let second = format!("(SELECT {value} FROM {STAGE} WHERE {value} <> {first} ORDER BY _load_row LIMIT 1)");
        let first_texts = format!("(SELECT ROW({staged})::text FROM {STAGE} WHERE {value} = {first})");
        let sample = format!(
            "(SELECT * FROM {STAGE} WHERE _load_row < {SHIFTED_ROWS} / 2 OR {value} <> {first}
              ORDER BY CASE WHEN _load_row < {SHIFTED_ROWS} / 2 THEN 0 WHEN {value} <> {second} THEN 2
                  WHEN ROW({staged})::text IN {first_texts} THEN 2 ELSE 1 END, _load_row
              LIMIT {SHIFTED_ROWS}) AS _load_sample"
        );

        let margin = format!("interval '{SHIFT_MINUTES_MAX} minutes'");
        let query = format!("SELECT (min({value}) - {margin})::text, (max({value}) + {margin})::text FROM {sample}");
        let within = self.select_between(column, &query).await?;
        let time = quoted(&column.name);
        let names = others.iter().map(|(other, _)| quoted(&other.name)).collect::<Vec<_>>().join(", ");
        let query = format!(
            "WITH _load_shifted AS (
                SELECT _load_minutes, {value} + _load_minutes * interval '1 minute' AS _load_time,
                    ROW({staged})::text AS _load_text
                FROM {sample}, generate_series(-{SHIFT_MINUTES_MAX}, {SHIFT_MINUTES_MAX}, 15) AS _load_minutes
            ), _load_stored AS (
                SELECT {time} AS _load_time, ROW({names})::text AS _load_text FROM {table}
                WHERE {within} AND {time} IN (SELECT _load_time FROM _load_shifted)
            ), _load_matches AS (
                SELECT _load_minutes, count(DISTINCT _load_text) AS text_count
                FROM _load_shifted LEFT JOIN _load_stored USING (_load_time, _load_text)
                WHERE _load_time <= (SELECT max({time}) FROM {table} WHERE {within}) GROUP BY 1
                HAVING count(_load_stored._load_time) = count(*) AND (count(*) = {SHIFTED_ROWS}
                    OR min(_load_time) = (SELECT min({time}) FROM {table} WHERE {within}))
            )
            SELECT _load_minutes FROM _load_matches
            WHERE text_count > (SELECT max(n) FROM (
                    SELECT count(*) AS n FROM _load_shifted GROUP BY _load_minutes, _load_time) AS at_one_time)
            ORDER BY abs(_load_minutes) LIMIT 1"
        );
        let found = client.query_opt(&query, &[]).await.map_err(|error| self.reject(&error))?;
        Ok(found.map(|row| row.get(0)))
    }

    /// The chunk interval for the computed times.
    pub(super) async fn pick_chunk_days(&self) -> Result<i64, CommandFailure> {
        let (_, time) = &self.values[self.values.len() - 1];
        let query = format!("SELECT extract(day FROM max({time}) - min({time}))::bigint FROM {STAGE}");
        let span = self.target.client.query_one(&query, &[]).await.tried("compute --time-expression")?;
        Ok(pick_chunk_days(span.get::<_, Option<i64>>(0).unwrap_or(0), self.copy.file.row_count))
    }

    /// Returns the number of rows that were inserted or updated.
    pub(super) async fn insert(
        &self,
        filter: RowFilter,
        action: Option<ConflictAction>,
    ) -> Result<u64, CommandFailure> {
        let TargetTable { client, name: table, .. } = self.target;
        let names = self.quoted_names();
        let mut rows = match filter {
            RowFilter::After(row_count) => format!("{} WHERE _load_row >= {row_count}", self.select_all()),
            RowFilter::Missing => self.select_missing().await?,
        };

        let conflict = match action {
            None => String::new(),
            Some(ConflictAction::Skip) => " ORDER BY _load_row ON CONFLICT DO NOTHING".to_owned(),
            Some(ConflictAction::Update) => {
                let key = find_key(client, table, &names).await?;
                rows = select_last_of_keys(&rows, &key);
                let others = names.iter().filter(|name| !key.contains(name));
                let sets: Vec<_> = others.map(|name| format!("{name} = excluded.{name}")).collect();
                let effect =
                    if sets.is_empty() { "NOTHING".to_owned() } else { format!("UPDATE SET {}", sets.join(", ")) };
                format!(" ON CONFLICT ({}) DO {effect}", key.join(", "))
            }
        };
        let names = names.join(", ");
        let insert = format!(
            "INSERT INTO {table} ({names}) OVERRIDING SYSTEM VALUE SELECT {names} FROM ({rows}) AS staged{conflict}"
        );
        client.execute(&insert, &[]).await.map_err(|error| self.reject(&error))
    }

    async fn send_rows(
        &self,
        positions: impl Iterator<Item = u64>,
        options: &LoadOptions,
    ) -> Result<(), CommandFailure> {
        let sink = self.target.client.copy_in::<_, Bytes>(&format!("COPY {STAGE} FROM STDIN")).await;
        let mut sink = Box::pin(sink.tried(&format!("load {}", self.copy.file.input.name))?);
        let mut block = Vec::new();
        let mut sent = Ok(());
        let written = tokio::task::block_in_place(|| {
            self.copy.write_rows_at(positions, options, |position, line, row| {
                write!(block, "{position}\t{line}\t").expect("a vector takes all bytes");
                block.extend_from_slice(row);
                if block.len() >= BLOCK_BYTES {
                    sent = Handle::current().block_on(sink.send(std::mem::take(&mut block).into()));
                }
                sent.is_ok()
            })
        });
        written.map_err(failed)?;

        let finished = async {
            sent?;
            sink.send(block.into()).await?;
            sink.as_mut().finish().await
        };
        finished.await.map(drop).map_err(|error| match self.target.find_bad_value(self.copy, options) {
            Some(bad_value) => CommandFailure::failed(bad_value),
            None => self.reject(&error),
        })
    }

    /// Returns the SQL for the time, once every row is known to have one.
    async fn compute_time(
        &self,
        column: &TargetColumn,
        expression: &str,
        options: &LoadOptions,
    ) -> Result<String, CommandFailure> {
        // The line break ends a comment.
        let time = format!("({expression}\n)::{}", column.declared);
        let query = format!("SELECT min(_load_line) FROM {STAGE} WHERE {time} IS NULL");
        let found = self.target.client.query_one(&query, &[]).await;
        let found = found.tried(&format!("compute --time-expression for {}", self.copy.file.input.name))?;
        if let Some(line) = found.get::<_, Option<i64>>(0)
            && column.is_not_null
        {
            let place = self.copy.file.place(line.unsigned_abs());
            return Err(CommandFailure::failed(format!("{place}: --time-expression gives NULL")));
        }
        if column.is_instant() && !options.allows(AllowedLoss::Rounding) {
            self.check_no_rounding(column, expression).await?;
        }
        if column.sql_type != SqlType::Timestamptz || options.format.time_zone.fixed_offset_s().is_some() {
            return Ok(time);
        }

        let shift = |EarlierRows { rows, shift_us }: EarlierRows| {
            format!(
                "WHEN _load_row BETWEEN {} AND {} THEN interval '{shift_us} microseconds' ",
                rows.start(),
                rows.end()
            )
        };
        let shifts: String = self.find_earlier_rows(&time, options).await?.into_iter().map(shift).collect();
        Ok(if shifts.is_empty() { time } else { format!("({time} - CASE {shifts}ELSE interval '0' END)") })
    }

    /// Rejects a result that its column would round: a text with nanoseconds, or a time for a coarser type.
    async fn check_no_rounding(&self, column: &TargetColumn, expression: &str) -> Result<(), CommandFailure> {
        let TargetColumn { declared, sql_type, .. } = column;
        let result = format!("({expression}\n)");
        let mut is_rounded = format!("{result}::text ~ '[.][0-9]{{6}}0*[1-9]'");
        if *sql_type == SqlType::Date || column.decimals().is_some() {
            let exact = if *sql_type == SqlType::Timestamptz { "timestamptz" } else { "timestamp" };
            is_rounded += &format!(" OR {result}::{declared}::{exact} <> {result}::{exact}");
        }

        let query = format!("SELECT min(_load_line) FROM {STAGE} WHERE {is_rounded}");
        let found = self.target.client.query_one(&query, &[]).await.tried("compute --time-expression")?;
        let Some(line) = found.get::<_, Option<i64>>(0) else { return Ok(()) };
        Err(CommandFailure::failed(format!(
            "{}: type {declared} would round the result of --time-expression: round it there, or use {}",
            self.copy.file.place(line.unsigned_abs()),
            AllowedLoss::Rounding.flag()
        )))
    }

    /// An expression whose values depend on the session's zone gives local times. In UTC it shows them as they are.
    async fn find_earlier_rows(&self, time: &str, options: &LoadOptions) -> Result<Vec<EarlierRows>, CommandFailure> {
        let client = self.target.client;
        let what = "compute --time-expression";
        let sum = format!("SELECT sum(extract(epoch FROM {time}))::text FROM {STAGE}");
        let in_zone = first_row(client, &sum).await.tried(what)?;
        client.batch_execute("SET timezone = 'UTC'").await.tried(what)?;

        let mut changes = ClockChanges::new(options);
        let locate = |(line, reason)| CommandFailure::failed(format!("{}: {reason}", self.copy.file.place(line)));
        if first_row(client, &sum).await.tried(what)? != in_zone {
            let query = format!(
                "SELECT _load_row, _load_line, (extract(epoch FROM {time}) * 1000000)::bigint
                 FROM {STAGE} WHERE isfinite({time}) ORDER BY _load_row"
            );
            let mut rows = std::pin::pin!(client.query_raw(&query, [0i64; 0]).await.tried(what)?);
            while let Some(row) = rows.try_next().await.tried(what)? {
                let count = |column: usize| row.get::<_, i64>(column).unsigned_abs();
                changes.push(count(0), count(1), row.get(2)).map_err(locate)?;
            }
        }

        client
            .batch_execute(&format!("SET timezone = {}", literal(options.format.time_zone.name())))
            .await
            .tried(what)?;
        changes.finish().map_err(locate)
    }

    fn quoted_names(&self) -> Vec<String> {
        self.values.iter().map(|(column, _)| quoted(&column.name)).collect()
    }

    fn select_all(&self) -> String {
        let values: Vec<_> =
            self.values.iter().map(|(column, value)| format!("{value} AS {}", quoted(&column.name))).collect();
        format!("SELECT _load_row, {} FROM {STAGE}", values.join(", "))
    }

    /// The query for the rows that the table lacks. Rows are compared as text, since some types have no equality.
    /// If the file has a row three times and the table has it twice, the query gives its third occurrence.
    async fn select_missing(&self) -> Result<String, CommandFailure> {
        let rows = self.select_all();
        let names = self.quoted_names().join(", ");
        let within = self.select_time_range().await?;
        Ok(format!(
            "SELECT * FROM (
                SELECT *, row_number() OVER (PARTITION BY _load_text ORDER BY _load_row) AS _load_rank
                FROM (SELECT *, ROW({names})::text AS _load_text FROM ({rows}) AS staged) AS spelled
            ) AS ranked LEFT JOIN (
                SELECT ROW({names})::text AS _load_text, count(*) AS _load_count FROM {} WHERE {within} GROUP BY 1
            ) AS stored USING (_load_text) WHERE _load_rank > coalesce(_load_count, 0)",
            self.target.name
        ))
    }

    /// The condition for the rows of the table that lie within the file's range of time.
    async fn select_time_range(&self) -> Result<String, CommandFailure> {
        let Some((column, value)) = self.find_time() else { return Ok("true".to_owned()) };
        let query = format!("SELECT min({value})::text, max({value})::text FROM {STAGE}");
        self.select_between(column, &query).await
    }

    /// The condition that a column lies between the two times which `query` gives.
    async fn select_between(&self, column: &TargetColumn, query: &str) -> Result<String, CommandFailure> {
        let ends = self.target.client.query_one(query, &[]).await.tried("find the times of the file")?;
        Ok(match (ends.get::<_, Option<&str>>(0), ends.get::<_, Option<&str>>(1)) {
            (Some(first), Some(last)) => {
                format!("{} BETWEEN {} AND {}", quoted(&column.name), literal(first), literal(last))
            }
            _ => "true".to_owned(),
        })
    }

    fn find_time(&self) -> Option<&(&'a TargetColumn, String)> {
        self.values.iter().rfind(|(column, _)| column.is_not_null && column.is_instant())
    }

    fn reject(&self, error: &tokio_postgres::Error) -> CommandFailure {
        let detail = error.as_db_error().and_then(|error| error.detail()).unwrap_or_default();
        CommandFailure::failed(format!("could not load {}: {} {detail}", self.copy.file.input.name, reason(error)))
    }
}

/// One statement cannot update a row twice. A key with a NULL equals no other.
fn select_last_of_keys(rows: &str, key: &[String]) -> String {
    let key = key.join(", ");
    format!(
        "SELECT * FROM (
            SELECT *, row_number() OVER (PARTITION BY {key} ORDER BY _load_row DESC) AS _load_age
            FROM ({rows}) AS staged
        ) AS aged WHERE _load_age = 1 OR num_nulls({key}) > 0"
    )
}
