//! The part of `cluster status` that tells whether a node may be lost right now.

use meridian_proto::wire;
use serde_json::Value;

use super::{names, zones};

/// Whole lines; none without a leader.
pub fn text(status: &wire::StatusResponse) -> String {
    let Some(placement) = &status.placement else { return String::new() };
    let wire::PlacementStatus { chunks, under_replicated, unavailable, move_count, .. } = placement;
    let paused = if placement.is_balancing_paused { " (balancing is paused)" } else { "" };
    let data = match placement.last_copies.values().sum::<u64>() {
        0 if *unavailable > 0 => "no, some chunks are unavailable already".to_owned(),
        0 if !placement.damaged.is_empty() => "no, some replicas are damaged".to_owned(),
        0 if placement.at_minimum > 0 => {
            format!("yes, but up to {} of the chunks would reject writes", placement.at_minimum)
        }
        0 => "yes".to_owned(),
        count => {
            format!(
                "no, the only replica of {count} of the chunks is on {}",
                names(status, &nodes_with_last_replicas(placement))
            )
        }
    };
    let damage = match placement.damaged.len() {
        0 => String::new(),
        count => format!("damaged  {count} of the replicas; see meridian_information.damage\n"),
    };
    let read_only = match placement.read_only {
        0 => String::new(),
        count => format!("writes   {count} of the chunks are below their min_in_sync_replicas\n"),
    };
    let zones = zones::text(status);
    let narrow: String = placement.narrow_tables.iter().map(narrow_lines).collect();
    let unkeyed: String = placement.unkeyed_tables.iter().map(unkeyed_lines).collect();
    let (live, all) = status.voters();
    let access = if status.may_lose_access_node() { "yes" } else { "no" };
    format!(
        "chunks   {chunks}: {under_replicated} lack replicas, {unavailable} unavailable, {move_count} to move{paused}\n\
         {damage}{read_only}{narrow}{unkeyed}\n\
         May any one data node be lost now?    {data}\n\
         May any one access node be lost now?  {access}, voters alive: {live} of {all}\n{zones}"
    )
}

pub fn json(status: &wire::StatusResponse) -> Value {
    let Some(placement) = &status.placement else { return Value::Null };
    serde_json::json!({
        "chunks": placement.chunks,
        "under_replicated": placement.under_replicated,
        "unavailable": placement.unavailable,
        "read_only": placement.read_only,
        "at_min_in_sync_replicas": placement.at_minimum,
        "damaged_copies": placement.damaged.len(),
        "moves": placement.move_count,
        "tables_with_few_slots": advice_json(&placement.narrow_tables, widening),
        "tables_without_space_key": advice_json(&placement.unkeyed_tables, keying),
        "balancing_paused": placement.is_balancing_paused,
        "nodes_with_last_copies": nodes_with_last_replicas(placement),
        "may_lose_data_node": placement.may_lose_data_node(),
        "may_lose_access_node": status.may_lose_access_node(),
        "may_lose_zone": zones::may_lose_any(status),
        "zone_losses": zones::losses_json(status),
    })
}

fn narrow_lines(table: &wire::NarrowTable) -> String {
    advice_lines(table, &format!("{} for {} shards", table.slots, table.shards), widening(table))
}

fn unkeyed_lines(table: &wire::NarrowTable) -> String {
    advice_lines(table, "large chunks and no space key", keying(table))
}

fn advice_lines(table: &wire::NarrowTable, problem: &str, statement: String) -> String {
    let (name, database) = (path(table), quoted(&table.database));
    // A name may hold control characters, which a terminal would obey.
    let [name, database, statement] = [name, database, statement].map(|text| text.replace(char::is_control, "?"));
    format!("slots    {name} has {problem}; in database {database} run:\n         {statement}\n")
}

fn advice_json(tables: &[wire::NarrowTable], statement: fn(&wire::NarrowTable) -> String) -> Value {
    let entry = |table: &wire::NarrowTable| {
        serde_json::json!({
            "database": table.database,
            "table": path(table),
            "slots": table.slots,
            "shards": table.shards,
            "statement": statement(table),
        })
    };
    tables.iter().map(entry).collect()
}

fn path(table: &wire::NarrowTable) -> String {
    format!("{}.{}", quoted(&table.namespace), quoted(&table.name))
}

/// A name as `regclass` reads it, which knows no keywords.
fn quoted(name: &str) -> String {
    let is_plain = name.starts_with(|first: char| !first.is_ascii_digit())
        && name.chars().all(|letter| letter.is_ascii_lowercase() || letter.is_ascii_digit() || letter == '_');
    if is_plain { name.to_owned() } else { format!("\"{}\"", name.replace('"', "\"\"")) }
}

/// The statement that gives the table enough slots.
fn widening(table: &wire::NarrowTable) -> String {
    let [name, column] = [path(table), table.column.clone()].map(|text| text.replace('\'', "''"));
    format!("SELECT set_number_partitions('{name}', {}, '{column}');", table.partitions)
}

/// The statement that gives the table a space key.
fn keying(table: &wire::NarrowTable) -> String {
    let [name, column] = [path(table), table.column.clone()].map(|text| text.replace('\'', "''"));
    format!("SELECT add_dimension('{name}', by_hash('{column}', {}));", table.partitions)
}

fn nodes_with_last_replicas(placement: &wire::PlacementStatus) -> Vec<u64> {
    let mut nodes: Vec<u64> = placement.last_copies.keys().copied().collect();
    nodes.sort_unstable();
    nodes
}
