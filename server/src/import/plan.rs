//! Reads the source's catalog and turns it into statements for the target. The queries are in `plan/`; the source
//! formats the statements, since it knows how to quote and qualify its own names.

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use meridian_proto::chosen_slots::LARGE_CHUNK_ROWS;
use meridian_proto::collation::Collation;
use meridian_proto::packed::citext;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio_postgres::{Client, Error, Row};

use super::collations::{note_database_order, read_kept_collations};
use super::connection::{FailureContext, first_row, literal};
use super::source::source_rejection;
use super::steps::{GrantPhase, ImportGrant, ImportRole, ImportSetting, ImportStep, PublicClosing, StepKind};
use super::target::TargetFacts;
use crate::failure::CommandFailure;

const CHOSEN: &str =
    concat!(include_str!("plan/chosen.sql"), include_str!("plan/owners.sql"), include_str!("plan/comments.sql"));
const NOTES: [&str; 3] =
    [include_str!("plan/notes.sql"), include_str!("plan/collations.sql"), include_str!("plan/omissions.sql")];
/// The views of `timescaledb_information` that every known version has.
const VIEWS: [&str; 6] =
    ["hypertables", "dimensions", "chunks", "compression_settings", "continuous_aggregates", "jobs"];
/// Tables with facts that no view shows, and their keys in the input. Not every version has each.
const TABLES: [(&str, &str); 9] = [
    ("_timescaledb_catalog.hypertable", "hypertable_ids"),
    ("_timescaledb_catalog.dimension", "dimension_ids"),
    ("_timescaledb_config.bgw_job", "bgw_job"),
    ("_timescaledb_catalog.bgw_job", "bgw_job"),
    ("_timescaledb_catalog.continuous_agg", "continuous_agg"),
    ("_timescaledb_catalog.continuous_aggs_watermark", "watermarks"),
    ("_timescaledb_catalog.compression_settings", "compressed"),
    ("_timescaledb_catalog.chunk_column_stats", "skipping"),
    ("_timescaledb_catalog.hypertable_cagg_settings", "granular"),
];
/// The beginnings of calls of functions that are built into the target, with the schema that the source writes.
const BUILT_IN_CALLS: &str = "
    SELECT DISTINCT format('%s.', extnamespace::regnamespace), format('%I(', proname)
    FROM pg_extension e JOIN pg_depend ON refobjid = e.oid AND deptype = 'e' AND classid = 'pg_proc'::regclass
    JOIN pg_proc p ON p.oid = objid AND pronamespace = extnamespace
    WHERE extname ~ '^(timescaledb|uuid-ossp$|pgcrypto$)' AND extnamespace::regnamespace::text <> 'public'";
const UNFIT_HYPERTABLES: &str = "
    SELECT rel::text, column_name FROM new_hypertables
    WHERE rel IN (SELECT rel FROM hypertables) OR (rel, column_name) NOT IN (SELECT rel, attname::text FROM columns)";
const FACTS: &str = "
    SELECT 'TYPE ' || whole::regtype, fact FROM type_facts
    UNION ALL
    SELECT object, coalesce(pg_get_function_result(oid), '') FROM accesses WHERE class = 'pg_proc'::regclass";
/// Only a superuser can read the verifiers. Meridian takes those of SCRAM with at least 4,096 rounds.
const VERIFIERS: &str = r"
    SELECT rolname::text,
           CASE WHEN substring(rolpassword FROM '^SCRAM-SHA-256\$(\d+):')::bigint >= 4096 THEN rolpassword END
    FROM pg_authid WHERE rolpassword IS NOT NULL";
/// The names have their schemas, since a refresh runs with the search path of the database.
const REFRESHES: &str = "
    SELECT format('REFRESH MATERIALIZED VIEW %s.%I', relnamespace::regnamespace, relname)
    FROM relations r JOIN pg_class ON oid = rel WHERE r.relkind = 'm' AND relispopulated ORDER BY oid";

