//! A crowded hypertable without a space key spreads over the cluster by itself, and no statement can tell (R67, R68).

// covers view: meridian_information.hidden_keys

mod faults;

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

use crate::backups::archive::{POLICY, start_archive, switch, wait_for_replay};
use crate::common::{ServerCluster, ServerNode, SqlClient, meridian};

const COLUMNS: &str = "time timestamptz NOT NULL, site text, device int, job int, v int";
const KEYS: &str =
    "SELECT hypertable_name, key_columns, number_partitions FROM meridian_information.hidden_keys ORDER BY 1";
const WEEKS: &str = "SELECT count(*) FROM timescaledb_information.chunks WHERE hypertable_name = 't' \
                     GROUP BY range_start ORDER BY range_start";

/// A row of 500 devices for each of these seconds of a Monday. A job has one row a second too.
fn rows(first: u32, last: u32) -> String {
    format!(
        "SELECT timestamptz '2024-03-04 00:00+00' + s * interval '1 s', 's' || d % 3, d, d * 7 % 500, s + d \
         FROM generate_series({first}, {last}) s, generate_series(1, 500) d"
    )
}

async fn create(sql: &SqlClient, table: &str) {
    sql.run(&format!("CREATE TABLE {table} ({COLUMNS})")).await;
    sql.run(&format!("SELECT create_hypertable('{table}', 'time')")).await;
}

/// A spread hypertable `t`, and a plain table `twin` with the same rows.
async fn create_twins(sql: &SqlClient) {
    create(sql, "t").await;
    sql.run(&format!("CREATE TABLE twin ({COLUMNS})")).await;
    run_on_twins(sql, &format!("INSERT INTO @ {}", rows(0, 9))).await;
    assert_eq!(sql.rows(WEEKS).await, ["16"]);
}

/// Runs a statement on both tables, which `@` stands for, and compares their rows.
async fn run_on_twins(sql: &SqlClient, statement: &str) {
    for table in ["t", "twin"] {
        sql.run(&statement.replace('@', table)).await;
    }
    assert_eq!(digest(sql, "t").await, digest(sql, "twin").await, "{statement}");
}

async fn digest(sql: &SqlClient, table: &str) -> String {
    sql.one(&format!("SELECT count(*), md5(string_agg(r::text, '' ORDER BY r::text)) FROM {table} r")).await
}

/// Inserts small batches, as collectors do, until the period is cut. Returns the next second.
async fn crowd(sql: &SqlClient, first: u32) -> u32 {
    for second in first..first + 2000 {
        sql.run(&format!("INSERT INTO t {}", rows(second, second))).await;
        if sql.rows(WEEKS).await.len() > 1 {
            return second + 1;
        }
    }
    panic!("the period was never cut");
}

#[tokio::test]
async fn a_bulk_load_spreads_from_its_first_row_and_no_view_of_timescaledb_shows_the_key() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    create_twins(&sql).await;
    assert_eq!(sql.rows(KEYS).await, ["t|{device}|16"]);
    let primaries = "SELECT count(*) FROM meridian_information.placement WHERE table_name = 't' GROUP BY primary_node";
    assert_eq!(sql.rows(primaries).await, ["8", "8"]);
    assert_eq!(sql.one("SELECT column_name FROM timescaledb_information.dimensions").await, "time");
    assert_eq!(sql.one("SELECT reloptions::text LIKE '%hash%' FROM pg_class WHERE relname = 't'").await, "f");

    let plan = sql.rows("EXPLAIN SELECT * FROM t WHERE device = 7").await.join("\n");
    assert!(plan.contains("1 scanned, 15 pruned"), "{plan}");
    for statement in [
        "UPDATE @ SET device = device + 1000 WHERE device % 10 = 0",
        "UPDATE @ SET v = v + 1 WHERE device IN (7, 1010)",
        "DELETE FROM @ WHERE job % 7 = 0",
        "DELETE FROM @ WHERE device IN (SELECT generate_series(1000, 1200))",
        "ALTER TABLE @ RENAME device TO meter",
        "CREATE UNIQUE INDEX ON @ (meter, time)",
        "INSERT INTO @ SELECT * FROM twin ON CONFLICT (meter, time) DO UPDATE SET v = -excluded.v",
    ] {
        run_on_twins(&sql, statement).await;
    }
    assert_eq!(sql.rows(KEYS).await, ["t|{meter}|16"]);

    // A sparse backfill gets one chunk for each period, as it would without the key.
    run_on_twins(&sql, "INSERT INTO @ SELECT date '2020-01-02' + 7 * w, 's', d FROM generate_series(0, 19) w, generate_series(1, 50) d").await;
    assert_eq!(sql.one("SELECT count(*) FROM show_chunks('t')").await, "36");
    assert_eq!(sql.one("SELECT count(*) FROM t WHERE meter = 3 AND time < '2021-01-01'").await, "20");
}

