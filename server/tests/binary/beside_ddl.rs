//! Readers and writers beside another session's DDL. `open_ddl.txt` has the cases that PostgreSQL answers alike, in the
//! form of `referenced_rows.txt`. In the other cases, PostgreSQL would make the DDL wait for the reader.

use std::collections::HashMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::SinkExt;

use crate::common::{PostgresServer, ServerCluster, ServerNode, SqlClient, read_document, sqlstate_of};
use crate::referenced_rows::first_difference;

const SCRIPT: &str = "server/tests/binary/open_ddl.txt";
const WAITING: &str = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";
const REPEATABLE_READ: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";

const HYPERTABLE: &str = "CREATE TABLE m (time int NOT NULL, host int, v int, note varchar(5));
    SELECT create_hypertable('m', 'time', 'host', 2, chunk_time_interval => 10);
    INSERT INTO m SELECT n, n % 2, n FROM generate_series(1, 20) n";

/// Each kind of change that raises the schema version, and rewrites no row.
const CHANGES: [&str; 16] = [
    "CREATE INDEX by_value ON m (v)",
    "ALTER INDEX by_value RENAME TO by_v",
    "DROP INDEX by_v",
    "ALTER TABLE m ADD empty int",
    "ALTER TABLE m ADD constant int NOT NULL DEFAULT 7",
    "ALTER TABLE m ADD CHECK (v > 0)",
    "ALTER TABLE m ADD PRIMARY KEY (time, host)",
    "ALTER TABLE m ALTER v SET NOT NULL",
    "ALTER TABLE m ALTER v DROP NOT NULL, ALTER v SET DEFAULT 1",
    "ALTER TABLE m ALTER note TYPE text",
    "ALTER TABLE m RENAME note TO remark",
    "ALTER TABLE m ENABLE ROW LEVEL SECURITY",
    "BEGIN; ALTER TABLE m ADD undone int; ROLLBACK",
    "SELECT enable_chunk_skipping('m', 'v')",
    "SELECT set_number_partitions('m', 4)",
    "SELECT set_chunk_time_interval('m', 5)",
];

#[tokio::test]
async fn on_one_node() {
    let node = ServerNode::start();
    run_script([node.connect().await, node.connect().await, node.connect().await]).await;
}

#[tokio::test]
async fn with_two_access_nodes() {
    let cluster = ServerCluster::start(2, 2);
    let connect = async |node: usize| cluster.access[node].connect().await;
    run_script([connect(0).await, connect(1).await, connect(0).await]).await;

    let sql = connect(0).await;
    let other = connect(1).await;
    check_readers(&sql, &other).await;
    sql.run("DROP TABLE m").await;
    check_writers(&sql, &other).await;
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn the_answers_are_those_of_postgres() {
    let postgres = PostgresServer::start();
    run_script([postgres.connect().await, postgres.connect().await, postgres.connect().await]).await;
}

#[tokio::test]
async fn a_snapshot_and_a_cursor_outlast_changes_that_leave_their_rows() {
    let node = ServerNode::start();
    check_readers(&node.connect().await, &node.connect().await).await;
}

#[tokio::test]
async fn a_snapshot_and_a_cursor_read_the_nulls_that_were_replaced_for_not_null() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let other = node.connect().await;
    let counts = "SELECT count(v), count(*) FILTER (WHERE v IS NULL), max(v) FROM m";
    other.run(HYPERTABLE).await;
    other.run("INSERT INTO m VALUES (1, 0, NULL), (15, 1, NULL); ALTER TABLE m SET (timescaledb.compress)").await;
    other.run("SELECT compress_chunk(chunk) FROM show_chunks('m', older_than => 10) chunk").await;

    sql.run(&format!("{REPEATABLE_READ}; DECLARE c CURSOR FOR {counts}")).await;
    other.run("UPDATE m SET v = 100 WHERE v IS NULL").await;
    other.run("ALTER TABLE m ALTER v SET NOT NULL").await;

    for _ in 0..2 {
        assert_eq!(other.one(counts).await, "22|0|100");
        assert_eq!(other.rows("SELECT v FROM m ORDER BY v DESC LIMIT 3").await, ["100", "100", "20"]);
        assert_eq!(other.rows("SELECT sum(v) FROM m GROUP BY host ORDER BY host").await, ["210", "200"]);
        assert_eq!(other.fail("UPDATE m SET v = NULL").await.0, "23502");
        assert_eq!(sql.one(counts).await, "20|2|20");
        other.run("SELECT compress_chunk(chunk, if_not_compressed => true) FROM show_chunks('m') chunk").await;
    }
    assert_eq!(sql.one("FETCH c").await, "20|2|20");
    assert_eq!(sql.fail("SELECT FROM m WHERE v IS NULL FOR UPDATE").await.0, "40001");
}

