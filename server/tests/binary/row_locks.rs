//! FOR UPDATE wherever a query can stand, and EXPLAIN of the parts of a statement.

use crate::common::ServerNode;

const SCHEMA: &str = "CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t VALUES (1), (2); CREATE TABLE u (id int);
    CREATE VIEW plain AS SELECT -id AS negated FROM t;
    CREATE VIEW locking AS WITH k AS (SELECT 1 AS id) SELECT t.id FROM t JOIN k USING (id) FOR UPDATE;
    CREATE VIEW above AS TABLE locking; ALTER TABLE t RENAME id TO key";

#[tokio::test]
async fn every_form_locks_its_rows_and_no_others() {
    let node = ServerNode::start();
    let holder = node.connect().await;
    let other = node.connect().await;
    holder.run(SCHEMA).await;
    for statement in [
        "SELECT * FROM plain WHERE negated = -1 FOR UPDATE",
        "SELECT * FROM (TABLE t) x WHERE key = 1 FOR SHARE",
        "SELECT (SELECT key FROM t WHERE key = n FOR UPDATE) FROM generate_series(0, 1) n",
        "SELECT (SELECT key FROM t WHERE key > n ORDER BY key LIMIT 1 FOR SHARE) FROM generate_series(-1, 0) n",
        "SELECT CASE WHEN key = 1 THEN (SELECT 1 FROM plain WHERE negated = -key FOR UPDATE) END FROM t",
        "INSERT INTO u SELECT key FROM t o WHERE EXISTS (SELECT FROM t WHERE key < o.key FOR UPDATE)",
        "CREATE TEMP TABLE c AS SELECT (SELECT key FROM t WHERE key < o.key FOR UPDATE) FROM t o",
        "TABLE above",
        "EXPLAIN ANALYZE TABLE above",
        "INSERT INTO u TABLE above",
        "DECLARE c CURSOR FOR TABLE above",
        "DO $$ BEGIN PERFORM * FROM above; END $$",
        "DO $$ DECLARE n int; BEGIN SELECT key INTO n FROM t ORDER BY key FOR UPDATE; END $$",
        "DO $$ DECLARE n int; BEGIN SELECT key INTO n FROM t ORDER BY key FOR UPDATE SKIP LOCKED; END $$",
        "CREATE TEMP TABLE t AS SELECT * FROM t WHERE key = 1 FOR UPDATE",
        "COPY (SELECT * FROM t WHERE key = 1 FOR UPDATE) TO STDOUT",
    ] {
        holder.run("BEGIN").await;
        match statement.starts_with("COPY") {
            true => drop(holder.client.copy_out(statement).await.unwrap()),
            false => holder.run(statement).await,
        }
        assert_eq!(other.rows("SELECT * FROM t FOR UPDATE SKIP LOCKED").await, ["2"], "{statement}");
        holder.run("ROLLBACK").await;
    }
    assert_eq!(other.rows("TABLE above").await, ["1"]);
    assert_eq!(other.fail("BEGIN READ ONLY; TABLE above").await.0, "25006");

    let moved = "WITH gone AS (DELETE FROM t WHERE key IN (TABLE above) RETURNING key) INSERT INTO u TABLE gone";
    for (explain, count) in [("EXPLAIN", "0"), ("EXPLAIN ANALYZE", "1")] {
        let plan = holder.rows(&format!("{explain} {moved}")).await.join("\n");
        assert!(plan.starts_with("Insert on u") && plan.contains("Delete on t") && plan.contains("LockRows"), "{plan}");
        assert!(plan.contains("Changed On: access node"), "{plan}");
        assert_eq!(holder.one("SELECT count(*) FROM u").await, count);
    }
}

#[tokio::test]
async fn a_correlated_subquery_skips_or_awaits_a_locked_row() {
    let node = ServerNode::start();
    let (holder, other) = (node.connect().await, node.connect().await);
    holder.run("CREATE TABLE t (id int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 10), (2, 20)").await;
    holder.run("BEGIN; UPDATE t SET v = 11 WHERE id = 1").await;
    let first = |wait: &str| {
        format!("SELECT (SELECT v FROM t WHERE id > n ORDER BY id LIMIT 1 FOR UPDATE {wait}) FROM (VALUES (0)) o (n)")
    };
    assert_eq!(other.one(&first("SKIP LOCKED")).await, "20");
    assert_eq!(other.fail(&first("NOWAIT")).await.0, "55P03");
    assert_eq!(other.fail(&first("").replace("LIMIT 1", "LIMIT n + 1")).await.0, "0A000");
    let waiting = first("");
    assert_eq!(other.fail(&format!("SET LOCAL lock_timeout = 50; {waiting}")).await.0, "55P03");
    other.run("BEGIN ISOLATION LEVEL REPEATABLE READ; TABLE t").await;
    holder.run("COMMIT").await;
    assert_eq!(other.fail(&waiting).await.0, "40001");
    other.run("ROLLBACK").await;
    assert_eq!(other.one(&waiting).await, "11");
}

#[tokio::test]
async fn skip_locked_makes_no_calls_beyond_its_limit() {
    let node = ServerNode::start();
    let (first, second) = (node.connect().await, node.connect().await);
    first
        .run(
            "CREATE TABLE queue (id int PRIMARY KEY); INSERT INTO queue SELECT generate_series(1, 5);
             CREATE TABLE tried (id int);
             CREATE FUNCTION try(int) RETURNS int LANGUAGE sql AS 'INSERT INTO tried VALUES ($1) RETURNING id'",
        )
        .await;
    let next = "SELECT try(id) FROM queue ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED";
    assert_eq!(first.one(&format!("BEGIN; {next}")).await, "1");
    // As in PostgreSQL, `try` also runs for row 1, which the first session has locked.
    assert_eq!(second.one(next).await, "2");
    first.run("COMMIT").await;
    assert_eq!(second.rows("SELECT * FROM tried ORDER BY id").await, ["1", "1", "2"]);
}

#[tokio::test]
async fn a_subquery_locks_only_the_rows_that_its_reader_needs() {
    let node = ServerNode::start();
    let (first, second) = (node.connect().await, node.connect().await);
    first.run("CREATE TABLE t (id int PRIMARY KEY); INSERT INTO t SELECT generate_series(1, 6)").await;
    let unlocked = "SELECT array_agg(id) FROM (SELECT id FROM t ORDER BY id FOR UPDATE SKIP LOCKED) x WHERE id % 7 > 0";
    for (inner, outer, expected) in [
        ("", "WHERE id % 2 = 0", "{1,3,5}"),
        ("", "WHERE id % 2 = 0 LIMIT 2", "{1,3,5,6}"),
        ("LIMIT 5", "WHERE id % 2 = 0 LIMIT 2", "{5,6}"),
    ] {
        first.run(&format!("BEGIN; SELECT * FROM (SELECT id FROM t ORDER BY id {inner} FOR UPDATE) x {outer}")).await;
        assert_eq!(second.one(unlocked).await, expected, "{inner} {outer}");
        first.run("ROLLBACK").await;
    }
}
