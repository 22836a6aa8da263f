//! Replica placement: the functions and commands for data nodes, repair, balancing and draining.
// covers function: add_data_node, alter_data_node, delete_data_node, attach_data_node, detach_data_node
// covers function: set_replication_factor, block_new_chunks, allow_new_chunks
// covers function: move_chunk, copy_chunk, cleanup_copy_chunk_operation
// covers view: timescaledb_experimental.chunk_replication_status, timescaledb_information.data_nodes

use std::collections::BTreeSet;

use nix::sys::signal::Signal;

use crate::common::{NodeSpec, ProgramOutput, ServerCluster, ServerNode, SqlClient, meridian};
use crate::damage::{files, flip_bit};

const TOTALS: &str = "SELECT count(*), sum(time) FROM m JOIN devices ON id = device";

/// A hypertable of four chunks with a foreign key to a plain table.
async fn fill(cluster: &ServerCluster, factor: u16) -> SqlClient {
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE devices (id int PRIMARY KEY)").await;
    sql.run("INSERT INTO devices SELECT generate_series(0, 49)").await;
    sql.run("CREATE TABLE m (time int NOT NULL, device int REFERENCES devices)").await;
    sql.run(&format!("SELECT create_distributed_hypertable('m', 'time', 'device', 4, replication_factor => {factor})"))
        .await;
    sql.run("INSERT INTO m SELECT n, n % 50 FROM generate_series(1, 1000) n").await;
    sql
}

fn command(cluster: &ServerCluster, words: &str) -> ProgramOutput {
    let address = cluster.access[0].cluster_address();
    meridian(&words.split(' ').chain(["--cluster", &address]).collect::<Vec<_>>())
}

async fn wait_for_moves(sql: &SqlClient) {
    sql.wait_for("SELECT * FROM meridian_information.moves", &[]).await;
    sql.wait_for(TOTALS, &["1000|500500"]).await;
}

async fn replicas_on(sql: &SqlClient, node: &str) -> String {
    let view = "timescaledb_experimental.chunk_replication_status";
    sql.one(&format!("SELECT count(*) FROM {view} WHERE '{node}' = ANY (replica_nodes)")).await
}

async fn chunk_on(sql: &SqlClient, node: &str) -> String {
    let name = "min('_timescaledb_internal.' || chunk_name)";
    sql.one(&format!("SELECT {name} FROM meridian_information.placement WHERE primary_node = '{node}'")).await
}

async fn wait_for_state(sql: &SqlClient, node: &str, state: &str) {
    sql.wait_for(&format!("SELECT state FROM meridian_information.nodes WHERE node_name = '{node}'"), &[state]).await;
}

#[tokio::test]
async fn all_shards_of_two_nodes_get_chunks_from_the_first_row() {
    let mut cluster = ServerCluster::start(1, 0);
    cluster.add_data_with_shards("dn1", 2, &[]);
    cluster.add_data_with_shards("dn2", 2, &[]);
    cluster.wait_ready();
    assert_eq!(command(&cluster, "rebalance --pause").code, Some(0));
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, device int)").await;
    sql.run("SELECT create_distributed_hypertable('t', 'time', 'device')").await;
    sql.run("INSERT INTO t SELECT 1, generate_series(1, 1000)").await;
    sql.run("ALTER TABLE t SET (timescaledb.compress)").await;
    sql.run("SELECT compress_chunk(show_chunks) FROM show_chunks('t')").await;
    let chunks_in = |node: &ServerNode, shard: &str| {
        let segments = files(&node.directory().join("data").join(shard), ".seg");
        segments.iter().map(|segment| segment.parent()).collect::<BTreeSet<_>>().len()
    };
    let counts: Vec<_> =
        cluster.data.iter().map(|node| ["shard-0", "shard-1"].map(|shard| chunks_in(node, shard))).collect();
    assert_eq!(counts, [[4, 4], [4, 4]]);
    assert_eq!(command(&cluster, "rebalance --plan --json").json()["count"], 0);
}

