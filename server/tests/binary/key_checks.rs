//! Shards check keys: what that reads, and that it finds every key in every layout and on every replica (R46).

use crate::common::{ServerCluster, ServerNode, SqlClient};

/// The rows of a table that a statement reads.
async fn rows_read(sql: &SqlClient, table: &str, statement: &str) -> u64 {
    let counter = format!("SELECT seq_tup_read FROM pg_stat_user_tables WHERE relname = '{table}'");
    let before: u64 = sql.one(&counter).await.parse().unwrap();
    sql.run(statement).await;
    sql.one(&counter).await.parse::<u64>().unwrap() - before
}

async fn compress(sql: &SqlClient, table: &str, segment_by: &str) {
    sql.run(&format!(
        "ALTER TABLE {table} SET (timescaledb.compress, timescaledb.compress_segmentby = '{segment_by}')"
    ))
    .await;
    sql.run(&format!("SELECT compress_chunk(c) FROM show_chunks('{table}') c")).await;
}

#[tokio::test]
async fn in_order_insert_needs_no_key_read() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time int, device int, PRIMARY KEY (device, time))").await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 2, chunk_time_interval => 1000)").await;
    let insert =
        |time: &str, first: u32| format!("INSERT INTO m SELECT {time}, g FROM generate_series({first}, 3000, 3) g");
    sql.run(&insert("g % 100", 0)).await;
    compress(&sql, "m", "").await;
    assert_eq!(rows_read(&sql, "m", &insert("g % 100 + 1", 0)).await, 0);
    assert_eq!(rows_read(&sql, "m", &format!("BEGIN; {}; COMMIT", insert("g % 100 + 2", 0))).await, 0);
    assert_eq!(rows_read(&sql, "m", &format!("{} ON CONFLICT DO NOTHING", insert("50", 1))).await, 0);
    // An UPDATE raises the newest time of its series, too.
    sql.run("UPDATE m SET time = 900 WHERE device = 1").await;
    assert_eq!(sql.fail("INSERT INTO m VALUES (900, 1)").await.0, "23505");
}

#[tokio::test]
async fn scattered_rows_read_only_their_series_blocks_in_every_layout() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for (table, space, segment_by) in
        [("tuned", ", 'device', 2", "device"), ("bare", "", ""), ("tagged", ", 'device', 2", "tag")]
    {
        sql.run(&format!("CREATE TABLE {table} (time timestamptz, device int, tag int, v int, UNIQUE (device, time))"))
            .await;
        sql.run(&format!("SELECT create_hypertable('{table}', 'time'{space})")).await;
        let insert = |shift: u32, step: u32| {
            format!(
                "INSERT INTO {table} SELECT to_timestamp(g / 20 * 20 + {shift}), g % 20, g % 20 * 7 % 20, 0 FROM generate_series(0, 39999, {step}) g"
            )
        };
        sql.run(&insert(0, 1)).await;
        compress(&sql, table, segment_by).await;
        // The first search builds the directories.
        sql.run(&insert(1, 2357)).await;
        let upsert = format!("{} ON CONFLICT (device, time) DO UPDATE SET v = {table}.v + 1", insert(0, 2357));
        for statement in [&insert(2, 2357), &upsert, &upsert] {
            let read = rows_read(&sql, table, statement).await;
            assert!((1..17 * 400).contains(&read), "{read} rows for {statement}");
        }
        assert_eq!(sql.fail(&insert(0, 1234)).await.0, "23505");
        assert_eq!(sql.one(&format!("SELECT count(*), sum(v) FROM {table}")).await, "40034|34");
    }
}

