//! LOCK TABLE, and DDL that waits for writers and keeps them out, over several access nodes (R21).

use std::sync::Arc;

use futures::FutureExt;
use futures::future::{LocalBoxFuture, join_all};
use meridian_client::Client;
use meridian_client::arrow::array::{Int64Array, RecordBatch};
use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use crate::common::{PostgresServer, ServerCluster, ServerNode, SqlClient, sqlstate_of};

const WAITING: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";
const MODES: [&str; 8] = [
    "ACCESS SHARE",
    "ROW SHARE",
    "ROW EXCLUSIVE",
    "SHARE UPDATE EXCLUSIVE",
    "SHARE",
    "SHARE ROW EXCLUSIVE",
    "EXCLUSIVE",
    "ACCESS EXCLUSIVE",
];
const LOGGER: &str = "CREATE TABLE log (id bigint); CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS \
                      'BEGIN INSERT INTO log VALUES (coalesce(NEW.id, OLD.id)); RETURN NULL; END'";
const TRIGGER: &str = "CREATE TRIGGER g AFTER INSERT OR UPDATE OR DELETE ON t FOR EACH ROW EXECUTE FUNCTION note()";

async fn pair(cluster: &ServerCluster) -> (SqlClient, SqlClient) {
    (cluster.access[0].connect().await, cluster.access[1].connect().await)
}

async fn answer(sql: &SqlClient, statement: &str) -> String {
    sql.try_rows(statement).await.map_or_else(|error| sqlstate_of(&error), |rows| rows.join(","))
}

/// Runs `end` once `statement` waits for a table. Returns the statement's answer.
async fn waits_for(sql: &SqlClient, statement: &str, holder: &SqlClient, end: &str) -> String {
    let ending = async {
        holder.wait_for(WAITING, &["1"]).await;
        holder.run(end).await;
    };
    tokio::join!(answer(sql, statement), ending).0
}

/// Statements of a first and a second session, of which none waits for long.
fn script() -> Vec<(usize, String)> {
    let setup = "CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE u (id int); CREATE VIEW w AS TABLE u; \
                 CREATE TABLE c (p int REFERENCES t ON DELETE CASCADE); INSERT INTO t VALUES (1), (2); \
                 CREATE SEQUENCE q; CREATE ROLE r";
    let mut lines = vec![(0, setup.to_owned()), (1, "SET lock_timeout = 50".to_owned())];
    let writes = [
        "INSERT INTO t VALUES (3)",
        "UPDATE t SET v = 1 WHERE false",
        "SELECT id FROM t WHERE id = 1 FOR UPDATE",
        "INSERT INTO c VALUES (1)",
        "CREATE TRIGGER g AFTER INSERT ON t EXECUTE FUNCTION f()",
        "TRUNCATE t CASCADE",
    ];
    lines.push((0, "CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'".to_owned()));
    for held in MODES {
        lines.push((0, format!("BEGIN; LOCK t IN {held} MODE")));
        for other in MODES.map(|mode| format!("LOCK t IN {mode} MODE NOWAIT")).into_iter().chain(writes.map(Into::into))
        {
            lines.extend([(1, format!("BEGIN; {other}")), (1, "ROLLBACK".to_owned())]);
        }
        lines
            .extend([(1, "SELECT mode FROM pg_locks WHERE relation = 't'::regclass".to_owned()), (0, "COMMIT".into())]);
    }
    for privilege in ["SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE", "TRIGGER"] {
        lines.push((0, format!("REVOKE ALL ON u, w FROM r; GRANT {privilege} ON u, w TO r")));
        for (name, mode) in MODES[..4].iter().map(|mode| ("u", mode)).chain([("w", &MODES[7])]) {
            lines.push((1, format!("SET LOCAL ROLE r; LOCK {name} IN {mode} MODE")));
        }
    }
    let rest = include_str!("table_locks/script.sql").lines().filter(|line| !line.starts_with("--"));
    lines.extend(rest.filter_map(|line| line.split_once(": ")).map(|(who, text)| (who.parse().unwrap(), text.into())));
    lines
}

