//! Changes of a hypertable's number of slots, and statements that reach many slots.

use std::ops::Range;
use std::pin::pin;

use bytes::Bytes;
use futures::SinkExt;

use crate::common::{ServerCluster, ServerNode, SqlClient};

const CREATE: &str = "
    CREATE TABLE m (time int NOT NULL, device int, v int, UNIQUE (time, device));
    SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => 100);
    INSERT INTO m SELECT t, d, 1 FROM generate_series(0, 199, 10) t, generate_series(1, 100) d";
const LATER: &str = "INSERT INTO m SELECT t, d, 1 FROM generate_series(200, 299, 10) t, generate_series(1, 100) d";

/// The number of chunks of each interval.
async fn slots(sql: &SqlClient, table: &str) -> String {
    let chunks = format!("timescaledb_information.chunks WHERE hypertable_name = '{table}'");
    sql.rows(&format!("SELECT range_start_integer, count(*) FROM {chunks} GROUP BY 1 ORDER BY 1")).await.join(" ")
}

#[tokio::test]
async fn later_periods_get_more_slots_and_earlier_ones_keep_theirs() {
    let mut cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    sql.run(CREATE).await;
    sql.run("INSERT INTO m VALUES (9900, 1, 1)").await;
    sql.run("SELECT set_number_partitions('public.m', 16, 'device')").await;
    sql.run(&LATER.replace("(1, 100)", "(1, 300)")).await;

    // Old times keep their slots, so a key finds its row on both sides of the change.
    let upsert = "INSERT INTO m SELECT t, d, 1 FROM generate_series(190, 200, 10) t, generate_series(1, 100) d \
                  ON CONFLICT (time, device) DO UPDATE SET v = m.v + 1";
    sql.run(upsert).await;
    cluster.kill_all();
    cluster.run_all();
    cluster.wait_ready();
    let sql = cluster.connect().await;
    assert_eq!(slots(&sql, "m").await, "0|2 100|2 200|16 9900|1");
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM m").await, "5001|5201");
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM m WHERE device IN (7, 8)").await, "60|64");
    assert_eq!(sql.one("SELECT count(*), max(n) FROM (SELECT count(*) n FROM m GROUP BY device) t").await, "300|31");
    assert_eq!(sql.fail("INSERT INTO m VALUES (0, 5, 0)").await.0, "23505");
    sql.run("UPDATE m SET time = 295 WHERE time = 0").await;
    assert_eq!(sql.one("SELECT count(*) FROM m WHERE time = 295 AND device = 42").await, "1");

    sql.run("SELECT set_replication_factor('m', 2)").await;
    sql.wait_for("SELECT min(live_copies), max(live_copies) FROM meridian_information.placement", &["2|2"]).await;
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_change_takes_effect_at_its_commit_and_comes_back_with_a_backup() {
    let directory = tempfile::tempdir().unwrap();
    let flags = ["--set", &format!("backup.url=file://{}", directory.path().display())];
    let node = ServerNode::start_with(&flags);
    let sql = node.connect().await;
    sql.run(CREATE).await;
    sql.run("BEGIN; SELECT set_number_partitions('m', 3); ROLLBACK").await;
    sql.run(LATER).await;
    sql.run("BEGIN; SELECT set_number_partitions('m', 5); INSERT INTO m VALUES (300, 1, 1), (300, 2, 1); COMMIT").await;
    sql.run(&LATER.replace("200, 299", "310, 499")).await;
    sql.run("SELECT set_number_partitions('m', 1)").await;
    sql.run(&LATER.replace("200, 299", "500, 599")).await;
    sql.run("CALL backup_cluster()").await;
    let restored = ServerNode::start_with(&flags);
    let other = restored.connect().await;
    other.run("CALL restore_cluster()").await;
    for sql in [sql, other] {
        assert_eq!(slots(&sql, "m").await, "0|2 100|2 200|2 300|2 400|5 500|1");
        assert_eq!(sql.one("SELECT count(*) FROM m WHERE device = 2").await, "60");
        assert_eq!(sql.fail("INSERT INTO m VALUES (410, 77, 0)").await.0, "23505");
        sql.run("DROP TABLE m").await;
    }
}

#[tokio::test]
async fn statement_over_many_slots_is_atomic() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE m (time int NOT NULL, device int, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 300, replication_factor => 2)").await;
    let insert = "INSERT INTO m SELECT 1, d, 1 FROM generate_series(1, 3000) d";
    sql.run(&format!("BEGIN; {insert}; SAVEPOINT s; {insert}; ROLLBACK TO s; COMMIT; BEGIN; {insert}; ROLLBACK")).await;
    // The bundle for this node gets no answer, and its write batches are retried at the other replicas.
    cluster.data[1].kill();
    sql.run(insert).await;
    assert_eq!(sql.one("SELECT count(*), count(DISTINCT device) FROM m").await, "6000|3000");
}