#[tokio::test]
async fn a_bulk_load_spreads_although_its_query_returns_small_batches() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    create(&sql, "t").await;
    sql.run(&format!("INSERT INTO t {} ORDER BY s, d", rows(0, 199))).await;
    assert_eq!(sql.rows(WEEKS).await, ["16"]);

    for (table, order) in [("unsorted", ""), ("by_time", "ORDER BY time"), ("by_device", "ORDER BY device, time")] {
        create(&sql, table).await;
        sql.run(&format!("INSERT INTO {table} SELECT * FROM t {order}")).await;
        assert_eq!(sql.one(&format!("SELECT count(*) FROM show_chunks('{table}')")).await, "16", "{table}");
        assert_eq!(digest(&sql, table).await, digest(&sql, "t").await, "{table}");
    }

    // The last rows are written although they are too few for a verdict.
    create(&sql, "few").await;
    assert_eq!(sql.rows("INSERT INTO few SELECT * FROM t WHERE device = 1 RETURNING v").await.len(), 200);
    assert_eq!(sql.one("SELECT count(*) FROM few").await, "200");
}

#[tokio::test]
async fn a_sparse_backfill_after_ddl_of_its_transaction_gets_one_chunk_for_each_period() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    for ddl in
        ["ALTER TABLE @ ADD x int", "ALTER TABLE @ ALTER v TYPE bigint", "CREATE UNIQUE INDEX ON @ (device, time)"]
    {
        create_twins(&sql).await;
        sql.run("BEGIN").await;
        for statement in [
            ddl,
            "INSERT INTO @ SELECT date '2020-01-02' + 7 * w, 's', d FROM generate_series(0, 19) w, generate_series(1, 50) d",
            "UPDATE @ SET v = 5 WHERE device = 3",
        ] {
            run_on_twins(&sql, statement).await;
        }
        assert_eq!(sql.one("SELECT count(*) FROM t WHERE device = 3").await, "30", "{ddl}");
        sql.run("COMMIT").await;

        run_on_twins(&sql, "DELETE FROM @ WHERE device = 4").await;
        assert_eq!(sql.one("SELECT count(*) FROM show_chunks('t')").await, "36", "{ddl}");
        sql.run("DROP TABLE t, twin").await;
    }
}

#[tokio::test]
async fn one_node_slow_loads_and_few_series_get_no_key() {
    let mut cluster = ServerCluster::start(1, 1);
    let sql = cluster.connect().await;
    create(&sql, "alone").await;
    sql.run(&format!("INSERT INTO alone {}", rows(0, 9))).await;

    cluster.add_data("dn2", &[]);
    cluster.wait_ready();
    for (table, values) in
        [("slow", "n * interval '1 min', 's', n % 500"), ("few", "n / 10 * interval '1 ms', 's', n % 10")]
    {
        create(&sql, table).await;
        let insert = format!("SELECT timestamptz '2024-03-04' + {values}, 0, n % 700 FROM generate_series(1, 9000) n");
        sql.run(&format!("INSERT INTO {table} {insert}")).await;
    }
    assert!(sql.rows(KEYS).await.is_empty());
}

