//! The views of `timescaledb_information`. Their columns are in TimescaleDB's order (`sql/views.sql`).

use std::sync::Arc;

use arrow::datatypes::{DataType, IntervalMonthDayNano};
use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::printing::sql_text;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::types::row_schema;
use meridian_proto::catalog::{Chunk, Dimension, DimensionDivision, Hypertable, Table};
use meridian_proto::compression::Compression;
use meridian_proto::role::BOOTSTRAP_NAME;
use meridian_proto::time::US_PER_DAY;
use meridian_proto::{ColumnId, SqlType};

use super::catalog_functions::{JobView, job_errors, job_history, job_stats, jobs_view};
use super::chunk_rows::{data_nodes_of, node_name};
use super::settings_views::{chunk_settings, hypertable_settings};
use crate::actor::role_name;
use crate::continuous::ResolvedAggregate;
use crate::relation::{INTERNAL, chunk_name};
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, VirtualTable, count, string_list, text};

pub(crate) const TIMESCALEDB_INFORMATION: &str = "timescaledb_information";
/// Names of the views that `information_table` provides. Their OIDs depend on their positions, so new names must be
/// added at the end.
pub(crate) const INFORMATION_VIEWS: [&str; 14] = [
    "hypertables",
    "dimensions",
    "chunks",
    "compression_settings",
    "data_nodes",
    "jobs",
    "job_stats",
    "job_errors",
    "continuous_aggregates",
    "job_history",
    "hypertable_compression_settings",
    "hypertable_columnstore_settings",
    "chunk_compression_settings",
    "chunk_columnstore_settings",
];

type Columns = &'static [(&'static str, SqlType)];
type Rows = fn(&StatementCatalog) -> Vec<VirtualRow>;

const NULL_TEXT: ScalarValue = ScalarValue::Utf8(None);

pub(crate) fn information_table(catalog: &StatementCatalog, name: &str) -> Option<Arc<dyn TableProvider>> {
    let (columns, rows): (Vec<(&str, SqlType)>, Rows) = match name {
        "hypertables" => {
            ([&with_lists(HYPERTABLES, &["data_nodes", "tablespaces"]), PRIMARY_DIMENSION].concat(), hypertables)
        }
        "dimensions" => (DIMENSIONS.to_vec(), dimensions),
        "compression_settings" => (COMPRESSION_SETTINGS.to_vec(), compression_settings),
        "data_nodes" => (with_lists(DATA_NODES, &["options"]), data_nodes),
        "continuous_aggregates" => (CONTINUOUS_AGGREGATES.to_vec(), continuous_aggregates),
        "chunks" => return Some(chunks(catalog)),
        "jobs" => of_jobs(jobs_view()),
        "job_stats" => of_jobs(job_stats()),
        "job_errors" => of_jobs(job_errors()),
        "job_history" => of_jobs(job_history()),
        "hypertable_compression_settings" | "hypertable_columnstore_settings" => {
            return Some(hypertable_settings(catalog));
        }
        "chunk_compression_settings" | "chunk_columnstore_settings" => return Some(chunk_settings(catalog)),
        _ => return None,
    };
    let catalog = catalog.clone();
    Some(VirtualTable::provider(row_schema(&columns), move |_| {
        let rows = rows(&catalog);
        async move { Ok(rows) }.boxed()
    }))
}

/// Rejects the view of TimescaleDB that has no meaning here.
pub(crate) fn check_provided(schema: Option<&str>, name: &str) -> Result<(), SqlError> {
    if (schema, name) != (Some(TIMESCALEDB_INFORMATION), "stat_chunk_activity") {
        return Ok(());
    }
    Err(SqlError::unsupported(format!("{TIMESCALEDB_INFORMATION}.{name} is not supported"))
        .with_detail("Data nodes count neither the statements nor the decompressed batches of single chunks.")
        .with_hint("Use chunk_columnstore_stats for sizes, and EXPLAIN ANALYZE for the work of a query."))
}