#[tokio::test]
async fn a_change_of_a_role_goes_on_from_the_one_that_it_has_waited_for() {
    let node = ServerNode::start();
    let clients = [node.connect().await, node.connect().await, node.connect().await];
    let sessions: HashMap<&str, _> = ["a", "b", "c"].into_iter().zip(clients.map(Arc::new)).collect();

    // PostgreSQL waits too, and then fails with XX000 or 23505.
    let script = [
        "c: CREATE ROLE app; CREATE ROLE admin CREATEROLE",
        "a: BEGIN; ALTER ROLE app LOGIN CONNECTION LIMIT 1",
        "b: BEGIN; ALTER ROLE app CONNECTION LIMIT 2 --> waits",
        "a: COMMIT",
        "b: end",
        "b: COMMIT; SELECT rolcanlogin, rolconnlimit FROM pg_roles WHERE rolname = 'app' --> t|2",
        "a: BEGIN; CREATE ROLE twin",
        "b: CREATE ROLE twin --> waits",
        "a: COMMIT",
        "b: end --> error 42710",
        "a: BEGIN; DROP ROLE twin",
        "b: ALTER ROLE twin LOGIN --> waits",
        "a: COMMIT",
        "b: end --> error 42704",
        "a: BEGIN; ALTER ROLE app SUPERUSER",
        "b: SET ROLE admin",
        "b: ALTER ROLE app PASSWORD 'taken' --> waits",
        "a: COMMIT",
        "b: end --> error 42501",
    ];
    assert_eq!(first_difference(&sessions, &script.join("\n")).await, None);
}

#[tokio::test]
async fn writers_outlast_a_new_chunk_interval() {
    let node = ServerNode::start();
    check_writers(&node.connect().await, &node.connect().await).await;
}

#[tokio::test]
async fn a_change_of_a_dependent_table_waits_for_its_writers() {
    let node = ServerNode::start();
    let writer = node.connect().await;
    let other = node.connect().await;
    let watcher = node.connect().await;
    writer.run(HYPERTABLE).await;
    writer
        .run(
            "CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'; CREATE ROLE reader;
             CREATE INDEX by_value ON m (v); CREATE POLICY own ON m TO reader USING (v = one())",
        )
        .await;

    let changes = [
        "ALTER INDEX by_value RENAME TO by_v",
        "SELECT enable_chunk_skipping('m', 'v'), enable_chunk_skipping('m', 'host')",
        "SELECT disable_chunk_skipping('m', 'v')",
        "ALTER FUNCTION one RENAME TO unit",
        "DROP OWNED BY reader",
    ];
    for change in changes {
        writer.run("BEGIN").await;
        for _ in 0..3 {
            writer.run("INSERT INTO m VALUES (0, 0, 0)").await;
        }
        let commit = async {
            watcher.wait_for(WAITING, &["1"]).await;
            writer.run("COMMIT").await;
        };
        tokio::join!(other.run(change), commit);
    }
    assert_eq!(writer.one("SELECT count(*) FROM m WHERE v = 0").await, (3 * changes.len()).to_string());
    assert_eq!(writer.one("SELECT count(*) FROM pg_indexes WHERE indexname LIKE 'm_host_skip%'").await, "1");
}