/// The part of the source that is imported.
#[derive(Clone, Debug, Default, PartialEq, Args, Serialize, Deserialize)]
#[serde(default)]
pub struct ImportSelection {
    /// Import only this schema; may be repeated
    #[arg(long, value_name = "NAME")]
    schema: Vec<String>,
    /// Leave out this table or view; may be repeated
    #[arg(long, value_name = "NAME")]
    exclude: Vec<String>,
    /// Turn a plain or partitioned table into a hypertable; may be repeated
    #[arg(long, value_name = "TABLE:TIME_COLUMN", value_parser = parse_hypertable)]
    hypertable: Vec<(String, String)>,
    /// Import only the rows and policies of this continuous aggregate, which the target has without rows
    #[arg(long, value_name = "NAME", conflicts_with_all = ["schema", "exclude", "hypertable", "no_finish"])]
    pub aggregate: Option<String>,
    /// Give all objects to the importing role, whose privileges their views, routines and jobs then have
    #[arg(long)]
    no_owner: bool,
    /// Copy no roles, passwords, memberships or default privileges; only missing owners are created, without LOGIN
    #[arg(long)]
    no_roles: bool,
    /// Call the routines in checks, keys and generated columns as the importing role, whoever wrote them
    #[arg(long)]
    trust_routines: bool,
}

#[derive(Clone, Copy, PartialEq)]
pub enum PlanPurpose {
    Copy,
    /// Only the tables and aggregates are needed, with their parts.
    Stamps,
    /// The tables get their shapes, and no row is read to find their ranges.
    Follow,
}

#[derive(Default)]
pub struct ImportPlan {
    pub closings: Vec<PublicClosing>,
    pub roles: Vec<ImportRole>,
    pub settings: Vec<ImportSetting>,
    pub before_rows: Vec<ImportStep>,
    pub tables: Vec<ImportTable>,
    pub after_rows: Vec<ImportStep>,
    pub grants: Vec<ImportGrant>,
    /// The JSON of each table's shape, for a follower.
    pub shapes: Vec<String>,
    /// The facts about each created type and routine that cannot change in place, for a follower.
    pub facts: BTreeMap<String, BTreeSet<String>>,
    pub aggregates: Vec<ImportAggregate>,
    /// The statements that fill materialized views, which then run as their owners.
    pub refreshes: Vec<ImportStep>,
    pub jobs: Vec<ImportStep>,
    pub paused_jobs: Vec<String>,
    pub notes: Vec<String>,
}

/// Names are quoted for SQL, here and in the types below.
#[derive(Clone)]
pub struct ImportTable {
    /// The names in the target, in the source, and for the user. They differ for the rows of an aggregate.
    pub name: String,
    pub origin: String,
    pub title: String,
    /// The table in a FROM clause of the source: with its chunks or partitions, without tables that inherit from it.
    pub scanned: String,
    pub columns: Vec<ImportColumn>,
    /// Conditions that split the table into import ranges. Every row meets exactly one.
    pub conditions: Vec<String>,
    /// Empty unless the source has data nodes.
    pub parts: Vec<TablePart>,
}

/// A relation that holds rows of a table: a chunk, a partition, or the table itself.
#[derive(Clone)]
pub struct TablePart {
    pub name: String,
    /// Empty for a relation of the access node.
    pub data_nodes: Vec<String>,
    /// The ranks of a chunk's first time and of its end, among those of its table.
    pub start: Option<i64>,
    pub end: Option<i64>,
    /// A hash of the definitions by which its stored rows are read.
    pub columns_hash: String,
}

#[derive(Clone)]
pub struct ImportColumn {
    pub name: String,
    /// The base type without modifiers; `other` for a type that becomes text.
    pub type_name: String,
}

/// A continuous aggregate.
pub struct ImportAggregate {
    pub name: String,
    /// The condition for its row in `timescaledb_information.continuous_aggregates`.
    pub listed: String,
    /// The plain table for rows that the target's aggregate cannot take, and the definitions of its columns.
    pub spare: String,
    pub spare_columns: String,
    /// The ids of its store and of the hypertable that it reads, in the source.
    pub id: i32,
    pub raw_id: i32,
    pub bucket: String,
    pub bucket_type: String,
    pub is_integer: bool,
    pub watermark: i64,
    /// The start of the oldest chunk of raw rows, or the watermark if there is none. No older bucket can be computed.
    pub raw_start: i64,
    /// The watermark as a constant of the bucket's type; `None` without stored rows.
    pub refreshed_before: Option<String>,
    /// Whether the source's catalog tells all times that are stale in the target.
    pub is_tracked: bool,
    pub has_summaries: bool,
    pub parts: Vec<TablePart>,
    is_compressed: bool,
    pub store: String,
    columns: Vec<ImportColumn>,
    borders: Vec<String>,
}