fn of_jobs((columns, rows): JobView) -> (Vec<(&'static str, SqlType)>, Rows) {
    (columns.to_vec(), rows)
}

/// Adds columns with lists of names after the others.
fn with_lists(columns: Columns, lists: &[&'static str]) -> Vec<(&'static str, SqlType)> {
    let mut columns = columns.to_vec();
    columns.extend(lists.iter().map(|name| (*name, SqlType::Array(Box::new(SqlType::Text)))));
    columns
}

/// All hypertables.
fn of_hypertables(catalog: &StatementCatalog) -> Vec<Arc<Table>> {
    catalog.tables().into_iter().filter(|table| table.hypertable().is_some()).collect()
}

fn small(number: usize) -> ScalarValue {
    ScalarValue::Int16(Some(i16::try_from(number).unwrap_or(i16::MAX)))
}

fn column_name(table: &Table, column: ColumnId) -> ScalarValue {
    ScalarValue::Utf8(table.schema.column(column).map(|column| column.name.clone()))
}

fn column_type(table: &Table, column: ColumnId) -> Option<&SqlType> {
    table.schema.column(column).map(|column| &column.sql_type)
}

fn is_integer(sql_type: Option<&SqlType>) -> bool {
    matches!(sql_type, Some(SqlType::Int2 | SqlType::Int4 | SqlType::Int8))
}

const HYPERTABLES: Columns = &[
    ("hypertable_schema", SqlType::Text),
    ("hypertable_name", SqlType::Text),
    ("owner", SqlType::Text),
    ("num_dimensions", SqlType::Int2),
    ("num_chunks", SqlType::Int8),
    ("compression_enabled", SqlType::Bool),
    ("is_distributed", SqlType::Bool),
    ("replication_factor", SqlType::Int2),
];

const PRIMARY_DIMENSION: Columns = &[("primary_dimension", SqlType::Text), ("primary_dimension_type", SqlType::Text)];

fn owner_of(catalog: &StatementCatalog, table: &Table) -> String {
    role_name(&catalog.view, catalog.view.access(table.id.0).owner).unwrap_or_default()
}

fn hypertables(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let row = |table: &Arc<Table>| {
        let hypertable = table.hypertable().filter(|_| table.namespace != INTERNAL)?;
        Some(vec![
            text(&table.namespace),
            text(&table.name),
            text(owner_of(catalog, table)),
            small(1 + hypertable.further_dimensions().len()),
            count(catalog.chunks_of(table).len() as u64),
            ScalarValue::Boolean(Some(hypertable.compression.is_some())),
            ScalarValue::Boolean(Some(true)),
            small(table.replication_factor.into()),
            string_list(data_nodes_of(catalog, table)),
            // Tablespaces do not exist.
            ScalarValue::new_null_list(DataType::Utf8, true, 1),
            column_name(table, hypertable.time_column),
            ScalarValue::Utf8(column_type(table, hypertable.time_column).map(ToString::to_string)),
        ])
    };
    of_hypertables(catalog).iter().filter_map(row).collect()
}

const CONTINUOUS_AGGREGATES: Columns = &[
    ("hypertable_schema", SqlType::Text),
    ("hypertable_name", SqlType::Text),
    ("view_schema", SqlType::Text),
    ("view_name", SqlType::Text),
    ("view_owner", SqlType::Text),
    ("materialized_only", SqlType::Bool),
    ("compression_enabled", SqlType::Bool),
    ("materialization_hypertable_schema", SqlType::Text),
    ("materialization_hypertable_name", SqlType::Text),
    ("view_definition", SqlType::Text),
    ("finalized", SqlType::Bool),
];

fn continuous_aggregates(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let row = |ResolvedAggregate { object, query, continuous, materialization, source }| {
        // An earlier release may have stored a form that the parser now takes only from the catalog.
        let query = parse_query_text(&query).map_or(query, |tree| sql_text(tree.as_ref()));
        vec![
            text(&source.namespace),
            text(&source.name),
            text(&object.namespace),
            text(&object.name),
            text(owner_of(catalog, &materialization)),
            ScalarValue::from(!continuous.is_real_time),
            ScalarValue::from(materialization.hypertable().is_some_and(|hypertable| hypertable.compression.is_some())),
            text(&materialization.namespace),
            text(&materialization.name),
            text(format!(" {query};")),
            ScalarValue::from(true),
        ]
    };
    catalog.objects().iter().filter_map(|object| catalog.aggregate_of(object)).map(row).collect()
}

const DIMENSIONS: Columns = &[
    ("hypertable_schema", SqlType::Text),
    ("hypertable_name", SqlType::Text),
    ("dimension_number", SqlType::Int8),
    ("column_name", SqlType::Text),
    ("column_type", SqlType::Text),
    ("dimension_type", SqlType::Text),
    ("time_interval", SqlType::Interval),
    ("integer_interval", SqlType::Int8),
    ("integer_now_func", SqlType::Text),
    ("num_partitions", SqlType::Int2),
];

fn dimensions(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let mut rows = Vec::new();
    for table in of_hypertables(catalog) {
        let Some(hypertable) = table.hypertable() else { continue };
        let first = Dimension {
            column: hypertable.time_column,
            division: DimensionDivision::Interval(hypertable.chunk_interval_us),
        };
        let all = std::iter::once(first).chain(hypertable.further_dimensions());
        rows.extend((1..).zip(all).map(|(number, dimension)| dimension_row(catalog, &table, number, dimension)));
    }
    rows
}

fn dimension_row(catalog: &StatementCatalog, table: &Table, number: u64, dimension: Dimension) -> VirtualRow {
    let sql_type = column_type(table, dimension.column);
    let (kind, width, partitions) = match dimension.division {
        DimensionDivision::Interval(width) => ("Time", Some(width), ScalarValue::Int16(None)),
        DimensionDivision::Partitions(partitions) => ("Space", None, small(partitions as usize)),
    };
    let integer_now = catalog.integer_now_of(table).filter(|_| number == 1);
    vec![
        text(&table.namespace),
        text(&table.name),
        count(number),
        column_name(table, dimension.column),
        ScalarValue::Utf8(sql_type.map(ToString::to_string)),
        text(kind),
        ScalarValue::IntervalMonthDayNano(width.filter(|_| !is_integer(sql_type)).map(interval_of)),
        ScalarValue::Int64(width.filter(|_| is_integer(sql_type))),
        ScalarValue::Utf8(integer_now.and_then(|name| Some(QualifiedName::parse(&name).ok()?.name))),
        partitions,
    ]
}

/// An interval with whole days as days, as TimescaleDB shows it.
fn interval_of(us: i64) -> IntervalMonthDayNano {
    let (days, rest) = (us / US_PER_DAY, us % US_PER_DAY);
    match i32::try_from(days) {
        Ok(days) => IntervalMonthDayNano::new(0, days, rest * 1000),
        Err(_) => IntervalMonthDayNano::new(0, i32::MAX, 0),
    }
}

const COMPRESSION_SETTINGS: Columns = &[
    ("hypertable_schema", SqlType::Text),
    ("hypertable_name", SqlType::Text),
    ("attname", SqlType::Text),
    ("segmentby_column_index", SqlType::Int2),
    ("orderby_column_index", SqlType::Int2),
    ("orderby_asc", SqlType::Bool),
    ("orderby_nullsfirst", SqlType::Bool),
];

fn compression_settings(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let settings = |table: &Arc<Table>| {
        let settings = table.hypertable().and_then(|hypertable| hypertable.compression.clone());
        settings.map(|settings| settings_rows(table, &settings))
    };
    of_hypertables(catalog).iter().filter_map(settings).flatten().collect()
}

fn settings_rows(table: &Table, settings: &Compression) -> Vec<VirtualRow> {
    let name = |column: ColumnId| vec![text(&table.namespace), text(&table.name), column_name(table, column)];
    let mut rows = Vec::new();
    for (index, column) in settings.segment_by.iter().enumerate() {
        let mut row = name(*column);
        let none = || ScalarValue::Boolean(None);
        row.extend([small(index + 1), ScalarValue::Int16(None), none(), none()]);
        rows.push(row);
    }
    for (index, by) in settings.order_by.iter().enumerate() {
        let mut row = name(by.column);
        let flag = |flag: bool| ScalarValue::Boolean(Some(flag));
        row.extend([ScalarValue::Int16(None), small(index + 1), flag(!by.descending), flag(by.nulls_first)]);
        rows.push(row);
    }
    rows
}

const DATA_NODES: Columns = &[("node_name", SqlType::Text), ("owner", SqlType::Text)];

fn data_nodes(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let row = |node: &Arc<meridian_proto::catalog::Node>| {
        let (host, port) = node.address.rsplit_once(':').unwrap_or((&node.address, ""));
        let is_available = node.state != meridian_proto::catalog::NodeState::Dead && !node.flags.is_unavailable;
        let options = [
            format!("host={host}"),
            format!("port={port}"),
            format!("dbname={}", catalog.database),
            format!("available={is_available}"),
        ];
        vec![text(&node.name), text(BOOTSTRAP_NAME), string_list(options)]
    };
    catalog.view.data_nodes().map(row).collect()
}

const CHUNKS: Columns = &[
    ("hypertable_schema", SqlType::Text),
    ("hypertable_name", SqlType::Text),
    ("chunk_schema", SqlType::Text),
    ("chunk_name", SqlType::Text),
    ("primary_dimension", SqlType::Text),
    ("primary_dimension_type", SqlType::Text),
    ("range_start", SqlType::Timestamptz),
    ("range_end", SqlType::Timestamptz),
    ("range_start_integer", SqlType::Int8),
    ("range_end_integer", SqlType::Int8),
    ("is_compressed", SqlType::Bool),
    ("chunk_tablespace", SqlType::Text),
];

fn chunks(catalog: &StatementCatalog) -> Arc<dyn TableProvider> {
    let mut columns = with_lists(CHUNKS, &["data_nodes"]);
    columns.push(("chunk_creation_time", SqlType::Timestamptz));
    let is_compressed = CHUNKS.iter().position(|(name, _)| *name == "is_compressed");
    let catalog = catalog.clone();
    VirtualTable::provider(row_schema(&columns), move |looked_at| {
        // Only whether a chunk is compressed must be asked from data nodes. All other columns are available even if a
        // data node is down.
        let asks = is_compressed.is_some_and(|column| looked_at.contains(&column));
        chunk_rows(catalog.clone(), asks).boxed()
    })
}

async fn chunk_rows(catalog: StatementCatalog, asks: bool) -> Result<Vec<VirtualRow>, SqlError> {
    let mut chunks = Vec::new();
    for table in of_hypertables(&catalog) {
        chunks.extend(catalog.chunks_of(&table).into_iter().map(|chunk| (Arc::clone(&table), chunk)));
    }
    let ids: Vec<_> = chunks.iter().map(|(_, chunk)| chunk.id).collect();
    let sizes = if asks && !ids.is_empty() { Some(catalog.maintenance.sizes(ids).await?) } else { None };
    let mut rows = Vec::with_capacity(chunks.len());
    for (table, chunk) in chunks {
        let Some(hypertable) = table.hypertable() else { continue };
        let is_compressed = match &sizes {
            None => None,
            Some(sizes) => match sizes.get(&chunk.id) {
                Some(sizes) => Some(sizes.is_compressed),
                // The chunk was dropped meanwhile.
                None => continue,
            },
        };
        rows.push(chunk_row(&catalog, &table, hypertable, &chunk, is_compressed));
    }
    Ok(rows)
}

fn chunk_row(
    catalog: &StatementCatalog,
    table: &Table,
    hypertable: &Hypertable,
    chunk: &Chunk,
    is_compressed: Option<bool>,
) -> VirtualRow {
    let time_type = column_type(table, hypertable.time_column);
    let (start, end) = (chunk.range.start.0, chunk.range.end.0);
    let is_integer = is_integer(time_type);
    let time = |us: i64| ScalarValue::TimestampMicrosecond((!is_integer).then_some(us), Some(Arc::from("UTC")));
    let integer = |value: i64| ScalarValue::Int64(is_integer.then_some(value));
    vec![
        text(&table.namespace),
        text(&table.name),
        text(INTERNAL),
        text(chunk_name(hypertable, chunk.id)),
        column_name(table, hypertable.time_column),
        ScalarValue::Utf8(time_type.map(ToString::to_string)),
        time(start),
        time(end),
        integer(start),
        integer(end),
        ScalarValue::Boolean(is_compressed),
        NULL_TEXT,
        string_list(chunk.in_sync.iter().map(|node| node_name(catalog, *node))),
        ScalarValue::TimestampMicrosecond(chunk.created.map(|at| at.0), Some(Arc::from("UTC"))),
    ]
}
