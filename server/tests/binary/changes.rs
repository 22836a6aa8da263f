//! UPDATE, DELETE, TRUNCATE and RETURNING: on rows in memory and in compressed chunks, within transactions, beside
//! others, and after a crash.

use std::sync::Arc;

use crate::common::{ServerCluster, ServerNode, SqlClient};

const HOURS: &str = "INSERT INTO h SELECT timestamptz '2024-01-01Z' + n * interval '1 hour', 'd' || n % 10, n \
                     FROM generate_series(0, 1999) AS s(n)";

async fn create_hypertable(sql: &SqlClient) {
    sql.run("CREATE TABLE h (time timestamptz NOT NULL, dev text, v int)").await;
    sql.run("SELECT create_hypertable('h', 'time', 'dev', 4)").await;
}

#[tokio::test]
async fn changes_and_returning_work_for_every_type() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (id int, name text, c char(5), n numeric(8,2), f float8, d date, j jsonb, a int[])").await;
    let rows =
        "(1, 'a', 'x', 1.5, 0.1, '2024-01-01', '{\"a\": 1}', '{1,2}'), (2, 'b', NULL, 2, -0.0, NULL, NULL, NULL)";
    let inserted = sql.rows(&format!("INSERT INTO t VALUES {rows} RETURNING id, upper(name)")).await;
    assert_eq!(inserted, ["1|A", "2|B"]);
    assert_eq!(sql.rows("UPDATE t SET n = n * 2, name = 'B' WHERE id = 2 RETURNING name, n").await, ["B|4.00"]);
    sql.run("UPDATE t SET name = v.x FROM (VALUES (1, 'one'), (1, 'one'), (9, 'nine')) v(k, x) WHERE v.k = id").await;
    assert_eq!(sql.rows("SELECT id, name FROM t ORDER BY id").await, ["1|one", "2|B"]);
    assert_eq!(
        sql.rows("DELETE FROM t WHERE id = 1 RETURNING *").await,
        ["1|one|x    |1.50|0.1|2024-01-01|{\"a\": 1}|{1,2}"]
    );
    assert_eq!(sql.fail("UPDATE t SET nothing = 1").await.0, "42703");
    assert_eq!(sql.fail("UPDATE t SET id = 'x'").await.0, "22P02");
    sql.run("TRUNCATE t").await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "0");
}

#[tokio::test]
async fn transaction_sees_and_rolls_back_own_changes() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    sql.run("CREATE TABLE t (id int, name text); INSERT INTO t VALUES (1, 'a'), (2, 'b')").await;
    for (end, expected) in [("ROLLBACK", ["1|a", "2|b"]), ("COMMIT", ["2|b", "3|C"])] {
        sql.run("BEGIN; INSERT INTO t VALUES (3, 'c'); UPDATE t SET name = 'C' WHERE id = 3").await;
        sql.run("DELETE FROM t WHERE id = 1").await;
        assert_eq!(sql.rows("SELECT * FROM t ORDER BY id").await, ["2|b", "3|C"]);
        assert_eq!(other.rows("SELECT * FROM t ORDER BY id").await, ["1|a", "2|b"]);
        sql.run(end).await;
        assert_eq!(other.rows("SELECT * FROM t ORDER BY id").await, expected);
    }
}

#[tokio::test]
async fn changes_of_compressed_chunks_survive_crash() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    create_hypertable(&sql).await;
    sql.run(HOURS).await;
    sql.run("ALTER TABLE h SET (timescaledb.compress, timescaledb.compress_segmentby = 'dev')").await;
    sql.run("SELECT count(compress_chunk(c)) FROM show_chunks('h') c").await;
    sql.run("DELETE FROM h WHERE v % 100 = 7").await;
    sql.run("UPDATE h SET v = -v WHERE dev = 'd3'").await;
    sql.run("UPDATE h SET time = time + interval '2 years', dev = 'moved' WHERE v = 42").await;
    let questions = [
        ("SELECT count(*), sum(v), min(v), max(v) FROM h", "1980|1580660|-1993|1999"),
        ("SELECT count(*), sum(v) FROM h WHERE dev = 'd3'", "200|-199600"),
        ("SELECT last(v, time), last(dev, time) FROM h", "42|moved"),
        ("SELECT count(*) FROM (SELECT DISTINCT dev FROM h) q", "11"),
        ("SELECT v FROM h WHERE dev = 'd7' ORDER BY time LIMIT 1", "17"),
    ];
    for (question, answer) in questions {
        assert_eq!(sql.rows(question).await.join(","), answer, "{question}");
    }
    drop(sql);
    node.kill();
    node.run();
    node.wait_ready();
    let sql = node.connect().await;
    for (question, answer) in questions {
        assert_eq!(sql.rows(question).await.join(","), answer, "after a crash: {question}");
    }
    sql.run("DELETE FROM h").await;
    assert_eq!(sql.one("SELECT count(*) FROM h").await, "0");
}

#[tokio::test]
async fn no_update_is_lost_among_many_on_one_row() {
    let cluster = Arc::new(ServerCluster::start(1, 2));
    let sql = cluster.connect().await;
    create_hypertable(&sql).await;
    sql.run("INSERT INTO h VALUES ('2024-01-01Z', 'a', 0), ('2024-02-01Z', 'b', 0)").await;
    let client = |_| {
        let cluster = Arc::clone(&cluster);
        tokio::spawn(async move {
            let sql = cluster.connect().await;
            for _ in 0..5 {
                sql.run("UPDATE h SET v = v + 1").await;
            }
        })
    };
    for client in (0..4).map(client).collect::<Vec<_>>() {
        client.await.unwrap();
    }
    assert_eq!(sql.rows("SELECT dev, v FROM h ORDER BY dev").await, ["a|20", "b|20"]);
}