struct Catalog<'a> {
    source: &'a Client,
    /// The parameter of `chosen.sql`.
    input: String,
    purpose: PlanPurpose,
    copies_roles: bool,
}

impl ImportSelection {
    /// Rejects an excluded name that the source lacks. A follower's plans pass over such names.
    pub async fn check_excluded(&self, source: &Client) -> Result<(), CommandFailure> {
        let query = "SELECT name::regclass::text FROM unnest($1::text[]) name";
        source.query(query, &[&self.exclude]).await.tried("find the excluded tables").map(drop)
    }
}

impl ImportPlan {
    pub async fn read(
        source: &Client,
        has_timescaledb: bool,
        choice: &ImportSelection,
        target: &TargetFacts,
        purpose: PlanPurpose,
    ) -> Result<Self, CommandFailure> {
        let what = "read the source's schema";
        let catalog = Catalog::open(source, has_timescaledb, choice, target, purpose).await.tried(what)?;
        if let Some(row) = catalog.query(include_str!("plan/rejections.sql")).await.tried(what)?.first() {
            return Err(source_rejection(row.get(0)));
        }
        if let Some(row) = catalog.query(UNFIT_HYPERTABLES).await.tried(what)?.first() {
            let (table, column): (&str, &str) = (row.get(0), row.get(1));
            return Err(CommandFailure::usage(format!(
                "--hypertable: {table} is no plain table with a column \"{column}\""
            )));
        }
        let mut plan = catalog.aggregates_and_jobs().await.tried(what)?;
        if choice.aggregate.is_none() {
            plan.tables = catalog.tables().await.tried(what)?;
        }
        if has_timescaledb {
            catalog.add_parts(&mut plan).await.tried(what)?;
        }
        if choice.aggregate.is_none() && purpose != PlanPurpose::Stamps {
            catalog.check_called_routines(choice).await?;
            plan.notes.extend(note_database_order(source, &target.locale).await.tried(what)?);
            catalog.add_schema(&mut plan).await.tried(what)?;
            catalog.add_access(&mut plan).await.tried(what)?;
            catalog.add_settings(&mut plan).await.tried(what)?;
        }
        Ok(plan)
    }

    pub fn statements_of<'a>(&'a self, phases: &'a [GrantPhase]) -> impl Iterator<Item = &'a str> {
        self.grants.iter().filter(|grant| phases.contains(&grant.phase)).map(|grant| grant.statement.as_str())
    }
}

impl ImportTable {
    pub fn column_list(&self) -> String {
        self.columns.iter().map(|column| column.name.as_str()).collect::<Vec<_>>().join(", ")
    }
}

impl ImportAggregate {
    /// The stored rows, for a table of the target whose column for the bucket may have another name.
    pub fn rows_into(&self, table: &str, bucket: &str) -> ImportTable {
        let (mut selected, mut columns) = (Vec::new(), Vec::new());
        for ImportColumn { name, type_name } in &self.columns {
            let new_name = if *name == self.bucket { bucket } else { name };
            selected.push(format!("{name} AS {new_name}"));
            columns.push(ImportColumn { name: new_name.to_owned(), type_name: type_name.clone() });
        }
        ImportTable {
            name: table.to_owned(),
            origin: self.store.clone(),
            title: if table == self.spare { table } else { &self.name }.to_owned(),
            scanned: format!("(SELECT {} FROM {})", selected.join(", "), self.store),
            columns,
            conditions: conditions(bucket, &self.borders),
            parts: self.parts.clone(),
        }
    }
}

