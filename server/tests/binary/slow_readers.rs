//! Clients that do not read their results block nobody else.

use std::time::{Duration, Instant};

use crate::common::{PATIENCE, ServerCluster, ServerNode, SqlClient, StalledReader, TcpProxy, sqlstate_of, until};

/// Rows of 10 KB: what two of them keep in buffers on the way is less than the table.
const HOURS: usize = 8;
const ROWS_PER_HOUR: usize = 1_000;

/// A table `t` with a chunk per hour, 10 MB each, which lie on the shards in turn.
async fn fill(sql: &SqlClient) {
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, v int, x text)").await;
    sql.run("SELECT create_hypertable('t', 'time', chunk_time_interval => interval '1 hour')").await;
    for hour in 0..HOURS {
        let rows = format!("generate_series({}, {}) AS rows(n)", hour * ROWS_PER_HOUR, (hour + 1) * ROWS_PER_HOUR - 1);
        let time = format!("timestamptz '2024-01-01 {hour:02}:00Z' + n % {ROWS_PER_HOUR} * interval '1 second'");
        sql.run(&format!("INSERT INTO t SELECT {time}, n, repeat('x', 10000) FROM {rows}")).await;
    }
}

/// Reads, writes and commits over several chunks get their answers.
async fn assert_others_go_on(sql: &SqlClient, round: i32) {
    sql.run(&format!("SET statement_timeout = {}", PATIENCE.as_millis())).await;
    let whole = format!("SELECT count(*) FROM t WHERE length(x) = 10000 AND v >= {}", round - 1_000_000);
    assert_eq!(sql.one(&whole).await, (HOURS * ROWS_PER_HOUR).to_string());
    sql.run("CREATE TABLE IF NOT EXISTS others (time timestamptz NOT NULL, v int)").await;
    sql.run("SELECT create_hypertable('others', 'time', if_not_exists => true)").await;
    let days = "generate_series(timestamptz '2024-01-01', '2024-03-01', '1 day') AS days(day)";
    sql.run(&format!("INSERT INTO others SELECT day, {round} FROM {days}")).await;
    assert_eq!(sql.one(&format!("SELECT count(*) FROM others WHERE v = {round}")).await, "61");
}

