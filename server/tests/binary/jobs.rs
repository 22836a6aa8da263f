//! Chunk management, policies and jobs: chunks that are dropped, widths that change, and jobs that run by themselves,
//! once on all nodes together, also when the node that runs one is killed.

// covers function: drop_chunks, show_chunks, set_chunk_time_interval, add_dimension, set_number_partitions
// covers function: add_retention_policy, remove_retention_policy, add_compression_policy
// covers function: remove_compression_policy, alter_job, run_job
// covers view: timescaledb_information.job_stats, timescaledb_information.job_errors
// covers view: timescaledb_information.dimensions, timescaledb_information.chunks

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::common::{PATIENCE, ServerCluster, ServerNode, SqlClient, sqlstate_of};

/// A hypertable of one-day chunks with a row an hour, from `days` days ago until now.
async fn create(sql: &SqlClient, name: &str, days: u32) {
    sql.run(&format!("CREATE TABLE {name} (time timestamptz NOT NULL, device text, v int)")).await;
    sql.run(&format!("SELECT create_hypertable('{name}', 'time', chunk_time_interval => INTERVAL '1 day')")).await;
    let rows = format!(
        "INSERT INTO {name} SELECT t, 'a', 1 FROM generate_series(now() - INTERVAL '{days} days', now(), '1 hour') t"
    );
    sql.run(&rows).await;
}

async fn number(sql: &SqlClient, query: &str) -> i64 {
    sql.one(query).await.parse().expect("a number")
}

/// Waits until a query answers `t`.
async fn wait_for(sql: &SqlClient, query: &str) {
    let deadline = Instant::now() + PATIENCE;
    while sql.rows(query).await != ["t"] {
        let jobs = sql.rows("SELECT * FROM timescaledb_information.job_stats").await;
        let errors = sql.rows("SELECT * FROM timescaledb_information.job_errors").await;
        assert!(Instant::now() < deadline, "not so: {query}\n{jobs:#?}\n{errors:#?}");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

#[tokio::test]
async fn dropped_chunks_are_gone_and_their_times_can_be_written_again() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create(&sql, "m", 9).await;
    let old = sql.rows("SELECT show_chunks('m', older_than => INTERVAL '5 days')").await;
    assert!(old.len() >= 4, "{old:?}");
    let rows = number(&sql, "SELECT count(*) FROM m").await;
    assert_eq!(sql.rows("SELECT drop_chunks('m', INTERVAL '5 days')").await, old);
    assert_eq!(sql.rows("SELECT drop_chunks('m', INTERVAL '5 days')").await, Vec::<String>::new());
    let left = number(&sql, "SELECT count(*) FROM m").await;
    assert!(left < rows && left >= 5 * 24, "{left} of {rows}");
    sql.run("INSERT INTO m VALUES (now() - INTERVAL '9 days', 'b', 2)").await;
    assert_eq!(number(&sql, "SELECT count(*) FROM m").await, left + 1);
    let named = "SELECT count(*) FROM drop_chunks(relation => 'm', newer_than => '2000-01-01'::timestamptz)";
    assert!(number(&sql, named).await > 5);
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "0");

    sql.run("SET default_transaction_read_only = on").await;
    let rejected = ("25006".to_owned(), "cannot execute drop_chunks() in a read-only transaction".to_owned());
    assert_eq!(sql.fail("SELECT drop_chunks('m', INTERVAL '5 days')").await, rejected);
    for statement in
        ["RESET default_transaction_read_only", "CREATE ROLE ann", "GRANT SELECT ON m TO ann", "SET ROLE ann"]
    {
        sql.run(statement).await;
    }
    assert_eq!(sql.fail("SELECT drop_chunks('m', INTERVAL '5 days')").await.0, "42501");
    assert_eq!(sql.fail("SELECT add_retention_policy('m', INTERVAL '5 days')").await.0, "42501");
    node.assert_no_panic();
}

