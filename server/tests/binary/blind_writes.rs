//! An INSERT that reads nothing asks the oracle once (R63). It must behave as if it had asked before it was bound.

use futures::future::{join, join_all};

use crate::common::{HttpSender, ServerCluster, ServerNode, SqlClient, TcpProxy, sqlstate_of, until};

/// Rows for one chunk, and for two.
const SHAPES: [&str; 2] = ["(1, 1), (2, 1)", "(1, 1), (101, 1)"];

/// A change at one access node, and its effect on an INSERT at another one. `@` stands for the table.
struct Change {
    before: &'static str,
    sql: &'static str,
    /// The INSERT's SQLSTATE, or else the number and the sum of the table's values afterwards.
    expected: &'static str,
}

const CHANGES: [Change; 10] = [
    Change { before: "", sql: "REVOKE INSERT ON @ FROM writer", expected: "42501" },
    Change { before: "REVOKE INSERT ON @ FROM writer", sql: "GRANT INSERT ON @ TO writer", expected: "4|2" },
    Change {
        before: "",
        sql: "CREATE TRIGGER seven BEFORE INSERT ON @ FOR EACH ROW EXECUTE FUNCTION seven()",
        expected: "4|14",
    },
    Change {
        before: "ALTER TABLE @ ENABLE ROW LEVEL SECURITY",
        sql: "CREATE POLICY open ON @ USING (true)",
        expected: "4|2",
    },
    Change { before: "", sql: "ALTER TABLE @ ENABLE ROW LEVEL SECURITY", expected: "42501" },
    Change { before: "", sql: "ALTER TABLE @ ADD CHECK (v = 0)", expected: "23514" },
    Change { before: "", sql: "ALTER TABLE @ RENAME TO @_old", expected: "42P01" },
    Change { before: "ALTER TABLE @ RENAME TO @_old", sql: "ALTER TABLE @_old RENAME TO @", expected: "4|2" },
    Change { before: "", sql: "SELECT drop_chunks('@', older_than => 100)", expected: "3|2" },
    Change { before: "", sql: "BEGIN; LOCK TABLE @ IN SHARE MODE", expected: "55P03" },
];

/// Two access nodes and a data node. The second access node hears the leader through the proxy.
fn start_cluster() -> (ServerCluster, TcpProxy) {
    let proxy = TcpProxy::start();
    let flags = ["--set=cluster.voters=1", "--set=cluster.dead_after=60s", "--set=log.filter=info,statement=debug"];
    let advertise = format!("--set=cluster.advertise={}", proxy.address());
    let mut cluster = ServerCluster::start_with(1, 0, &[flags[0], flags[1], &advertise]);
    proxy.lead_to(&cluster.access[0].cluster_address());

    cluster.add_access("an2", &flags);
    cluster.add_data("dn1", &[]);
    cluster.wait_ready();
    (cluster, proxy)
}

async fn create_table(sql: &SqlClient, table: &str) {
    sql.run(&format!("CREATE TABLE {table} (time int PRIMARY KEY, v int); GRANT INSERT ON {table} TO writer")).await;
    sql.run(&format!("SELECT create_hypertable('{table}', 'time', chunk_time_interval => 100)")).await;
    sql.run(&format!("INSERT INTO {table} VALUES (0, 0), (100, 0)")).await;
}

async fn connect_writer(node: &ServerNode) -> SqlClient {
    let sql = node.connect().await;
    sql.run("SET ROLE writer").await;
    sql
}

