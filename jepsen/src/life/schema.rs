//! The application's tables, aggregates and policies, and the periods of its nodes.
//!
//! Times are ticks of the table `clock`, about one a second. Policies read that table, so a node's wrong clock cannot
//! make them drop rows that the model still expects.

use std::time::Duration;

pub const FIRST_TICK: i64 = 1000;
/// Ticks back from now for which readings are written. Most of them lie in compressed chunks.
pub const WRITTEN_TICKS: i64 = 20;
/// Ticks after which the retention policy may drop a reading.
pub const KEPT_TICKS: i64 = 24;
/// Events have the times from 0 to this one, in two chunk intervals, and are never dropped.
pub const EVENT_TICKS: i64 = 16;
/// The width of the widest bucket, and the chunk interval.
pub const BUCKET_TICKS: i64 = 8;
/// A tenant owns this many device numbers, from its own number times as much.
pub const DEVICES_PER_TENANT: i64 = 100;
/// Consumers of the job queue.
pub const CONSUMERS: usize = 2;
/// Rows of the large UPDATE, which lie in four chunks.
pub const COUNTERS: usize = 1000;
/// The tables of each request of line protocol.
pub const POINT_TABLES: [&str; 2] = ["points", "more_points"];
/// How long the nodes keep deleted rows. A purge follows a deletion after once to twice this time.
pub const HISTORY: Duration = Duration::from_secs(2);

/// Configuration keys that cut every period of a node to seconds, and let it log each run of a task. A large cache
/// would fill so slowly that it looks like a leak.
pub fn periods() -> Vec<String> {
    let history = format!("data.history={}ms", HISTORY.as_millis());
    let others = [
        "data.flush_after=500ms",
        "data.scrub_pause=5s",
        "restore.resume_within=5s",
        "data.page_cache=2MiB",
        "data.commit_history=4s",
        "tier.cache_size=4MiB",
        "tier.grace=3s",
        "cluster.image_every=50",
        "cluster.repair_after=10s",
        "log.format=json",
        "log.filter=info,meridian_engine::shard=debug,meridian_engine::wal=debug",
    ];
    others.map(str::to_owned).into_iter().chain([history]).collect()
}

/// A continuous aggregate with the columns (bucket, subject, n, total). A subject is a device number.
pub struct LifeAggregate {
    pub name: &'static str,
    /// The aggregate's rows, computed from the raw ones.
    pub query: &'static str,
    /// The definition of an aggregate that reads another one.
    stacked: Option<&'static str>,
    /// Whether its old buckets and their raw rows are dropped.
    pub expires: bool,
}

/// Each aggregate stands after its source.
pub const AGGREGATES: [LifeAggregate; 3] = [
    LifeAggregate {
        name: "by_device",
        query: "SELECT time_bucket(4, time) AS bucket, device AS subject, count(*) AS n, sum(value) AS total
                FROM readings GROUP BY 1, 2",
        stacked: None,
        expires: true,
    },
    LifeAggregate {
        name: "by_pair",
        query: "SELECT time_bucket(8, time) AS bucket, device / 2 * 2 AS subject, count(*) AS n, sum(value) AS total
                FROM readings GROUP BY 1, 2",
        stacked: Some(
            "SELECT time_bucket(8, bucket) AS bucket, subject / 2 * 2 AS subject, sum(n) AS n, sum(total) AS total
             FROM by_device GROUP BY 1, 2",
        ),
        expires: true,
    },
    LifeAggregate {
        name: "event_totals",
        query: "SELECT time_bucket(2, time) AS bucket, device AS subject, count(*) AS n, sum(value) AS total
                FROM events GROUP BY 1, 2",
        stacked: None,
        expires: false,
    },
];

/// Queries for rows that must not exist, each with what such a row means.
pub const CONSTRAINTS: [(&str, &str); 7] = [
    ("a key of devices is there twice", "SELECT device FROM devices GROUP BY 1 HAVING count(*) > 1"),
    ("a sequence gave a value twice", "SELECT serial FROM devices GROUP BY 1 HAVING count(*) > 1"),
    ("a key of readings is there twice", "SELECT device, time FROM readings GROUP BY 1, 2 HAVING count(*) > 1"),
    ("a key of bursts is there twice", "SELECT device, time FROM bursts GROUP BY 1, 2 HAVING count(*) > 1"),
    (
        "a reading has no device",
        "SELECT device, time FROM readings r WHERE NOT EXISTS (SELECT 1 FROM devices d WHERE d.device = r.device)",
    ),
    (
        "a note is not its device's",
        "SELECT device, time FROM (SELECT device, time, note FROM readings UNION ALL
         SELECT device, time, note FROM events) r WHERE note IS DISTINCT FROM lpad(device::text, 60, 'x')",
    ),
    (
        "the count of events differs from their rows",
        "SELECT * FROM (SELECT count(*) AS n FROM events) a, (SELECT sum(length(note)) / 60 AS n FROM events) b
         WHERE a.n <> b.n",
    ),
];

/// The text column of a device's readings and events.
pub fn note(device: i64) -> String {
    format!("{device:x>60}")
}