#[tokio::test]
async fn bad_requests_are_rejected_and_change_nothing() {
    let cluster = ServerCluster::start(1, 2);
    let sql = fill(&cluster, 1).await;
    sql.run("CREATE ROLE guest").await;
    let placement = "SELECT * FROM meridian_information.placement ORDER BY chunk_id";
    let (before, chunk) = (sql.rows(placement).await, chunk_on(&sql, "dn1").await);
    for (sqlstate, statement) in [
        ("TS170", "SELECT set_replication_factor('m', 3)"),
        ("22023", "SELECT set_replication_factor('m', 0)"),
        ("22023", "SELECT set_replication_factor(NULL, 1)"),
        ("TS001", "SELECT set_replication_factor('devices', 1)"),
        ("42710", "SELECT add_data_node('dn1', host => '127.0.0.1')"),
        ("22023", "SELECT add_data_node('dn3', NULL)"),
        ("22023", "SELECT alter_data_node('dn1', port => 65536)"),
        ("TS172", "SELECT attach_data_node('dn1', 'm')"),
        ("42704", "SELECT detach_data_node('dn9')"),
        ("TS173", "SELECT detach_data_node('dn1', 'm'); SELECT detach_data_node('dn1', 'm')"),
        ("TS170", "SELECT detach_data_node('dn1'); SELECT detach_data_node('dn2', force => true)"),
        ("TS170", "SELECT delete_data_node('dn1', force => true)"),
        ("42P01", "CALL move_chunk('_timescaledb_internal._dist_hyper_1_99_chunk', 'dn1', 'dn2')"),
        ("22023", "CALL move_chunk('m', 'dn1', 'dn2')"),
        ("42704", "CALL move_chunk('CHUNK', 'dn1', 'dn1')"),
        ("42704", "CALL copy_chunk('CHUNK', 'dn2', 'dn1')"),
        ("42602", "CALL copy_chunk('CHUNK', 'dn1', 'dn2', 'No Name')"),
        ("22023", "CALL cleanup_copy_chunk_operation('unknown')"),
        ("25001", "BEGIN; CALL move_chunk('CHUNK', 'dn1', 'dn2')"),
        ("25006", "BEGIN READ ONLY; SELECT set_replication_factor('m', 2)"),
        ("42501", "SET ROLE guest; CALL move_chunk('CHUNK', 'dn1', 'dn2')"),
        ("42501", "SET ROLE guest; SELECT block_new_chunks('dn1')"),
        ("42501", "SET ROLE guest; SELECT delete_data_node('dn1')"),
    ] {
        let (found, message) = sql.fail(&statement.replace("CHUNK", &chunk)).await;
        assert_eq!(found, sqlstate, "{statement}: {message}");
        sql.run("ROLLBACK; RESET ROLE").await;
    }
    sql.run("BEGIN; SELECT set_replication_factor('m', 2); ROLLBACK").await;
    assert!(command(&cluster, "node drain an1").error_line().contains("is not a data node"));
    assert!(command(&cluster, "cluster status").stdout.contains("no, the only replica of 5 of the chunks is on"));
    assert_eq!(sql.rows(placement).await, before);
}

#[tokio::test]
async fn chunks_are_moved_copied_and_detached_by_hand() {
    let cluster = ServerCluster::start_with(1, 2, &["--set", "cluster.dead_after=60s"]);
    let (sql, other) = (fill(&cluster, 1).await, cluster.connect().await);
    let chunk = chunk_on(&sql, "dn1").await;
    let move_it = format!("CALL timescaledb_experimental.move_chunk('{chunk}', 'dn1', 'dn2', 'mine')");
    cluster.data[1].signal(Signal::SIGSTOP);
    let meddle = async {
        let moves = "SELECT reason, state, from_nodes, to_nodes, operation_id FROM meridian_information.moves";
        other.wait_for(moves, &["manual|running|{dn1}|{dn2}|mine"]).await;
        assert_eq!(other.fail(&move_it).await.0, "55006");
        other.run("CALL timescaledb_experimental.cleanup_copy_chunk_operation('mine')").await;
    };
    assert_eq!(tokio::join!(sql.fail(&move_it), meddle).0.0, "55000");
    cluster.data[1].signal(Signal::SIGCONT);

    sql.run(&move_it).await;
    wait_for_moves(&sql).await;
    assert_eq!([replicas_on(&sql, "dn1").await, replicas_on(&sql, "dn2").await], ["1", "3"]);
    // The slot of the moved chunk now has chunks on both nodes.
    sql.run("BEGIN; INSERT INTO m SELECT 100000, id FROM devices").await;
    assert_eq!(sql.rows("SELECT count(*) FROM m GROUP BY device").await, ["21"; 50]);
    sql.run("ROLLBACK").await;
    sql.run("SELECT drop_chunks('m', newer_than => 100000)").await;
    sql.run(&format!("CALL timescaledb_experimental.copy_chunk('{chunk}', 'dn2', 'dn1')")).await;
    assert_eq!([replicas_on(&sql, "dn1").await, replicas_on(&sql, "dn2").await], ["2", "3"]);

    assert_eq!(sql.one("SELECT timescaledb_experimental.block_new_chunks('dn1')").await, "1");
    sql.run("INSERT INTO m VALUES (200000, NULL)").await;
    sql.run("BEGIN; INSERT INTO m SELECT 200000, id FROM devices; ROLLBACK").await;
    assert_eq!(replicas_on(&sql, "dn1").await, "2");
    assert_eq!(sql.one("SELECT timescaledb_experimental.allow_new_chunks('dn1', 'm')").await, "1");
    assert_eq!(sql.one("SELECT detach_data_node('dn1', 'm')").await, "1");
    wait_for_moves(&sql).await;
    assert_eq!(replicas_on(&sql, "dn1").await, "0");
    assert_eq!(sql.one("SELECT * FROM attach_data_node('dn1', 'm')").await, "1|1|dn1");
    sql.run("SELECT set_replication_factor('m', 2)").await;
    wait_for_moves(&sql).await;
    assert_eq!(sql.one("SELECT DISTINCT live_copies FROM meridian_information.placement").await, "2");

    assert_eq!(sql.one("SELECT available FROM alter_data_node('dn2', available => false)").await, "f");
    sql.wait_for("SELECT DISTINCT primary_node FROM meridian_information.placement", &["dn1"]).await;
    let unavailable = "SELECT node_name FROM timescaledb_information.data_nodes WHERE options[4] = 'available=false'";
    assert_eq!(sql.one(unavailable).await, "dn2");
    assert_eq!(sql.fail("SELECT delete_data_node('dn2')").await.0, "TS504");
    assert_eq!(sql.one("SELECT delete_data_node('dn2', force => true)").await, "t");
    wait_for_moves(&sql).await;
}

