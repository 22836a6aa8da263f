//! Sends the net writes of a table's ranges to the target: deletions by keys, and then one COPY.

use std::collections::BTreeMap;
use std::pin::pin;

use bytes::Bytes;
use futures::SinkExt;
use tokio_postgres::{Client, Error, SimpleQueryMessage};

use super::ranges::RangeKey;
use super::tables::{ColumnShape, FollowedTable};
use super::times::TimeKind;
use super::writes::{NULL_CELL, NewRow, RangeWrites, cell_of, fill_unchanged, value_of};
use crate::import::connection::literal;

/// Most keys in one DELETE, which bounds the memory of its plan.
const KEYS_MAX: usize = 2000;
/// Size of one CopyData message.
const MESSAGE_BYTES: usize = 64 << 10;
/// The types that have an equality in the target. Values of all others are compared by their text.
const COMPARABLE_TYPES: [&str; 15] = [
    "smallint",
    "integer",
    "bigint",
    "numeric",
    "real",
    "double precision",
    "boolean",
    "text",
    "character varying",
    "character",
    "date",
    "timestamp with time zone",
    "timestamp without time zone",
    "uuid",
    "bytea",
];

/// Returns the ranges in which the deletions have found more or fewer rows than the source has deleted.
pub async fn send_writes(
    target: &Client,
    table: &FollowedTable,
    ranges: &mut [(RangeKey, RangeWrites)],
) -> Result<Vec<RangeKey>, Error> {
    let mut differing = Vec::new();
    for (range, writes) in ranges.iter_mut() {
        if !apply_deletions(target, table, writes).await? {
            differing.push(*range);
        }
    }

    let sound = ranges.iter_mut().filter(|(range, _)| !differing.contains(range));
    let rows: Vec<&mut NewRow> = sound.flat_map(|(_, writes)| writes.new_rows()).collect();
    if !rows.is_empty() {
        copy_rows(target, table, &rows).await?;
    }
    Ok(differing)
}

/// Also completes the new rows that lack unchanged values. Returns false if the target's rows were not as expected.
async fn apply_deletions(target: &Client, table: &FollowedTable, writes: &mut RangeWrites) -> Result<bool, Error> {
    for row in writes.new_rows() {
        let Some(origin) = &row.origin else { continue };
        let Some(old) = fetch_row(target, table, origin).await? else { return Ok(false) };
        row.line = fill_unchanged(&row.line, old.iter().map(String::as_str));
    }

    // NULL equals nothing, so keys with NULLs in the same places get a statement of their own.
    let mut groups: BTreeMap<Vec<bool>, Vec<&str>> = BTreeMap::new();
    for key in &writes.deleted {
        groups.entry(key.split('\t').map(|cell| cell == NULL_CELL).collect()).or_default().push(key);
    }
    let mut deleted_count = 0;
    for keys in groups.values().flat_map(|keys| keys.chunks(KEYS_MAX)) {
        let statement = format!("DELETE FROM {} WHERE {}", table.shape.name, match_keys(table, keys));
        for message in target.simple_query(&statement).await? {
            if let SimpleQueryMessage::CommandComplete(count) = message {
                deleted_count += count;
            }
        }
    }
    Ok(deleted_count == writes.deleted.len() as u64)
}

async fn fetch_row(target: &Client, table: &FollowedTable, key: &str) -> Result<Option<Vec<String>>, Error> {
    let columns = table.table.column_list();
    let query = format!("SELECT {columns} FROM {} WHERE {}", table.shape.name, match_keys(table, &[key]));
    Ok(target.simple_query(&query).await?.iter().find_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some((0..row.len()).map(|position| cell_of(row.get(position))).collect()),
        _ => None,
    }))
}

/// The condition for the rows with these keys, which all have their NULLs in the same places.
fn match_keys(table: &FollowedTable, keys: &[&str]) -> String {
    let keys: Vec<Vec<&str>> = keys.iter().map(|key| key.split('\t').collect()).collect();
    let mut conditions = Vec::new();
    let mut compared = Vec::new();
    for (place, &position) in table.key_cells.iter().enumerate() {
        let column = &table.cells[position];
        if keys[0][place] == NULL_CELL {
            conditions.push(format!("{} IS NULL", compared_column(column)));
            continue;
        }
        compared.push((place, column));
        if let Some((_, kind)) = table.time.filter(|(time, _)| *time == position && keys.len() > 1) {
            conditions.extend(bound_times(column, kind, keys.iter().map(|key| key[place])));
        }
    }

    let values = |key: &Vec<&str>| -> Vec<String> {
        compared.iter().map(|(place, column)| compared_value(column, key[*place])).collect()
    };
    let columns: Vec<String> = compared.iter().map(|(_, column)| compared_column(column)).collect();
    match (keys.as_slice(), columns.as_slice()) {
        (_, []) => {}
        ([key], _) => {
            conditions.extend(columns.iter().zip(values(key)).map(|(name, value)| format!("{name} = {value}")))
        }
        (_, [column]) => {
            conditions.push(format!("{column} IN ({})", keys.iter().flat_map(values).collect::<Vec<_>>().join(", ")));
        }
        _ => {
            let rows: Vec<String> = keys.iter().map(|key| format!("({})", values(key).join(", "))).collect();
            conditions.push(format!("({}) IN (VALUES {})", columns.join(", "), rows.join(", ")));
        }
    }
    conditions.join(" AND ")
}

/// The bounds that let the target skip the chunks and pages of other times.
fn bound_times<'a>(column: &ColumnShape, kind: TimeKind, cells: impl Iterator<Item = &'a str>) -> Vec<String> {
    let times: Vec<i64> = cells.map(|cell| kind.parse(cell)).collect();
    let first = times.iter().min().and_then(|first| kind.literal(*first));
    // The constant for a uuid's time is the least uuid of its millisecond.
    let last = if kind == TimeKind::Uuid { None } else { times.iter().max().and_then(|last| kind.literal(*last)) };
    let bounds = [(">=", first), ("<=", last)].into_iter();
    bounds.filter_map(|(operator, bound)| Some(format!("{} {operator} {}", column.quoted, bound?))).collect()
}

fn compared_column(column: &ColumnShape) -> String {
    format!("{}{}", column.quoted, text_cast(column))
}

fn compared_value(column: &ColumnShape, cell: &str) -> String {
    format!("{}::{}{}", literal(&value_of(cell).unwrap_or_default()), column.target_type, text_cast(column))
}

fn text_cast(column: &ColumnShape) -> &'static str {
    if COMPARABLE_TYPES.contains(&column.base_type.as_str()) { "" } else { "::text" }
}

async fn copy_rows(target: &Client, table: &FollowedTable, rows: &[&mut NewRow]) -> Result<(), Error> {
    let statement = format!("COPY {} ({}) FROM STDIN", table.shape.name, table.table.column_list());
    let mut sink = pin!(target.copy_in::<_, Bytes>(&statement).await?);
    let mut message = Vec::new();
    for row in rows {
        message.extend_from_slice(row.line.as_bytes());
        message.push(b'\n');
        if message.len() >= MESSAGE_BYTES {
            sink.send(std::mem::take(&mut message).into()).await?;
        }
    }
    sink.send(message.into()).await?;
    sink.finish().await.map(drop)
}
