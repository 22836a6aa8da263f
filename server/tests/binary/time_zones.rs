//! Clock changes: conversions equal PostgreSQL's, aggregates equal their queries, and the rules are the system's.

use std::path::Path;

use crate::common::{PostgresServer, ServerCluster, ServerNode, SqlClient, until};
use crate::random_queries::choices::RandomChoices;

/// Zones, and times in UTC at which their clocks change.
const CHANGES: [(&str, &str); 12] = [
    ("Europe/Berlin", "2024-03-31 01:00"),
    ("Europe/Berlin", "2024-10-27 01:00"),
    ("Australia/Lord_Howe", "2024-04-06 15:00"),
    ("Australia/Lord_Howe", "2024-10-05 15:30"),
    ("America/Havana", "2024-11-03 05:00"),
    ("America/Sao_Paulo", "2017-10-15 03:00"),
    ("America/Sao_Paulo", "2018-02-18 02:00"),
    ("Pacific/Apia", "2011-12-30 10:00"),
    ("Asia/Kathmandu", "1985-12-31 18:30"),
    ("America/New_York", "2100-11-07 06:00"),
    ("Europe/Berlin", "2150-03-29 01:00"),
    ("Europe/Berlin", "12024-10-27 01:00"),
];

const CONVERSIONS: &str = "t, t::date, t::timestamp, t::time, t::timestamp::timestamptz, t::date::timestamptz, \
    t::text::timestamptz, t::timestamp::text::timestamptz, extract(hour FROM t), date_part('day', t), \
    to_char(t, 'YYYY-MM-DD HH24:MI TZ OF'), date_trunc('second', t), date_trunc('minute', t), date_trunc('hour', t), \
    date_trunc('day', t), date_trunc('week', t), date_trunc('month', t), date_trunc('day', t::date), \
    t + interval '1 day', t - interval '1 day 1 hour', t - interval '1 month' + interval '1 month 1 day', \
    date_bin('45 minutes', t, timestamptz '2000-01-01'), age(t, t - interval '3 hours'), to_jsonb(t)";

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn conversions_around_clock_changes_equal_postgresqls() {
    let (node, postgres) = (ServerNode::start(), PostgresServer::start());
    let (ours, theirs) = (node.connect().await, postgres.connect().await);
    let compare = async |zone: &str, query: &str| {
        let statements = format!("SET TIME ZONE '{zone}'; {query}");
        let (found, expected) = tokio::join!(ours.rows(&statements), theirs.rows(&statements));
        assert_eq!(found.len(), expected.len(), "{statements}");
        found.iter().zip(&expected).for_each(|(found, expected)| assert_eq!(found, expected, "{statements}"));
    };
    for (zone, change) in CHANGES {
        let times = format!(
            "(SELECT timestamptz '{change}+00' + g * interval '20 minutes 0.5 seconds' AS t, '{zone}' AS zone \
             FROM generate_series(-7, 7) g) times ORDER BY times.t"
        );
        compare(zone, &format!("SELECT {CONVERSIONS} FROM {times}")).await;
        let named = format!(
            "date_trunc('hour', t, '{zone}'), date_trunc('minute', t, zone), date_trunc('day', t, zone), \
             date_trunc('day', t::timestamp, zone), t AT TIME ZONE zone, t::timestamp AT TIME ZONE '{zone}'"
        );
        compare("Asia/Tokyo", &format!("SELECT {named} FROM {times}")).await;
        let series = format!("timestamptz '{change}+00' - interval '49 hours', '{change}+00', interval '1 day'");
        compare(zone, &format!("SELECT * FROM generate_series({series})")).await;
    }
    let others = "SELECT date_trunc('hour', '2024-10-27 00:10+00', 'Europe/Berlin'), date_trunc('day', now(), NULL), \
        date_trunc('hour', timestamptz 'infinity', 'Asia/Kathmandu'), date_trunc('hour', timestamptz '1800-01-01'), \
        make_timestamptz(2024, 1, 1, 12, 0, 0, '+02:00'), make_timestamptz(2150, 7, 1, 12, 0, 0), \
        timestamptz '2150-07-01 12:00 Europe/Berlin' AT TIME ZONE 'UTC+3', \
        to_timestamp('2150-07-01 12', 'YYYY-MM-DD HH24')";
    for zone in ["Europe/Berlin", "5.5", "UTC"] {
        compare(zone, others).await;
    }
    let listed = "SELECT * FROM pg_timezone_names WHERE name IN ('Asia/Kathmandu', 'Australia/Sydney') ORDER BY 1";
    compare("UTC", listed).await;
    assert_eq!(ours.fail("SELECT date_trunc('day', now(), 'Mars/Olympus')").await.0, "22023");
}

