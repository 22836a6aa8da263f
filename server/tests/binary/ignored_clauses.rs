//! A harmless clause that has no effect gets a notice, and a clause that is honoured gets none.

use futures::StreamExt;
use tokio_postgres::{AsyncMessage, NoTls};

use crate::common::{ServerNode, SqlClient};

const STATEMENTS: &[(&str, &[&str])] = &[
    ("CREATE TABLE t (id int PRIMARY KEY, v int)", &[]),
    (
        "CREATE UNLOGGED TABLE a (id int) WITH (fillfactor = 70) TABLESPACE fast",
        &["UNLOGGED", "a storage parameter", "TABLESPACE"],
    ),
    ("CREATE TABLE b (id int PRIMARY KEY DESC) STRICT", &["ASC or DESC of a column", "STRICT"]),
    ("CREATE INDEX ON t (v DESC) INCLUDE (id)", &[]),
    ("CREATE UNIQUE INDEX ON t (v DESC) INCLUDE (id)", &[]),
    ("ALTER TABLE t ADD UNIQUE (v) INCLUDE (id)", &["INCLUDE in a unique index"]),
    ("ALTER TABLE t ADD CHECK (v > 0) NOT VALID", &["NOT VALID"]),
    ("ALTER TABLE a ADD UNIQUE (id) DEFERRABLE", &["DEFERRABLE of a unique key"]),
    ("ALTER TABLE t REPLICA IDENTITY FULL", &["tuning of storage, statistics or replication"]),
    ("INSERT OR ABORT INTO t VALUES (1, 1)", &["OR ABORT, FAIL or ROLLBACK"]),
    // A repeated query would get a cached plan, and would no longer be parsed.
    ("SELECT * FROM t WITH (NOLOCK)", &["a table hint"]),
    ("SELECT * FROM t WITH (NOLOCK)", &["a table hint"]),
    ("SELECT * FROM t WITH (NOLOCK)", &["a table hint"]),
    ("SELECT * FROM ONLY t", &[]),
    ("SELECT * FROM t x GLOBAL JOIN t y ON true DISTRIBUTE BY 1", &["GLOBAL", "DISTRIBUTE BY"]),
    ("TRUNCATE IF EXISTS a", &["IF EXISTS in TRUNCATE"]),
    ("VACUUM FULL ANALYZE t", &["FULL"]),
    ("CREATE STATISTICS pairs ON id, v FROM t", &["CREATE STATISTICS"]),
    ("SELECT abs(v) IGNORE NULLS FROM t", &["IGNORE NULLS or RESPECT NULLS"]),
    ("SELECT abs(v) IGNORE NULLS FROM t", &["IGNORE NULLS or RESPECT NULLS"]),
    ("SELECT abs(v) IGNORE NULLS FROM t", &["IGNORE NULLS or RESPECT NULLS"]),
    ("SELECT count(v) RESPECT NULLS FROM t", &["IGNORE NULLS or RESPECT NULLS"]),
    ("SELECT lag(v) IGNORE NULLS OVER w FROM t WINDOW w AS (ORDER BY id)", &[]),
    ("ALTER TABLE t ADD CHECK (coalesce(DISTINCT v, 1) > 0)", &["DISTINCT or ORDER BY outside of an aggregate"]),
    ("INSERT INTO t VALUES (2, 2)", &[]),
    ("SELECT 1 FROM t WINDOW w AS (PARTITION BY missing)", &["an unused window"]),
    ("SELECT 1 COLLATE public.\"C\"", &["the schema of a collation", "COLLATE of a value that is no string"]),
    ("WITH x (a int) AS (SELECT 1) TABLE x", &["a type in a list of column aliases"]),
    ("SELECT * FROM (VALUES (1.5)) x (a float8)", &["a type in a list of column aliases"]),
    (
        "SELECT * FROM t WITH (INDEX(t_pkey)) LIMIT 1 FETCH FIRST 1 ROW ONLY",
        &["a table hint", "FETCH beside an equal LIMIT"],
    ),
    ("SELECT 'a' LIKE ANY (ARRAY['a']) ESCAPE '\\'", &["ESCAPE with ANY or ALL"]),
    ("CREATE INDEX ON t (id) WHERE missing", &["column \"missing\" does not exist, so a part of the index"]),
    ("CREATE TEMP INDEX ON t (id)", &["a modifier of CREATE INDEX"]),
    ("CREATE OR REPLACE SCHEMA meridian.k WITH (a = 1)", &["OR REPLACE of a schema", "an option of a schema"]),
    ("CREATE OR ALTER ALGORITHM = MERGE VIEW w AS TABLE t", &["ALGORITHM"]),
    (
        "CREATE TABLE c (id serial DEFAULT NULL) STORED AS PARQUET",
        &["DEFAULT NULL of a serial column", "a file format of a table"],
    ),
    ("CREATE FUNCTION f() RETURNS int COST 5 RETURN 1", &["COST or ROWS of a routine"]),
    ("ALTER FUNCTION f PARALLEL SAFE", &["PARALLEL"]),
    ("CREATE INDEX ON t USING nope (v nope_ops)", &["the method of an index", "an operator class"]),
    ("ALTER DATABASE meridian SET TABLESPACE fast", &["TABLESPACE"]),
    ("CREATE ROLE r REPLICATION SYSID 1", &["REPLICATION", "SYSID"]),
    ("ALTER ROLE r NOREPLICATION", &[]),
    ("REVOKE ALL ON t FROM r CASCADE", &[]),
    ("CREATE SEQUENCE s CACHE 1 RESTART 5", &["RESTART of a new sequence"]),
    ("ALTER SEQUENCE s CACHE 20", &["CACHE"]),
    ("CREATE TABLE d (id int) WITH NO DATA", &["WITH NO DATA without a query"]),
];

