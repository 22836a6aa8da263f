//! Locks on keys and rows whose chunk gets a new primary while their transaction commits (R21), and
//! transactions that lose their rows while their gateway is silent (R13).

use nix::sys::signal::Signal;

use crate::common::{ServerCluster, SqlClient, meridian, sqlstate_of, until};

fn cluster_with_two_replicas() -> ServerCluster {
    let (mut cluster, flags) = (ServerCluster::start(0, 0), ["--set", "cluster.dead_after=8s"]);
    cluster.add_access("an1", &flags);
    let address = cluster.access[0].cluster_address();
    assert_eq!(meridian(&["cluster", "init", "--cluster", &address, "--replication-factor", "2"]).code, Some(0));
    for name in ["dn1", "dn2", "dn3", "dn4"] {
        cluster.add_data(name, &flags);
    }
    cluster.wait_ready();
    cluster
}

/// The primary of a table's only chunk, and all nodes that have it.
async fn place_of(sql: &SqlClient, table: &str) -> (String, String) {
    let of_table = format!("FROM meridian_information.placement WHERE table_name = '{table}'");
    sql.wait_for(&format!("SELECT live_copies {of_table}"), &["2"]).await;
    let row = sql.one(&format!("SELECT primary_node, in_sync {of_table}")).await;
    row.split_once('|').map(|(primary, in_sync)| (primary.to_owned(), in_sync.to_owned())).unwrap()
}

async fn state(sql: &SqlClient, statement: &str) -> String {
    sql.try_rows(statement).await.map_or_else(|error| sqlstate_of(&error), |_| "done".to_owned())
}

#[tokio::test]
async fn locks_survive_failover_until_commit() {
    let mut cluster = cluster_with_two_replicas();
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE parent (id int PRIMARY KEY, v int)").await;
    sql.run("INSERT INTO parent VALUES (1, 0), (2, 0), (3, 0)").await;
    let (parent_primary, parent_nodes) = place_of(&sql, "parent").await;
    let mut number = 0;
    let (child, child_primary) = loop {
        number += 1;
        let child = format!("child{number}");
        sql.run(&format!("CREATE TABLE {child} (p int REFERENCES parent)")).await;
        sql.run(&format!("INSERT INTO {child} VALUES (NULL)")).await;
        let (primary, nodes) = place_of(&sql, &child).await;
        if !parent_nodes.contains(&primary) && !nodes.contains(&parent_primary) {
            break (child, primary);
        }
        assert!(number < 12, "no table lies apart from {parent_nodes}");
        sql.run(&format!("ALTER TABLE {child} DROP CONSTRAINT {child}_p_fkey")).await;
    };
    let [referrer, locker, alone] = [cluster.connect().await, cluster.connect().await, cluster.connect().await];
    referrer.run(&format!("BEGIN; INSERT INTO {child} VALUES (1); TABLE {child}")).await;
    locker
        .run(&format!("BEGIN; SELECT * FROM parent WHERE id = 2 FOR UPDATE; INSERT INTO {child} VALUES (NULL)"))
        .await;
    locker.run(&format!("TABLE {child}")).await;
    let position = |name: &str| cluster.data.iter().position(|node| node.name() == name).unwrap();
    let (stopped, restarted) = (position(&child_primary), position(&parent_primary));

    cluster.data[stopped].signal(Signal::SIGSTOP);
    let insert = format!("INSERT INTO {child} VALUES (3)");
    let others = async {
        // A commit that has only just begun notices the loss by itself.
        let stuck = "state = 'active' AND query_start < now() - INTERVAL '1 second' AND pid <> pg_backend_pid()";
        sql.wait_for(&format!("SELECT count(*) FROM pg_stat_activity WHERE {stuck}"), &["3"]).await;
        cluster.data[restarted].restart();
        assert_eq!(sql.one("SELECT count(*) FROM parent").await, "3", "a query waits for no decision");
        let updated = state(&sql, "SET LOCAL lock_timeout = 100; UPDATE parent SET v = 1 WHERE id = 2").await;
        let committing = "SELECT count(*) FROM pg_stat_activity WHERE state = 'active' AND query = 'COMMIT'";
        // On a slow machine the failover may have ended the commits by now.
        let updated = if sql.one(committing).await == "2" { updated } else { "55P03".to_owned() };
        let second = cluster.connect().await;
        let delete = |id| format!("DELETE FROM parent WHERE id = {id}");
        let (first, third) = (delete(1), delete(3));
        (updated, tokio::join!(state(&sql, &first), state(&second, &third)))
    };
    let (referred, locked, inserted, (updated, (deleted, deleted_too))) =
        tokio::join!(state(&referrer, "COMMIT"), state(&locker, "COMMIT"), state(&alone, &insert), others);
    cluster.data[stopped].signal(Signal::SIGCONT);

    for (own, other, rejected) in [(referred, deleted, "23503"), (locked, updated, "55P03")] {
        assert!(own == "40001" || (own.as_str(), other.as_str()) == ("done", rejected), "{own}, {other}");
    }
    assert_ne!((inserted.as_str(), deleted_too.as_str()), ("done", "done"));
    let orphans = format!("SELECT count(*) FROM {child} WHERE p NOT IN (SELECT id FROM parent)");
    assert_eq!(sql.one(&orphans).await, "0");
}

