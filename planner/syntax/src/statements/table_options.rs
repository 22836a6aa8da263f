//! `CREATE TABLE ... WITH (timescaledb.hypertable, ...)`. `pg_class.reloptions` shows a hypertable in the same form,
//! so that pg_dump writes a statement that creates it again.

use std::collections::BTreeMap;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_proto::SqlType;
use meridian_proto::catalog::{Dimension, DimensionDivision, IN_SYNC_MIN_OPTION, Table};
use meridian_proto::compression::OrderBy;
use meridian_proto::sqlstate::UNDEFINED_COLUMN;
use meridian_proto::time::US_PER_DAY;
use sqlparser::tokenizer::Token;

use super::compression_settings::{
    StorageParameter, boolean, column_list, compression_options, definitions, invalid, usual_name, value,
};
use super::hypertable::{chunk_interval, partition_count};
use super::in_sync_min;
use crate::ignored_clauses::ignore;
use crate::name::QualifiedName;
use crate::parts::hypertables::{
    AlterCompression, ChunkInterval, CompressionOptions, DimensionMethod, HypertableCall, SpaceCall,
};
use crate::statement::Statement;
use crate::tokens::TokenCursor;

const NAMES: [&str; 7] = [
    "hypertable",
    "partition_column",
    "chunk_interval",
    "hash_partitions",
    "range_partitions",
    "replication_factor",
    "create_default_indexes",
];
/// The options that are passed on to ALTER TABLE, after `columnstore`.
const OF_COMPRESSION: [&str; 5] =
    ["segmentby", "orderby", "sparse_index", "direct_compress", "direct_compress_schedule_interval"];
/// Marks the options of a dump. A dump states all settings and restores its own policies, so it gets no defaults.
const DUMPED: &str = "dumped";

/// Values by their names without the namespace.
pub type TableOptionMap = BTreeMap<String, String>;

/// Reads a WITH clause, if there is one. A plain table has at most its minimum of in-sync replicas.
pub(crate) fn read(cursor: &mut TokenCursor) -> Result<TableOptionMap, SqlError> {
    let mut options = TableOptionMap::new();
    if !cursor.eat_word("with") {
        return Ok(options);
    }
    cursor.expect(&Token::LParen)?;
    let written = definitions(cursor)?;
    ignore(&[(written.iter().any(StorageParameter::tunes_heap), "a storage parameter")]);
    for StorageParameter { namespace, name, value } in written.into_iter().filter(|option| !option.tunes_heap()) {
        if in_sync_min::is_named(namespace.as_deref(), &name) {
            if options.insert(name, value.unwrap_or_else(|| "true".to_owned())).is_some() {
                return Err(invalid(format!("parameter \"{IN_SYNC_MIN_OPTION}\" specified more than once")));
            }
            continue;
        }
        // pg_dump quotes namespace and name as one identifier.
        if namespace.is_none() && name == "timescaledb.hypertable" {
            options.insert(DUMPED.to_owned(), String::new());
        }
        let full = namespace.map_or_else(|| name.clone(), |namespace| format!("{namespace}.{name}"));
        match full.split_once('.').map(|(namespace, name)| (namespace, usual_name(name))) {
            Some(("timescaledb" | "tsdb", "associated_schema" | "associated_table_prefix")) => {
                return Err(SqlError::unsupported(format!("parameter \"{full}\" is not supported"))
                    .with_detail("Chunks are not tables of their own, so their names are fixed."));
            }
            Some(("timescaledb" | "tsdb", name))
                if NAMES.contains(&name) || name == "columnstore" || OF_COMPRESSION.contains(&name) =>
            {
                if options.insert(name.to_owned(), value.unwrap_or_else(|| "true".to_owned())).is_some() {
                    return Err(invalid(format!("parameter \"{full}\" specified more than once")));
                }
            }
            Some(_) => return Err(invalid(format!("unrecognized parameter \"{full}\""))),
            None => return Err(SqlError::unsupported(format!("storage parameter \"{full}\" is not supported"))),
        }
    }
    if !flag(&options, "hypertable")?.unwrap_or(false) {
        options.retain(|name, _| name != "hypertable" && name != DUMPED);
        if options.keys().any(|name| name != IN_SYNC_MIN_OPTION) {
            return Err(invalid("timescaledb options require the option timescaledb.hypertable"));
        }
    }
    Ok(options)
}