#[tokio::test]
async fn each_ignored_clause_gets_a_notice() {
    let node = ServerNode::start();
    SqlClient::connect(node.sql_port()).await;
    let address = format!("host=127.0.0.1 port={} user=meridian dbname=meridian", node.sql_port());
    let (client, mut connection) = tokio_postgres::connect(&address, NoTls).await.unwrap();
    let (sender, notices) = std::sync::mpsc::channel();
    tokio::spawn(async move {
        let mut messages = futures::stream::poll_fn(|context| connection.poll_message(context));
        while let Some(Ok(AsyncMessage::Notice(notice))) = messages.next().await {
            sender.send(notice.message().to_owned()).unwrap();
        }
    });
    for (statement, clauses) in STATEMENTS {
        client.batch_execute(statement).await.unwrap();
        let expected: Vec<_> = clauses.iter().map(|clause| format!("{clause} has no effect")).collect();
        assert_eq!(notices.try_iter().collect::<Vec<_>>(), expected, "{statement}");
    }
    client.prepare("COPY t FROM STDIN (FORMAT csv, FREEZE, FORCE_QUOTE *)").await.unwrap();
    assert_eq!(
        notices.try_iter().collect::<Vec<_>>(),
        ["FREEZE has no effect", "FORCE_QUOTE in COPY FROM has no effect"]
    );
    let uncopied = |option| format!("{option} of \"v\", which is no column of this COPY, has no effect");
    let copy = "COPY t (id) FROM STDIN (FORMAT csv, FORCE_NULL (id, v), FORCE_NOT_NULL (v))";
    std::pin::pin!(client.copy_in::<_, &[u8]>(copy).await.unwrap()).finish().await.unwrap();
    assert_eq!(notices.try_iter().collect::<Vec<_>>(), ["FORCE_NOT_NULL", "FORCE_NULL"].map(uncopied));
    let copy = "COPY (SELECT id FROM t) TO STDOUT (FORMAT csv, FORCE_QUOTE (id, v))";
    assert_eq!(client.copy_out(copy).await.unwrap().count().await, 2);
    client.batch_execute("").await.unwrap();
    assert_eq!(notices.try_iter().collect::<Vec<_>>(), ["FORCE_QUOTE"].map(uncopied));
}
