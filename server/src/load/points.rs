//! Loads a file of line protocol, in one transaction for all its measurements. The lines of one point become one row,
//! as they do over HTTP. The key of each table thus keeps a second run from doubling rows.

use bytes::Bytes;
use futures::SinkExt;
use meridian_planner::line_file::{LineFile, Measurement, PointColumn, PointRole};
use meridian_planner_files::load::{AllowedLoss, InputFile, LoadOptions, TargetColumn, quoted};
use meridian_proto::SqlType;
use tokio::runtime::Handle;
use tokio_postgres::Client;

use super::arguments::{ConflictAction, LoadArgs};
use super::report::{comment, counted, gauge, with_progress};
use super::target::{failed, find_key, read_columns};
use crate::failure::CommandFailure;
use crate::import::connection::FailureContext;
use crate::output::print_line;

/// The table of a measurement, and the temporary table for its lines.
struct PointTable<'a> {
    measurement: &'a Measurement,
    name: String,
    stage: String,
}

/// The statements that follow the lines of a measurement.
struct PointMerge {
    /// The name of each column that may round, and the condition for a line whose value it does round.
    roundings: Vec<(String, String)>,
    insert: String,
}

/// Without a client, it only prints the tables.
pub(super) async fn load_points(
    client: Option<&Client>,
    input: InputFile,
    args: &LoadArgs,
    options: &LoadOptions,
) -> Result<(), CommandFailure> {
    let name = input.name.clone();
    if let Some(flag) = args.flag_for_other_formats() {
        return Err(CommandFailure::usage(format!("{name} has line protocol, to which {flag} does not apply")));
    }
    // The points of files with different keys would merge.
    let may_drop = options.allows(AllowedLoss::DroppedColumns);
    if let Some(key) = input.keys.iter().find(|key| !may_drop || !input.common_keys.contains(key)) {
        return Err(CommandFailure::failed(format!(
            "the path {name} has a key \"{}\", which line protocol cannot take: use --no-path-keys if its points \
             have that tag",
            key.name
        )));
    }

    let progress = gauge(&input);
    let file =
        with_progress("reading", progress.clone(), async { LineFile::read(input, options) }).await.map_err(failed)?;
    let measurement_count = file.measurements.len();
    comment(&format!("{name}: line protocol, {}", counted(measurement_count as u64, "measurement")))?;
    if args.table.is_some() && measurement_count > 1 {
        return Err(CommandFailure::failed(format!(
            "{name} has {measurement_count} measurements, each for a table of its own: leave out --table"
        )));
    }

    let mut tables = Vec::new();
    for (position, measurement) in file.measurements.iter().enumerate() {
        let name = args.table.clone().unwrap_or_else(|| quoted(&measurement.table));
        tables.push(PointTable { measurement, name, stage: format!("pg_temp._load_stage_{position}") });
    }
    let Some(client) = client else {
        return tables.iter().try_for_each(|table| print_line(&table.create()?));
    };

    client.batch_execute("BEGIN").await.tried("begin a transaction")?;
    let mut merges = Vec::new();
    for table in &tables {
        merges.push(table.prepare(client, args.on_conflict, options).await?);
    }
    with_progress("loading", progress, send_lines(client, &file, &tables)).await?;

    let mut reports = Vec::new();
    for (table, merge) in tables.iter().zip(merges) {
        table.check_no_rounding(client, &name, &merge.roundings).await?;
        let row_count = client.execute(&merge.insert, &[]).await.tried(&format!("load {name} into {}", table.name))?;
        let rows = counted(row_count, "row");
        let lines = counted(table.measurement.line_count, "line");
        reports.push(format!("{name}: {rows} loaded into {}, from {lines}", table.name));
    }
    client.batch_execute("COMMIT").await.tried(&format!("commit the rows of {name}"))?;
    reports.iter().try_for_each(|report| comment(report))
}

async fn send_lines(client: &Client, file: &LineFile, tables: &[PointTable<'_>]) -> Result<(), CommandFailure> {
    let send = async |table: &PointTable<'_>, rows: Vec<u8>| {
        let mut sink = Box::pin(client.copy_in::<_, Bytes>(&format!("COPY {} FROM STDIN", table.stage)).await?);
        sink.send(rows.into()).await?;
        sink.as_mut().finish().await.map(drop)
    };
    let mut sent = Ok(());
    let written = tokio::task::block_in_place(|| {
        file.write_rows(|position, rows| {
            let table = &tables[position];
            sent = Handle::current().block_on(send(table, rows)).tried(&format!("load the points of {}", table.name));
            sent.is_ok()
        })
    });
    written.map_err(failed).and(sent)
}

