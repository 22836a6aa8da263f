//! What a promotion or a restore takes over from the source: the starts of jobs, its history, and its senders.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, stream};
use meridian_client::arrow::array::{ArrayRef, Int32Array, RecordBatch};
use meridian_client::{Client, Options};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio_postgres::{AsyncMessage, Config, NoTls};

use super::BackupDirectory;
use super::archive::{POLICY, start_archive, switch, wait_for_replay};
use crate::buckets::post;
use crate::common::{ServerCluster, ServerNode, SqlClient, repository};

const STARTS: &str = "SELECT proc_name, hypertable_name, next_start FROM timescaledb_information.jobs
                      WHERE proc_name <> 'policy_backup' ORDER BY 1, 2";
const SCHEDULE_ALL: &str = "SELECT alter_job(job_id, scheduled => true) FROM timescaledb_information.jobs";
const OWN_BACKUPS: &str = "SELECT count(*) FROM meridian_information.backups WHERE is_own";

/// The notices and warnings of a statement that succeeds, one in each line.
pub(crate) async fn notices_of(node: &ServerNode, statement: &str) -> String {
    let mut config = Config::new();
    config.host("127.0.0.1").port(node.sql_port()).user("meridian").dbname("meridian");
    let (client, mut connection) = config.connect(NoTls).await.unwrap();
    let run = async move { client.batch_execute(statement).await.unwrap() };
    let listen = async {
        let mut messages = stream::poll_fn(|context| connection.poll_message(context));
        let mut notices = String::new();
        while let Some(Ok(AsyncMessage::Notice(notice))) = messages.next().await {
            notices += &format!("{}: {}\n", notice.severity(), notice.message());
        }
        notices
    };
    tokio::join!(run, listen).1
}

/// Returns once the leader has passed over the jobs that were due before the call, and all runs have ended.
async fn wait_for_due_jobs(sql: &SqlClient) {
    sql.run("CREATE PROCEDURE probe(id int, config jsonb) LANGUAGE plpgsql AS $$BEGIN END$$").await;
    let id = sql.one("SELECT add_job('probe', '1 day')").await;
    let stats = "FROM timescaledb_information.job_stats";
    sql.wait_for(&format!("SELECT total_successes {stats} WHERE job_id = {id}"), &["1"]).await;
    sql.wait_for(&format!("SELECT count(*) {stats} WHERE job_status = 'Running'"), &["0"]).await;
    sql.run(&format!("SELECT delete_job({id})")).await;
}

async fn assert_no_job_runs(sql: &SqlClient, starts: &[String]) {
    wait_for_due_jobs(sql).await;
    assert_eq!(sql.one("SELECT count(*), (SELECT count(*) FROM runs) FROM t").await, "100|1");
    assert_eq!(sql.rows(STARTS).await, starts);
}

async fn check_starts_survive(directory: &BackupDirectory, standby: &ServerNode) {
    let source = ServerNode::start_with(&directory.flags());
    let (sql, follower) = (source.connect().await, standby.connect().await);
    for statement in [
        "CREATE TABLE t (time timestamptz NOT NULL); CREATE TABLE runs (id int)",
        "SELECT create_hypertable('t', 'time', chunk_time_interval => interval '50 days')",
        "INSERT INTO t SELECT now() - n * interval '1 day' FROM generate_series(1, 100) n",
        "SELECT add_retention_policy('t', interval '7 days', initial_start => now() + interval '1 year')",
        "CREATE PROCEDURE bill(id int, config jsonb) LANGUAGE plpgsql AS $$BEGIN INSERT INTO runs VALUES (id); END$$",
    ] {
        sql.run(statement).await;
    }
    start_archive(&sql, POLICY).await;
    follower.run("CALL restore_cluster(standby => true)").await;
    assert_eq!(follower.rows(STARTS).await, sql.rows(STARTS).await);

    // One step has only the catalog, and one has rows too.
    sql.run("SELECT alter_job(1000, next_start => 'infinity')").await;
    switch(&sql).await;
    let id = sql.one("SELECT add_job('bill', '1 month')").await;
    sql.wait_for(&format!("SELECT total_successes FROM timescaledb_information.job_stats WHERE job_id = {id}"), &["1"])
        .await;
    let starts = sql.rows(STARTS).await;
    wait_for_replay(&follower, &switch(&sql).await).await;
    assert_eq!(follower.rows(STARTS).await, starts);

    let restored = ServerNode::start_with(&directory.flags());
    let copy = restored.connect().await;
    copy.run("CALL restore_cluster()").await;
    copy.run(SCHEDULE_ALL).await;
    assert_no_job_runs(&copy, &starts).await;
    copy.wait_for(OWN_BACKUPS, &["1"]).await;

    assert_eq!(notices_of(standby, "SELECT pg_promote()").await, "");
    assert_no_job_runs(&follower, &starts).await;
    follower.wait_for(OWN_BACKUPS, &["1"]).await;

    sql.run("CALL backup_cluster('plain')").await;
    for (database, arguments) in [("from_steps", ""), ("from_backup", ", backup => 'plain'")] {
        sql.run("INSERT INTO runs VALUES (0); DELETE FROM runs WHERE id = 0").await;
        switch(&sql).await;
        sql.run(&format!("CALL restore_database('meridian', '{database}'{arguments})")).await;
        let copy = SqlClient::connect_to(source.sql_port(), database).await;
        copy.run(SCHEDULE_ALL).await;
        assert_no_job_runs(&copy, &starts).await;
    }
}

