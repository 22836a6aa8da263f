//! Row locks while their chunk gets another primary: who keeps them, and whom their loss affects.

use std::time::Duration;

use nix::sys::signal::Signal;
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::common::{LOG_DATA_STEPS, ServerCluster, SqlClient, until};
use crate::replicas::{primary_of, until_whole};
use crate::stops::{NEVER_DEAD, until_state, with_accounts};

/// Creates a table of one row whose primary is not this node, and returns its name.
async fn counter_elsewhere(cluster: &ServerCluster, sql: &SqlClient, node: usize) -> String {
    for name in (0..8).map(|number| format!("counter_{number}")) {
        sql.run(&format!("CREATE TABLE {name} (id int PRIMARY KEY, n int); INSERT INTO {name} VALUES (1, 0)")).await;
        until_whole(sql).await;
        if primary_of(cluster, sql, &name).await != node {
            return name;
        }
    }
    panic!("all tables have the same primary");
}

fn count_unanswered_tries(cluster: &ServerCluster, node: usize) -> usize {
    cluster.data[node].log().matches("the drain goes on without an answer").count()
}

#[tokio::test]
async fn idle_transaction_with_lost_locks_does_not_block_its_chunk() {
    let (mut cluster, sql, primary) = with_accounts(&[]).await;
    let (counter, idle) = (counter_elsewhere(&cluster, &sql, primary).await, cluster.connect().await);
    sql.run("BEGIN; UPDATE accounts SET balance = 5 WHERE id = 1; SELECT FROM accounts").await;
    // This one has its commit record on the surviving node.
    idle.run(&format!("BEGIN; UPDATE {counter} SET n = 1; INSERT INTO accounts VALUES (3, 5); SELECT FROM accounts"))
        .await;
    cluster.data[primary].kill();
    let other = cluster.connect().await;
    until_state(&other, &cluster.data[primary], "down").await;
    other.run("SET lock_timeout = '20s'; UPDATE accounts SET balance = 1 WHERE id = 2").await;
    other.run(&format!("SET lock_timeout = '2s'; UPDATE {counter} SET n = n")).await;
    let failure = sql.fail("SELECT FROM accounts").await;
    assert!(failure.0 == "40001" && failure.1.contains("locks were lost"), "{failure:?}");
    assert_eq!(idle.fail("COMMIT").await.0, "40001");
    assert_eq!(other.rows(&format!("SELECT sum(balance), sum(n) FROM accounts, {counter}")).await, ["1|0"]);
}

#[tokio::test]
async fn transaction_with_lost_locks_runs_no_further_statement() {
    let (mut cluster, sql, primary) = with_accounts(&[]).await;
    let first = counter_elsewhere(&cluster, &sql, primary).await;
    sql.run(&format!("ALTER TABLE {first} RENAME TO record_table")).await;
    sql.run(&(0..8).map(|number| format!("DROP TABLE IF EXISTS counter_{number};")).collect::<String>()).await;
    let keys = counter_elsewhere(&cluster, &sql, primary).await;
    sql.run(&format!("BEGIN; UPDATE record_table SET n = 1; INSERT INTO {keys} VALUES (2, 1)")).await;
    sql.run("UPDATE accounts SET balance = 5 WHERE id = 1; SELECT FROM accounts; SAVEPOINT written").await;
    cluster.data[primary].kill();
    let other = cluster.connect().await;
    until_state(&other, &cluster.data[primary], "down").await;
    other.run(&format!("SET lock_timeout = '20s'; INSERT INTO {keys} VALUES (2, 7)")).await;
    // The first would see two rows with one key, and the second would take a new lock.
    for statement in [format!("SELECT n FROM {keys} WHERE id = 2"), "SELECT FROM accounts FOR UPDATE".to_owned()] {
        assert_eq!(sql.fail(&statement).await.0, "40001", "{statement}");
        sql.run("ROLLBACK TO written").await;
    }
    assert_eq!(sql.fail("COMMIT").await.0, "40001");
    assert_eq!(other.rows(&format!("SELECT n FROM {keys} WHERE id = 2")).await, ["7"]);
}