#[tokio::test]
async fn slots_change_during_a_copy_and_gaps_are_filled_across_the_change() {
    let cluster = ServerCluster::start(1, 2);
    let (sql, writer, reader) = (cluster.connect().await, cluster.connect().await, cluster.connect().await);
    sql.run(CREATE).await;
    let rows = |times: Range<u32>| {
        let lines = times.flat_map(|time| (1..=2000).map(move |device| format!("{time}\t{device}\t1\n")));
        Bytes::from(lines.collect::<String>())
    };
    let mut copy = pin!(writer.client.copy_in::<_, Bytes>("COPY m FROM STDIN").await.unwrap());
    copy.send(rows(200..300)).await.unwrap();
    reader.wait_for("SELECT count(*) FROM show_chunks('m')", &["6"]).await;
    let rest = async {
        let has_begun = "SELECT count(*) FROM pg_stat_activity WHERE query LIKE 'SELECT set_number%'";
        reader.wait_for(has_begun, &["1"]).await;
        // Late rows, and rows of a time without chunks.
        copy.send([rows(5..6), rows(300..301)].concat().into()).await.unwrap();
        copy.finish().await.unwrap()
    };
    assert_eq!(tokio::join!(sql.run("SELECT set_number_partitions('m', 5)"), rest).1, 204_000);
    sql.run(
        "INSERT INTO m SELECT t, d, 5 FROM unnest('{5,299,300,600}'::int[]) t, generate_series(1, 2000) d \
         ON CONFLICT (time, device) DO UPDATE SET v = 3",
    )
    .await;
    assert!(slots(&sql, "m").await.ends_with("600|5"));
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM m").await, "208000|228000");
    let filled = "SELECT time_bucket_gapfill(100, time) b, device, locf(max(v)) l, interpolate(max(v)::float8) i FROM m \
                  WHERE time >= 300 AND time < 700 GROUP BY 1, 2";
    let summed = format!("SELECT b, count(*), sum(l), round(sum(i)) FROM ({filled}) t GROUP BY 1 ORDER BY 1");
    assert_eq!(
        sql.rows(&summed).await,
        ["300|2000|6000|6000", "400|2000|6000|7333", "500|2000|6000|8667", "600|2000|10000|10000"]
    );
}

#[tokio::test]
async fn an_open_change_holds_back_other_ddl_and_follows_a_new_interval() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run(CREATE).await;
    sql.run("BEGIN; SELECT set_number_partitions('m', 3)").await;
    other.run("SET lock_timeout = '50ms'").await;
    for ddl in ["SELECT set_number_partitions('m', 7)", "ALTER TABLE m ADD COLUMN w int"] {
        assert_eq!(other.fail(ddl).await.0, "55P03", "{ddl}");
    }
    other.run("RESET lock_timeout; SELECT set_chunk_time_interval('m', 7)").await;
    sql.run("INSERT INTO m SELECT 500, abs(1) ON CONFLICT DO NOTHING").await;
    sql.run("COMMIT").await;
    assert_eq!(slots(&sql, "m").await, "0|2 100|2 497|1");
}