#[tokio::test]
#[ignore = "second suite: needs PostgreSQL"]
async fn locks_conflict_and_end_as_in_postgresql() {
    let (cluster, postgres) = (ServerCluster::start(2, 1), PostgresServer::start());
    postgres.connect().await.run("CREATE DATABASE meridian").await;
    let ours = <[SqlClient; 2]>::from(pair(&cluster).await);
    let theirs = [SqlClient::connect(postgres.port()).await, SqlClient::connect(postgres.port()).await];
    let mut differences = Vec::new();
    for (line, (who, statement)) in script().into_iter().enumerate() {
        let (own, expected) = tokio::join!(answer(&ours[who], &statement), answer(&theirs[who], &statement));
        if own != expected {
            differences.push(format!("{line}: {statement}\n  is {own}\n  not {expected}"));
        }
    }
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

async fn post_point(node: &ServerNode, line: &str) {
    let mut stream = tokio::net::TcpStream::connect(node.grpc_address()).await.unwrap();
    let head = format!("POST /write HTTP/1.1\r\nHost: node\r\nConnection: close\r\nContent-Length: {}", line.len());
    stream.write_all(format!("{head}\r\n\r\n{line}").as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    assert!(answer.starts_with("HTTP/1.1 204"), "{answer}");
}

#[tokio::test]
async fn every_kind_of_writer_waits_for_a_new_trigger_and_fires_it() {
    let cluster = ServerCluster::start(2, 2);
    let (sql, node) = (cluster.connect().await, &cluster.access[1]);
    sql.run(LOGGER).await;
    for partition in ["SELECT 1", "SELECT create_hypertable('t', 'time', 'id', 4)"] {
        sql.run("DROP TABLE IF EXISTS t; TRUNCATE log").await;
        sql.run(&format!("CREATE TABLE t (time timestamptz NOT NULL DEFAULT now(), id bigint, v int); {partition}"))
            .await;
        sql.run("INSERT INTO t VALUES ('2020-01-01Z', 1), ('2020-01-01Z', 2), ('2020-01-01Z', 3)").await;
        sql.run(&format!("BEGIN; {TRIGGER}")).await;
        let statements = [
            "UPDATE t SET v = 1 WHERE id = 1",
            "DELETE FROM t WHERE id = 2",
            "MERGE INTO t USING (VALUES (3), (4)) s (id) ON s.id = t.id WHEN MATCHED THEN DELETE \
             WHEN NOT MATCHED THEN INSERT (id) VALUES (s.id)",
            "INSERT INTO t (id) VALUES (5)",
            "BEGIN ISOLATION LEVEL REPEATABLE READ; INSERT INTO t (id) VALUES (6); COMMIT",
            "WITH new AS (INSERT INTO t (id) VALUES (7) RETURNING id) SELECT id FROM new",
            "DO 'BEGIN INSERT INTO t (id) VALUES (8); END'",
        ];
        let mut writers: Vec<LocalBoxFuture<'_, ()>> =
            statements.map(|statement| async move { node.connect().await.run(statement).await }.boxed_local()).into();
        let copy = async { assert_eq!(node.connect().await.copy("COPY t (id) FROM STDIN", "9\n").await.unwrap(), 1) };
        let batch = async {
            let rows = RecordBatch::try_from_iter([("id", Arc::new(Int64Array::from(vec![10])) as _)]).unwrap();
            let client = Client::connect(format!("http://{}", node.grpc_address())).await.unwrap();
            assert!(client.write_once("t", &rows, &partition.len().to_string(), 1).await.is_ok());
        };
        writers.extend([copy.boxed_local(), batch.boxed_local(), post_point(node, "t id=11i").boxed_local()]);
        tokio::join!(join_all(writers), async {
            sql.wait_for(WAITING, &["10"]).await;
            assert_eq!(cluster.connect().await.one("SELECT count(*) FROM t").await, "3", "queries go on");
            sql.run("COMMIT").await;
        });
        assert_eq!(sql.one("SELECT count(*), count(DISTINCT id) FROM log").await, "11|11", "{partition}");
    }
}

#[tokio::test]
async fn ddl_and_writers_wait_for_each_other() {
    let cluster = ServerCluster::start(2, 1);
    let (here, there) = pair(&cluster).await;
    here.run(&format!("{LOGGER}; CREATE SCHEMA s")).await;
    let swap = "CREATE TABLE n (id bigint); ALTER TABLE t RENAME TO old; ALTER TABLE n RENAME TO t";
    let disabled = format!("{TRIGGER}; ALTER TABLE t DISABLE TRIGGER g");
    // The rows of `t` and `log`, when 1 was written before the DDL and 2 beside it.
    for (before, ddl, expected) in [
        ("", TRIGGER, "1,2 2"),
        (TRIGGER, "DROP TRIGGER g ON t", "1,2 1"),
        (TRIGGER, "ALTER TABLE t DISABLE TRIGGER g", "1,2 1"),
        (disabled.as_str(), "ALTER TABLE t ENABLE TRIGGER g", "1,2 2"),
        ("", "TRUNCATE t", "2 "),
        ("", "DROP TABLE t; CREATE TABLE t (id bigint)", "2 "),
        ("", swap, "2 "),
        ("", "ALTER TABLE t ADD w int", "1,2 "),
        ("", "DROP SCHEMA s CASCADE; CREATE SCHEMA s; CREATE TABLE t (id bigint)", "2 "),
        (TRIGGER, "DROP FUNCTION note CASCADE", "1,2 1"),
    ] {
        join_all([&here, &there].map(|sql| sql.run("SET search_path = s, public"))).await;
        here.run("DROP TABLE IF EXISTS t, old, beside; TRUNCATE log").await;
        here.run(&format!("CREATE TABLE t (id bigint); CREATE TABLE beside (id int); {before}")).await;
        there.run("BEGIN; INSERT INTO t VALUES (1)").await;
        assert_eq!(waits_for(&here, &format!("BEGIN; {ddl}"), &there, "COMMIT").await, "", "{ddl}");
        assert_eq!(waits_for(&there, "INSERT INTO t VALUES (2)", &here, "COMMIT").await, "", "{ddl}");
        let rows = [answer(&here, "SELECT id FROM t ORDER BY 1").await, answer(&here, "TABLE log").await];
        assert_eq!(rows.join(" "), expected, "{ddl}");
    }
    here.run("BEGIN; DROP TABLE t").await;
    assert_eq!(waits_for(&there, "INSERT INTO t VALUES (2)", &here, "COMMIT").await, "42P01");
    here.run("BEGIN; DROP TABLE beside").await;
    assert_eq!(waits_for(&there, "DROP TABLE IF EXISTS beside", &here, "COMMIT").await, "");
}

#[tokio::test]
async fn waits_end_in_order_by_a_cancel_or_in_a_deadlock() {
    let cluster = ServerCluster::start(2, 1);
    let ((here, there), third) = (pair(&cluster).await, cluster.connect().await);
    here.run("CREATE TABLE a AS SELECT 0 AS v; CREATE TABLE b AS SELECT 0 AS v").await;
    let (holder, pid) = (here.one("SELECT pg_backend_pid()").await, there.one("SELECT pg_backend_pid()").await);
    here.run("BEGIN; UPDATE a SET v = 1").await;
    let (canceled, ()) = tokio::join!(answer(&there, "BEGIN; SAVEPOINT s; LOCK a"), async {
        third.wait_for(&format!("SELECT pg_blocking_pids({pid})"), &[&format!("{{{holder}}}")]).await;
        assert_eq!(answer(&third, "SET LOCAL lock_timeout = 50; INSERT INTO a VALUES (2)").await, "55P03");
        here.run(&format!("LOCK a IN SHARE MODE; SELECT pg_cancel_backend({pid})")).await;
    });
    assert_eq!(canceled, "57014");
    here.run("COMMIT; INSERT INTO a VALUES (2)").await;
    there.run("ROLLBACK").await;

    here.run("BEGIN; LOCK a; DELETE FROM a").await;
    let first_query = "BEGIN ISOLATION LEVEL REPEATABLE READ; LOCK a IN SHARE MODE; SELECT count(*) FROM a; COMMIT";
    assert_eq!(waits_for(&there, first_query, &here, "COMMIT").await, "0");

    for (held, wanted) in [
        ("LOCK b", "LOCK b"),
        ("SELECT v FROM b FOR UPDATE", "UPDATE b SET v = 1"),
        ("SELECT pg_advisory_xact_lock(1)", "SELECT pg_advisory_xact_lock(1)"),
        ("ALTER TABLE b ADD CHECK (v < 9)", "SELECT v FROM b"),
    ] {
        here.run("BEGIN; LOCK a IN SHARE MODE").await;
        there.run(&format!("BEGIN; {held}")).await;
        let answers = <[_; 2]>::from(tokio::join!(answer(&here, wanted), answer(&there, "DELETE FROM a")));
        assert_eq!(answers.iter().filter(|answer| *answer == "40P01").count(), 1, "{held}: {answers:?}");
        tokio::join!(here.run("ROLLBACK"), there.run("ROLLBACK"));
    }
}

#[tokio::test]
async fn holder_of_row_locks_writes_past_waiting_ddl() {
    let cluster = ServerCluster::start(2, 1);
    let (writer, migrator) = pair(&cluster).await;
    writer
        .run("CREATE TABLE t (id int PRIMARY KEY, v int); CREATE TABLE c (p int REFERENCES t); CREATE TABLE u (p int)")
        .await;
    writer.run("INSERT INTO t VALUES (1, 0)").await;
    let is_waiting = "SELECT count(*) FROM pg_stat_activity WHERE wait_event_type = 'Lock'";
    let caught = "DO 'BEGIN INSERT INTO t VALUES (1); EXCEPTION WHEN unique_violation THEN NULL; END'";
    for (before, ddl, after) in [
        ("SAVEPOINT s; UPDATE t SET v = 99; ROLLBACK TO s", "ALTER TABLE t ADD a int", ""),
        ("SAVEPOINT r; SAVEPOINT s; DELETE FROM t; ROLLBACK TO s; ROLLBACK TO r", "CREATE INDEX i ON t (v)", ""),
        ("SAVEPOINT s; UPDATE t SET v = 99; SELECT 1 / 0", "DROP INDEX i", "ROLLBACK TO s;"),
        (caught, "ALTER TABLE t DROP a", ""),
        ("SELECT FROM t FOR UPDATE", "CREATE INDEX ON t (v)", ""),
        ("INSERT INTO c VALUES (1)", "CREATE UNIQUE INDEX ON t (v)", ""),
    ] {
        writer.run("BEGIN; INSERT INTO u VALUES (1)").await;
        assert_eq!(writer.try_rows(before).await.is_ok(), after.is_empty(), "{before}");
        let write = async {
            cluster.connect().await.wait_for(is_waiting, &["1"]).await;
            writer.run(&format!("{after} UPDATE t SET v = v + 1; COMMIT")).await;
        };
        tokio::join!(migrator.run(ddl), write);
    }
    assert_eq!(writer.one("SELECT v FROM t").await, "6");

    // A migration that already keeps writers out does not wait for a transaction that has locked no row.
    writer.run("BEGIN; SELECT FROM t WHERE id = 2 FOR UPDATE").await;
    migrator.run("SET lock_timeout = '10s'; LOCK t IN SHARE MODE; CREATE INDEX ON t (v)").await;
    writer.run("COMMIT").await;

    // One weak lock remains however often the savepoint is used, and none where no row was touched.
    let undone = "UPDATE t SET v = 99; LOCK c IN ROW SHARE MODE; ROLLBACK TO s;".repeat(3);
    writer.run(&format!("BEGIN; INSERT INTO u VALUES (1); SAVEPOINT s; {undone}")).await;
    let held = "SELECT mode FROM pg_locks WHERE relation IN ('t'::regclass, 'c'::regclass)";
    assert_eq!(migrator.rows(held).await, ["RowShareLock"]);
}

#[tokio::test]
async fn concurrent_index_statements_let_new_writers_pass() {
    let cluster = ServerCluster::start(2, 1);
    let (writer, migrator) = pair(&cluster).await;
    let other = cluster.connect().await;
    writer.run("CREATE TABLE t (id int, v int)").await;
    other.run("SET lock_timeout = '10s'").await;
    let pid = migrator.one("SELECT pg_backend_pid()").await;
    let blockers = format!("SELECT pg_blocking_pids({pid})");
    let holder = format!("{{{}}}", writer.one("SELECT pg_backend_pid()").await);
    let cancel = format!("SELECT pg_cancel_backend({pid})");

    for statement in
        ["CREATE INDEX CONCURRENTLY i ON t (v)", "REINDEX INDEX CONCURRENTLY i", "DROP INDEX CONCURRENTLY i"]
    {
        writer.run("BEGIN; INSERT INTO t VALUES (1)").await;
        let (canceled, ()) = tokio::join!(answer(&migrator, statement), async {
            other.wait_for(&blockers, &[&holder]).await;
            other.run(&cancel).await;
        });
        assert_eq!(canceled, "57014", "{statement}");

        let writes = async {
            other.wait_for(&blockers, &[&holder]).await;
            other.run("INSERT INTO t VALUES (2)").await;
            writer.run("INSERT INTO t VALUES (3); COMMIT").await;
        };
        tokio::join!(migrator.run(statement), writes);
    }
    assert_eq!(other.one("SELECT count(*) FROM t").await, "9");

    // The index must see a duplicate from a writer that began during the wait and outlasts the first one.
    writer.run("BEGIN; INSERT INTO t VALUES (4, 1)").await;
    let writes = async {
        other.wait_for(&blockers, &[&holder]).await;
        other.run("BEGIN; INSERT INTO t VALUES (5, 1)").await;
        writer.run("COMMIT").await;
        let later = format!("{{{}}}", other.one("SELECT pg_backend_pid()").await);
        writer.wait_for(&blockers, &[&later]).await;
        writer.run("INSERT INTO t VALUES (6)").await;
        other.run("COMMIT").await;
    };
    let (created, ()) = tokio::join!(answer(&migrator, "CREATE UNIQUE INDEX CONCURRENTLY ON t (v)"), writes);
    assert_eq!(created, "23505");

    // The awaited transaction asks for a lock that the waiting statement keeps out.
    writer.run("BEGIN; INSERT INTO t VALUES (7)").await;
    let upgrade = async {
        other.wait_for(&blockers, &[&holder]).await;
        let locked = answer(&writer, "LOCK t").await;
        writer.run("ROLLBACK").await;
        locked
    };
    let answers = <[_; 2]>::from(tokio::join!(answer(&migrator, "REINDEX TABLE CONCURRENTLY t"), upgrade));
    assert_eq!(answers.iter().filter(|answer| *answer == "40P01").count(), 1, "{answers:?}");
}

#[tokio::test]
async fn a_reindex_that_postgresql_rejects_succeeds_without_a_lock() {
    let cluster = ServerCluster::start(2, 1);
    let (writer, other) = pair(&cluster).await;
    writer.run("CREATE TABLE t (id int PRIMARY KEY); CREATE ROLE reader; GRANT SELECT ON t TO reader").await;
    writer.run("BEGIN; INSERT INTO t VALUES (1)").await;

    other.run("SET lock_timeout = '100ms'").await;
    assert_eq!(answer(&other, "REINDEX TABLE t").await, "55P03");
    other.run("BEGIN; REINDEX SCHEMA public; REINDEX TABLE CONCURRENTLY t; REINDEX INDEX nowhere; COMMIT").await;
    other.run("SET ROLE reader").await;
    for statement in ["REINDEX TABLE t", "REINDEX INDEX t_pkey", "REINDEX DATABASE meridian"] {
        other.run(statement).await;
    }
}

#[tokio::test]
async fn reindex_and_analyze_fail_for_no_other_work_on_their_table() {
    let cluster = ServerCluster::start(2, 1);
    let (one, other) = pair(&cluster).await;
    one.run("CREATE TABLE t (v int)").await;
    one.run("CREATE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN REINDEX TABLE t; RETURN 1; END'").await;
    one.run("INSERT INTO t SELECT f()").await;
    let blockers = format!("SELECT pg_blocking_pids({})", other.one("SELECT pg_backend_pid()").await);
    let holder = format!("{{{}}}", one.one("SELECT pg_backend_pid()").await);

    for (holding, waiting, rest) in [
        (
            "ALTER TABLE t ADD w int",
            "BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1; REINDEX TABLE t; COMMIT",
            "COMMIT",
        ),
        ("INSERT INTO t VALUES (2)", "CREATE INDEX CONCURRENTLY ON t (v)", "ANALYZE t; COMMIT"),
    ] {
        one.run(&format!("BEGIN; {holding}")).await;
        let finish = async {
            one.wait_for(&blockers, &[&holder]).await;
            one.run(rest).await;
        };
        tokio::join!(other.run(waiting), finish);
    }
    assert_eq!(other.one("SELECT sum(v) FROM t").await, "3");
}

#[tokio::test]
async fn reindex_of_a_schema_holds_one_table_at_a_time() {
    let cluster = ServerCluster::start(2, 1);
    let (writer, maintainer) = pair(&cluster).await;
    writer.run("CREATE SCHEMA s; CREATE TABLE s.a (v int); CREATE TABLE s.b (v int); CREATE TABLE s.c (v int)").await;
    writer.run("BEGIN; INSERT INTO s.b VALUES (1)").await;
    let rest = "INSERT INTO s.a VALUES (1); DROP TABLE s.c; COMMIT";
    let blockers = format!("SELECT pg_blocking_pids({})", maintainer.one("SELECT pg_backend_pid()").await);
    let holder = format!("{{{}}}", writer.one("SELECT pg_backend_pid()").await);
    let writes = async {
        writer.wait_for(&blockers, &[&holder]).await;
        writer.run(rest).await;
    };
    tokio::join!(maintainer.run("REINDEX SCHEMA s"), writes);
}

#[tokio::test]
async fn racing_sessions_never_write_beside_a_lock() {
    let cluster = ServerCluster::start(2, 1);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (n bigint)").await;
    let racers = cluster.access.iter().cycle().take(5).enumerate().map(|(number, node)| async move {
        let sql = node.connect().await;
        for _ in 0..15 {
            if number >= 3 {
                sql.run("INSERT INTO t VALUES (NULL)").await;
                continue;
            }
            let count = sql.one("BEGIN; LOCK t IN SHARE ROW EXCLUSIVE MODE; SELECT count(*) FROM t").await;
            assert_eq!(sql.one("INSERT INTO t SELECT count(*) FROM t RETURNING n; COMMIT").await, count);
        }
    });
    join_all(racers).await;
    assert_eq!(sql.one("SELECT count(*), count(DISTINCT n) FROM t").await, "75|45");
}

#[tokio::test]
async fn silent_access_node_loses_its_locks_and_is_fenced() {
    let cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let (silent, sql) = (&cluster.access[(cluster.leader() + 1) % 3], cluster.access[cluster.leader()].connect().await);
    sql.run(&format!("{LOGGER}; CREATE TABLE t (id bigint); CREATE TABLE u (id bigint)")).await;
    let (writer, locker) = (silent.connect().await, silent.connect().await);
    // The row of a prepared INSERT waits in its access node until the commit.
    writer.run("BEGIN").await;
    writer.client.execute("INSERT INTO t VALUES ($1)", &[&1_i64]).await.unwrap();
    locker.run("BEGIN; LOCK u").await;
    silent.signal(Signal::SIGSTOP);
    sql.run(TRIGGER).await;
    sql.run("INSERT INTO u VALUES (1)").await;
    silent.signal(Signal::SIGCONT);
    assert_eq!(answer(&writer, "COMMIT").await, "40001");
    assert!(locker.try_rows("INSERT INTO u VALUES (2); COMMIT").await.is_err());
    silent.connect().await.run("INSERT INTO t VALUES (3)").await;
    assert_eq!(sql.one("SELECT * FROM t, log, u").await, "3|3|1");
}
