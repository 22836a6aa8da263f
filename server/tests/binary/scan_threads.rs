//! A table on one shard is filtered, joined and aggregated by the node's idle cores too.

use crate::common::ServerNode;

const ROWS: i64 = 600_000;

#[tokio::test]
async fn threads_see_the_rows_and_raise_the_errors_of_their_shard() {
    let node = ServerNode::start_with(&["--set", "log.filter=info,meridian_datanode::scan_threads=debug"]);
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int8 NOT NULL, v int8) \
             WITH (tsdb.hypertable, tsdb.partition_column = 'time', tsdb.chunk_interval = 1000000, tsdb.segmentby = '')").await;
    sql.run(&format!("INSERT INTO t SELECT i, i % 1000 FROM generate_series(1::int8, {ROWS}) i")).await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    sql.run("ALTER TABLE t ADD added int8 DEFAULT 2").await;
    sql.run("DELETE FROM t WHERE time % 50000 = 7").await;
    sql.run("CREATE TABLE weights (v int8, w int8); INSERT INTO weights VALUES (2, 10), (3, 100)").await;
    let left = || (1..=ROWS).filter(|i| i % 50_000 != 7);
    let sum = |parity| left().filter(|i| i % 1000 < 100 && i % 2 == parity).map(|i| 2 * i).sum::<i64>().to_string();

    // The third run has a cached plan, which finishes its groups on the shard.
    for _ in 0..3 {
        let sums = sql.rows("SELECT sum(time * added) FROM t WHERE v < 100 GROUP BY v % 2 ORDER BY v % 2").await;
        assert_eq!(sums, [sum(0), sum(1)]);
        assert_eq!(sql.one("SELECT count(v + 1) FROM t").await, left().count().to_string());
        let mut found = sql.rows("SELECT time + 1000000 FROM t WHERE v = 7").await;
        found.sort();
        assert_eq!(found, Vec::from_iter(left().filter(|i| i % 1000 == 7).map(|i| (i + 1_000_000).to_string())));
        let joined = sql.one("SELECT sum(v * w) FROM t JOIN weights USING (v)").await;
        assert_eq!(joined, (ROWS / 1000 * (2 * 10 + 3 * 100)).to_string());
        assert_eq!(sql.fail("SELECT max(v / (time - 1)) FROM t").await.0, "22012");
    }
    let has_idle_core = std::thread::available_parallelism().unwrap().get() > 1;
    assert_eq!(node.log().contains("scan thread started"), has_idle_core);
    node.assert_no_panic();
}