#[tokio::test]
async fn windows_that_follow_one_another_store_every_bucket_once() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create_source(&sql).await;
    let hours = "generate_series(timestamptz '2024-03-30 00:00+01', '2024-03-31 23:00+02', interval '1 hour')";
    sql.run(&format!("INSERT INTO m SELECT t, 1 FROM {hours} t")).await;
    create_aggregate(&sql, "h", "'1 hour', at, 'Europe/Berlin'", false).await;
    refresh(&sql, "h", "'2024-03-31 00:00+00'", "'2024-03-31 02:00+00'").await;
    assert_eq!(sql.one("SELECT count(*) FROM h").await, "2");
    refresh(&sql, "h", "'2024-03-30 00:00+01'", "'2024-03-31 00:00+01'").await;
    refresh(&sql, "h", "'2024-03-31 00:00+01'", "'2024-04-01 00:00+02'").await;
    assert_eq!(sql.one("SELECT sum(s) FROM h").await, "47");

    sql.run("INSERT INTO m VALUES ('2024-10-27 00:45+00', 1), ('2024-10-27 12:00+00', 10)").await;
    create_aggregate(&sql, "d", "'1 day', at, 'Europe/Berlin', \"offset\" => interval '150 minutes'", false).await;
    refresh(&sql, "d", "NULL", "NULL").await;
    sql.run("UPDATE m SET v = 2 WHERE at = '2024-10-27 00:45+00'").await;
    refresh(&sql, "d", "NULL", "NULL").await;
    assert_eq!(sql.rows("SELECT * FROM d WHERE b > '2024-10-01'").await, ["2024-10-27 01:30:00+00|12"]);

    for hour in 0..2 {
        refresh(&sql, "h", &format!("'2024-10-27 {hour}:00+00'"), &format!("'2024-10-27 {}:00+00'", hour + 1)).await;
    }
    assert_eq!(sql.rows("SELECT * FROM h WHERE b > '2024-10-01'").await, ["2024-10-27 01:00:00+00|2"]);
}

/// Rows arrive hour by hour, and each hour has the refresh of a policy.
#[tokio::test]
#[ignore = "second suite: a long run"]
async fn aggregates_equal_their_queries_while_clocks_change() {
    let (node, mut random) = (ServerNode::start(), RandomChoices::random(1));
    let sql = node.connect().await;
    create_source(&sql).await;
    for (zone, change) in &CHANGES[..9] {
        let at = |minutes: i64| format!("timestamptz '{change}+00' + interval '{minutes} minutes'");
        let minutes = *random.one_of(&[15, 40, 45, 60]);
        let short = format!("'{minutes} minutes', at, '{zone}', \"offset\" => interval '{} min'", 5 * random.pick(4));
        let long = format!("'{}', at, '{zone}', origin => {}", random.one_of(&["3 hours", "1 day"]), at(-25));
        create_aggregate(&sql, "short", &short, true).await;
        create_aggregate(&sql, "long", &long, true).await;
        let aggregates = [("short", short), ("long", long)];
        for now in (-100..=200).step_by(60) {
            let times = format!("generate_series({}, {}, interval '5 minutes')", at(now - 60), at(now - 5));
            sql.run(&format!("INSERT INTO m SELECT t, 1 FROM {times} t")).await;
            compare(&sql, &aggregates).await;
            refresh(&sql, "short", &at(now - 150), &at(now)).await;
            refresh(&sql, "long", "NULL", &at(now)).await;
        }
        let changed = format!("at >= {} AND at < {}", at(-20), at(-5));
        sql.run(&format!("UPDATE m SET v = 7 WHERE {changed}")).await;
        for (name, _) in &aggregates {
            sql.run(&format!("ALTER MATERIALIZED VIEW {name} SET (timescaledb.materialized_only = true)")).await;
            refresh(&sql, name, "NULL", "NULL").await;
        }
        compare(&sql, &aggregates).await;
        sql.run("DROP MATERIALIZED VIEW short, long; TRUNCATE m").await;
    }
}