#[tokio::test]
async fn next_starts_survive_restores_and_a_promotion() {
    let directory = BackupDirectory::new();
    check_starts_survive(&directory, &ServerNode::start_with(&directory.flags())).await;
}

#[tokio::test]
async fn next_starts_survive_the_promotion_of_three_nodes() {
    let directory = BackupDirectory::new();
    let standby = ServerCluster::start_with(1, 2, &directory.flags());
    check_starts_survive(&directory, &standby.access[0]).await;
}

/// Release 0.3.0 has written the fixture. Each of its tables has one old row and a retention policy. `initial` has an
/// initial start in 2999, `held` was postponed for ever before the backup, and `late` only after it.
#[tokio::test]
async fn an_archive_without_next_starts_runs_no_job_at_once() {
    let setting = format!("restore.url=file://{}", repository().join("server/tests/archive-without-starts").display());
    let starts = "SELECT hypertable_name, CASE WHEN next_start < now() + interval '2 days' THEN 'soon'
                  ELSE next_start::text END FROM timescaledb_information.jobs WHERE proc_name = 'policy_retention'
                  ORDER BY 1";
    for (restore, database) in [
        ("CALL restore_cluster()", "meridian"),
        ("CALL restore_database('meridian', 'old')", "old"),
        ("SELECT pg_promote()", "meridian"),
    ] {
        let node = ServerNode::start_with(&["--set", &setting]);
        if restore.contains("pg_promote") {
            node.connect().await.run("CALL restore_cluster(standby => true)").await;
        }
        let notices = notices_of(&node, restore).await;
        assert!(notices.contains("the next starts of some jobs were not archived"), "{restore}: {notices}");

        let sql = SqlClient::connect_to(node.sql_port(), database).await;
        sql.run(&format!("{SCHEDULE_ALL} WHERE proc_name = 'policy_retention'")).await;
        wait_for_due_jobs(&sql).await;
        assert_eq!(sql.one("SELECT count(*) FROM initial, held, late").await, "1", "{restore}");
        assert_eq!(sql.rows(starts).await, ["held|infinity", "initial|2999-01-01 00:00:00+00", "late|soon"]);
    }
}

async fn restored_count(sql: &SqlClient, table: &str, arguments: &str) -> String {
    sql.run(&format!("CALL restore_table('{table}', new_name => 'copy'{arguments})")).await;
    let count = sql.one("SELECT count(*) FROM copy").await;
    sql.run("DROP TABLE copy").await;
    count
}

async fn own_id(sql: &SqlClient) -> String {
    sql.one("SELECT DISTINCT cluster FROM meridian_information.backups WHERE is_own").await
}

#[tokio::test]
async fn the_past_of_a_promoted_cluster_comes_from_its_sources() {
    let directory = BackupDirectory::new();
    let [source, standby, third, empty] = std::array::from_fn(|_| ServerNode::start_with(&directory.flags()));
    let (sql, follower) = (source.connect().await, standby.connect().await);
    sql.run("CREATE TABLE t AS SELECT generate_series(1, 10) AS a; CREATE TABLE gone AS SELECT 1 AS a").await;
    start_archive(&sql, POLICY).await;
    let source_id = own_id(&sql).await;
    follower.run("CALL restore_cluster(standby => true)").await;
    follower.run("SELECT pg_wal_replay_pause()").await;
    assert_eq!(follower.one("SELECT count(*) FROM t").await, "10");
    sql.run("INSERT INTO t SELECT generate_series(11, 50); INSERT INTO gone VALUES (2)").await;
    let time = format!(", as_of => '{}'", switch(&sql).await);
    sql.run("DELETE FROM t; DROP TABLE gone").await;
    switch(&sql).await;
    follower.run("CALL backup_cluster('as a standby')").await;
    follower.run("SELECT pg_promote()").await;
    follower.run("INSERT INTO t VALUES (1)").await;
    let later = format!(", as_of => '{}'", switch(&follower).await);

    assert_eq!(restored_count(&follower, "t", &time).await, "50");
    assert_eq!(restored_count(&follower, "t", &later).await, "1");
    assert_eq!(restored_count(&follower, "t", "").await, "1");
    assert_eq!(restored_count(&follower, "gone", "").await, "2");
    assert_eq!(follower.fail("CALL restore_table('never')").await.0, "42P01");
    follower.run(&format!("CALL restore_database('meridian', 'old'{time})")).await;
    let old = SqlClient::connect_to(standby.sql_port(), "old").await;
    assert_eq!(old.one("SELECT count(*) FROM t").await, "50");
    let named = format!("CALL restore_table('t', 'shown', backup => 'as a standby'{time})");
    let notices = notices_of(&standby, &named).await;
    assert!(notices.contains("WARNING: until"), "{notices}");

    // A cluster that has never met the source learns of it from the promoted cluster's backup.
    let (promoted_id, new) = (own_id(&follower).await, empty.connect().await);
    new.run(&format!("CALL restore_cluster(cluster => '{promoted_id}'{time})")).await;
    assert_eq!(new.one("SELECT count(*) FROM t").await, "50");

    switch(&follower).await;
    let next = third.connect().await;
    next.run(&format!("CALL restore_cluster(cluster => '{promoted_id}', standby => true)")).await;
    next.run("SELECT pg_promote()").await;
    assert_eq!(restored_count(&next, "t", &time).await, "50");
    assert_eq!(restored_count(&next, "t", &later).await, "1");
    assert_eq!(restored_count(&next, "gone", "").await, "2");

    drop(source);
    std::fs::remove_dir_all(directory.directory.path().join(source_id)).unwrap();
    assert_eq!(follower.fail(&format!("CALL restore_table('t', 'copy'{time})")).await.0, "72000");
    assert_eq!(restored_count(&follower, "gone", "").await, "1", "the standby's own backup is the last resort");
}

