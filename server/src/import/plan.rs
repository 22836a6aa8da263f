//! Reads the source's catalog and turns it into statements for the target. The queries are in `plan/`; the source
//! formats the statements, since it knows how to quote and qualify its own names.

use clap::Args;
use serde_json::json;
use tokio_postgres::{Client, Error, Row};

use super::connection::{Tried, first_row, literal};
use crate::failure::Failure;

const CHOSEN: &str = include_str!("plan/chosen.sql");
const TIMESCALE_RELATIONS: [(&str, &str); 7] = [
    ("timescaledb_information", "hypertables"),
    ("timescaledb_information", "dimensions"),
    ("timescaledb_information", "chunks"),
    ("timescaledb_information", "compression_settings"),
    ("timescaledb_information", "continuous_aggregates"),
    ("timescaledb_information", "jobs"),
    // No information view has the time zones of jobs.
    ("_timescaledb_config", "bgw_job"),
];
const AGGREGATES: &str = "
    SELECT a.rel::text, view_schema, view_name, quote_ident(column_name), coalesce(compression_enabled, false),
           (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = a.rel)
    FROM aggregates a LEFT JOIN dimensions d ON d.rel = store AND dimension_number = 1 AND NOT has_summaries
    ORDER BY a.rel::oid";
const UNFIT_HYPERTABLES: &str = "
    SELECT rel::text, column_name FROM new_hypertables
    WHERE rel IN (SELECT rel FROM hypertables) OR (rel, column_name) NOT IN (SELECT rel, attname::text FROM columns)";

/// The part of the source that is imported.
#[derive(Debug, Args)]
pub struct Choice {
    /// Import only this schema; may be repeated
    #[arg(long, value_name = "NAME")]
    schema: Vec<String>,
    /// Leave out this table or view; may be repeated
    #[arg(long, value_name = "NAME")]
    exclude: Vec<String>,
    /// Turn a plain or partitioned table into a hypertable; may be repeated
    #[arg(long, value_name = "TABLE:TIME_COLUMN", value_parser = parse_hypertable)]
    hypertable: Vec<(String, String)>,
}

pub struct Plan {
    pub before_rows: Vec<Step>,
    pub tables: Vec<Table>,
    pub after_rows: Vec<Step>,
    pub aggregates: Vec<Aggregate>,
    pub jobs: Vec<Step>,
    pub notes: Vec<String>,
}

pub struct Step {
    pub statement: String,
    /// Whether the import ends if the target refuses the statement.
    pub is_required: bool,
}

/// Names are quoted for SQL, here and in the types below.
pub struct Table {
    pub name: String,
    /// The table in a FROM clause of the source: with its chunks or partitions, without tables that inherit from it.
    pub scanned: String,
    pub columns: Vec<Column>,
    /// Conditions that split the table into pieces. Every row meets exactly one.
    pub conditions: Vec<String>,
}

pub struct Column {
    pub name: String,
    /// The base type without modifiers; `other` for a type that becomes text.
    pub type_name: String,
}

/// A continuous aggregate.
pub struct Aggregate {
    pub name: String,
    /// The condition for its row in `timescaledb_information.continuous_aggregates`.
    pub listed: String,
    /// `None` if the stored buckets cannot be copied.
    pub bucket_column: Option<String>,
    pub is_compressed: bool,
    pub columns: String,
}

struct Catalog<'a> {
    source: &'a Client,
    /// The parameter of `chosen.sql`.
    input: String,
}

impl Plan {
    pub async fn read(source: &Client, choice: &Choice) -> Result<Self, Failure> {
        let what = "read the source's schema";
        let catalog = Catalog::open(source, choice).await.tried(what)?;
        if let Some(row) = catalog.query(UNFIT_HYPERTABLES).await.tried(what)?.first() {
            let (table, column): (&str, &str) = (row.get(0), row.get(1));
            return Err(Failure::usage(format!("--hypertable: {table} is no plain table with a column \"{column}\"")));
        }
        catalog.plan().await.tried(what)
    }
}

impl Step {
    fn optional(statement: String) -> Self {
        Self { statement, is_required: false }
    }
}

impl<'a> Catalog<'a> {
    async fn open(source: &'a Client, choice: &Choice) -> Result<Self, Error> {
        let choice =
            json!({ "schemas": choice.schema, "excluded": choice.exclude, "new_hypertables": choice.hypertable });
        let mut query = format!("SELECT {}::jsonb", literal(&choice.to_string()));
        for (schema, name) in TIMESCALE_RELATIONS {
            if first_row(source, &format!("SELECT to_regclass('{schema}.{name}') IS NOT NULL")).await? == ["t"] {
                query += &format!(" || jsonb_build_object('{name}', ARRAY(SELECT to_jsonb(r) FROM {schema}.{name} r))");
            }
        }
        Ok(Self { source, input: first_row(source, &query).await?.concat() })
    }