#[tokio::test]
async fn a_snapshot_gets_no_nulls_for_a_column_that_was_filled_later() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let other = node.connect().await;

    for change in [
        "ALTER TABLE t ADD g int GENERATED ALWAYS AS (id * 2) STORED",
        "ALTER TABLE t ADD g float8 DEFAULT random(); ALTER TABLE t ALTER g DROP DEFAULT",
    ] {
        for first in ["SELECT 1", "SELECT * FROM t"] {
            other.run("DROP TABLE IF EXISTS t; CREATE TABLE t AS SELECT 1 AS id").await;
            sql.run(&format!("{REPEATABLE_READ}; {first}; SAVEPOINT s")).await;
            other.run(change).await;

            for statement in ["SELECT * FROM t", "SELECT count(g) FROM t", "DELETE FROM t WHERE g >= 0"] {
                // Other sessions have cached the plan.
                for _ in 0..3 {
                    other.run(&format!("BEGIN; {statement}; ROLLBACK")).await;
                }
                assert_eq!(sql.fail(statement).await.0, "40001", "{change}: {statement}");
                sql.run("ROLLBACK TO s").await;
            }
            assert_eq!(sql.one("SELECT id FROM t").await, "1");
            sql.run("ROLLBACK").await;

            assert_eq!(sql.one(&format!("{REPEATABLE_READ}; SELECT count(g) FROM t; COMMIT")).await, "1");
        }
    }
}

#[tokio::test]
async fn a_snapshot_reads_no_other_values_under_a_name_that_it_has_used() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let other = node.connect().await;

    for change in [
        "ALTER TABLE t RENAME TO former; ALTER TABLE u RENAME TO t",
        "ALTER TABLE t RENAME TO former; CREATE VIEW t AS TABLE u",
        "ALTER TABLE t RENAME a TO c; ALTER TABLE t RENAME b TO a",
    ] {
        other.run("DROP SCHEMA public CASCADE; CREATE SCHEMA public").await;
        other.run("CREATE TABLE t AS SELECT 1 AS a, 2 AS b; CREATE TABLE u AS SELECT 3 AS a").await;
        sql.run(&format!("{REPEATABLE_READ}; SELECT a FROM t")).await;
        other.run(change).await;
        assert_eq!(sql.fail("SELECT a FROM t").await.0, "40001", "{change}");
        sql.run("ROLLBACK").await;
    }
}

#[tokio::test]
async fn a_running_scan_never_reads_the_neighbour_of_a_dropped_column() {
    let node = ServerNode::start_with(&["--shards", "1"]);
    let sql = node.connect().await;
    let other = node.connect().await;
    other
        .run(
            "CREATE TABLE m (time int NOT NULL, gone int, a int, b int);
             SELECT create_hypertable('m', 'time', chunk_time_interval => 50000);
             INSERT INTO m SELECT n, 0, 1, 2 FROM generate_series(1, 400000) n",
        )
        .await;

    sql.run("BEGIN; DECLARE c CURSOR FOR SELECT a FROM m; FETCH 1 FROM c").await;
    other.run("ALTER TABLE m DROP gone").await;
    assert_eq!(other.one("SELECT sum(a) FROM m").await, "400000");
    match sql.try_rows("FETCH ALL FROM c").await {
        Ok(rows) => assert!(rows.len() == 399_999 && rows.iter().all(|row| row == "1")),
        Err(error) => assert_eq!(sqlstate_of(&error), "40001"),
    }
}

#[tokio::test]
async fn a_chunk_is_compressed_in_the_transaction_that_enables_compression() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run(HYPERTABLE).await;
    let compressed = "SELECT bool_and(is_compressed) FROM timescaledb_information.chunks";

    sql.run("BEGIN; ALTER TABLE m SET (timescaledb.compress, timescaledb.compress_segmentby = 'host')").await;
    sql.run("INSERT INTO m VALUES (1, 1, 100)").await;
    sql.run("SELECT compress_chunk(chunk) FROM show_chunks('m') chunk").await;
    assert_eq!(sql.one(compressed).await, "t");
    sql.run("COMMIT").await;

    assert_eq!(sql.one(compressed).await, "t");
    assert_eq!(sql.one("SELECT count(*), sum(v) FROM m").await, "21|310");
}

#[tokio::test]
async fn a_change_of_a_database_stores_no_uncommitted_setting() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE ROLE app").await;
    sql.run("CREATE DATABASE shop").await;

    sql.run("BEGIN; ALTER ROLE app IN DATABASE shop SET lock_timeout = 5").await;
    sql.run("ALTER DATABASE shop CONNECTION LIMIT 3; ROLLBACK").await;
    assert_eq!(sql.one("SELECT count(*) FROM pg_db_role_setting").await, "0");
}

