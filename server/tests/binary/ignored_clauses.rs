//! A harmless clause that has no effect gets a notice, and a clause that is honoured gets none.

use futures::StreamExt;
use tokio_postgres::{AsyncMessage, NoTls};

use crate::common::{Node, Sql};

const STATEMENTS: &[(&str, &[&str])] = &[
    ("CREATE TABLE t (id int PRIMARY KEY, v int)", &[]),
    (
        "CREATE UNLOGGED TABLE a (id int) WITH (fillfactor = 70) TABLESPACE fast",
        &["UNLOGGED", "a storage parameter", "TABLESPACE"],
    ),
    ("CREATE TABLE b (id int PRIMARY KEY DESC) STRICT", &["ASC or DESC of a column", "STRICT"]),
    ("CREATE INDEX ON t (v DESC) INCLUDE (id)", &[]),
    ("CREATE UNIQUE INDEX ON t (v DESC) INCLUDE (id)", &["INCLUDE in a unique index", "the order of a unique index"]),
    ("ALTER TABLE t ADD CHECK (v > 0) NOT VALID", &["NOT VALID"]),
    ("ALTER TABLE a ADD UNIQUE (id) DEFERRABLE", &["DEFERRABLE of a unique key"]),
    ("ALTER TABLE t REPLICA IDENTITY FULL", &["tuning of storage, statistics or replication"]),
    ("INSERT OR ABORT INTO t VALUES (1, 1)", &["OR ABORT or OR ROLLBACK"]),
    // A repeated query would get a cached plan, and would no longer be parsed.
    ("SELECT * FROM t WITH (NOLOCK)", &["a table hint"]),
    ("SELECT * FROM t WITH (NOLOCK)", &["a table hint"]),
    ("SELECT * FROM t WITH (NOLOCK)", &["a table hint"]),
    ("SELECT * FROM ONLY t", &[]),
    ("SELECT * FROM t x GLOBAL JOIN t y ON true DISTRIBUTE BY 1", &["GLOBAL", "DISTRIBUTE BY"]),
    ("TRUNCATE IF EXISTS a", &["IF EXISTS in TRUNCATE"]),
    ("VACUUM FULL ANALYZE t", &["FULL"]),
    ("CREATE STATISTICS pairs ON id, v FROM t", &["CREATE STATISTICS"]),
];

#[tokio::test]
async fn each_ignored_clause_gets_a_notice() {
    let node = Node::start();
    Sql::connect(node.sql_port()).await;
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
}