#[tokio::test]
async fn a_new_node_fills_by_its_zone_and_a_drained_one_can_go() {
    let mut cluster = ServerCluster::start_with(1, 2, &["--zone", "east"]);
    let sql = fill(&cluster, 2).await;
    assert!(command(&cluster, "node drain dn1").error_line().contains("insufficient number of data nodes"));
    wait_for_moves(&sql).await;
    assert_eq!(command(&cluster, "rebalance --pause").code, Some(0));

    let directory = cluster.data[0].directory().with_file_name("dn3");
    let flags = ["--zone", "west", "--shards", "2"].map(str::to_owned).into();
    let mut node = ServerNode::new(NodeSpec { role: "data", name: String::new(), directory, join: vec![], flags });
    let port = node.cluster_address().rsplit(':').next().unwrap().to_owned();
    let add = format!("SELECT add_data_node('dn3', host => '127.0.0.1', port => {port})");
    assert_eq!(sql.fail(&add).await.0, "08001");
    node.run();
    sql.wait_for(&add, &[&format!("(dn3,127.0.0.1,{port},meridian,t,t,t)")]).await;
    node.restart();
    cluster.data.push(node);
    cluster.wait_ready();

    assert_eq!(command(&cluster, "rebalance --plan --json").json()["count"], 5);
    assert_eq!(replicas_on(&sql, "dn3").await, "0");
    assert_eq!(command(&cluster, "rebalance").code, Some(0));
    assert_eq!(replicas_on(&sql, "dn3").await, "4");
    assert_eq!(command(&cluster, "node remove dn1").code, Some(1));
    assert_eq!(command(&cluster, "node drain dn1").code, Some(0));
    wait_for_state(&sql, "dn1", "draining").await;
    assert_eq!(command(&cluster, "node remove dn1").code, Some(0));
    assert_eq!(command(&cluster, "cluster status --json").json()["placement"]["may_lose_data_node"], true);
    wait_for_moves(&sql).await;
}

#[tokio::test]
async fn lost_replicas_are_repaired_and_wiped_node_rejoins() {
    let mut cluster = ServerCluster::start_with(1, 3, &["--repair-after", "1s"]);
    let sql = fill(&cluster, 2).await;
    wait_for_moves(&sql).await;
    let name = sql.one("SELECT primary_node FROM meridian_information.placement WHERE table_name = 'devices'").await;
    let node = cluster.data.iter_mut().find(|node| node.name() == name).unwrap();
    node.kill();
    wait_for_state(&sql, &name, "down").await;
    wait_for_moves(&sql).await;
    assert_eq!(sql.fail("INSERT INTO m VALUES (1, 50)").await.0, "23503");
    assert_eq!(sql.one("SELECT DISTINCT live_copies FROM meridian_information.placement").await, "2");

    let old = node.directory().with_file_name("old");
    std::fs::rename(node.directory(), &old).unwrap();
    node.run();
    wait_for_state(&sql, &name, "active").await;
    wait_for_moves(&sql).await;
    assert_eq!(replicas_on(&sql, &name).await, "2");
    let ghost = ServerNode::new(NodeSpec { directory: old, ..node.spec_mut().clone() });
    assert!(ghost.run_to_failure().stderr.contains("was removed from the cluster"));
    cluster.assert_no_panic();
}