async fn check_readers(sql: &SqlClient, other: &SqlClient) {
    let query = "SELECT host, sum(v) FROM m GROUP BY 1 ORDER BY 1";
    let sums = ["0|110", "1|100"];
    other.run(HYPERTABLE).await;

    sql.run(&format!("{REPEATABLE_READ}; {query}")).await;
    other.run("INSERT INTO m VALUES (0, 0, 1000)").await;
    for (number, change) in CHANGES.into_iter().enumerate() {
        sql.run(&format!("DECLARE c{number} CURSOR FOR {query}")).await;
        other.run(change).await;
        assert_eq!(sql.rows(query).await, sums, "{change}");
        assert_eq!(sql.one("SELECT v FROM m WHERE time = 3 AND host = 1").await, "3", "{change}");
    }
    assert_eq!(sql.one("SELECT count(empty), sum(constant) FROM m").await, "0|140");

    other.run("BEGIN; ALTER TABLE m ADD open int DEFAULT 1; UPDATE m SET v = 1").await;
    assert_eq!(sql.rows(query).await, sums);
    for (number, change) in CHANGES.into_iter().enumerate() {
        assert_eq!(sql.rows(&format!("FETCH ALL FROM c{number}")).await, sums, "{change}");
    }
    other.run("ROLLBACK").await;
    sql.run("INSERT INTO m VALUES (21, 0, 1); COMMIT").await;

    sql.run("BEGIN; DECLARE c CURSOR FOR SELECT count(*) FROM m a JOIN m b USING (time, host)").await;
    other.run("ALTER TABLE m ADD last int").await;
    assert_eq!(sql.one("FETCH c").await, "22");
    sql.run("COMMIT").await;
}

/// Each row must lie in the chunk of its time, or its key would not be found there.
async fn check_writers(sql: &SqlClient, other: &SqlClient) {
    other
        .run("CREATE TABLE m (time int PRIMARY KEY); SELECT create_hypertable('m', 'time', chunk_time_interval => 100)")
        .await;
    other
        .run("CREATE TABLE n (time int NOT NULL); SELECT create_hypertable('n', 'time', chunk_time_interval => 100)")
        .await;

    for table in ["m", "n"] {
        let set_interval = async |interval: u32| {
            other.run(&format!("SELECT set_chunk_time_interval('{table}', {interval})")).await;
        };

        sql.run("BEGIN").await;
        for time in [1, 2, 150, 295] {
            sql.run(&format!("INSERT INTO {table} VALUES ({time})")).await;
        }
        set_interval(10).await;
        sql.run("COMMIT").await;

        let copy = sql.client.copy_in::<_, Bytes>(&format!("COPY {table} FROM STDIN")).await.unwrap();
        let mut copy = std::pin::pin!(copy);
        copy.send(Bytes::from("1005\n")).await.unwrap();
        set_interval(7).await;
        copy.send(Bytes::from("2009\n3004\n")).await.unwrap();
        assert_eq!(copy.finish().await.unwrap(), 3);

        sql.run(&format!("{REPEATABLE_READ}; INSERT INTO {table} VALUES (3); INSERT INTO {table} VALUES (4500)")).await;
        other.run(&format!("ALTER TABLE {table} SET (timescaledb.chunk_interval = 1000)")).await;
        sql.run(&format!("INSERT INTO {table} VALUES (6500); COMMIT")).await;

        for time in [1, 2, 3, 150, 295, 1005, 2009, 3004, 4500, 6500] {
            assert_eq!(other.one(&format!("SELECT count(*) FROM {table} WHERE time = {time}")).await, "1", "{time}");
        }
    }
}

/// Each paragraph of the script starts with a new table and a new sequence.
async fn run_script(clients: [SqlClient; 3]) {
    let sessions: HashMap<&str, _> = ["a", "b", "c"].into_iter().zip(clients.map(Arc::new)).collect();
    let mut differences = Vec::new();

    for paragraph in read_document(SCRIPT).split("\n\n") {
        for session in sessions.values() {
            // The limit ends a wait that the script does not expect.
            session.run("ROLLBACK").await;
            session.run("RESET ALL; SET search_path = s; SET lock_timeout = '20s'").await;
        }
        sessions["c"]
            .run(
                "DROP SCHEMA IF EXISTS s CASCADE; CREATE SCHEMA s; CREATE SEQUENCE q;
                 CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 1), (2, 2)",
            )
            .await;

        differences.extend(first_difference(&sessions, paragraph).await);
    }
    for session in sessions.values() {
        session.run("ROLLBACK").await;
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