#[tokio::test]
async fn rules_come_from_the_system_and_nodes_that_differ_are_named() {
    // A system on which Berlin has the rules of Tokyo, and no other zone is installed.
    let directory = tempfile::tempdir().expect("a directory");
    let (system, empty) = (directory.path().join("system"), directory.path().join("none"));
    std::fs::create_dir_all(system.join("Europe")).expect("a directory");
    std::fs::copy("/usr/share/zoneinfo/Asia/Tokyo", system.join("Europe/Berlin")).expect("tzdata");
    std::fs::write(system.join("Europe/Paris"), "TZif2 cut off").expect("a file");
    std::fs::write(system.join("tzdata.zi"), "# version 1999z\n").expect("a file");
    let hours = "SELECT extract(hour FROM timestamptz '2026-12-25 12:00Z' AT TIME ZONE zone) \
        FROM unnest(ARRAY['europe/berlin', 'Europe/Paris', 'America/Vancouver']) zone";

    let mut cluster = ServerCluster::start(1, 1);
    restart_with_rules(&mut cluster.access[0], &system);
    let sql = cluster.connect().await;
    assert_eq!(sql.rows(hours).await, ["21", "13", "5"]);
    assert_eq!(sql.one("SHOW meridian.time_zone_rules").await, "1999z");
    assert_eq!(sql.fail("SET meridian.time_zone_rules = '2000a'").await.0, "55P02");
    let logged = |text: &str| cluster.access[0].log().contains(text);
    assert!(logged("time zone rules 1999z from") && logged("rules 1999z are older"));
    until("the leader warns", || logged("node dn1 has the time zone rules")).await;

    restart_with_rules(&mut cluster.access[0], &empty);
    let sql = cluster.connect().await;
    assert_eq!(sql.rows(hours).await, ["13", "13", "5"]);
    let version = sql.one("SHOW meridian.time_zone_rules").await;
    assert!(cluster.access[0].log().contains(&format!("time zone rules {version} from the built-in copy")));

    restart_with_rules(&mut cluster.access[0], Path::new(""));
    assert!(cluster.connect().await.one("SHOW meridian.time_zone_rules").await >= version, "the newer rules win");
}

#[tokio::test]
async fn a_zone_may_state_its_own_clock_changes() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let hours = "SELECT extract(hour FROM timestamptz '2024-07-01Z' AT TIME ZONE zone), \
        extract(hour FROM timestamptz '2024-03-15Z' AT TIME ZONE zone) \
        FROM unnest(ARRAY['CET-1CEST,M3.5.0,M10.5.0/3', 'aaa3bbb1,j60,300', '<+10>-10<+11>,M10.1.0,M4.1.0/3']) zone";
    assert_eq!(sql.rows(hours).await, ["2|1", "23|23", "10|11"]);
    sql.run("SET TIME ZONE 'CET-1CEST,M3.5.0,M10.5.0/3'").await;
    assert_eq!(sql.one("SELECT timestamptz '2024-03-30 12:00' + interval '1 day'").await, "2024-03-31 12:00:00+02");
    assert_eq!(sql.fail("SET TIME ZONE 'CET-1CEST,M13.5.0,M10.5.0'").await.0, "22023");
}

fn restart_with_rules(node: &mut ServerNode, directory: &Path) {
    node.kill();
    let mut command = node.command();
    command.env("TZDIR", directory);
    node.run_command(command);
    node.wait_ready();
}

async fn create_source(sql: &SqlClient) {
    sql.run("CREATE TABLE m (at timestamptz NOT NULL, v int); SELECT create_hypertable('m', 'at')").await;
}

fn query_of(arguments: &str) -> String {
    format!("SELECT time_bucket({arguments}) AS b, sum(v) AS s FROM m GROUP BY 1")
}

async fn create_aggregate(sql: &SqlClient, name: &str, arguments: &str, is_real_time: bool) {
    let options = format!("timescaledb.continuous, timescaledb.materialized_only = {}", !is_real_time);
    sql.run(&format!("CREATE MATERIALIZED VIEW {name} WITH ({options}) AS {} WITH NO DATA", query_of(arguments))).await;
}

async fn refresh(sql: &SqlClient, name: &str, start: &str, end: &str) {
    sql.run(&format!("CALL refresh_continuous_aggregate('{name}', {start}, {end})")).await;
}

async fn compare(sql: &SqlClient, aggregates: &[(&str, String)]) {
    for (name, arguments) in aggregates {
        let expected = sql.rows(&format!("{} ORDER BY 1", query_of(arguments))).await;
        assert_eq!(sql.rows(&format!("SELECT * FROM {name} ORDER BY 1")).await, expected, "{arguments}");
    }
}