#[tokio::test]
async fn dead_node_keeps_last_replicas_and_new_chunks_stay_on_attached_nodes() {
    let mut cluster = ServerCluster::start(1, 3);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, device int)").await;
    sql.run("SELECT create_distributed_hypertable('t', 'time', 'device', 4, data_nodes => '{dn1,dn2}')").await;
    sql.run("INSERT INTO t SELECT 1, generate_series(1, 100)").await;
    cluster.data[0].kill();
    wait_for_state(&sql, "dn1", "down").await;
    assert_eq!(sql.fail("SELECT detach_data_node('dn1', 't', force => true)").await.0, "TS170");
    sql.run("INSERT INTO t SELECT 1000000, generate_series(1, 100)").await;
    let unmoved = "SELECT count(*) FROM meridian_information.placement WHERE primary_node = 'dn2' AND epoch = 1";
    assert_eq!(sql.one(unmoved).await, "6");
}

#[tokio::test]
async fn corrupt_last_replica_is_reported_and_droppable() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time int NOT NULL, v int)").await;
    sql.run("SELECT create_distributed_hypertable('t', 'time', data_nodes => '{dn1}')").await;
    sql.run("INSERT INTO t SELECT n, n FROM generate_series(1, 1000) n").await;
    sql.run("ALTER TABLE t SET (timescaledb.compress)").await;
    let chunk = sql.one("SELECT compress_chunk(show_chunks) FROM show_chunks('t')").await;
    files(cluster.data[0].directory(), ".seg").iter().for_each(|segment| flip_bit(segment, 4100));
    sql.run("INSERT INTO t VALUES (1000000, 7)").await;
    sql.run("SELECT attach_data_node('dn2', 't')").await;

    assert_eq!(sql.fail(&format!("CALL move_chunk('{chunk}', 'dn1', 'dn2')")).await.0, "XX001");
    assert_eq!(sql.one("SELECT table_name, node_name FROM meridian_information.damage").await, "t|dn1");
    assert!(command(&cluster, "node drain dn1").stderr.contains("damaged chunks cannot move: 1"));
    assert_eq!(sql.one("SELECT reason, state FROM meridian_information.moves").await, "drain|blocked");
    assert!(command(&cluster, "cluster status").stdout.contains("damaged  1 of the replicas"));
    assert!(cluster.access[0].get("/metrics").unwrap().1.contains("meridian_copies_damaged 1"));

    sql.run(&format!("DROP TABLE {chunk}")).await;
    sql.wait_for("SELECT * FROM meridian_information.damage", &[]).await;
    assert_eq!(sql.one("SELECT v FROM t").await, "7");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn aggregates_stay_on_the_data_nodes_when_a_chunk_moves_after_planning() {
    let cluster = ServerCluster::start(1, 2);
    let (sql, reader) = (cluster.connect().await, cluster.connect().await);
    sql.run("CREATE TABLE m (time int NOT NULL, v int); SELECT create_hypertable('m', by_range('time', 100))").await;
    sql.run("INSERT INTO m SELECT n, n % 7 FROM generate_series(0, 1599) n").await;
    let chunks = "SELECT chunk_name, data_nodes[1] FROM timescaledb_information.chunks ORDER BY range_start_integer";
    let chunk = sql.rows(chunks).await.remove(0);
    let (chunk, from) = chunk.split_once('|').unwrap();
    let to = if from == "dn1" { "dn2" } else { "dn1" };
    sql.run("SELECT pg_advisory_lock(1)").await;
    // The second branch starts when the first has its lock.
    let query =
        "SELECT length(pg_advisory_lock(1)::text) UNION ALL SELECT count(*) FROM m GROUP BY time_bucket(800, time)";
    let moved = async {
        sql.wait_for("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND NOT granted", &["1"]).await;
        sql.run(&format!("CALL move_chunk('_timescaledb_internal.{chunk}', '{from}', '{to}')")).await;
        sql.run("SELECT pg_advisory_unlock(1)").await;
    };
    let explain = format!("EXPLAIN (ANALYZE, FORMAT JSON) {query}");
    let (plan, ()) = tokio::join!(reader.rows(&explain), moved);
    let plan = plan.concat();
    let sum_of = |field: &str| -> u64 {
        let number =
            |rest: &str| rest.trim_start().split(|letter: char| !letter.is_ascii_digit()).next()?.parse::<u64>().ok();
        plan.split(&format!("\"{field}\":")).skip(1).filter_map(number).sum()
    };
    assert_eq!(reader.rows(query).await, ["0", "800", "800"]);
    assert!(sum_of("retries") > 0 && sum_of("rows returned") < 20, "{plan}");
}