#[tokio::test]
async fn transaction_with_lost_locks_is_aborted_while_its_record_chunk_is_down() {
    let (mut cluster, sql, primary) = with_accounts(&[]).await;
    let counter = counter_elsewhere(&cluster, &sql, primary).await;
    let node = cluster.data[primary].name();
    sql.run("CREATE TABLE lone (time int NOT NULL)").await;
    let options = format!("chunk_time_interval => 10, replication_factor => 1, data_nodes => ARRAY['{node}']");
    sql.run(&format!("SELECT create_distributed_hypertable('lone', 'time', {options})")).await;
    sql.run("BEGIN; INSERT INTO lone VALUES (1); UPDATE accounts SET balance = 5 WHERE id = 1").await;
    sql.run(&format!("UPDATE {counter} SET n = 1; SELECT FROM accounts, {counter}")).await;
    assert_eq!(primary_of(&cluster, &sql, "lone").await, primary);
    cluster.data[primary].kill();
    let other = cluster.connect().await;
    until_state(&other, &cluster.data[primary], "down").await;
    until("the transaction is aborted", || cluster.access[0].log().contains("has lost its locks")).await;
    // Until the abort has reached the counter's chunk, a reader must ask the record chunk, and fails.
    other.wait_for(&format!("SELECT n FROM {counter}"), &["0"]).await;
    other.run(&format!("SET lock_timeout = '20s'; UPDATE {counter} SET n = n + 2")).await;
    other.run("UPDATE accounts SET balance = 1 WHERE id = 2").await;
    assert_eq!(sql.fail("COMMIT").await.0, "40001");
    assert_eq!(other.rows(&format!("SELECT sum(balance), max(n) FROM accounts, {counter}")).await, ["1|2"]);
}

#[tokio::test]
async fn lock_that_is_granted_after_the_abort_is_released() {
    let (mut cluster, sql, primary) = with_accounts(&[]).await;
    let lock = format!("SELECT FROM {} FOR UPDATE", counter_elsewhere(&cluster, &sql, primary).await);
    let other = cluster.connect().await;
    other.run(&format!("BEGIN; {lock}")).await;
    sql.run("BEGIN; UPDATE accounts SET balance = 5 WHERE id = 1; SELECT FROM accounts; SAVEPOINT written").await;
    let fail_over = async {
        let waiters = "SELECT count(*) FROM pg_stat_activity WHERE cardinality(pg_blocking_pids(pid)) > 0";
        cluster.connect().await.wait_for(waiters, &["1"]).await;
        cluster.data[primary].kill();
        until("the transaction is aborted", || cluster.access[0].log().contains("has lost its locks")).await;
        other.run("SET lock_timeout = '20s'; UPDATE accounts SET balance = 1 WHERE id = 2; COMMIT").await;
    };
    assert_eq!(tokio::join!(sql.fail(&lock), fail_over).0.0, "40001");
    other.run(&lock).await;
}

#[tokio::test]
async fn idle_transaction_survives_the_restart_of_another_replica() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD]).await;
    sql.run("BEGIN; UPDATE accounts SET balance = 5 WHERE id = 1; SELECT FROM accounts").await;
    assert_eq!(cluster.data[1 - primary].stop(), Some(0));
    cluster.data[1 - primary].run();
    until_whole(&cluster.connect().await).await;
    sql.run("COMMIT").await;
    assert_eq!(sql.one("SELECT sum(balance) FROM accounts").await, "5");
}

