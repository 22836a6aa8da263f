//! Six queries that show the cluster at work. Each is printed with its rows, its time, and one line about where it
//! ran.

use std::time::Instant;

use serde_json::Value;
use tokio_postgres::{Client, SimpleQueryMessage};

use super::sql_error;
use crate::failure::CommandFailure;
use crate::output::print_line;
use crate::output::table::TextTable;

pub struct DemoQuery {
    pub title: &'static str,
    pub sql: &'static str,
}

pub const QUERIES: &[DemoQuery] = &[
    DemoQuery {
        title: "Departures per hour and airport on Independence Day, with their mean delay in minutes",
        sql: "SELECT time_bucket('1 hour', time_hour) AS since, origin, count(*) AS flights,
       round(avg(dep_delay)::numeric, 1) AS mean_delay
FROM flights
WHERE time_hour >= '2013-07-04 12:00Z' AND time_hour < '2013-07-04 15:00Z'
GROUP BY since, origin
ORDER BY since, origin",
    },
    DemoQuery {
        title: "Mean arrival delay of each airline, by its name",
        sql: "SELECT airlines.name, count(*) AS flights, round(avg(arr_delay)::numeric, 1) AS mean_delay
FROM flights JOIN airlines ON airlines.carrier = flights.carrier
GROUP BY airlines.name
ORDER BY mean_delay DESC",
    },
    DemoQuery {
        title: "The ten worst hours of the year",
        sql: "SELECT time_hour, origin, count(*) AS flights, round(avg(dep_delay)::numeric, 1) AS mean_delay
FROM flights
GROUP BY time_hour, origin
HAVING count(dep_delay) >= 10
ORDER BY mean_delay DESC
LIMIT 10",
    },
    DemoQuery {
        title: "The latest weather at each airport",
        sql: "SELECT DISTINCT ON (origin) origin, time_hour, temp, humid, wind_speed, visib
FROM weather
ORDER BY origin, time_hour DESC",
    },
    DemoQuery {
        title: "Flights per month",
        sql: "SELECT date_trunc('month', time_hour) AS since, count(*) AS flights
FROM flights
GROUP BY since
ORDER BY since",
    },
    DemoQuery {
        title: "The aircraft with the longest median delay, for which the data nodes exchange rows",
        sql: "SELECT tailnum, count(*) AS flights,
       percentile_cont(0.5) WITHIN GROUP (ORDER BY arr_delay) AS median_delay
FROM flights
GROUP BY tailnum
HAVING count(arr_delay) >= 100
ORDER BY median_delay DESC, tailnum
LIMIT 5",
    },
];

/// Runs a query and prints its result.
pub async fn run(client: &Client, query: &DemoQuery) -> Result<(), CommandFailure> {
    let failed =
        |error: tokio_postgres::Error| CommandFailure::failed(format!("{}: {}", query.title, sql_error(&error)));
    for line in query.sql.lines() {
        print_line(&format!("    {line}"))?;
    }
    let started = Instant::now();
    let messages = client.simple_query(query.sql).await.map_err(failed)?;
    let milliseconds = started.elapsed().as_secs_f64() * 1e3;
    let (table, rows) = as_table(&messages);
    print_line("")?;
    for line in table.to_string().lines() {
        print_line(&format!("  {line}"))?;
    }
    let explain = format!("EXPLAIN (ANALYZE, FORMAT JSON) {}", query.sql);
    let explained = client.simple_query(&explain).await.map_err(failed)?;
    let document: Vec<String> = string_rows(&explained).into_iter().filter_map(|row| row.into_iter().next()).collect();
    print_line(&format!("\n  {rows} rows in {milliseconds:.1} ms.{}", where_it_ran(&document.join("\n"))))?;
    Ok(())
}

fn as_table(messages: &[SimpleQueryMessage]) -> (TextTable, usize) {
    let header = messages.iter().find_map(|message| match message {
        SimpleQueryMessage::RowDescription(columns) => Some(columns.iter().map(|c| c.name().to_owned()).collect()),
        _ => None,
    });
    let mut table = TextTable::new::<String>(&header.unwrap_or_else(Vec::new));
    let rows = string_rows(messages);
    let count = rows.len();
    rows.into_iter().for_each(|row| table.push(row));
    (table, count)
}