#[tokio::test]
async fn small_batches_get_their_period_cut_beside_old_snapshots() {
    let cluster = ServerCluster::start(1, 2);
    let (sql, reader) = (cluster.connect().await, cluster.connect().await);
    create(&sql, "t").await;
    sql.run("INSERT INTO t VALUES ('2024-03-04 00:00:20+00', 'early', 1)").await;
    reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT count(*) FROM t").await;
    sql.run("DELETE FROM t").await;

    // The first cut waits in vain for this transaction. Writers queue behind it, and none fails for that.
    let holder = cluster.connect().await;
    holder.run("BEGIN; LOCK t IN ROW EXCLUSIVE MODE").await;
    sql.run("SET lock_timeout = '10ms'").await;
    for second in 0..12 {
        sql.run(&format!("INSERT INTO t {}", rows(second, second))).await;
        sql.run("BEGIN; LOCK t IN ROW EXCLUSIVE MODE NOWAIT; COMMIT").await;
    }
    holder.run("COMMIT").await;

    let seconds = crowd(&sql, 12).await;
    sql.run("RESET lock_timeout").await;
    assert_eq!(sql.rows(WEEKS).await, ["1", "16"]);
    assert_eq!(reader.one("SELECT site FROM t WHERE time = '2024-03-04 00:00:20+00' AND device = 1").await, "early");
    reader.run("COMMIT").await;

    // Late rows join the old chunk, and a key finds its rows on both sides of the cut.
    sql.run("ALTER TABLE t ADD PRIMARY KEY (time, device)").await;
    sql.run(&format!("INSERT INTO t {} ON CONFLICT (time, device) DO UPDATE SET v = 0", rows(0, seconds))).await;
    let counts = sql.one("SELECT count(*), count(*) FILTER (WHERE v = 0) FROM t").await;
    assert_eq!(counts, format!("{}|{}", 500 * (seconds + 1), 500 * seconds));

    // Retention sees the whole week, as without the cut.
    for bound in ["older_than", "newer_than"] {
        let at = if bound == "older_than" { "2024-03-06" } else { "2024-03-04" };
        assert_eq!(
            sql.one(&format!("SELECT count(*) FROM drop_chunks('t', {bound} => timestamptz '{at}')")).await,
            "0"
        );
    }
    sql.run("SELECT set_chunk_time_interval('t', INTERVAL '1 day')").await;
    assert_eq!(sql.one("SELECT count(*) FROM drop_chunks('t', timestamptz '2024-03-08')").await, "17");
}

#[tokio::test]
async fn a_key_without_the_hidden_column_gathers_the_rows() {
    let cluster = ServerCluster::start(1, 2);
    let (sql, old) = (cluster.connect().await, cluster.connect().await);
    create_twins(&sql).await;
    let before = digest(&sql, "t").await;
    sql.run("CREATE TABLE fired (n int); GRANT INSERT ON fired TO PUBLIC").await;
    sql.run("CREATE FUNCTION fire() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO fired VALUES (1); RETURN NULL; END'").await;
    sql.run("CREATE ROLE owner; ALTER TABLE t OWNER TO owner; ALTER TABLE twin OWNER TO owner; GRANT CREATE ON SCHEMA public TO owner").await;
    sql.run("CREATE TRIGGER fires AFTER INSERT OR DELETE ON t EXECUTE FUNCTION fire(); SET ROLE owner").await;

    assert_eq!(sql.fail("ALTER TABLE t ADD UNIQUE (time, site)").await.0, "23505");
    sql.run("BEGIN; SAVEPOINT s; ALTER TABLE t ADD UNIQUE (time, job); ROLLBACK TO s").await;
    sql.run("DELETE FROM t WHERE device = 3 AND v < 0; COMMIT").await;
    assert_eq!(sql.rows(KEYS).await, ["t|{device}|16"]);

    sql.run("RESET ROLE; TRUNCATE fired; SET ROLE owner").await;
    old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1 FROM twin LIMIT 1").await;
    run_on_twins(&sql, "ALTER TABLE @ ADD UNIQUE (time, job)").await;
    sql.run("RESET ROLE; DROP TRIGGER fires ON t").await;
    assert_eq!(sql.one("SELECT count(*) FROM fired").await, "0");
    assert!(sql.rows(KEYS).await.is_empty());

    assert_eq!(digest(&old, "t").await, before);
    assert_eq!(old.one("SELECT count(*) FROM t WHERE device = 7").await, "10");
    for change in ["DELETE FROM t WHERE device = 7", "UPDATE t SET job = -job WHERE device = 8"] {
        old.run("SAVEPOINT s").await;
        assert_eq!(old.fail(change).await.0, "40001", "{change}");
        old.run("ROLLBACK TO s").await;
    }
    old.run("ROLLBACK").await;

    assert_eq!(sql.fail("INSERT INTO t VALUES ('2024-03-04 00:00+00', 's', 9999, 7)").await.0, "23505");
    run_on_twins(&sql, "INSERT INTO @ SELECT time, site, -device, job FROM twin ON CONFLICT (time, job) DO UPDATE SET device = excluded.device").await;
    run_on_twins(&sql, "DELETE FROM @ WHERE device < -250").await;
}