#[tokio::test]
async fn drain_outlasts_pauses_of_the_meta_group_and_of_the_replica() {
    for is_meta_paused in [true, false] {
        let flags = [NEVER_DEAD, LOG_DATA_STEPS, "--set=node.drain_time=60s"];
        let (mut cluster, sql, primary) = with_accounts(&flags).await;
        sql.run("BEGIN; SELECT FROM accounts WHERE id = 1 FOR UPDATE").await;
        let paused = if is_meta_paused { &cluster.access[0] } else { &cluster.data[1 - primary] };
        paused.signal(Signal::SIGSTOP);
        cluster.data[primary].signal(Signal::SIGTERM);
        until("the drain has tried twice", || count_unanswered_tries(&cluster, primary) >= 2).await;
        paused.signal(Signal::SIGCONT);
        sql.run("UPDATE accounts SET balance = 5 WHERE id = 1; COMMIT").await;
        assert_eq!(cluster.data[primary].wait_end().code(), Some(0));
        assert_eq!(sql.one("SELECT sum(balance) FROM accounts").await, "5");
    }
}

#[tokio::test]
async fn drain_without_locks_ends_when_replica_and_meta_group_are_dead() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, LOG_DATA_STEPS, "--set=node.drain_time=600s"]).await;
    cluster.data[1 - primary].kill();
    cluster.data[primary].signal(Signal::SIGTERM);
    until_state(&sql, &cluster.data[primary], "stopping").await;
    until("the drain misses the replica", || count_unanswered_tries(&cluster, primary) > 0).await;
    cluster.access[0].kill();
    assert_eq!(cluster.data[primary].wait_end().code(), Some(0));
}

#[tokio::test]
async fn closed_chunk_admits_transactions_that_its_holders_wait_for() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, "--set=node.drain_time=60s"]).await;
    let count = format!("UPDATE {} SET n = n + 1", counter_elsewhere(&cluster, &sql, primary).await);
    let (holder, newcomer) = (cluster.connect().await, cluster.connect().await);
    let failed_rounds = || cluster.data[primary].log().matches("postponed handover").count();
    sql.run("BEGIN; SELECT FROM accounts WHERE id = 1 FOR UPDATE").await;
    newcomer.run(&format!("BEGIN; {count}")).await;
    cluster.data[primary].signal(Signal::SIGTERM);
    until("rounds are urgent", || failed_rounds() > 32).await;
    holder.run("BEGIN; UPDATE accounts SET balance = 1 WHERE id = 2").await;
    sql.run("COMMIT").await;
    // The next round keeps the chunk closed for four seconds.
    sleep(Duration::from_millis(500)).await;
    let (before, rest) = (failed_rounds(), format!("{count}; COMMIT"));
    tokio::join!(holder.run(&rest), newcomer.run("UPDATE accounts SET balance = 1 WHERE id = 1; COMMIT"));
    assert_eq!(failed_rounds(), before);
    assert_eq!(cluster.data[primary].wait_end().code(), Some(0));
    assert_eq!(sql.one("SELECT sum(balance) FROM accounts").await, "2");
}

#[tokio::test(flavor = "multi_thread")]
async fn short_transactions_survive_a_forced_handover() {
    let (mut cluster, sql, primary) = with_accounts(&[NEVER_DEAD, "--set=node.drain_time=1s"]).await;
    let short = "BEGIN; UPDATE accounts SET balance = balance + 1 WHERE id = 2; SELECT pg_sleep(0.05); COMMIT";
    let (other, stop) = (cluster.connect().await, CancellationToken::new());
    sql.run("BEGIN; SELECT FROM accounts WHERE id = 1 FOR UPDATE").await;
    let running = stop.clone().drop_guard();
    let client = tokio::spawn(async move {
        let mut commits = 0;
        while !stop.is_cancelled() {
            other.run(short).await;
            commits += 1;
        }
        commits
    });
    assert_eq!(cluster.data[primary].stop(), Some(0));
    drop(running);
    let commits = client.await.unwrap();
    assert_eq!(sql.fail("COMMIT").await.0, "40001");
    assert_eq!(sql.one("SELECT sum(balance) FROM accounts").await, commits.to_string());
}