impl<'a> Catalog<'a> {
    async fn open(
        source: &'a Client,
        has_timescaledb: bool,
        choice: &ImportSelection,
        target: &TargetFacts,
        purpose: PlanPurpose,
    ) -> Result<Self, Error> {
        let ImportSelection { schema, exclude, hypertable, aggregate, no_owner, no_roles, .. } = choice;
        let copies_roles = target.is_superuser && !no_roles;
        let collations = read_kept_collations(source).await?;
        let takes_citext =
            Collation::of_database(target.locale.clone()).is_ok_and(|own| own.letters() == citext::LETTERS);
        let choice = json!({
            "schemas": schema,
            "excluded": exclude,
            "new_hypertables": hypertable,
            "aggregate": aggregate,
            "keeps_owners": !no_owner,
            "copies_roles": copies_roles,
            "follows": purpose == PlanPurpose::Follow,
            "target_database": target.database,
            "target_roles": target.roles,
            "weak_target_roles": target.weak_roles,
            "collations": collations,
            "takes_citext": takes_citext,
            "chunk_rows_max": LARGE_CHUNK_ROWS,
        });
        let mut query = format!("SELECT {}::jsonb", literal(&choice.to_string()));
        let mut add = |relation: &str, key: &str| {
            query += &format!(" || jsonb_build_object('{key}', ARRAY(SELECT to_jsonb(r) FROM {relation} r))");
        };
        if has_timescaledb {
            VIEWS.iter().for_each(|view| add(&format!("timescaledb_information.{view}"), view));
            for (table, key) in TABLES {
                if first_row(source, &format!("SELECT to_regclass('{table}') IS NOT NULL")).await? == ["t"] {
                    add(table, key);
                }
            }
        }
        Ok(Self { source, input: first_row(source, &query).await?.concat(), purpose, copies_roles })
    }

    async fn query(&self, query: &str) -> Result<Vec<Row>, Error> {
        self.source.query(&format!("{CHOSEN}{query}"), &[&self.input]).await
    }

    /// The first column of a query.
    async fn strings(&self, query: &str) -> Result<Vec<String>, Error> {
        Ok(self.query(query).await?.iter().map(|row| row.get(0)).collect())
    }

    async fn check_called_routines(&self, choice: &ImportSelection) -> Result<(), CommandFailure> {
        let called =
            self.strings(include_str!("plan/called_routines.sql")).await.tried("read the source's routines")?;
        if called.is_empty() || choice.trust_routines {
            return Ok(());
        }
        Err(CommandFailure::failed(format!(
            "checks, keys or generated columns would call these routines with the privileges of the importing role: {}; \
             read them and what they call, and pass --trust-routines",
            called.join(", ")
        )))
    }

    async fn aggregates_and_jobs(&self) -> Result<ImportPlan, Error> {
        let aggregates = self.query(include_str!("plan/aggregates.sql")).await?.iter().map(aggregate).collect();
        let mut plan = ImportPlan { aggregates, ..ImportPlan::default() };
        for ImportAggregate { name, is_compressed, .. } in &plan.aggregates {
            let mut statement = format!("ALTER MATERIALIZED VIEW {name} SET (timescaledb.compress = {is_compressed})");
            match (*is_compressed, self.purpose) {
                (true, _) => {}
                // The source may turn compression off while it is followed.
                (false, PlanPurpose::Follow) => {
                    let chunks = format!("show_chunks({}) chunk", literal(name));
                    statement =
                        format!("SELECT decompress_chunk(chunk, if_compressed => true) FROM {chunks}; {statement}");
                }
                (false, _) => continue,
            }
            let step = ImportStep::optional(statement);
            plan.jobs.push(ImportStep { kind: StepKind::HarmlessJob, relation: Some(name.clone()), ..step });
        }
        for row in self.query(include_str!("plan/jobs.sql")).await? {
            let undo: Option<String> = row.get("undo");
            plan.jobs.push(ImportStep {
                kind: if undo.is_some() { StepKind::HarmlessJob } else { StepKind::Late },
                undo,
                relation: row.get("relation"),
                role: row.get("role"),
                ..ImportStep::optional(row.get("statement"))
            });
            plan.paused_jobs.extend(row.get::<_, Option<String>>("paused"));
        }
        Ok(plan)
    }

    async fn add_schema(&self, plan: &mut ImportPlan) -> Result<(), Error> {
        plan.before_rows = self.steps(include_str!("plan/before_rows.sql")).await?;
        if self.purpose == PlanPurpose::Follow {
            plan.shapes = self.strings(include_str!("plan/shapes.sql")).await?;
            self.add_facts(plan).await?;
        }
        plan.after_rows = self.steps(include_str!("plan/after_rows.sql")).await?;
        plan.after_rows.extend(self.sequence_values().await?);
        plan.refreshes = self.strings(REFRESHES).await?.into_iter().map(ImportStep::optional).collect();
        for query in NOTES {
            plan.notes.extend(self.strings(query).await?);
        }
        for row in self.query(include_str!("plan/space_keys.sql")).await? {
            let step = ImportStep::optional(row.get("statement"));
            plan.before_rows.push(ImportStep { kind: StepKind::SpaceKey, relation: row.get("relation"), ..step });
            plan.notes.push(row.get("note"));
        }
        for call in self.source.query(BUILT_IN_CALLS, &[]).await? {
            for step in plan.before_rows.iter_mut().chain(&mut plan.after_rows) {
                step.statement = without_schema(&step.statement, call.get(0), call.get(1));
            }
        }
        Ok(())
    }