#[tokio::test]
async fn an_older_snapshot_outlasts_the_drop_of_the_hidden_column() {
    let cluster = ServerCluster::start(1, 2);
    let (sql, old) = (cluster.connect().await, cluster.connect().await);
    create_twins(&sql).await;
    old.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;

    run_on_twins(&sql, "ALTER TABLE @ DROP device").await;
    run_on_twins(&sql, &format!("INSERT INTO @ SELECT a, b, d, e FROM ({}) r (a, b, c, d, e)", rows(10, 10))).await;
    assert_eq!(old.one("SELECT count(*) FROM t").await, "5000");
    assert_eq!(digest(&old, "t").await, digest(&old, "twin").await);
    old.run("COMMIT").await;

    // The next drop meets tombstones of both kinds.
    run_on_twins(&sql, "DELETE FROM @ WHERE job < 100").await;
    run_on_twins(&sql, "ALTER TABLE @ DROP site").await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "4400");
}

#[tokio::test]
async fn the_hidden_column_can_be_retyped_dropped_and_replaced_by_a_space_key() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    for statement in [
        "BEGIN; UPDATE @ SET v = 0 WHERE job < 50; ALTER TABLE @ ALTER device TYPE text; \
         UPDATE @ SET v = 1 WHERE device = '7'; INSERT INTO @ VALUES ('2024-05-01', 's', 'new'); COMMIT",
        "ALTER TABLE @ DROP device",
    ] {
        create_twins(&sql).await;
        sql.run(
            "CREATE MATERIALIZED VIEW daily WITH (timescaledb.continuous) AS \
             SELECT time_bucket('1 day', time) AS day, site, count(*) FROM t GROUP BY 1, 2",
        )
        .await;
        run_on_twins(&sql, statement).await;
        run_on_twins(&sql, "DELETE FROM @ WHERE job IN (SELECT generate_series(1, 100)) OR job IS NULL").await;
        sql.run("CALL refresh_continuous_aggregate('daily', NULL, NULL)").await;
        assert_eq!(sql.one("SELECT sum(count) FROM daily").await, "4000");
        sql.run("DROP TABLE t, twin CASCADE").await;
    }

    create_twins(&sql).await;
    sql.run("SELECT add_dimension('t', by_hash('site', 2))").await;
    run_on_twins(&sql, "INSERT INTO @ SELECT time + interval '1 week', site, device, job, v FROM twin").await;
    assert!(sql.rows(KEYS).await.is_empty());
    let by_site =
        "SELECT site, count(*) FROM @ WHERE time < '2024-03-05' GROUP BY site HAVING count(*) > 1000 ORDER BY 1";
    assert_eq!(sql.rows(&by_site.replace('@', "t")).await, sql.rows(&by_site.replace('@', "twin")).await);
    assert_eq!(sql.one("SELECT count(*) FROM t WHERE site = 's1' AND device = 7").await, "20");
    run_on_twins(&sql, "ALTER TABLE @ ADD UNIQUE (time, site, job)").await;
    run_on_twins(&sql, "INSERT INTO @ SELECT time, site, 0, job FROM twin ON CONFLICT DO NOTHING").await;
}

#[tokio::test]
async fn a_hidden_column_is_released_after_other_ddl_of_the_transaction() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    create_twins(&sql).await;
    run_on_twins(&sql, "BEGIN; ALTER TABLE @ DROP site; ALTER TABLE @ DROP device; COMMIT").await;
    run_on_twins(&sql, "DELETE FROM @ WHERE job IN (SELECT generate_series(1, 100))").await;
    sql.run("DROP TABLE t, twin").await;

    create_twins(&sql).await;
    sql.run("DELETE FROM t").await;
    sql.run("BEGIN; SELECT add_dimension('t', by_hash('site', 2)); ALTER TABLE t DROP device; COMMIT").await;
    sql.run("INSERT INTO t SELECT time, site, job, v FROM twin").await;
    assert_eq!(sql.one("SELECT count(*) FROM t WHERE site = 's1'").await, "1670");
}