/// The statements that create everything but the policies.
pub fn tables(tenant_count: i64, replicas: u8) -> Vec<String> {
    let columns = "time bigint NOT NULL, value int NOT NULL CHECK (value >= 0), note text";
    let mut statements = vec![
        format!("CREATE TABLE clock AS SELECT {FIRST_TICK}::bigint AS tick"),
        "CREATE FUNCTION current_tick() RETURNS bigint LANGUAGE sql STABLE AS 'SELECT max(tick) FROM clock'".to_owned(),
        "CREATE TABLE tenants (device int PRIMARY KEY, value bigint NOT NULL)".to_owned(),
        format!(
            "INSERT INTO tenants SELECT (g - 1) * {DEVICES_PER_TENANT}, 0 FROM generate_series(1, {tenant_count}) g"
        ),
        "CREATE TABLE devices (device int PRIMARY KEY, value int NOT NULL, serial bigserial UNIQUE)".to_owned(),
        format!(
            "CREATE TABLE readings (device int REFERENCES devices ON DELETE CASCADE, {columns},
             PRIMARY KEY (device, time))"
        ),
        format!("CREATE TABLE samples (device int NOT NULL, {columns}, UNIQUE (device, time))"),
        format!("CREATE TABLE events (device int NOT NULL, {columns})"),
        "CREATE TABLE bursts (device int, time int, number int, PRIMARY KEY (device, time))".to_owned(),
        "CREATE TABLE keyless_bursts (device int, time int, number int)".to_owned(),
        "CREATE TABLE queue (id int PRIMARY KEY, times int NOT NULL)".to_owned(),
        "CREATE TABLE consumers (number int PRIMARY KEY, total bigint NOT NULL)".to_owned(),
        format!("INSERT INTO consumers SELECT g - 1, 0 FROM generate_series(1, {CONSUMERS}) g"),
        "CREATE TABLE counters (id int PRIMARY KEY, small bigint NOT NULL, large bigint NOT NULL)".to_owned(),
        format!(
            "SELECT create_hypertable('counters', 'id',
             chunk_time_interval => {}, replication_factor => {replicas})",
            COUNTERS / 4
        ),
        format!("INSERT INTO counters SELECT g - 1, 0, 0 FROM generate_series(1, {COUNTERS}) g"),
    ];
    // With six slots on up to five nodes, some node leads several of them.
    for (table, slots) in [("bursts", 2), ("keyless_bursts", 6)] {
        statements.push(format!(
            "SELECT create_hypertable('{table}', 'time', 'device', {slots},
             chunk_time_interval => 1000000, replication_factor => {replicas})"
        ));
    }
    for table in POINT_TABLES {
        statements.extend([
            format!(
                "CREATE TABLE {table} (time timestamptz, device text, early bigint, late bigint,
                 PRIMARY KEY (device, time))"
            ),
            format!("SELECT create_hypertable('{table}', 'time', 'device', 2, replication_factor => {replicas})"),
        ]);
    }
    for (table, slots) in [("readings", 4), ("events", 2), ("samples", 2)] {
        statements.extend([
            format!(
                "SELECT create_hypertable('{table}', 'time', 'device', {slots},
                 chunk_time_interval => {BUCKET_TICKS}, replication_factor => {replicas})"
            ),
            format!("SELECT set_integer_now_func('{table}', 'current_tick')"),
            format!("ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')"),
        ]);
    }
    statements.extend(AGGREGATES.iter().map(|LifeAggregate { name, query, stacked, .. }| {
        let options = "timescaledb.continuous, timescaledb.materialized_only = true";
        format!("CREATE MATERIALIZED VIEW {name} WITH ({options}) AS {} WITH NO DATA", stacked.unwrap_or(query))
    }));
    statements
}

/// The name of each policy, and the query that adds it and returns its job.
pub fn policies(has_backups: bool, has_tier: bool, has_standby: bool) -> Vec<(String, String)> {
    let policy = |kind: &str, function: &str, table: &str, ticks: String| {
        let call = format!("SELECT {function}('{table}', {ticks}, schedule_interval => INTERVAL '4 seconds')");
        (format!("{kind} policy of {table}"), call)
    };
    let compression = |table| policy("compression", "add_compression_policy", table, "2".to_owned());
    let retention = |table| policy("retention", "add_retention_policy", table, KEPT_TICKS.to_string());
    let mut policies = vec![compression("readings"), compression("events"), retention("readings")];
    policies.extend([compression("samples"), retention("samples")]);
    for LifeAggregate { name, expires, .. } in AGGREGATES {
        let start = if expires { WRITTEN_TICKS.to_string() } else { "NULL".to_owned() };
        policies.push(policy("refresh", "add_continuous_aggregate_policy", name, format!("{start}, 1")));
        policies.extend(expires.then(|| retention(name)));
    }
    let tiering = |table| policy("tiering", "add_tiering_policy", table, "6".to_owned());
    policies.extend(["readings", "events"].into_iter().filter(|_| has_tier).map(tiering));
    // A standby needs the steps that it has not replayed yet.
    let kept =
        if has_standby { "keep_all => '45 seconds', archive_every => '1 second'" } else { "keep_all => '10 seconds'" };
    let backups = format!("SELECT add_backup_policy(every => '4 seconds', keep_daily => '0 seconds', {kept})");
    policies.extend(has_backups.then(|| ("backup policy".to_owned(), backups)));
    policies
}