    async fn add_facts(&self, plan: &mut ImportPlan) -> Result<(), Error> {
        let created: BTreeSet<&str> = plan.before_rows.iter().filter_map(|step| step.object.as_deref()).collect();
        for row in self.query(FACTS).await? {
            let name: String = row.get(0);
            if created.contains(name.as_str()) {
                plan.facts.entry(name).or_default().insert(row.get(1));
            }
        }
        Ok(())
    }

    async fn add_access(&self, plan: &mut ImportPlan) -> Result<(), Error> {
        for row in self.query(include_str!("plan/closings.sql")).await? {
            plan.closings.push(PublicClosing { statement: row.get("statement"), probe: row.get("probe") });
        }
        plan.roles = self.query(include_str!("plan/roles.sql")).await?.iter().map(ImportRole::from_row).collect();
        plan.grants = self.query(include_str!("plan/grants.sql")).await?.iter().map(ImportGrant::from_row).collect();
        if self.copies_roles {
            self.add_verifiers(plan).await?;
        }
        Ok(())
    }

    async fn add_verifiers(&self, plan: &mut ImportPlan) -> Result<(), Error> {
        if first_row(self.source, "SELECT has_table_privilege('pg_authid', 'SELECT')").await? != ["t"] {
            plan.notes.push("passwords are not copied, since only a superuser of the source can read them".to_owned());
            return Ok(());
        }
        let rows = self.source.query(VERIFIERS, &[]).await?;
        let mut verifiers: BTreeMap<String, Option<String>> = rows.iter().map(|row| (row.get(0), row.get(1))).collect();
        for role in &mut plan.roles {
            match verifiers.remove(&role.name) {
                Some(None) => plan.notes.push(format!(
                    "the password of role {} is not copied, since it has MD5 or too few rounds of SCRAM; set it again",
                    role.quoted
                )),
                verifier => role.verifier = verifier.flatten(),
            }
        }
        Ok(())
    }

    async fn add_parts(&self, plan: &mut ImportPlan) -> Result<(), Error> {
        if self.strings("SELECT rel::text FROM hypertables WHERE is_distributed").await?.is_empty() {
            return Ok(());
        }
        let mut parts: BTreeMap<String, Vec<TablePart>> = BTreeMap::new();
        for row in self.query(include_str!("plan/parts.sql")).await? {
            parts.entry(row.get("origin")).or_default().push(TablePart {
                name: row.get("name"),
                data_nodes: row.get("data_nodes"),
                start: row.get("start"),
                end: row.get("end"),
                columns_hash: row.get("columns_hash"),
            });
        }
        for table in &mut plan.tables {
            table.parts = parts.remove(&table.origin).unwrap_or_default();
        }
        for aggregate in &mut plan.aggregates {
            aggregate.parts = parts.remove(&aggregate.store).unwrap_or_default();
        }
        Ok(())
    }

    async fn add_settings(&self, plan: &mut ImportPlan) -> Result<(), Error> {
        for row in self.query(include_str!("plan/settings.sql")).await? {
            let statement: String = row.get("statement");
            match row.get::<_, Option<&str>>("why_left_out") {
                Some(reason) => plan.notes.push(format!("a setting is not copied, since {reason}: {statement}")),
                None => plan.settings.push(ImportSetting { statement, undo: row.get("undo") }),
            }
        }
        Ok(())
    }

    async fn steps(&self, query: &str) -> Result<Vec<ImportStep>, Error> {
        Ok(self.query(query).await?.iter().map(ImportStep::from_row).collect())
    }

    async fn sequence_values(&self) -> Result<Vec<ImportStep>, Error> {
        let mut steps = Vec::new();
        for row in self.query("SELECT rel::text FROM sequences ORDER BY 1").await? {
            let name: &str = row.get(0);
            let state = first_row(self.source, &format!("SELECT last_value, is_called::text FROM {name}")).await?;
            steps.push(ImportStep::optional(format!("SELECT setval({}, {})", literal(name), state.join(", "))));
        }
        Ok(steps)
    }

