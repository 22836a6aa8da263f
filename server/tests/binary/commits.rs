//! The fast paths of commits: shared syncs, deferred outcomes, buffered changes and groups of inserts (R47 to R50).

use std::cell::Cell;

use futures::future::{join, join_all};

use crate::common::{ServerCluster, ServerNode, SqlClient, sqlstate_of};

const TABLES: [&str; 3] = ["a", "b", "c"];

async fn accounts(sql: &SqlClient) {
    for table in TABLES {
        sql.run(&format!("CREATE TABLE {table} (id int PRIMARY KEY, n int)")).await;
        sql.run(&format!("INSERT INTO {table} VALUES (0, 0), (1, 0), (2, 0)")).await;
    }
    sql.run("CREATE TABLE history (n int)").await;
    // Only cached plans read by key.
    for _ in 0..3 {
        sql.run(&payment(0, 0)).await;
    }
}

fn payment(id: usize, amount: usize) -> String {
    let [a, b, c] = TABLES.map(|table| format!("UPDATE {table} SET n = n + {amount} WHERE id = {id}"));
    format!("BEGIN; {a}; SELECT n FROM a WHERE id = {id}; {b}; {c}; INSERT INTO history VALUES ({amount}); COMMIT")
}

pub fn count_of(node: &ServerNode, histogram: &str) -> u64 {
    let (metrics, name) = (node.get("/metrics").unwrap().1, format!("meridian_{histogram}_duration_seconds_count"));
    let line = metrics.lines().find(|line| line.starts_with(&name)).unwrap();
    line.rsplit(' ').next().unwrap().parse().unwrap()
}

#[tokio::test]
async fn single_shard_commit_is_durable_with_one_sync() {
    let mut node = ServerNode::start_with(&["--shards", "1"]);
    let sql = node.connect().await;
    accounts(&sql).await;
    // A transaction that a busy machine holds up has its buffer flushed.
    let mut syncs = Vec::new();
    while syncs.last() != Some(&1) {
        assert!(syncs.len() < 200, "{syncs:?}");
        let before = count_of(&node, "wal_sync");
        sql.run(&payment(1, 1)).await;
        syncs.push(count_of(&node, "wal_sync") - before);
    }
    node.kill();
    node.run();
    node.wait_ready();
    for table in TABLES.into_iter().chain(["history"]) {
        assert_eq!(node.connect().await.one(&format!("SELECT sum(n) FROM {table}")).await, syncs.len().to_string());
    }
}

#[tokio::test]
async fn a_transaction_reads_its_buffered_changes() {
    let node = ServerNode::start();
    let (sql, other) = (node.connect().await, node.connect().await);
    accounts(&sql).await;
    let (add, read) = ("UPDATE a SET n = n + 1 WHERE id = 1", "SELECT n FROM a WHERE id = 1");
    let cases = [
        (format!("{add}; {read}; SELECT n FROM a WHERE id = 2"), "1 0"),
        (format!("{add}; {add}; {read}; {add}; {read}"), "2 3"),
        (format!("{add}; {read} AND n = 0; {read} AND n = 1; SELECT sum(n) FROM a"), "1 1"),
        (format!("{add}; DELETE FROM a WHERE id = 1; {read}; INSERT INTO a VALUES (1, 7); {read}"), "7"),
        (format!("{add}; UPDATE a SET n = n + 5; {read}"), "6"),
        (format!("{add}; UPDATE a SET id = 9 WHERE id = 1; {read}; SELECT n FROM a WHERE id = 9"), "1"),
        (format!("{add}; SAVEPOINT s; {add}; {read}; ROLLBACK TO s; {read}"), "2 1"),
    ];
    for (statements, expected) in cases.iter().flat_map(|case| [case; 3]) {
        assert_eq!(sql.rows(&format!("BEGIN; {statements}; ROLLBACK")).await.join(" "), *expected, "{statements}");
    }
    for _ in 0..3 {
        sql.run(&format!("BEGIN; UPDATE a SET n = n + 1 WHERE id = 2 AND n % 2 = 1; {add}")).await;
        other.run("SELECT n FROM a WHERE id = 2 FOR UPDATE NOWAIT").await;
        assert_eq!(other.fail(&format!("{read} FOR UPDATE NOWAIT")).await.0, "55P03");
        sql.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn reads_by_key_see_concurrent_payments_whole_and_at_once() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    accounts(&sql).await;
    let (paid, running) = (Cell::new(0), Cell::new(4));
    let pay = async |writer: usize| {
        let sql = cluster.connect().await;
        // A payment of 0 writes rows that equal the deleted ones.
        for amount in [1, 0, 1, 1, 0, 1] {
            sql.run(&payment(writer % 2, amount)).await;
            paid.set(paid.get() + writer % 2 * amount);
        }
        running.set(running.get() - 1);
    };
    let audit = async {
        let reads = TABLES.map(|table| format!("SELECT n FROM {table} WHERE id = 1")).join("; ");
        while running.get() > 0 {
            let least = paid.get();
            let seen = sql.rows(&format!("BEGIN ISOLATION LEVEL REPEATABLE READ; {reads}; COMMIT")).await;
            assert_eq!(seen, [seen[0].as_str(); 3]);
            assert!(seen[0].parse::<usize>().unwrap() >= least);
        }
    };
    join(join_all((0..4).map(pay)), audit).await;
    for table in TABLES {
        assert_eq!(sql.rows(&format!("SELECT n FROM {table} ORDER BY id")).await, ["8", "8", "0"]);
    }
}

#[tokio::test]
async fn concurrent_inserts_share_commits_and_keep_their_own_errors() {
    const WRITERS: usize = 16;
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE t (time int, device int, PRIMARY KEY (device, time))").await;
    sql.run("SELECT create_hypertable('t', 'time', 'device', 4, chunk_time_interval => 100000)").await;
    let writers = join_all((0..WRITERS).map(|_| node.connect())).await;
    let insert = async |writer: usize, time: usize| {
        let rows: Vec<_> = (0..8).map(|device| format!("({time}, {device})")).collect();
        let inserted = writers[writer].try_rows(&format!("INSERT INTO t VALUES {}", rows.join(", "))).await;
        inserted.err().map(|error| sqlstate_of(&error))
    };
    let mut times = 0;
    loop {
        let before = count_of(&node, "commit");
        let errors = join_all((0..WRITERS).map(|writer| insert(writer, times + writer))).await;
        assert_eq!(errors, vec![None; WRITERS]);
        times += WRITERS;
        if count_of(&node, "commit") - before < WRITERS as u64 {
            break;
        }
        assert!(times < 100 * WRITERS, "no inserts have shared a commit");
    }
    let errors = join_all((0..WRITERS).map(|writer| insert(writer, times + writer / 2))).await;
    for rivals in errors.chunks(2) {
        assert_eq!(rivals.iter().flatten().collect::<Vec<_>>(), ["23505"]);
    }
    assert_eq!(sql.one("SELECT count(*) FROM t").await, (8 * (times + WRITERS / 2)).to_string());
}