#[tokio::test]
async fn slots_without_a_given_number_follow_the_nodes() {
    let mut cluster = ServerCluster::start(1, 1);
    let sql = cluster.connect().await;
    for (table, number) in [("a", ""), ("b", ""), ("given", ", 16")] {
        sql.run(&format!("CREATE TABLE {table} (time int NOT NULL, device int, v int)")).await;
        sql.run(&format!(
            "SELECT create_distributed_hypertable('{table}', 'time', 'device'{number}, chunk_time_interval => 100)"
        ))
        .await;
        sql.run(&format!("INSERT INTO {table} SELECT 0, d, 1 FROM generate_series(1, 500) d")).await;
    }
    crate::buckets::write(&cluster.access[0], "", "cpu,host=a v=1 1").await;
    let numbers = "SELECT hypertable_name, num_partitions FROM timescaledb_information.dimensions \
                   WHERE num_partitions > 0 ORDER BY 1";
    assert_eq!(sql.rows(numbers).await, ["a|16", "b|16", "cpu|4", "given|16"]);

    // This writer has begun with the old slots, and is neither waited for nor rejected.
    let writer = cluster.connect().await;
    writer.run("BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO a VALUES (1, 1, 1)").await;
    for node in 2..=5 {
        cluster.add_data(&format!("dn{node}"), &[]);
    }
    sql.wait_for(numbers, &["a|32", "b|32", "cpu|32", "given|16"]).await;
    writer.run("INSERT INTO a SELECT 100, d, 1 FROM generate_series(1, 500) d; COMMIT").await;

    sql.run("INSERT INTO b SELECT 100, d, 2 FROM generate_series(1, 500) d").await;
    assert_eq!(slots(&sql, "a").await, "0|16 100|32");
    assert_eq!(sql.one("SELECT count(*), sum(b.v) FROM a JOIN b USING (device, time)").await, "1000|1500");
    assert_eq!(sql.one("SELECT count(*) FROM a WHERE device = 1").await, "3");
    let dumped = "SELECT option FROM pg_class, unnest(reloptions) option \
                  WHERE relname IN ('a', 'given') AND option LIKE '%hash%' ORDER BY 1";
    assert_eq!(sql.rows(dumped).await, ["timescaledb.hash_partitions=device", "timescaledb.hash_partitions=device 16"]);
}

#[tokio::test]
async fn equal_jsonb_keys_meet_in_one_slot() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time int NOT NULL, labels jsonb, v int, UNIQUE (labels, time))").await;
    sql.run("SELECT create_hypertable('m', 'time', 'labels', 8)").await;
    for zeros in ["", "00"] {
        sql.run(&format!(
            "INSERT INTO m SELECT 1, ('{{\"n\": ' || n || '.5{zeros}}}')::jsonb, 1 FROM generate_series(1, 200) n \
             ON CONFLICT (labels, time) DO UPDATE SET v = 2"
        ))
        .await;
    }
    assert_eq!(slots(&sql, "m").await, "0|8");
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM m").await, "200|400");
    assert_eq!(sql.one(r#"SELECT count(*) FROM m WHERE labels = '{"n": 7.50}'"#).await, "1");

    sql.run(r#"INSERT INTO m VALUES (2, '{"n": 7.500}', 5)"#).await;
    for query in [
        "SELECT sum(v) FROM m GROUP BY labels HAVING count(*) > 1",
        "SELECT s FROM (SELECT v + lag(v) OVER (PARTITION BY labels ORDER BY time) s FROM m) w WHERE s > 0",
    ] {
        assert_eq!(sql.one(query).await, "7");
        let plan = sql.rows(&format!("EXPLAIN {query}")).await.join("\n");
        assert!(plan.contains("whole slots"), "{plan}");
    }
}
