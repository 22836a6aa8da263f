//! Space keys that are added to a hypertable with rows (R41).

use std::cell::Cell;

use crate::common::{ServerCluster, ServerNode, SqlClient};

const CREATE: &str = "
    CREATE TABLE m (time int NOT NULL, device int, site int, v int, UNIQUE (time, device, site));
    SELECT create_hypertable('m', 'time', chunk_time_interval => 100)";
const GROUPS: &str = "SELECT count(*), min(n), max(n) FROM (SELECT count(*) n FROM m GROUP BY device) t";

/// Upserts a row for each of 100 devices at each of these times.
fn upsert(times: &str) -> String {
    format!(
        "INSERT INTO m SELECT t, d, d % 17, 1 FROM unnest(ARRAY[{times}]) t, generate_series(1, 100) d \
         ON CONFLICT (time, device, site) DO UPDATE SET v = m.v + 1"
    )
}

/// The number of chunks of each interval.
async fn slots(sql: &SqlClient) -> String {
    let chunks = "timescaledb_information.chunks WHERE hypertable_name = 'm'";
    sql.rows(&format!("SELECT count(*) FROM {chunks} GROUP BY range_start_integer ORDER BY range_start_integer"))
        .await
        .join(" ")
}

async fn primaries(sql: &SqlClient, start: &str) -> String {
    let chunks = "timescaledb_information.chunks JOIN meridian_information.placement USING (chunk_name)";
    sql.one(&format!(
        "SELECT count(DISTINCT primary_node) FROM {chunks} WHERE table_name = 'm' AND range_start_integer {start}"
    ))
    .await
}

#[tokio::test]
async fn a_key_that_is_added_under_load_spreads_the_next_interval_and_loses_no_row() {
    let mut cluster = ServerCluster::start(1, 3);
    let (sql, writer) = (cluster.connect().await, cluster.connect().await);
    sql.run(CREATE).await;
    sql.run("SELECT set_replication_factor('m', 2)").await;
    sql.run(&upsert("0")).await;
    assert_eq!(sql.fail("SELECT add_dimension('m', by_hash('v', 6))").await.0, "TS103");
    let (is_added, mut rounds) = (Cell::new(false), 0);
    let add = async {
        sql.wait_for("SELECT count(*) > 200 FROM m", &["t"]).await;
        sql.run("SELECT add_dimension('m', by_hash('device', 6))").await;
        is_added.set(true);
    };
    // Each round meets the keys of the round before, and begins an interval.
    let write = async {
        let mut is_last = false;
        while !is_last {
            is_last = is_added.get();
            writer.run(&upsert(&format!("{}, {}", rounds * 100, rounds * 100 + 100))).await;
            rounds += 1;
        }
    };
    tokio::join!(add, write);
    let (slots, times) = (slots(&sql).await, rounds + 1);
    assert!(slots.starts_with("1 1 1") && slots.ends_with('6'), "{slots}");
    assert_eq!(primaries(&sql, &format!("= {}", rounds * 100)).await, "3");
    assert_eq!(sql.one(GROUPS).await, format!("100|{times}|{times}"));
    assert_eq!(sql.one(&GROUPS.replace("FROM m", "FROM m WHERE time < 300")).await, "100|3|3");
    assert_eq!(sql.one("SELECT sum(v) FROM m WHERE device = 7").await, (2 * rounds + 1).to_string());
    assert_eq!(sql.fail("INSERT INTO m VALUES (0, 5, 5, 0)").await.0, "23505");
    let pairs = "SELECT count(*) FROM m a JOIN m b USING (device) WHERE a.time < 300";
    assert_eq!(sql.one(pairs).await, (300 * times).to_string());
    assert_eq!(sql.one(&format!("{pairs} AND b.time < 300")).await, "900");
    sql.run("UPDATE m SET device = device + 100").await;
    assert_eq!(sql.one("SELECT count(*) FROM m WHERE device = 142").await, times.to_string());
    cluster.assert_no_panic();
}

#[tokio::test]
async fn aggregates_and_backups_span_two_late_keys() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--set", &format!("backup.url=file://{}", directory.path().display())];
    let node = ServerNode::start_with(&flags);
    let sql = node.connect().await;
    sql.run(CREATE).await;
    sql.run("CREATE FUNCTION tick() RETURNS int LANGUAGE sql STABLE AS 'SELECT 1000'").await;
    sql.run("SELECT set_integer_now_func('m', 'tick')").await;
    sql.run(&upsert("0, 100")).await;
    let query = "SELECT time_bucket(1000, time) AS bucket, device, sum(v) AS v FROM m GROUP BY 1, 2";
    sql.run(&format!("CREATE MATERIALIZED VIEW sums WITH (timescaledb.continuous) AS {query}")).await;
    sql.run("BEGIN; SELECT add_dimension('m', 'site', 5); ROLLBACK").await;
    sql.run(&format!("BEGIN; SELECT add_dimension('m', 'device', 3); {}; COMMIT", upsert("200"))).await;
    sql.run(&upsert("300")).await;
    sql.run("SELECT add_dimension('m', 'site', 2)").await;
    sql.run(&upsert("400")).await;
    sql.run("CALL backup_cluster()").await;
    let restored = ServerNode::start_with(&flags);
    let other = restored.connect().await;
    other.run("CALL restore_cluster()").await;
    for sql in [sql, other] {
        sql.run(&upsert("0, 100, 200, 300, 400")).await;
        assert_eq!(slots(&sql).await, "1 1 1 3 6");
        assert_eq!(sql.one(GROUPS).await, "100|5|5");
        assert_eq!(sql.one("SELECT sum(v) FROM m WHERE device = 20 AND site = 3").await, "10");
        sql.run("CALL refresh_continuous_aggregate('sums', 0, 1000)").await;
        assert_eq!(sql.one("SELECT count(*), min(v), max(v) FROM sums").await, "100|10|10");
    }
}