/// The whole answer to a request without a body, from its status on.
async fn ask(node: &ServerNode, request: &str) -> String {
    let mut stream = TcpStream::connect(node.grpc_address()).await.unwrap();
    let head = format!("{request} HTTP/1.1\r\nHost: node\r\nConnection: close\r\n\r\n");
    stream.write_all(head.as_bytes()).await.unwrap();
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await.unwrap();
    answer.split_off("HTTP/1.1 ".len())
}

#[tokio::test]
async fn senders_repeat_what_a_standby_rejects() {
    let directory = BackupDirectory::new();
    let (source, standby) = (ServerNode::start_with(&directory.flags()), ServerNode::start_with(&directory.flags()));
    let (sql, follower) = (source.connect().await, standby.connect().await);
    sql.run("CREATE TABLE t (a int)").await;
    crate::buckets::write(&source, "db=meridian", "cpu v=1 1").await;
    start_archive(&sql, POLICY).await;
    follower.run("CALL restore_cluster(standby => true)").await;
    for (query, lines) in [
        ("db=meridian", "cpu v=2 2"),
        ("db=meridian", "cpu w=2 2"),
        ("db=meridian", "disk v=2 2"),
        ("db=meridian", "cpu v=2 2\nnonsense"),
        ("db=other", "cpu v=2 2"),
    ] {
        let answer = post(&standby, query, lines).await;
        assert!(answer.starts_with("503") && answer.contains("25006"), "{lines}: {answer}");
    }
    for probe in ["GET /health", "GET /ready"] {
        let answer = ask(&standby, probe).await;
        assert!(answer.starts_with("503") && answer.contains("standby"), "{answer}");
    }

    let rows = RecordBatch::try_from_iter([("a", Arc::new(Int32Array::from(vec![1])) as ArrayRef)]).unwrap();
    let [first, second] = [&standby, &source].map(|node| format!("http://{}", node.grpc_address()));
    let both = Client::connect(Options::new(format!("{first},{second}"))).await.unwrap();
    both.write_once("t", &rows, "both", 1).await.unwrap();
    assert_eq!(sql.one("TABLE t").await, "1");
    let impatient = Client::connect(Options::new(first.clone()).retry_for(Duration::ZERO)).await.unwrap();
    assert_eq!(impatient.write_once("t", &rows, "one", 1).await.unwrap_err().sqlstate, "25006");

    let patient = Client::connect(Options::new(first)).await.unwrap();
    let (written, ()) = tokio::join!(patient.write_once("t", &rows, "one", 1), follower.run("SELECT pg_promote()"));
    written.unwrap();
    assert_eq!(follower.one("TABLE t").await, "1");
    assert!(ask(&standby, "GET /health").await.starts_with("200"));

    follower.run("ALTER DATABASE meridian SET default_transaction_read_only = on").await;
    assert!(post(&standby, "db=meridian", "cpu v=2 2").await.starts_with("503"));
}

#[tokio::test]
async fn senders_repeat_their_points_until_a_data_node_has_joined() {
    let mut cluster = ServerCluster::start(1, 1);
    cluster.connect().await.run("SELECT delete_data_node('dn1', force => true)").await;
    assert!(post(&cluster.access[0], "db=meridian", "cpu v=1 1").await.starts_with("503"));
    assert!(ask(&cluster.access[0], "GET /health").await.starts_with("503"));
    cluster.add_data("dn2", &[]);
    cluster.data[1].wait_ready();
    crate::buckets::write(&cluster.access[0], "db=meridian", "cpu v=1 1").await;
}