    async fn query(&self, query: &str) -> Result<Vec<Row>, Error> {
        self.source.query(&format!("{CHOSEN}{query}"), &[&self.input]).await
    }

    async fn plan(&self) -> Result<Plan, Error> {
        let mut plan = Plan {
            before_rows: self.steps(include_str!("plan/before_rows.sql")).await?,
            tables: self.tables().await?,
            after_rows: self.steps(include_str!("plan/after_rows.sql")).await?,
            aggregates: self.query(AGGREGATES).await?.iter().map(aggregate).collect(),
            jobs: Vec::new(),
            notes: self.query(include_str!("plan/notes.sql")).await?.iter().map(|row| row.get(0)).collect(),
        };
        plan.after_rows.extend(self.sequence_values().await?);
        for Aggregate { name, .. } in plan.aggregates.iter().filter(|aggregate| aggregate.is_compressed) {
            plan.jobs.push(Step::optional(format!("ALTER MATERIALIZED VIEW {name} SET (timescaledb.compress = true)")));
        }
        for row in self.query(include_str!("plan/jobs.sql")).await? {
            let (statement, addition): (String, &str) = (row.get("statement"), row.get("addition"));
            // A policy cannot be added in the paused state, and one run of a retention policy would drop rows.
            if row.get("is_paused_policy") {
                plan.notes.push(format!("a paused policy is not copied: {addition}"));
            } else {
                plan.jobs.push(Step::optional(statement));
            }
        }
        Ok(plan)
    }

    async fn steps(&self, query: &str) -> Result<Vec<Step>, Error> {
        Ok(self.query(query).await?.iter().map(|row| Step { statement: row.get(0), is_required: row.get(1) }).collect())
    }

    async fn sequence_values(&self) -> Result<Vec<Step>, Error> {
        let mut steps = Vec::new();
        for row in self.query("SELECT rel::text FROM sequences ORDER BY 1").await? {
            let name: &str = row.get(0);
            let state = first_row(self.source, &format!("SELECT last_value, is_called::text FROM {name}")).await?;
            steps.push(Step::optional(format!("SELECT setval({}, {})", literal(name), state.join(", "))));
        }
        Ok(steps)
    }

    async fn tables(&self) -> Result<Vec<Table>, Error> {
        let mut tables = Vec::new();
        for row in self.query(include_str!("plan/tables.sql")).await? {
            let name: String = row.get("name");
            let scanned = if row.get("has_parts") { name.clone() } else { format!("ONLY {name}") };
            let (names, types): (Vec<String>, Vec<String>) = (row.get("names"), row.get("types"));
            let columns: Vec<_> =
                names.into_iter().zip(types).map(|(name, type_name)| Column { name, type_name }).collect();
            let time_column: Option<&str> = row.get("time_column");
            let borders = match columns.iter().find(|column| Some(column.name.as_str()) == time_column) {
                Some(column) if row.get("becomes_hypertable") => self.months(&scanned, column).await?,
                _ => row.get("borders"),
            };
            let conditions = conditions(time_column.unwrap_or_default(), &borders);
            tables.push(Table { name, scanned, columns, conditions });
        }
        Ok(tables)
    }

    /// The borders between the months in which a table has rows.
    async fn months(&self, scanned: &str, Column { name, type_name }: &Column) -> Result<Vec<String>, Error> {
        if type_name != "date" && !type_name.starts_with("timestamp") {
            return Ok(Vec::new());
        }
        let months = format!("SELECT DISTINCT date_trunc('month', {name}) AS m FROM {scanned} WHERE isfinite({name})");
        let query = format!("SELECT format('%L::{type_name}', m) FROM ({months}) months ORDER BY m OFFSET 1");
        Ok(self.source.query(&query, &[]).await?.iter().map(|row| row.get(0)).collect())
    }
}

fn aggregate(row: &Row) -> Aggregate {
    Aggregate {
        name: row.get(0),
        listed: format!("view_schema = {} AND view_name = {}", literal(row.get(1)), literal(row.get(2))),
        bucket_column: row.get(3),
        is_compressed: row.get(4),
        columns: row.get(5),
    }
}

fn conditions(column: &str, borders: &[String]) -> Vec<String> {
    let (Some(first), Some(last)) = (borders.first(), borders.last()) else { return vec!["true".to_owned()] };
    // A hypertable refuses rows without a time. They belong to a piece all the same, or they would be lost unnoticed.
    let mut conditions = vec![format!("{column} < {first} OR {column} IS NULL")];
    conditions.extend(borders.windows(2).map(|pair| format!("{column} >= {} AND {column} < {}", pair[0], pair[1])));
    conditions.push(format!("{column} >= {last}"));
    conditions
}

fn parse_hypertable(text: &str) -> Result<(String, String), String> {
    let (table, column) = text.rsplit_once(':').ok_or("wants a table and its time column, such as readings:time")?;
    Ok((table.to_owned(), column.to_owned()))
}