#[tokio::test]
async fn a_standby_and_a_restore_follow_a_cut_and_a_release() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--set", &format!("backup.url=file://{}", directory.path().display())];
    let (cluster, standby) = (ServerCluster::start_with(1, 2, &flags), ServerNode::start_with(&flags));
    let (sql, follower) = (cluster.connect().await, standby.connect().await);
    create(&sql, "t").await;
    sql.run(&format!("INSERT INTO t {}", rows(0, 0))).await;
    start_archive(&sql, POLICY).await;
    let to = format!("--to=postgresql://meridian@127.0.0.1:{}/meridian", standby.sql_port());
    assert_eq!(meridian(&["restore", "--standby", &to]).code, Some(0));

    crowd(&sql, 1).await;
    for (number, statement) in
        ["DELETE FROM t WHERE device = 9", "ALTER TABLE t ADD UNIQUE (time, job)"].iter().enumerate()
    {
        sql.run(statement).await;
        let time = switch(&sql).await;
        wait_for_replay(&follower, &time).await;
        sql.run(&format!("CALL restore_database('meridian', 'd{number}', as_of => '{time}')")).await;
        let restored = SqlClient::connect_to(cluster.access[0].sql_port(), &format!("d{number}")).await;

        let point = "SELECT count(*) FROM t WHERE device = 7";
        for copy in [&follower, &restored] {
            assert_eq!(digest(copy, "t").await, digest(&sql, "t").await, "{statement}");
            assert_eq!(copy.one(point).await, sql.one(point).await, "{statement}");
        }
        restored.run("DELETE FROM t WHERE device IN (SELECT generate_series(1, 500))").await;
        assert_eq!(restored.one("SELECT count(*) FROM t").await, "0");
    }
}

/// Sends one sample for each of 100 series of a single metric.
async fn send_samples(node: &ServerNode, table: &str) {
    let field = |tag: u8, contents: &[u8]| [&[tag, u8::try_from(contents.len()).unwrap()], contents].concat();
    let label =
        |name: &str, value: &str| field(0x0a, &[field(0x0a, name.as_bytes()), field(0x12, value.as_bytes())].concat());
    let sample = field(0x12, &[&[0x09][..], &1_f64.to_le_bytes(), &[0x10, 1]].concat());
    let series = |number: u32| {
        field(0x0a, &[label("__name__", "up"), label("pod", &number.to_string()), sample.clone()].concat())
    };
    let request: Vec<u8> = (0..100).flat_map(series).collect();

    // Snappy: the length as a varint, and one literal with its length less one.
    let length = u16::try_from(request.len()).unwrap();
    let [low, high] = (length - 1).to_le_bytes();
    let body = [&[0x80 | (length & 0x7f) as u8, u8::try_from(length >> 7).unwrap(), 61 << 2, low, high][..], &request]
        .concat();
    let head = format!(
        "POST /api/v1/write?table={table} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\
         Content-Encoding: snappy\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );

    let mut stream = TcpStream::connect(node.grpc_address()).await.unwrap();
    stream.write_all(&[head.as_bytes(), &body].concat()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
}

#[tokio::test]
async fn remote_write_spreads_a_single_metric_also_in_a_table_by_name() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run(
        "CREATE TABLE by_name (time timestamptz NOT NULL, name text, labels jsonb, value float8, \
         UNIQUE NULLS NOT DISTINCT (name, labels, time)) WITH (tsdb.hypertable, tsdb.hash_partitions = 'name')",
    )
    .await;
    sql.wait_for(KEYS, &["by_name|{labels}|16"]).await;

    for table in ["by_name", "made"] {
        send_samples(&cluster.access[0], table).await;
        send_samples(&cluster.access[0], table).await;
        assert_eq!(sql.one(&format!("SELECT count(*) > 12 FROM show_chunks('{table}')")).await, "t", "{table}");
        let counts = format!("SELECT count(*) FROM {table} WHERE name = 'up' GROUP BY name HAVING count(*) > 1");
        assert_eq!(sql.one(&counts).await, "100");
        assert_eq!(sql.one(&format!(r#"SELECT count(*) FROM {table} WHERE labels = '{{"pod": "7"}}'"#)).await, "1");
    }
}