#[tokio::test]
async fn queries_go_on_while_chunks_are_dropped() {
    let node = ServerNode::start();
    let (sql, reader) = (node.connect().await, node.connect().await);
    create(&sql, "m", 40).await;
    let dropping = async {
        for days in (1..40).rev() {
            sql.run(&format!("SELECT drop_chunks('m', INTERVAL '{days} days')")).await;
        }
    };
    tokio::pin!(dropping);
    let mut reads = 0;
    loop {
        tokio::select! {
            () = &mut dropping => break,
            left = number(&reader, "SELECT count(*) FROM m") => {
                assert!(left >= 24, "{left}");
                reads += 1;
            }
        }
    }
    assert!(reads > 0);
    node.assert_no_panic();
}

#[tokio::test]
async fn ten_thousand_chunks_are_dropped_by_one_call() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time timestamptz NOT NULL)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '1 minute')").await;
    // On a busy machine, one statement of a development build may not create them all within its timeout.
    for first in (0..10_000).step_by(500) {
        let minutes = format!("generate_series({first}, {first} + 499)");
        sql.run(&format!("INSERT INTO m SELECT timestamptz '2024-01-01Z' + n * INTERVAL '1 minute' FROM {minutes} n"))
            .await;
    }
    let begun = Instant::now();
    assert_eq!(sql.one("SELECT count(*) FROM drop_chunks('m', older_than => '2025-01-01Z')").await, "10000");
    println!("10000 chunks were dropped in {:?}", begun.elapsed());
    assert_eq!(sql.one("SELECT count(*) FROM m").await, "0");
    node.assert_no_panic();
}

#[tokio::test]
async fn new_chunks_have_the_new_width_and_old_rows_stay() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE TABLE m (time timestamptz PRIMARY KEY, v int)").await;
    sql.run("SELECT create_hypertable('m', 'time', chunk_time_interval => INTERVAL '7 days')").await;
    sql.run("INSERT INTO m VALUES ('2024-05-01Z', 1), ('2024-05-03Z', 2)").await;
    sql.run("SELECT set_chunk_time_interval('m', INTERVAL '1 day')").await;
    sql.run("INSERT INTO m VALUES ('2024-05-01 12:00Z', 3), ('2024-05-09Z', 4), ('2024-05-10Z', 5)").await;
    let widths = "SELECT range_end - range_start FROM timescaledb_information.chunks ORDER BY range_start";
    assert_eq!(sql.rows(widths).await, ["7 days", "7 days", "1 day", "1 day"]);
    assert_eq!(sql.one("SELECT sum(v) FROM m").await, "15");
    assert_eq!(sql.fail("INSERT INTO m VALUES ('2024-05-03Z', 2)").await.0, "23505");
    assert_eq!(sql.fail("INSERT INTO m VALUES ('2024-05-10Z', 2)").await.0, "23505");
    assert_eq!(sql.one("SELECT time_interval FROM timescaledb_information.dimensions").await, "1 day");
    // Also in one transaction with another change of the table.
    sql.run("BEGIN; SELECT set_chunk_time_interval('m', INTERVAL '1 hour'); ALTER TABLE m ADD COLUMN w int; COMMIT")
        .await;
    assert_eq!(sql.one("SELECT time_interval FROM timescaledb_information.dimensions").await, "01:00:00");
    sql.run("INSERT INTO m VALUES ('2024-06-01Z', 6, 7)").await;
    assert_eq!(sql.one("SELECT sum(v), sum(w) FROM m").await, "21|7");
    node.assert_no_panic();
}