/// The column that the options name, or else the table's first timestamp.
pub fn partition_column<'a>(options: &'a TableOptionMap, table: &'a Table) -> Result<&'a str, SqlError> {
    let first =
        table.schema.columns.iter().find(|column| matches!(column.sql_type, SqlType::Timestamp | SqlType::Timestamptz));
    options.get("partition_column").or(first.map(|column| &column.name)).map(String::as_str).ok_or_else(|| {
        SqlError::new(UNDEFINED_COLUMN, "partition column could not be determined")
            .with_hint("The table has no timestamp. Name a column with timescaledb.partition_column.")
    })
}

/// Whether a table with these options gets a compression policy, if it has compression.
pub fn takes_defaults(options: &TableOptionMap) -> bool {
    !options.contains_key(DUMPED)
}

/// The statements that turn a new table into the hypertable of its options.
pub fn hypertable_statements(options: &TableOptionMap, table: &Table) -> Result<Vec<Statement>, SqlError> {
    let name = QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() };
    let time_column = partition_column(options, table)?.to_owned();
    let mut hashed = Vec::new();
    let first_key = match lone_column(options) {
        Some(column) => Some((column, None)),
        None => {
            for (column, count) in partitions(options, "hash_partitions")? {
                hashed.push((column, partition_count(count)?));
            }
            (!hashed.is_empty()).then(|| hashed.remove(0)).map(|(column, count)| (column, Some(count)))
        }
    };
    let factor = options.get("replication_factor").map(|text| text.parse::<u16>().map(i64::from));
    let create = HypertableCall {
        function: "create_hypertable",
        generalized: false,
        table: name.clone(),
        time_column,
        space: first_key.into_iter().collect(),
        interval: options.get("chunk_interval").map(|text| chunk_interval(text)).transpose()?,
        replication_factor: factor.transpose().map_err(|_| invalid("invalid replication factor"))?,
        data_nodes: Vec::new(),
        if_not_exists: false,
        migrate_data: false,
        create_default_indexes: flag(options, "create_default_indexes")?.unwrap_or(true),
    };
    let mut statements = vec![Statement::CreateHypertable(create.into())];
    statements
        .extend(hashed.into_iter().map(|(column, count)| new_dimension(&name, column, DimensionMethod::Hash(count))));
    for (column, width) in partitions(options, "range_partitions")? {
        statements.push(new_dimension(&name, column, DimensionMethod::Range(ChunkInterval::Integer(width))));
    }
    if let Some(options) = compression(options)? {
        statements
            .push(Statement::AlterCompression(AlterCompression { table: name, if_exists: false, options }.into()));
    }
    Ok(statements)
}

fn new_dimension(table: &QualifiedName, column: String, partitioning: DimensionMethod) -> Statement {
    let call = SpaceCall {
        function: "add_dimension",
        generalized: false,
        table: table.clone(),
        added: Some(column),
        dimension: None,
        partitioning,
        if_not_exists: false,
    };
    Statement::ChangeSpace(call.into())
}

/// The options of a table as `name=value`; `None` if it has none.
pub fn shown(table: &Table) -> Option<Vec<String>> {
    let mut options = shown_of_hypertable(table).unwrap_or_default();
    options.extend((table.in_sync_min > 1).then(|| format!("{IN_SYNC_MIN_OPTION}={}", table.in_sync_min)));
    (!options.is_empty()).then_some(options)
}