/// One access node and one data node of eight shards, as on a machine with eight cores.
async fn eight_shards(flags: &[&str]) -> (ServerCluster, SqlClient) {
    let mut cluster = ServerCluster::start(1, 0);
    cluster.add_data_with_shards("dn1", 8, flags);
    cluster.wait_ready();
    let sql = cluster.connect().await;
    fill(&sql).await;
    (cluster, sql)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_unread_result_holds_up_neither_reads_nor_writes_of_its_gateway() {
    let (mut cluster, sql) = eight_shards(&[]).await;
    let unread: Vec<_> =
        (0..4).map(|_| StalledReader::begin(cluster.access[0].sql_port(), "COPY t TO STDOUT")).collect();
    assert_others_go_on(&sql, 1).await;
    for reader in unread {
        assert_eq!(reader.finish(), Ok(HOURS * ROWS_PER_HOUR), "it goes on where it stopped");
    }
    cluster.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn large_sort_over_many_shards_completes() {
    let (mut cluster, sql) = eight_shards(&[]).await;
    sql.run("SET statement_timeout = '60s'").await;
    let rows = sql.rows("SELECT v, x FROM t ORDER BY time").await;
    assert_eq!(rows.len(), HOURS * ROWS_PER_HOUR);
    let numbers = rows.iter().map(|row| row.split('|').next().unwrap().parse::<usize>().unwrap());
    assert!(numbers.eq(0..HOURS * ROWS_PER_HOUR));
    cluster.assert_no_panic();
}

#[tokio::test]
async fn the_shards_of_a_node_share_the_call_of_a_scan() {
    const CONSTANT_BYTES: usize = 200_000;
    let proxy = TcpProxy::start();
    let mut cluster = ServerCluster::start(1, 0);
    cluster.add_data_with_shards("dn1", 4, &["--set", &format!("cluster.advertise={}", proxy.address())]);
    proxy.lead_to(&cluster.data[0].cluster_address());
    cluster.wait_ready();
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, device int, x text)").await;
    sql.run("SELECT create_hypertable('t', 'time', 'device', 4)").await;
    sql.run("INSERT INTO t SELECT n, n % 100, 'x' || n FROM generate_series(1, 100000) n").await;

    let before = proxy.bytes();
    let constant = "y".repeat(CONSTANT_BYTES);
    assert_eq!(sql.one(&format!("SELECT count(*) FROM t WHERE x || 'z' <> '{constant}'")).await, "100000");
    let bytes = proxy.bytes() - before;
    assert!((CONSTANT_BYTES..3 * CONSTANT_BYTES).contains(&bytes), "the plan took {bytes} bytes");

    // One shard fails, or all end early, and the next call is whole again.
    assert_eq!(sql.fail("SELECT sum(1 / (time - 5000)) FROM t").await.0, "22012");
    assert_eq!(sql.rows("SELECT x FROM t LIMIT 3").await.len(), 3);

    // The calls beyond the wide windows get each batch by itself.
    sql.run("BEGIN").await;
    for cursor in 0..34 {
        sql.run(&format!("DECLARE c{cursor} CURSOR FOR SELECT time, x FROM t; FETCH 1 FROM c{cursor}")).await;
    }
    for cursor in [33, 0] {
        let moved = sql.client.execute(&format!("MOVE ALL IN c{cursor}"), &[]).await.unwrap();
        assert_eq!(moved, 99_999);
    }
    sql.run("COMMIT").await;
    until("the scans have ended", || scan_bytes(&cluster.data[0]) == 0).await;
    cluster.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unread_results_cause_no_rejections() {
    let mut node = ServerNode::start();
    let sql = node.connect().await;
    fill(&sql).await;
    let port = node.sql_port();
    // More than the places of a shard.
    let mut unread: Vec<_> = (0..80).map(|_| StalledReader::begin(port, "COPY t TO STDOUT")).collect();
    assert_others_go_on(&sql, 1).await;
    assert_eq!(unread.remove(0).finish(), Ok(HOURS * ROWS_PER_HOUR));
    assert!(node.is_running());
    node.assert_no_panic();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "second suite: a long run"]
async fn scans_of_lost_gateway_are_canceled() {
    let proxy = TcpProxy::start();
    let advertised = format!("cluster.advertise={}", proxy.address());
    let mut cluster = ServerCluster::start(1, 0);
    cluster.add_data("dn1", &["--set", &advertised]);
    proxy.lead_to(&cluster.data[0].cluster_address());
    cluster.wait_ready();
    let sql = cluster.connect().await;
    fill(&sql).await;
    // On disk rows are decoded for each scan, which shows in the figures.
    sql.run("ALTER TABLE t SET (timescaledb.compress)").await;
    sql.run("SELECT compress_chunk(c) FROM show_chunks('t') c").await;
    let port = cluster.access[0].sql_port();
    let unread: Vec<_> = (0..70).map(|_| StalledReader::begin(port, "COPY t TO STDOUT")).collect();
    assert!(scan_bytes(&cluster.data[0]) > 0);

    // The gateway's machine is gone, and closes nothing.
    proxy.silence_open_connections();
    cluster.access[0].kill();
    drop(unread);
    cluster.access[0].run();
    cluster.access[0].wait_ready();
    let sql = cluster.connect().await;
    assert_others_go_on(&sql, 1).await;
    let deadline = Instant::now() + PATIENCE;
    while scan_bytes(&cluster.data[0]) > 0 {
        assert!(
            Instant::now() < deadline,
            "{} bytes are held for a gateway that is gone",
            scan_bytes(&cluster.data[0])
        );
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    cluster.assert_no_panic();
}

/// Memory of all scans of a data node.
fn scan_bytes(node: &ServerNode) -> u64 {
    let (_, text) = node.get("/metrics").unwrap();
    let lines = text.lines().filter(|line| line.starts_with("meridian_shard_scan_bytes"));
    lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap() as u64).sum()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn burst_of_cancels_spares_other_statements() {
    let (mut cluster, sql) = eight_shards(&[]).await;
    let port = cluster.access[0].sql_port();
    let until = Instant::now() + Duration::from_secs(10);
    let canceled = (0..40).map(|client: u64| {
        tokio::spawn(async move {
            let sql = SqlClient::connect(port).await;
            sql.run(&format!("SET statement_timeout = {}", client % 20 + 1)).await;
            let mut count = 0;
            while Instant::now() < until {
                match sql.try_rows("SELECT max(length(x)) FROM t WHERE v % 7 = 3").await {
                    Ok(_) => {}
                    Err(error) if sqlstate_of(&error) == "57014" => count += 1,
                    Err(error) => panic!("{}", crate::common::error_of(&error)),
                }
            }
            count
        })
    });
    let canceled: Vec<_> = canceled.collect();
    let mut whole = 0;
    while Instant::now() < until {
        let reader = tokio::task::spawn_blocking(move || StalledReader::begin(port, "COPY t TO STDOUT").finish());
        assert_eq!(reader.await.unwrap(), Ok(HOURS * ROWS_PER_HOUR));
        whole += 1;
    }
    let mut count = 0;
    for client in canceled {
        count += client.await.unwrap();
    }
    assert!(whole > 0 && count > 100, "{whole} whole results beside {count} canceled statements");
    assert_others_go_on(&sql, 1).await;
    cluster.assert_no_panic();
}