#[tokio::test]
async fn hash_dimensions_change_while_the_table_is_empty() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    for table in ["m", "full_one"] {
        sql.run(&format!("CREATE TABLE {table} (time timestamptz NOT NULL, device text, site text)")).await;
        sql.run(&format!("SELECT create_hypertable('{table}', 'time')")).await;
    }
    sql.run("INSERT INTO full_one VALUES ('2024-05-01Z', 'a', 'b')").await;
    assert_eq!(sql.one("SELECT add_dimension('full_one', 'device', 4)").await, "(2,public,full_one,device,t)");
    assert_eq!(sql.one("SELECT add_dimension('m', 'device', 4)").await, "(2,public,m,device,t)");
    assert_eq!(sql.one("SELECT * FROM add_dimension('m', by_hash('site', 2))").await, "3|t");
    assert_eq!(sql.fail("SELECT set_number_partitions('m', 3)").await.0, "22023");
    sql.run("SELECT set_number_partitions('m', 3, 'device')").await;
    let partitions = "SELECT column_name, num_partitions FROM timescaledb_information.dimensions \
                      WHERE dimension_type = 'Space' AND hypertable_name = 'm' ORDER BY dimension_number";
    assert_eq!(sql.rows(partitions).await, ["device|3", "site|2"]);
    sql.run("INSERT INTO m SELECT '2024-05-01Z', 'd' || n, 's' || n FROM generate_series(1, 100) n").await;
    assert_eq!(sql.one("SELECT count(*), count(DISTINCT device) FROM m").await, "100|100");
    sql.run("SELECT set_number_partitions('m', 5, 'device')").await;
    node.assert_no_panic();
}

#[tokio::test]
async fn policies_run_by_themselves() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create(&sql, "m", 9).await;
    sql.run("ALTER TABLE m SET (timescaledb.compress)").await;
    let retention = sql.one("SELECT add_retention_policy('m', INTERVAL '6 days')").await;
    wait_for(&sql, "SELECT count(*) = 0 FROM show_chunks('m', older_than => INTERVAL '6 days')").await;
    let compression = sql.one("SELECT add_compression_policy('m', INTERVAL '2 days')").await;
    wait_for(
        &sql,
        "SELECT count(*) >= 3 FROM timescaledb_information.chunks \
         WHERE is_compressed AND range_end <= now() - INTERVAL '2 days'",
    )
    .await;
    assert_eq!(
        sql.rows("SELECT count(*) FROM timescaledb_information.chunks WHERE is_compressed AND range_end > now()").await,
        ["0"]
    );
    let stats = "SELECT job_id, last_run_status, job_status, total_successes, total_failures, next_start > now() \
                 FROM timescaledb_information.job_stats WHERE last_run_status = 'Success' ORDER BY job_id";
    wait_for(&sql, "SELECT sum(total_successes) = 2 FROM timescaledb_information.job_stats").await;
    let expected = [&retention, &compression].map(|id| format!("{id}|Success|Scheduled|1|0|t"));
    assert_eq!(sql.rows(stats).await, expected);

    // A new time for the next run, and a short schedule.
    sql.run("INSERT INTO m VALUES (now() - INTERVAL '8 days', 'late', 1)").await;
    sql.run(&format!("SELECT alter_job({retention}, next_start => now())")).await;
    wait_for(&sql, "SELECT count(*) = 0 FROM m WHERE device = 'late'").await;
    sql.run(&format!("SELECT alter_job({retention}, schedule_interval => '100 ms', next_start => now())")).await;
    let runs = format!("SELECT total_runs >= 5 FROM timescaledb_information.job_stats WHERE job_id = {retention}");
    wait_for(&sql, &runs).await;

    // By hand.
    sql.run(&format!("SELECT alter_job({retention}, scheduled => false)")).await;
    sql.run("INSERT INTO m VALUES (now() - INTERVAL '8 days', 'late', 1)").await;
    sql.run(&format!("CALL run_job({retention})")).await;
    assert_eq!(sql.one("SELECT count(*) FROM m WHERE device = 'late'").await, "0");
    sql.run(&format!("SELECT delete_job({retention}); SELECT remove_compression_policy('m')")).await;
    assert_eq!(sql.one("SELECT count(*) FROM timescaledb_information.jobs").await, "0");
    node.assert_no_panic();
}

