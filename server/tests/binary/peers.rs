//! Sessions on different access nodes see, signal and lock out one another.

use nix::sys::signal::Signal;
use tokio_postgres::NoTls;

use crate::common::{ServerCluster, SqlClient, sqlstate_of};

const WAITING: &str = "SELECT count(*) FROM pg_locks WHERE NOT granted";

async fn pair(cluster: &ServerCluster) -> (SqlClient, SqlClient) {
    (cluster.access[0].connect().await, cluster.access[1].connect().await)
}

#[tokio::test]
async fn a_session_is_seen_cancelled_and_ended_through_another_node() {
    const SLEEP: &str = "SELECT pg_sleep(600)";
    let cluster = ServerCluster::start(2, 0);
    let (here, there) = pair(&cluster).await;
    let pid = there.one("SELECT pg_backend_pid()").await;
    let running = format!("SELECT query FROM pg_stat_activity WHERE pid = {pid} AND state = 'active'");
    let prepared = there.client.prepare(SLEEP).await.unwrap();
    there.run("SELECT 'a later text'").await;
    let (slept, ()) = tokio::join!(there.client.execute(&prepared, &[]), async {
        here.wait_for(&running, &[SLEEP]).await;
        assert_eq!(here.one(&format!("SELECT pg_cancel_backend({pid})")).await, "t");
    });
    assert_eq!(sqlstate_of(&slept.unwrap_err()), "57014");
    let (slept, ()) = tokio::join!(there.fail(SLEEP), async {
        here.wait_for(&running, &[SLEEP]).await;
        let socket = tokio::net::TcpStream::connect(("127.0.0.1", cluster.access[0].sql_port())).await.unwrap();
        there.client.cancel_token().cancel_query_raw(socket, NoTls).await.unwrap();
    });
    assert_eq!(slept.0, "57014");

    let seen = format!("SELECT query FROM pg_stat_activity WHERE pid = {pid}");
    here.run("CREATE ROLE app IN ROLE pg_signal_backend; CREATE ROLE watcher IN ROLE pg_monitor").await;
    assert_eq!(here.one(&format!("SET ROLE watcher; {seen}")).await, SLEEP);
    assert_eq!(here.one(&format!("SET ROLE app; {seen}")).await, "<insufficient privilege>");
    assert_eq!(here.fail(&format!("SELECT pg_terminate_backend({pid})")).await.0, "42501");
    assert_eq!(here.one("RESET ROLE; SELECT pg_cancel_backend(1), pg_cancel_backend(NULL)").await, "f|-");

    let _idle = cluster.access[1].connect().await;
    let (slept, ()) = tokio::join!(there.fail(SLEEP), async {
        here.wait_for(&running, &[SLEEP]).await;
        let all = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE pid <> pg_backend_pid()";
        assert_eq!(here.rows(all).await, ["t", "t"]);
    });
    assert_eq!(slept.0, "57P01");
    here.wait_for("SELECT count(*) FROM pg_stat_activity", &["1"]).await;
}

#[tokio::test]
async fn advisory_locks_hold_over_all_access_nodes() {
    let cluster = ServerCluster::start(2, 0);
    let (here, there) = pair(&cluster).await;
    here.run("SELECT pg_advisory_lock(1); SELECT pg_advisory_lock(1); SELECT pg_advisory_lock_shared(2)").await;
    here.run("SELECT pg_advisory_unlock(1); BEGIN; SELECT pg_advisory_xact_lock(3); COMMIT; BEGIN").await;
    for (call, expected) in [("(1)", "f"), ("(0, 1)", "t"), ("(2)", "f"), ("_shared(2)", "t"), ("(3)", "t")] {
        assert_eq!(there.one(&format!("SELECT pg_try_advisory_lock{call}")).await, expected, "{call}");
    }
    assert_eq!(there.fail("SET LOCAL lock_timeout = 50; SELECT pg_advisory_lock(1)").await.0, "55P03");
    here.run("COMMIT").await;
    tokio::join!(there.run("SELECT pg_advisory_lock(1)"), async {
        here.wait_for(WAITING, &["1"]).await;
        assert_eq!(here.fail("SELECT pg_advisory_lock(3)").await.0, "40P01");
        here.run("DISCARD ALL").await;
    });
    drop(there);
    here.wait_for("SELECT count(*) FROM pg_locks", &["0"]).await;
}

#[tokio::test]
async fn blockers_and_exported_snapshots_are_known_on_other_nodes() {
    const BEGIN: &str = "BEGIN ISOLATION LEVEL REPEATABLE READ";
    let cluster = ServerCluster::start(2, 1);
    let (here, there) = pair(&cluster).await;
    here.run("CREATE TABLE t (v int); INSERT INTO t VALUES (1)").await;
    let blocked =
        "SELECT b.pid FROM pg_stat_activity a JOIN pg_stat_activity b ON b.pid = ANY (pg_blocking_pids(a.pid))";
    let holder = here.one("SELECT pg_backend_pid()").await;
    for statement in ["UPDATE t SET v = v + 1", "SELECT pg_advisory_xact_lock(1)"] {
        here.run(&format!("BEGIN; {statement}")).await;
        tokio::join!(there.run(statement), async {
            here.wait_for(blocked, &[&holder]).await;
            here.run("COMMIT").await;
        });
    }

    let id = here.one(&format!("{BEGIN}; SELECT pg_export_snapshot()")).await;
    let import = format!("SET TRANSACTION SNAPSHOT '{id}'");
    there.run("DELETE FROM t").await;
    assert_eq!(there.fail(&import).await.0, "0A000");
    assert_eq!(there.one(&format!("{BEGIN}; {import}; TABLE t")).await, "3");
    assert_eq!(there.fail(&import).await.0, "25001");
    here.run("COMMIT").await;
    assert_eq!(there.fail(&format!("ROLLBACK; {BEGIN}; {import}")).await.0, "22023");
}

#[tokio::test]
#[ignore = "second suite: a long run"]
async fn racing_sessions_never_hold_a_lock_together() {
    let cluster = ServerCluster::start(3, 0);
    let holders = &std::cell::Cell::new(0);
    let racers = cluster.access.iter().cycle().take(6).map(|node| async move {
        let sql = node.connect().await;
        for _ in 0..20 {
            sql.run("SELECT pg_advisory_lock(7)").await;
            assert_eq!(holders.replace(1), 0);
            assert_eq!(sql.one("SELECT count(*) FROM pg_locks WHERE granted").await, "1");
            holders.set(0);
            sql.run("SELECT pg_advisory_unlock(7)").await;
        }
    });
    futures::future::join_all(racers).await;
}

#[tokio::test]
async fn a_silent_node_loses_its_locks_and_their_sessions() {
    let cluster = ServerCluster::start(3, 0);
    cluster.wait_voters(3);
    let (here, there) = pair(&cluster).await;
    there.run("SELECT pg_advisory_lock(1)").await;
    cluster.access[1].signal(Signal::SIGSTOP);
    assert_eq!(here.one("SELECT pg_try_advisory_lock(1)").await, "f");
    here.run("SELECT pg_advisory_lock(1)").await;
    cluster.access[1].signal(Signal::SIGCONT);
    assert_ne!(there.fail("SELECT pg_sleep(20)").await.0, "57014");
    here.wait_for("SELECT pid = pg_backend_pid() FROM pg_locks", &["t"]).await;
}