/// Runs INSERTs at the second access node, which has heard nothing since before the `changes`. Returns their SQLSTATEs.
async fn insert_unaware(
    cluster: &ServerCluster,
    proxy: &TcpProxy,
    changes: impl Future,
    inserts: &[(SqlClient, String)],
) -> Vec<Option<String>> {
    let node = &cluster.access[1];
    inserts[0].0.run("SELECT 1").await;
    proxy.make_deaf(node.process_id());
    changes.await;

    let bound_count = || node.log().matches("binding a blind write").count();
    let expected_count = bound_count() + inserts.len();
    let results = join_all(inserts.iter().map(|(sql, insert)| sql.client.batch_execute(insert)));
    let hear = async {
        until("all inserts have begun", || bound_count() >= expected_count).await;
        proxy.hear();
    };
    join(results, hear).await.0.into_iter().map(|result| result.err().map(|error| sqlstate_of(&error))).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn ddl_at_another_access_node_holds_for_an_insert_whose_view_lacks_it() {
    let (mut cluster, proxy) = start_cluster();
    let sql = cluster.connect().await;
    sql.run("CREATE ROLE writer").await;
    sql.run("CREATE FUNCTION seven() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.v = 7; RETURN NEW; END'").await;

    let mut cases = Vec::new();
    let mut inserts = Vec::new();
    for (change, rows) in CHANGES.iter().flat_map(|change| SHAPES.map(|rows| (change, rows))) {
        let table = format!("t{}", cases.len());
        let name = |text: &str| text.replace('@', &table);
        create_table(&sql, &table).await;
        sql.run(&name(change.before)).await;

        let writer = connect_writer(&cluster.access[1]).await;
        if change.expected == "55P03" {
            writer.run("SET lock_timeout = '10ms'").await;
        }
        inserts.push((writer, format!("INSERT INTO {table} VALUES {rows}")));
        cases.push((cluster.connect().await, name(change.sql), table, change.expected));
    }

    let changes = join_all(cases.iter().map(|(session, change, ..)| session.run(change)));
    let failures = insert_unaware(&cluster, &proxy, changes, &inserts).await;
    for ((_, change, table, expected), failure) in cases.iter().zip(failures) {
        let found = match failure {
            Some(sqlstate) => sqlstate,
            None => sql.rows(&format!("SELECT count(*), sum(v) FROM {table}")).await.remove(0),
        };
        assert_eq!(found, *expected, "{change}");
    }
    cluster.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revoked_insert_creates_no_chunk_and_draws_no_value() {
    let (mut cluster, proxy) = start_cluster();
    let sql = cluster.connect().await;
    sql.run("CREATE ROLE writer; CREATE SEQUENCE q; GRANT ALL ON q TO writer").await;
    create_table(&sql, "t").await;

    let mut inserts = Vec::new();
    for rows in ["(500, 1), (600, 1)", "(1, nextval('q')), (101, 1)"] {
        inserts.push((connect_writer(&cluster.access[1]).await, format!("INSERT INTO t VALUES {rows}")));
    }
    let failures = insert_unaware(&cluster, &proxy, sql.run("REVOKE INSERT ON t FROM writer"), &inserts).await;

    assert_eq!(failures, [Some("42501".to_owned()), Some("42501".to_owned())]);
    assert_eq!(sql.rows("SELECT count(*), nextval('q') FROM show_chunks('t')").await, ["2|1"]);
    cluster.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread")]
async fn keys_and_effects_of_blind_inserts_are_those_of_ordinary_ones() {
    let (mut cluster, _proxy) = start_cluster();
    let other = cluster.connect().await;
    other.run("CREATE ROLE writer; CREATE TABLE numbered (id serial, v text)").await;
    create_table(&other, "t").await;
    let sql = cluster.access[1].connect().await;

    // The second node has seen no timestamp since each of the first one's writes.
    for rows in SHAPES {
        other.run(&format!("INSERT INTO t VALUES {rows}")).await;
        assert_eq!(sql.fail(&format!("INSERT INTO t VALUES {rows}")).await.0, "23505");
        for _ in 0..3 {
            other.run("DELETE FROM t WHERE v = 1").await;
            sql.run(&format!("INSERT INTO t VALUES {rows}")).await;
        }
        assert_eq!(other.rows("DELETE FROM t WHERE v = 1 RETURNING v").await, ["1", "1"]);
    }

    for id in 1..=4 {
        assert_eq!(sql.one("INSERT INTO numbered (v) VALUES ('a') RETURNING id").await, id.to_string());
    }
    sql.run("INSERT INTO t VALUES (5, pg_try_advisory_lock(1)::int), (105, 0)").await;
    assert_eq!(sql.one("SELECT pg_advisory_unlock(1)").await, "t");
    assert_eq!(sql.one("SELECT pg_advisory_unlock(1)").await, "f");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_snapshot_does_not_see_an_insert_that_was_waiting_when_it_was_taken() {
    let node = ServerNode::start();
    let (writer, holder, reader) = (node.connect().await, node.connect().await, node.connect().await);
    writer.run("CREATE TABLE t (v text); CREATE SEQUENCE q").await;

    for (hold, value) in [
        ("SELECT pg_advisory_xact_lock(1)", "pg_advisory_xact_lock(1)::text"),
        ("LOCK TABLE t", "'a'"),
        ("ALTER SEQUENCE q INCREMENT 1", "nextval('q')"),
    ] {
        holder.run(&format!("BEGIN; {hold}")).await;
        let release = async {
            reader.wait_for("SELECT count(*) FROM pg_locks WHERE NOT granted", &["1"]).await;
            reader.run("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT 1").await;
            holder.run("ROLLBACK").await;
        };
        join(writer.run(&format!("INSERT INTO t VALUES ({value})")), release).await;

        assert_eq!(reader.one("SELECT count(*) FROM t").await, "0", "{hold}");
        reader.run("COMMIT; DELETE FROM t").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn points_need_the_login_that_another_access_node_has_just_changed() {
    let (mut cluster, proxy) = start_cluster();
    let sql = cluster.connect().await;
    let node = &cluster.access[1];
    let bound_count = || node.log().matches("binding a blind write").count();

    let changes = [
        ("ALTER ROLE @ NOLOGIN", 401),
        ("ALTER ROLE @ SET default_transaction_read_only = on", 503),
        ("ALTER ROLE @ SET work_mem = '8MB'", 204),
        ("ALTER DATABASE @ ALLOW_CONNECTIONS false", 503),
    ];
    for (number, (change, expected)) in changes.into_iter().enumerate() {
        let name = format!("app{number}");
        sql.run(&format!("CREATE ROLE {name} LOGIN SUPERUSER")).await;
        sql.run(&format!("CREATE DATABASE {name}")).await;
        let path = format!("/write?u={name}&db={name}");
        let mut sender = HttpSender::connect(&node.grpc_address()).await;
        for time in 0..3 {
            assert_eq!(sender.post(&path, "", format!("m v=1 {time}").as_bytes()).await.0, 204);
        }

        proxy.make_deaf(node.process_id());
        sql.run(&change.replace('@', &name)).await;
        let count_before = bound_count();
        let hear = async {
            until("the write has begun", || bound_count() > count_before).await;
            proxy.hear();
        };
        let ((status, answer), ()) = join(sender.post(&path, "", b"m v=1 3"), hear).await;
        assert_eq!(status, expected, "{change}: {answer}");

        // A body that cannot be read does not hide the refusal.
        if expected == 401 {
            assert_eq!(sender.post(&path, "Content-Encoding: gzip\r\n", b"m").await.0, 401);
        }
        sql.run(&format!("ALTER DATABASE {name} ALLOW_CONNECTIONS true")).await;
        let reader = SqlClient::connect_to(cluster.access[0].sql_port(), &name).await;
        let written = reader.one("SELECT count(*) FROM m").await;
        assert_eq!(written, if expected == 204 { "4" } else { "3" }, "{change}");
    }
    cluster.assert_no_panic();
}