impl PointTable<'_> {
    fn create(&self) -> Result<String, CommandFailure> {
        Ok(format!("{};", self.measurement.create_table(&self.name).map_err(failed)?))
    }

    /// Creates or widens the table, and creates the temporary one.
    async fn prepare(
        &self,
        client: &Client,
        action: Option<ConflictAction>,
        options: &LoadOptions,
    ) -> Result<PointMerge, CommandFailure> {
        let Self { name, stage, .. } = self;
        let existing = read_columns(client, name).await?;
        let declared = |column: &PointColumn| existing.iter().flatten().find(|own| own.name == column.name);
        let mut columns = self.measurement.columns();
        let mut roundings = Vec::new();
        if existing.is_some() && !options.allows(AllowedLoss::Rounding) {
            roundings.extend(columns.iter().filter_map(|column| find_rounding(column, declared(column))));
        }

        // A value that may be rounded keeps its own type until it is checked.
        let is_checked = |column: &PointColumn| roundings.iter().any(|(name, _)| *name == column.name);
        let definition = |column: &PointColumn| match declared(column) {
            Some(own) if !is_checked(column) => {
                format!("{} {}", quoted(&column.name), own.declared)
            }
            _ => format!("{} {}", quoted(&column.name), column.sql_type),
        };
        let staged: Vec<_> = columns.iter().map(definition).collect();
        let create_stage =
            format!("CREATE TEMPORARY TABLE {stage} (_load_line bigint, {}) ON COMMIT DROP", staged.join(", "));
        client.batch_execute(&create_stage).await.tried("create a temporary table")?;
        let identity =
            columns.iter().filter(|column| column.role != PointRole::Field).map(|column| quoted(&column.name));
        let identity = identity.collect::<Vec<_>>().join(", ");

        let mut script = self.create()?;
        if existing.is_some() {
            columns.retain(|column| column.role != PointRole::Key || declared(column).is_some());
            let lacking = columns.iter().filter(|column| declared(column).is_none());
            script = lacking.map(|column| format!("ALTER TABLE {name} ADD COLUMN {};", definition(column))).collect();
        }
        if !script.is_empty() {
            print_line(&script)?;
            client.batch_execute(&script).await.tried(&format!("create the table {name} or its columns"))?;
        }

        let names: Vec<_> = columns.iter().map(|column| quoted(&column.name)).collect();
        let value = |column: &PointColumn| match declared(column) {
            Some(own) if column.role == PointRole::Field && is_checked(column) => {
                format!("({})::text::{}", last_value(column), own.declared)
            }
            _ => last_value(column),
        };
        let values: Vec<_> = columns.iter().map(value).collect();
        let key = find_key(client, name, &names).await?.join(", ");
        let effect = if action == Some(ConflictAction::Skip) { "NOTHING".to_owned() } else { update_fields(&columns) };
        let insert = format!(
            "INSERT INTO {name} AS stored ({}) SELECT {} FROM {stage} GROUP BY {identity}
             ON CONFLICT ({key}) DO {effect}",
            names.join(", "),
            values.join(", ")
        );
        Ok(PointMerge { roundings, insert })
    }

    async fn check_no_rounding(
        &self,
        client: &Client,
        file: &str,
        roundings: &[(String, String)],
    ) -> Result<(), CommandFailure> {
        for (column, condition) in roundings {
            let query = format!("SELECT min(_load_line) FROM {} WHERE {condition}", self.stage);
            let found = client.query_one(&query, &[]).await.tried(&format!("load {file} into {}", self.name))?;
            if let Some(line) = found.get::<_, Option<i64>>(0) {
                return Err(CommandFailure::failed(format!(
                    "{file}, line {line}, column {column}: {} would lose digits of this point: use {}",
                    self.name,
                    AllowedLoss::Rounding.flag()
                )));
            }
        }
        Ok(())
    }
}

/// An item of [`PointMerge::roundings`], if the column of an existing table may not keep all digits.
fn find_rounding(column: &PointColumn, target: Option<&TargetColumn>) -> Option<(String, String)> {
    let name = quoted(&column.name);
    let condition = match (&column.sql_type, target) {
        // The only smallint has the nanoseconds.
        (SqlType::Int2, None) => format!("{name} <> 0"),
        (SqlType::Timestamptz, Some(target)) if target.decimals().is_some() => {
            format!("{name}::{} <> {name}", target.declared)
        }
        (SqlType::Int8 | SqlType::Float8 | SqlType::Numeric(_), Some(target))
            if matches!(target.sql_type, SqlType::Float4 | SqlType::Float8 | SqlType::Numeric(_))
                && (target.sql_type != column.sql_type || target.decimals().is_some()) =>
        {
            // Unlike its text, a float's cast to numeric has only 15 digits.
            format!("{name}::text::{}::text::numeric <> {name}::text::numeric", target.declared)
        }
        _ => return None,
    };
    Some((column.name.clone(), condition))
}

/// A field has the value of the last line that names it.
fn last_value(column: &PointColumn) -> String {
    let name = quoted(&column.name);
    match column.role {
        PointRole::Field => format!("last({name}, _load_line) FILTER (WHERE {name} IS NOT NULL)"),
        PointRole::Identity | PointRole::Key => name,
    }
}

/// A field that the file leaves out keeps its value, and a row that would stay as it is is not written.
fn update_fields(columns: &[PointColumn]) -> String {
    let fields = || columns.iter().filter(|column| column.role == PointRole::Field).map(|column| quoted(&column.name));
    let merged = |name: &str| format!("coalesce(excluded.{name}, stored.{name})");
    let sets: Vec<_> = fields().map(|name| format!("{name} = {}", merged(&name))).collect();
    let changes: Vec<_> = fields().map(|name| format!("{} IS DISTINCT FROM stored.{name}", merged(&name))).collect();
    format!("UPDATE SET {} WHERE {}", sets.join(", "), changes.join(" OR "))
}