    async fn tables(&self) -> Result<Vec<ImportTable>, Error> {
        let mut tables = Vec::new();
        for row in self.query(include_str!("plan/tables.sql")).await? {
            let name: String = row.get("name");
            let scanned = if row.get("has_parts") { name.clone() } else { format!("ONLY {name}") };
            let columns = columns_of(&row);
            let time_column: Option<&str> = row.get("time_column");
            let borders = match columns.iter().find(|column| Some(column.name.as_str()) == time_column) {
                Some(column) if row.get("becomes_hypertable") && self.purpose == PlanPurpose::Copy => {
                    self.months(&scanned, column).await?
                }
                _ => row.get("borders"),
            };
            let conditions = conditions(time_column.unwrap_or_default(), &borders);
            tables.push(ImportTable {
                origin: name.clone(),
                title: name.clone(),
                name,
                scanned,
                columns,
                conditions,
                parts: Vec::new(),
            });
        }
        Ok(tables)
    }

    /// The borders between the months in which a table has rows.
    async fn months(
        &self,
        scanned: &str,
        ImportColumn { name, type_name }: &ImportColumn,
    ) -> Result<Vec<String>, Error> {
        if type_name != "date" && !type_name.starts_with("timestamp") {
            return Ok(Vec::new());
        }
        let months = format!("SELECT DISTINCT date_trunc('month', {name}) AS m FROM {scanned} WHERE isfinite({name})");
        let query = format!("SELECT format('%L::{type_name}', m) FROM ({months}) months ORDER BY m OFFSET 1");
        Ok(self.source.query(&query, &[]).await?.iter().map(|row| row.get(0)).collect())
    }
}

fn columns_of(row: &Row) -> Vec<ImportColumn> {
    let (names, types): (Vec<String>, Vec<String>) = (row.get("names"), row.get("types"));
    names.into_iter().zip(types).map(|(name, type_name)| ImportColumn { name, type_name }).collect()
}

fn aggregate(row: &Row) -> ImportAggregate {
    let (schema, name) = (literal(row.get("view_schema")), literal(row.get("view_name")));
    ImportAggregate {
        name: row.get("name"),
        listed: format!("view_schema = {schema} AND view_name = {name}"),
        spare: row.get("spare"),
        spare_columns: row.get("spare_columns"),
        id: row.get("id"),
        raw_id: row.get("raw_id"),
        bucket: row.get("bucket"),
        bucket_type: row.get("bucket_type"),
        parts: Vec::new(),
        is_integer: row.get("is_integer"),
        watermark: row.get("watermark"),
        raw_start: row.get("raw_start"),
        refreshed_before: row.get("refreshed_before"),
        is_tracked: row.get("is_tracked"),
        has_summaries: row.get("has_summaries"),
        is_compressed: row.get("is_compressed"),
        store: row.get("store"),
        columns: columns_of(row),
        borders: row.get("borders"),
    }
}

/// Removes `schema` before each `call`, unless it is the end of a longer name.
fn without_schema(statement: &str, schema: &str, call: &str) -> String {
    let qualified = format!("{schema}{call}");
    let mut parts = statement.split(&qualified);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |before, after| {
        let is_within_name = before.ends_with(|last: char| last.is_alphanumeric() || "_$\"".contains(last));
        before + if is_within_name { &qualified } else { call } + after
    })
}

fn conditions(column: &str, borders: &[String]) -> Vec<String> {
    let (Some(first), Some(last)) = (borders.first(), borders.last()) else { return vec!["true".to_owned()] };
    // A hypertable rejects rows without a time. They belong to a range all the same, or they would be lost unnoticed.
    let mut conditions = vec![format!("{column} < {first} OR {column} IS NULL")];
    conditions.extend(borders.windows(2).map(|pair| format!("{column} >= {} AND {column} < {}", pair[0], pair[1])));
    conditions.push(format!("{column} >= {last}"));
    conditions
}

fn parse_hypertable(text: &str) -> Result<(String, String), String> {
    let (table, column) = text.rsplit_once(':').ok_or("wants a table and its time column, such as readings:time")?;
    Ok((table.to_owned(), column.to_owned()))
}