#[tokio::test]
async fn a_policy_is_part_of_the_transaction_that_creates_its_table() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    let migration = "BEGIN; CREATE TABLE m (time timestamptz NOT NULL); SELECT create_hypertable('m', 'time'); \
                     SELECT add_retention_policy('m', INTERVAL '1 month')";
    let shown = "SELECT hypertable_name, config FROM timescaledb_information.jobs";
    sql.run(migration).await;
    assert_eq!(sql.rows(shown).await, ["m|{\"drop_after\": \"1 mon\", \"hypertable_id\": 1}"]);
    sql.run("ROLLBACK").await;
    assert_eq!(sql.rows(shown).await, Vec::<String>::new());
    sql.run(migration).await;
    sql.run("SAVEPOINT a; SELECT remove_retention_policy('m'); ROLLBACK TO a; COMMIT").await;
    assert_eq!(sql.rows(shown).await.len(), 1);
    wait_for(&sql, "SELECT total_successes = 1 FROM timescaledb_information.job_stats").await;
    sql.run("DROP TABLE m").await;
    assert_eq!(sql.rows(shown).await, Vec::<String>::new());
    node.assert_no_panic();
}

#[tokio::test]
async fn failing_job_is_reported_and_stops_after_retries() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    create(&sql, "m", 4).await;
    sql.run("CREATE ROLE ann LOGIN").await;
    sql.run("GRANT ALL ON SCHEMA public TO ann; ALTER TABLE m OWNER TO ann").await;
    sql.run("ALTER TABLE m SET (timescaledb.compress)").await;
    let id = sql
        .one("SELECT add_compression_policy('m', INTERVAL '1 day', initial_start => now() + INTERVAL '1 day')")
        .await;
    assert_eq!(sql.one("SELECT owner FROM timescaledb_information.jobs").await, "ann");
    sql.run("ALTER TABLE m SET (timescaledb.compress = false)").await;
    let alter = format!("SELECT alter_job({id}, max_retries => 2, retry_period => '10 ms', next_start => now())");
    sql.run(&alter).await;
    wait_for(&sql, "SELECT job_status = 'Paused' FROM timescaledb_information.job_stats").await;
    let errors = "SELECT job_id, proc_name, sqlerrcode, err_message FROM timescaledb_information.job_errors";
    let error = format!("{id}|policy_compression|0A000|compression not enabled on hypertable \"m\"");
    assert_eq!(sql.rows(errors).await, [error.clone(), error]);
    assert_eq!(sql.one("SELECT total_failures FROM timescaledb_information.job_stats").await, "2");
    assert_eq!(sql.fail(&format!("CALL run_job({id})")).await.0, "0A000");

    sql.run("CREATE ROLE bob").await;
    sql.run("SET ROLE bob").await;
    assert_eq!(sql.rows(errors).await, Vec::<String>::new());
    let rejected = ("42501".to_owned(), format!("insufficient permissions to alter job {id}"));
    assert_eq!(sql.fail(&format!("SELECT alter_job({id}, scheduled => true)")).await, rejected);
    node.assert_no_panic();
}

#[tokio::test]
async fn a_run_ends_at_its_time_limit_and_with_its_job() {
    let node = ServerNode::start();
    let sql = node.connect().await;
    sql.run("CREATE PROCEDURE stuck(id int, config jsonb) LANGUAGE sql AS 'SELECT pg_advisory_lock(1)'").await;
    sql.run("SELECT pg_advisory_lock(1), add_job('stuck', '1 day', scheduled => false)").await;
    sql.run("SELECT alter_job(1000, max_runtime => '50 ms', scheduled => true)").await;
    wait_for(&sql, "SELECT sqlerrcode = '57014' FROM timescaledb_information.job_errors").await;
    sql.run("SELECT alter_job(1000, max_runtime => '0', next_start => now())").await;
    wait_for(&sql, "SELECT count(*) = 1 FROM pg_locks WHERE NOT granted").await;
    sql.run("SELECT delete_job(1000)").await;
    wait_for(&sql, "SELECT count(*) = 0 FROM pg_locks WHERE NOT granted").await;
    node.assert_no_panic();
}

