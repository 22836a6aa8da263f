//! ALTER TABLE, indexes, views, sequences and schemas, generated columns, CREATE TABLE AS, savepoints.

use crate::common::{ServerNode, SqlClient};

async fn table(sql: &SqlClient) {
    sql.run("CREATE TABLE t (id int PRIMARY KEY, name text, v int CHECK (v > 0))").await;
    sql.run("INSERT INTO t SELECT n, 'n' || n, n FROM generate_series(1, 5) n").await;
}

#[tokio::test]
async fn columns_are_added_dropped_and_retyped() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    table(&sql).await;
    sql.run("UPDATE t SET v = 70 WHERE id = 1; DELETE FROM t WHERE id = 2").await;
    sql.run("ALTER TABLE t ADD COLUMN note text NOT NULL DEFAULT 'x', ADD COLUMN w int").await;
    sql.run("ALTER TABLE t DROP COLUMN w, ALTER COLUMN v TYPE numeric, RENAME note TO remark").await;
    let expected = ["1|n1|70|x", "3|n3|3|x", "4|n4|4|x", "5|n5|5|x"];
    assert_eq!(sql.rows("SELECT * FROM t ORDER BY id").await, expected);
    for (statement, state) in [
        ("ALTER TABLE t ALTER COLUMN name TYPE int", "42804"),
        ("ALTER TABLE t ALTER COLUMN v TYPE text", "42883"),
        ("ALTER TABLE t ALTER COLUMN name TYPE int USING name::int", "22P02"),
        ("ALTER TABLE t ALTER COLUMN name TYPE varchar(1)", "22001"),
        ("ALTER TABLE t ADD COLUMN z int NOT NULL", "23502"),
        ("ALTER TABLE t ADD CONSTRAINT c CHECK (id > 3)", "23514"),
        ("ALTER TABLE t ADD CONSTRAINT u UNIQUE (remark)", "23505"),
        ("ALTER TABLE t DROP COLUMN nothing", "42703"),
    ] {
        assert_eq!(sql.fail(statement).await.0, state, "{statement}");
        assert_eq!(sql.rows("SELECT * FROM t ORDER BY id").await, expected, "{statement}");
    }
    drop(sql);
    node.kill();
    node.run();
    node.wait_ready();
    assert_eq!(node.connect().await.rows("SELECT * FROM t ORDER BY id").await, expected, "after a crash");
}

#[tokio::test]
async fn rollback_to_savepoint_undoes_later_changes() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    table(&sql).await;
    sql.run("BEGIN; INSERT INTO t VALUES (10, 'ten', 10); UPDATE t SET v = 11 WHERE id = 1; SAVEPOINT s").await;
    sql.run("INSERT INTO t VALUES (20, 'twenty', 20); DELETE FROM t WHERE id < 4; UPDATE t SET v = 99 WHERE id = 10")
        .await;
    assert_eq!(sql.fail("INSERT INTO t VALUES (10, 'again', 1)").await.0, "23505");
    sql.run("ROLLBACK TO s").await;
    let expected = ["1|11", "2|2", "3|3", "4|4", "5|5", "10|10"];
    assert_eq!(sql.rows("SELECT id, v FROM t ORDER BY id").await, expected);
    sql.run("INSERT INTO t VALUES (20, 'later', 1); RELEASE s; COMMIT").await;
    let expected = ["1|11", "2|2", "3|3", "4|4", "5|5", "10|10", "20|1"];
    assert_eq!(node.connect().await.rows("SELECT id, v FROM t ORDER BY id").await, expected);
}

#[tokio::test]
async fn a_migration_is_one_transaction() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    table(&sql).await;
    sql.run("BEGIN; CREATE TABLE a (id serial PRIMARY KEY, x int); CREATE TABLE b (a int REFERENCES a)").await;
    sql.run("INSERT INTO a (x) VALUES (5), (6); INSERT INTO b VALUES (2); ALTER TABLE t ADD COLUMN z int DEFAULT 3")
        .await;
    sql.run("CREATE VIEW big AS SELECT id FROM t WHERE v > 3; COMMIT").await;
    assert_eq!(sql.one("INSERT INTO a (x) VALUES (7) RETURNING id").await, "3");
    assert_eq!(sql.fail("INSERT INTO b VALUES (9)").await.0, "23503");
    assert_eq!(sql.one("SELECT sum(z) || ' ' || (SELECT count(*) FROM big) FROM t").await, "15 2");
}

#[tokio::test]
async fn objects_are_made_and_named_as_postgresql_does() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    table(&sql).await;
    sql.run("CREATE SCHEMA s; CREATE TABLE s.g (a int GENERATED ALWAYS AS IDENTITY, b int, c int GENERATED ALWAYS AS (b * 2) STORED)").await;
    sql.run("INSERT INTO s.g (b) VALUES (4), (5); UPDATE s.g SET b = 6 WHERE a = 2").await;
    assert_eq!(sql.rows("SELECT * FROM s.g ORDER BY a").await, ["1|4|8", "2|6|12"]);
    assert_eq!(sql.fail("INSERT INTO s.g (a) VALUES (1)").await.0, "428C9");
    assert_eq!(sql.fail("DROP SCHEMA s").await.0, "2BP01");
    sql.run("DROP SCHEMA s CASCADE").await;
    sql.run("CREATE SEQUENCE q START 100 INCREMENT BY 5").await;
    assert_eq!(sql.one("SELECT nextval('q') || ' ' || nextval('q')").await, "100 105");
    sql.run("SELECT setval('q', 7)").await;
    assert_eq!(sql.one("SELECT nextval('q')").await, "12");
    sql.run("CREATE INDEX ON t (name, v DESC); CREATE UNIQUE INDEX tn ON t (name)").await;
    assert_eq!(sql.fail("INSERT INTO t VALUES (9, 'n1', 1)").await.0, "23505");
    sql.run("DROP INDEX tn; INSERT INTO t VALUES (9, 'n1', 1)").await;
    sql.run("CREATE TABLE copy AS SELECT id, upper(name) AS name FROM t WHERE id < 3").await;
    assert_eq!(sql.rows("SELECT * FROM copy ORDER BY id").await, ["1|N1", "2|N2"]);
    sql.run("CREATE OR REPLACE VIEW w (k) AS SELECT count(*) FROM copy; CREATE OR REPLACE VIEW w AS SELECT 1::bigint AS k, 7 AS seven")
        .await;
    assert_eq!(sql.one("SELECT seven FROM w").await, "7");
}
