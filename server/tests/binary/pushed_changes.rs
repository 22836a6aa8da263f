//! UPDATE and DELETE on data nodes: which statements run there, and that their rows stay there.

use crate::common::{PostgresServer, ServerCluster, SessionPair, SqlClient, TcpProxy};

const SCHEMA: &str = "
    CREATE TYPE mood AS ENUM ('bad', 'good');
    CREATE TABLE m (time int NOT NULL, device text, v int NOT NULL DEFAULT 7 CHECK (v >= 0), tag varchar(3),
        at time(1), mood mood, list int[], twice bigint GENERATED ALWAYS AS (coalesce(v, 0) * 2) STORED,
        CHECK (coalesce(tag, device) <> ''));
    CREATE TABLE o (device text, factor int);
    CREATE TABLE parent (id int PRIMARY KEY, v int);
    CREATE TABLE keyed (id int PRIMARY KEY, parent int REFERENCES parent, v int, price numeric(6, 2) DEFAULT 0.05)";
const ROWS: &str = "
    INSERT INTO m SELECT t / 2, 'd' || t / 2 % 3, t / 2 FROM generate_series(0, 59) t;
    INSERT INTO o VALUES ('d0', 10), ('d1', 20), ('d1', 20), (NULL, 4);
    INSERT INTO parent VALUES (1);
    INSERT INTO keyed SELECT n, 1 FROM generate_series(1, 5) n";

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn dml_runs_on_expected_node_and_matches_postgresql() {
    let (cluster, postgres) = (ServerCluster::start(1, 2), PostgresServer::start());
    let pair = SessionPair { ours: cluster.connect().await, theirs: postgres.connect().await };
    tokio::join!(pair.ours.run(SCHEMA), pair.theirs.run(SCHEMA));
    pair.ours.run("SELECT create_hypertable('m', 'time', 'device', 3, chunk_time_interval => 15)").await;
    pair.ours.run("ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'device')").await;
    tokio::join!(pair.ours.run(ROWS), pair.theirs.run(ROWS));
    pair.compress().await;
    for line in include_str!("pushed_changes.sql").lines().skip(1) {
        if let Some((statement, way)) = line.split_once(" -- ") {
            let plan = pair.ours.rows(&format!("EXPLAIN {statement}")).await;
            assert!(plan[if way == "data nodes" { 1 } else { 2 }].contains(way), "{line}: {plan:#?}");
        }
        for statement in [line, "SELECT * FROM m; SELECT * FROM keyed"] {
            let (ours, theirs) = pair.ask(statement).await;
            assert_eq!(ours, theirs, "{line}");
        }
    }
    a_deleted_key_is_locked(&pair.ours, &cluster.connect().await).await;
    unchosen_duplicates_stay(&pair.ours).await;
}

async fn a_deleted_key_is_locked(sql: &SqlClient, other: &SqlClient) {
    sql.run("BEGIN; DELETE FROM keyed WHERE id = 101").await;
    other.run("SET lock_timeout = 20").await;
    assert_eq!(other.fail("INSERT INTO keyed VALUES (101)").await.0, "55P03");
    sql.run("COMMIT").await;
    other.run("RESET lock_timeout; INSERT INTO keyed VALUES (101)").await;
}

async fn unchosen_duplicates_stay(sql: &SqlClient) {
    for is_pushed in [true, false] {
        sql.run(&format!("SET meridian.enable_change_pushdown = {is_pushed}; DELETE FROM m")).await;
        sql.run("INSERT INTO m SELECT n % 2 * 20, 'd' FROM generate_series(1, 400) n").await;
        let updated = sql.rows("UPDATE m SET v = 1 WHERE random() < 0.5 RETURNING v").await.len();
        assert_eq!(sql.rows("SELECT count(*), count(*) FILTER (WHERE v = 1) FROM m").await, [format!("400|{updated}")]);
        let deleted = sql.rows("DELETE FROM m WHERE random() < 0.5 RETURNING v").await.len();
        assert_eq!(sql.one("SELECT count(*) FROM m").await, (400 - deleted).to_string());
    }
}

#[tokio::test]
async fn changed_rows_do_not_leave_their_data_node() {
    let (mut cluster, proxy) = (ServerCluster::start(1, 0), TcpProxy::start());
    cluster.add_data("dn1", &["--set", &format!("cluster.advertise={}", proxy.address())]);
    proxy.lead_to(&cluster.data[0].cluster_address());
    cluster.wait_ready();
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE m (time int PRIMARY KEY, v int CHECK (v >= 0), note text)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 5000)").await;
    // 10 MB, which take two rounds.
    sql.run("INSERT INTO m SELECT n, 0, repeat('x', 1000) FROM generate_series(0, 9999) n").await;

    let before = proxy.bytes();
    let plan = sql.rows("EXPLAIN (ANALYZE, COSTS OFF, TIMING OFF) UPDATE m SET v = v + 1").await;
    assert_eq!(plan[..2], ["Update on m (actual rows=10000 loops=1)", "  Changed On: data nodes"]);
    let of_updates = proxy.bytes() - before;
    // The join would otherwise fetch a sample of the table first.
    let before = proxy.bytes();
    sql.run("ANALYZE m").await;
    let of_sample = proxy.bytes() - before;
    assert!(of_sample < 800_000, "a sample has at most 512 KiB");
    let before = proxy.bytes();
    sql.run("DELETE FROM m USING (VALUES (0), (1)) s (rest) WHERE time % 4 = rest").await;
    // This comes last, since its write intents change the table's size until they are discarded.
    assert_eq!(sql.fail("UPDATE m SET v = 9998 - time").await.0, "23514");
    let mut bytes = of_updates + proxy.bytes() - before;
    // If the table's size has changed since ANALYZE, as by a late flush, the join fetches one more sample.
    if bytes > of_sample / 2 {
        bytes = bytes.saturating_sub(of_sample);
    }
    assert!(bytes < 50_000, "{bytes} bytes, and the hashes of the deleted rows alone have 80,000");

    sql.run("SET meridian.enable_change_pushdown = off; UPDATE m SET v = v + 1 WHERE time < 1000").await;
    assert!(proxy.bytes() - before > 1_000_000, "500 rows go to the gateway and back");
    cluster.data[0].restart();
    assert_eq!(sql.rows("SELECT count(*), sum(v) FROM m").await, ["5000|5500"]);
}