#[tokio::test]
async fn equal_values_of_another_spelling_are_found_in_memory_and_in_segments() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let spellings = [
        ("numeric", "-1.5", "-1.500"),
        ("float8", "0", "-0"),
        ("float4", "NaN", "NaN"),
        ("jsonb", "[1.0]", "[1]"),
        ("interval", "1 day", "24 hours"),
        ("char(3)", "a", "a  "),
        ("bool", "t", "yes"),
        ("date", "2024-01-01", "Jan 1 2024"),
        ("numeric[]", "{1.0}", "{1}"),
        ("numrange", "[1.0,2)", "[1,2.00)"),
    ];
    let columns = (0..).zip(spellings).map(|(at, (sql_type, ..))| format!("c{at} {sql_type}, UNIQUE (c{at}, time)"));
    let columns = columns.collect::<Vec<_>>().join(", ");
    sql.run(&format!("CREATE TABLE m (time int NOT NULL, n int, {columns}, UNIQUE NULLS NOT DISTINCT (n, time))"))
        .await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 1000)").await;
    sql.run(&format!("INSERT INTO m VALUES (1, NULL, '{}')", spellings.map(|(_, stored, _)| stored).join("', '")))
        .await;
    for is_compressed in [false, true] {
        if is_compressed {
            compress(&sql, "m", "c0, n").await;
        }
        for (at, (sql_type, _, offered)) in (0..).zip(spellings) {
            let (_, message) = sql.fail(&format!("INSERT INTO m (time, n, c{at}) VALUES (1, 1, '{offered}')")).await;
            assert!(message.contains(&format!("m_c{at}_time_key")), "{sql_type}: {message}");
        }
        assert_eq!(sql.fail("INSERT INTO m VALUES (1)").await.0, "23505");
    }
    sql.run("INSERT INTO m VALUES (1, 1), (1, 2)").await;
}

#[tokio::test]
async fn key_conflict_rolls_back_and_retries_the_write() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time int, device int, PRIMARY KEY (device, time))").await;
    sql.run("SELECT create_hypertable('m', 'time', 'device', 4, chunk_time_interval => 1000)").await;
    let insert = |last: u32| format!("INSERT INTO m SELECT 1, g FROM generate_series(1, {last}) g");
    let count =
        async |last| sql.client.execute(&format!("{} ON CONFLICT DO NOTHING", insert(last)), &[]).await.unwrap();
    assert_eq!(count(1).await, 1);
    assert_eq!(sql.fail(&format!("{} RETURNING device", insert(50))).await.0, "23505");
    assert!(sql.copy("COPY m FROM STDIN", "2\t1\n2\t2\n2\t3\n2\t1\n").await.is_err());
    assert_eq!(count(20).await, 19);
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "20");
}

#[tokio::test]
async fn returning_and_check_options_run_only_for_rows_with_free_keys() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int PRIMARY KEY, n int); INSERT INTO t VALUES (1, 1); CREATE SEQUENCE s").await;
    sql.run("CREATE VIEW v AS SELECT * FROM t WHERE n > 0 WITH CHECK OPTION").await;
    for (target, returning) in [("v", ""), ("t", "RETURNING 1 / n"), ("t", "RETURNING nextval('s')")] {
        assert_eq!(sql.fail(&format!("INSERT INTO {target} VALUES (1, 0) {returning}")).await.0, "23505");
    }
    assert_eq!(sql.one("SELECT nextval('s')").await, "1");
}

#[tokio::test]
async fn equal_batches_do_not_deadlock_and_keys_follow_their_primaries() {
    let cluster = ServerCluster::start(1, 2);
    let (sql, other) = (cluster.connect().await, cluster.connect().await);
    sql.run("CREATE TABLE m (time int, v int, PRIMARY KEY (time))").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => 100, replication_factor => 2)").await;
    sql.run("INSERT INTO m VALUES (0, 0)").await;
    sql.run("INSERT INTO m VALUES (100, 0)").await;
    // The waiter gets the second chunk's key at once. It must give that up while it waits for the first one's.
    sql.run("BEGIN; INSERT INTO m VALUES (1, 0)").await;
    let holder = async {
        let waiting = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";
        cluster.connect().await.wait_for(waiting, &["1"]).await;
        sql.run("INSERT INTO m VALUES (101, 0); COMMIT").await;
    };
    tokio::join!(other.run("INSERT INTO m VALUES (1, 0), (101, 0) ON CONFLICT (time) DO UPDATE SET v = 1"), holder);
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM m").await, "4|2");

    // Each node leads twice, and has missed the other one's rows in between.
    let set_available =
        |node: &ServerNode, is: bool| format!("SELECT alter_data_node('{}', available => {is})", node.name());
    for (time, node) in (2..6).zip(cluster.data.iter().cycle()) {
        sql.run(&set_available(node, false)).await;
        sql.wait_for(
            &format!("SELECT count(*) FROM meridian_information.placement WHERE primary_node = '{}'", node.name()),
            &["0"],
        )
        .await;
        assert_eq!(sql.fail(&format!("INSERT INTO m VALUES ({}, 0)", time - 1)).await.0, "23505");
        sql.run(&format!("INSERT INTO m VALUES ({time}, 0)")).await;
        sql.run(&set_available(node, true)).await;
    }
}