/// The rows as strings. NULL is an empty string, as in psql.
fn string_rows(messages: &[SimpleQueryMessage]) -> Vec<Vec<String>> {
    let rows = messages.iter().filter_map(|message| match message {
        SimpleQueryMessage::Row(row) => Some(row),
        _ => None,
    });
    rows.map(|row| (0..row.len()).map(|column| row.get(column).unwrap_or_default().to_owned()).collect()).collect()
}

/// Sums up an EXPLAIN ANALYZE in one line for each table: what the data nodes have read, and how little they have sent.
fn where_it_ran(document: &str) -> String {
    let document: Value = serde_json::from_str(document).unwrap_or_default();
    describe(&document[0]["Plan"], "the access node")
}

/// The lines for a node of a plan and those below it, in the order in which rows flow. `receiver` gets their rows.
fn describe(plan: &Value, receiver: &str) -> String {
    let kind = plan["Node Type"].as_str().unwrap_or_default();
    if kind == "Remote Scan" {
        return describe_scan(plan, receiver);
    }

    let inputs = plan["Plans"].as_array().into_iter().flatten();
    let Some(stage) = plan["Stage"].as_u64() else { return inputs.map(|input| describe(input, receiver)).collect() };
    let below: String = inputs.map(|input| describe(input, &format!("stage {stage}"))).collect();

    let senders = plan["Sent By"].as_array().map_or_default(Vec::as_slice);
    let names: Vec<&str> = senders.iter().filter_map(|sender| sender["Node"].as_str()).collect();
    let row_count: u64 = senders.iter().filter_map(|sender| sender["rows"].as_u64()).sum();
    let receiver = if kind == "Shuffle" { "each other" } else { receiver };
    format!("{below}\n  stage {stage}: {} sent {row_count} rows to {receiver}.", names.join(", "))
}

fn describe_scan(scan: &Value, receiver: &str) -> String {
    let table = scan["Relation Name"].as_str().unwrap_or_default();
    let nodes = scan["Data Node"].as_array().map_or_default(Vec::as_slice);
    let names: Vec<&str> = nodes.iter().filter_map(|node| node["Node"].as_str()).collect();
    let sum = |field: &str| nodes.iter().filter_map(|node| node[field].as_u64()).sum::<u64>();
    let [scanned, pruned] = ["scanned", "pruned"].map(|which| scan["Chunks"][which].as_u64().unwrap_or_default());
    format!(
        "\n  {table}: {} read {} rows in {scanned} of {} chunks, and sent {} rows ({:.1} KiB) to {receiver}.",
        names.join(", "),
        sum("rows scanned"),
        scanned + pruned,
        sum("rows returned"),
        sum("bytes") as f64 / 1024.0
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_plan_becomes_one_sentence_per_table() {
        let plan = r#"[{"Plan": {"Node Type": "Sort", "Plans": [{"Node Type": "Hash Join", "Plans": [
            {"Node Type": "Remote Scan", "Relation Name": "flights", "Pushed": "filter, partial aggregate",
             "Chunks": {"scanned": 3, "pruned": 9}, "Data Node": [
                {"Node": "dn1", "rows scanned": 100, "rows returned": 2, "bytes": 1024},
                {"Node": "dn2", "rows scanned": 50, "rows returned": 1, "bytes": 512}]},
            {"Node Type": "Remote Scan", "Relation Name": "airlines",
             "Chunks": {"scanned": 1, "pruned": 0}, "Data Node": [
                {"Node": "dn3", "rows scanned": 16, "rows returned": 16, "bytes": 2048}]}]}]}}]"#;
        assert_eq!(
            where_it_ran(plan),
            "\n  flights: dn1, dn2 read 150 rows in 3 of 12 chunks, and sent 3 rows (1.5 KiB) to the access node.\
             \n  airlines: dn3 read 16 rows in 1 of 1 chunks, and sent 16 rows (2.0 KiB) to the access node."
        );
        assert_eq!(where_it_ran("no JSON"), "");
    }
}
