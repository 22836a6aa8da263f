//! Writers share rounds, whatever tables and nodes they write to, and keep their own errors (R50, R65, R66).

use std::cell::Cell;

use futures::future::{join, join_all};

use crate::common::{ServerCluster, SqlClient, sqlstate_of, until};

const WRITERS: usize = 8;
const DEVICES: usize = 12;
/// Bursts after which a test gives up hope that writers meet.
const BURSTS_MAX: usize = 200;

/// Creates a keyed hypertable, with a row of time 0 for each device, so that all its chunks exist.
async fn create_table(sql: &SqlClient, name: &str, options: &str) {
    sql.run(&format!("CREATE TABLE {name} (time int, device int, PRIMARY KEY (device, time))")).await;
    let arguments = format!("'{name}', 'time', 'device', 6, chunk_time_interval => 1000000, {options}");
    sql.run(&format!("SELECT create_distributed_hypertable({arguments})")).await;
    sql.run(&insert(name, 0)).await;
}

fn insert(table: &str, time: usize) -> String {
    let rows: Vec<String> = (0..DEVICES).map(|device| format!("({time}, {device})")).collect();
    format!("INSERT INTO {table} VALUES {}", rows.join(", "))
}

async fn sqlstate(sql: &SqlClient, statement: &str) -> Option<String> {
    sql.try_rows(statement).await.err().map(|error| sqlstate_of(&error))
}

fn count_commits(cluster: &ServerCluster) -> usize {
    let mut count = 0;
    for node in &cluster.data {
        let metrics = node.get("/metrics").unwrap().1;
        let line = metrics.lines().find(|line| line.starts_with("meridian_commit_duration_seconds_count")).unwrap();
        count += line.rsplit(' ').next().unwrap().parse::<usize>().unwrap();
    }
    count
}

/// Runs bursts from time 1 on, until one has taken fewer commits than it has writers. Returns the next time.
async fn burst_until_shared(cluster: &ServerCluster, burst: impl AsyncFn(usize)) -> usize {
    for time in 1..BURSTS_MAX {
        let before = count_commits(cluster);
        burst(time).await;
        if count_commits(cluster) - before < WRITERS {
            return time + 1;
        }
    }
    panic!("no writers have shared a commit");
}

#[tokio::test]
async fn inserts_into_different_tables_share_a_commit_and_keep_their_own_errors() {
    let mut cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    let tables: Vec<String> = (0..WRITERS).map(|writer| format!("t{writer}")).collect();
    for table in &tables {
        create_table(&sql, table, "replication_factor => 2").await;
    }
    let writers = join_all((0..WRITERS).map(|_| cluster.connect())).await;

    let burst = async |time| {
        let each = writers.iter().zip(&tables).map(async |(writer, table)| writer.run(&insert(table, time)).await);
        join_all(each).await;
    };
    let first = burst_until_shared(&cluster, burst).await;

    // In each burst another writer repeats one old key, behind new ones. Nobody has known it as a bad sender.
    for bad in 0..WRITERS {
        let each = (0..WRITERS).map(async |writer| {
            let repeated = if writer == bad { ", (0, 5)" } else { "" };
            sqlstate(&writers[writer], &format!("{}{repeated}", insert(&tables[writer], first + bad))).await
        });
        for (writer, error) in join_all(each).await.into_iter().enumerate() {
            assert_eq!(error.as_deref(), (writer == bad).then_some("23505"), "writer {writer} beside {bad}");
        }
    }

    // The outcome of the last round may still wait for a next one.
    burst(first + WRITERS).await;
    cluster.kill_all();
    cluster.run_all();
    let sql = cluster.connect().await;
    for table in &tables {
        let row_count = (DEVICES * (first + WRITERS)).to_string();
        sql.wait_for(&format!("SELECT count(*) FROM {table}"), &[&row_count]).await;
    }
}

#[tokio::test]
async fn inserts_of_transactions_share_a_commit() {
    let cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, device int CHECK (device < 100))").await;
    sql.run("SELECT create_distributed_hypertable('t', 'time', 'device', 6, chunk_time_interval => 1000000)").await;
    let writers = join_all((0..WRITERS).map(|_| cluster.connect())).await;

    let burst = async |time| {
        let statement = format!("BEGIN; {}", insert("t", time));
        join_all(writers.iter().map(|writer| writer.run(&statement))).await;
        assert_eq!(sql.one(&format!("SELECT count(*) FROM t WHERE time = {time}")).await, "0");
        join_all(writers.iter().map(|writer| writer.run("COMMIT"))).await;
    };
    let time_count = burst_until_shared(&cluster, burst).await - 1;
    let row_count = DEVICES * WRITERS * time_count;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, row_count.to_string());

    // Rows that wait for their COMMIT are checked at once, are seen by their transaction, and hold up DDL.
    let writer = &writers[0];
    writer.run("BEGIN").await;
    assert_eq!(writer.fail("INSERT INTO t VALUES (1, 100)").await.0, "23514");
    writer.run("ROLLBACK; BEGIN; INSERT INTO t VALUES (1, 1)").await;
    assert_eq!(writer.one("SELECT count(*) FROM t").await, (row_count + 1).to_string());
    writer.run("ROLLBACK; BEGIN; INSERT INTO t VALUES (1, 1)").await;
    sql.run("SET lock_timeout = '50ms'").await;
    for ddl in ["ALTER TABLE t ADD COLUMN v int", "TRUNCATE t", "SELECT set_number_partitions('t', 7)"] {
        assert_eq!(sql.fail(ddl).await.0, "55P03", "{ddl}");
    }
    writer.run("COMMIT").await;
    assert_eq!(sql.one("SELECT count(*) FROM t").await, (row_count + 1).to_string());
}

#[tokio::test]
async fn the_loss_of_a_node_fails_no_member_that_does_not_need_it() {
    let mut cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    create_table(&sql, "safe", "replication_factor => 1, data_nodes => '{dn1,dn2}'").await;
    create_table(&sql, "exposed", "replication_factor => 1").await;
    let writers = join_all((0..WRITERS).map(|_| cluster.connect())).await;

    let next_time = Cell::new(1);
    let safe_count = Cell::new(1);
    let exposed_writers = Cell::new(WRITERS / 2);
    let write = async |writer: usize| {
        let is_safe = writer.is_multiple_of(2);
        while exposed_writers.get() > 0 {
            let time = next_time.replace(next_time.get() + 1);
            if is_safe {
                writers[writer].run(&insert("safe", time)).await;
                safe_count.update(|count| count + 1);
            } else if let Some(sqlstate) = sqlstate(&writers[writer], &insert("exposed", time)).await {
                assert!(["57P03", "08007"].contains(&sqlstate.as_str()), "{sqlstate}");
                return exposed_writers.update(|count| count - 1);
            }
        }
    };
    let kill = async {
        until("the writers have met", || next_time.get() > 5 * WRITERS).await;
        cluster.data[2].kill();
    };
    join(join_all((0..WRITERS).map(write)), kill).await;

    assert_eq!(sql.one("SELECT count(*) FROM safe").await, (DEVICES * safe_count.get()).to_string());
}