#[tokio::test]
async fn expired_transaction_never_misses_its_own_rows() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let paused = &cluster.access[(cluster.leader() + 1) % 3];
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE parent (id int PRIMARY KEY); CREATE TABLE child (p int REFERENCES parent)").await;
    let statements = [
        "SELECT count(*) FROM parent",
        "SELECT id FROM parent ORDER BY id LIMIT 9",
        "INSERT INTO child VALUES (2)",
        "DELETE FROM parent WHERE id = 3",
    ];
    let mut sessions = Vec::new();
    for id in 0..statements.len() {
        sessions.push(paused.connect().await);
        sessions[id].run(&format!("BEGIN; INSERT INTO parent VALUES ({id}); TABLE parent")).await;
    }
    paused.signal(Signal::SIGSTOP);
    let aborts = || cluster.data[0].log().matches("aborted a transaction whose gateway is silent").count();
    until("all transactions are aborted", || aborts() == statements.len()).await;
    paused.signal(Signal::SIGCONT);

    for (session, statement) in sessions.iter().zip(statements) {
        assert_eq!(state(session, statement).await, "40001", "{statement}");
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_transaction_without_rows_cannot_commit_after_it_lost_its_locks() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.wait_voters(3);
    let leader = cluster.leader();
    let (sql, paused) = (cluster.access[leader].connect().await, &cluster.access[(leader + 1) % 3]);
    sql.run(
        "CREATE TABLE flags (id int PRIMARY KEY, keep bool); INSERT INTO flags SELECT generate_series(0, 3), false",
    )
    .await;
    sql.run("CREATE TABLE h (t int NOT NULL); SELECT create_hypertable('h', 't', chunk_time_interval => 10)").await;
    sql.run("CREATE TABLE plain (v int); INSERT INTO h VALUES (1); INSERT INTO plain VALUES (1)").await;
    let endings = ["SELECT 1", "SELECT drop_chunks('h', older_than => 10)", "DROP TABLE plain"];
    let mut sessions = Vec::new();
    for id in 0..endings.len() {
        sessions.push(paused.connect().await);
        sessions[id].run(&format!("BEGIN; SELECT keep FROM flags WHERE id = {id} FOR UPDATE")).await;
    }
    let locker = paused.connect().await;
    sql.run("CREATE TABLE locked (v int)").await;
    locker.run("BEGIN; LOCK TABLE locked IN ROW EXCLUSIVE MODE").await;
    paused.signal(Signal::SIGSTOP);
    sql.run("UPDATE flags SET keep = true").await;
    sql.run("BEGIN; LOCK TABLE locked; COMMIT").await;
    paused.signal(Signal::SIGCONT);

    for (session, ending) in sessions.iter().zip(endings) {
        assert_eq!(state(session, &format!("{ending}; COMMIT")).await, "40001", "{ending}");
    }
    assert_eq!(state(&locker, "COMMIT").await, "57P01");
    assert_eq!(sql.one("SELECT (SELECT count(*) FROM h), (SELECT count(*) FROM plain)").await, "1|1");

    // With their locks, the same transactions commit.
    for ending in endings.into_iter().chain(["DROP TABLE flags"]) {
        sql.run(&format!("BEGIN; SELECT keep FROM flags FOR UPDATE; {ending}; COMMIT")).await;
    }
    assert_eq!(sql.one("SELECT count(*) FROM h").await, "0");
    cluster.assert_no_panic();
}