fn shown_of_hypertable(table: &Table) -> Option<Vec<String>> {
    let hypertable = table.hypertable()?;
    let time = table.schema.column(hypertable.time_column)?;
    let name = |id| table.schema.column(id).map_or_default(|column| quote_identifier(&column.name));
    let (mut hashed, mut ranges) = (Vec::new(), Vec::new());
    for Dimension { column, division } in hypertable.further_dimensions() {
        match division {
            DimensionDivision::Partitions(_) if hypertable.chosen.follows_cluster => hashed.push(name(column)),
            DimensionDivision::Partitions(count) => hashed.push(format!("{} {count}", name(column))),
            DimensionDivision::Interval(width) => ranges.push(format!("{} {width}", name(column))),
        }
    }
    let mut options = vec![
        ("hypertable", "true".to_owned()),
        ("partition_column", time.name.clone()),
        ("chunk_interval", shown_width(hypertable.chunk_interval_us, time.sql_type.arrow().is_integer())),
        ("hash_partitions", hashed.join(", ")),
        ("range_partitions", ranges.join(", ")),
        // A dump creates all indexes by statements of their own.
        ("create_default_indexes", "false".to_owned()),
    ];
    if table.replication_factor > 1 {
        options.push(("replication_factor", table.replication_factor.to_string()));
    }
    if let Some(compression) = &hypertable.compression {
        let segments: Vec<_> = compression.segment_by.iter().map(|id| name(*id)).collect();
        let order: Vec<_> = compression.order_by.iter().map(|by| name(by.column) + direction(by)).collect();
        options.extend([("segmentby", segments.join(", ")), ("orderby", order.join(", "))]);
    }
    options.retain(|(name, value)| !value.is_empty() || *name == "segmentby" && hypertable.is_by_time_alone());
    Some(options.iter().map(|(name, value)| format!("timescaledb.{name}={value}")).collect())
}

/// Reads a single space key without a number, whose slots Meridian chooses.
fn lone_column(options: &TableOptionMap) -> Option<String> {
    let mut columns = column_list(options.get("hash_partitions")?, |cursor: &mut TokenCursor| cursor.identifier())?;
    if columns.len() == 1 { columns.pop() } else { None }
}

/// Reads `device 4, site 2`.
fn partitions(options: &TableOptionMap, name: &str) -> Result<Vec<(String, i64)>, SqlError> {
    let dimension = |cursor: &mut TokenCursor| -> Result<(String, i64), SqlError> {
        let column = cursor.identifier()?;
        let count = value(cursor)?.parse().map_err(|_| cursor.error())?;
        Ok((column, count))
    };
    column_list(options.get(name).map_or("", String::as_str), dimension).ok_or_else(|| {
        invalid(format!("invalid value for timescaledb.{name}"))
            .with_hint("Write columns and numbers: 'device 4, site 2'.")
    })
}

fn compression(options: &TableOptionMap) -> Result<Option<CompressionOptions>, SqlError> {
    let setting = |name: &str| {
        let value = Some(options.get(name)?.clone());
        Some(StorageParameter { namespace: Some("timescaledb".to_owned()), name: name.to_owned(), value })
    };
    let settings: Vec<_> = OF_COMPRESSION.into_iter().filter_map(setting).collect();
    let compress = flag(options, "columnstore")?.or((takes_defaults(options) || !settings.is_empty()).then_some(true));
    let settings = compression_options(settings, false)?;
    Ok(compress.is_some().then_some(CompressionOptions { compress, ..settings }))
}

fn shown_width(width: i64, is_integer: bool) -> String {
    let units = [(US_PER_DAY, "days"), (3_600_000_000, "hours"), (1_000_000, "seconds")];
    let unit = units.into_iter().find(|(size, _)| !is_integer && width % size == 0);
    unit.map_or_else(|| width.to_string(), |(size, unit)| format!("{} {unit}", width / size))
}

/// The words after a column of `orderby`.
pub fn direction(by: &OrderBy) -> &'static str {
    match (by.descending, by.nulls_first) {
        (false, false) => "",
        (false, true) => " NULLS FIRST",
        (true, false) => " DESC NULLS LAST",
        (true, true) => " DESC",
    }
}

fn flag(options: &TableOptionMap, name: &str) -> Result<Option<bool>, SqlError> {
    options.get(name).map(|text| boolean(name, text)).transpose()
}