#[tokio::test]
async fn job_canceled_during_rollback_releases_its_locks() {
    let cluster = ServerCluster::start_with(1, 1, &["--set=cluster.dead_after=60s"]);
    let sql = cluster.connect().await;
    create(&sql, "m", 3).await;
    sql.run(
        "CREATE PROCEDURE work(id int, config jsonb) LANGUAGE plpgsql AS $$ BEGIN \
         UPDATE m SET v = 100; PERFORM pg_advisory_lock(1); ROLLBACK; END $$",
    )
    .await;
    sql.run("SELECT pg_advisory_lock(1), add_job('work', '1 day')").await;
    let is_granted = "SELECT granted FROM pg_locks WHERE locktype = 'advisory' AND pid <> pg_backend_pid()";
    sql.wait_for(is_granted, &["f"]).await;
    // The rollback waits for the paused node.
    cluster.data[0].signal(Signal::SIGSTOP);
    sql.run("SELECT pg_advisory_unlock(1)").await;
    sql.wait_for(is_granted, &["t"]).await;
    sql.run("SELECT delete_job(1000)").await;
    sql.wait_for(is_granted, &[]).await;
    cluster.data[0].signal(Signal::SIGCONT);
    sql.run("SET lock_timeout = '20s'; UPDATE m SET v = v + 1").await;
    assert_eq!(sql.rows("SELECT DISTINCT v FROM m").await, ["2"]);
}

/// How often each run was started, by the logs of all access nodes.
fn starts(cluster: &ServerCluster) -> BTreeMap<String, usize> {
    let mut starts = BTreeMap::new();
    for line in cluster.access.iter().map(ServerNode::log).collect::<String>().lines() {
        if let Some((_, run)) = line.split_once("job started") {
            *starts.entry(run.to_owned()).or_default() += 1;
        }
    }
    starts
}

#[tokio::test]
async fn several_access_nodes_run_a_job_once_each_time() {
    let cluster = ServerCluster::start(3, 1);
    let sql = cluster.connect().await;
    create(&sql, "m", 3).await;
    let id = sql.one("SELECT add_retention_policy('m', INTERVAL '1 day', schedule_interval => '50 ms')").await;
    wait_for(&sql, "SELECT total_successes >= 10 FROM timescaledb_information.job_stats").await;
    sql.run(&format!("SELECT alter_job({id}, scheduled => false)")).await;
    wait_for(&sql, "SELECT job_status = 'Paused' FROM timescaledb_information.job_stats").await;
    let runs = number(&sql, "SELECT total_runs FROM timescaledb_information.job_stats").await;
    let starts = starts(&cluster);
    assert!(starts.values().all(|count| *count == 1), "{starts:?}");
    assert_eq!(starts.len() as i64, runs);
}

#[tokio::test]
async fn the_job_of_a_killed_node_runs_elsewhere() {
    let mut cluster = ServerCluster::start_with(3, 1, &["--set", "cluster.dead_after=2s"]);
    cluster.wait_voters(3);
    let sql = cluster.connect().await;
    create(&sql, "m", 4).await;
    sql.run("ALTER TABLE m SET (timescaledb.compress)").await;
    // The run waits for the data node, which does not answer.
    cluster.data[0].signal(Signal::SIGSTOP);
    let added = sql.try_rows("SELECT add_compression_policy('m', INTERVAL '1 day')").await;
    added.unwrap_or_else(|error| panic!("{}", sqlstate_of(&error)));
    let runs_job = |node: &ServerNode| node.log().contains("job started");
    let deadline = Instant::now() + PATIENCE;
    let runner = loop {
        if let Some(runner) = cluster.access.iter().position(runs_job) {
            break runner;
        }
        assert!(Instant::now() < deadline, "nobody runs the job");
        tokio::time::sleep(Duration::from_millis(10)).await;
    };
    cluster.access[runner].kill();
    cluster.data[0].signal(Signal::SIGCONT);
    let sql = cluster.access[(runner + 1) % 3].connect().await;
    wait_for(&sql, "SELECT total_successes = 1 FROM timescaledb_information.job_stats").await;
    assert_eq!(sql.one("SELECT total_runs FROM timescaledb_information.job_stats").await, "2");
    let errors = "SELECT err_message FROM timescaledb_information.job_errors";
    assert_eq!(sql.rows(errors).await, ["job crash detected, see server logs"]);
    let compressed = "SELECT count(*) > 1 FROM timescaledb_information.chunks WHERE is_compressed";
    assert_eq!(sql.one(compressed).await, "t");
}
