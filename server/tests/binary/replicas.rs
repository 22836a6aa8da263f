//! Chunks with two replicas: a data node is killed, hangs, rots, or comes back with old data, and no row is lost.

use std::path::{Path, PathBuf};

use futures::future::join_all;
use nix::sys::signal::Signal;

use crate::common::{
    BackgroundLoad, NodeSpec, ReservedPort, ServerCluster, ServerNode, SqlClient, TcpProxy, check_rows, snapshot, until,
};
use crate::damage::{files, flip_bit};

const FLAGS: [&str; 2] = ["--set=data.wal_file=1MiB", "--set=data.page_cache=0"];

/// Waits until every chunk has two live replicas and none is moving.
pub async fn until_whole(sql: &SqlClient) {
    let unsettled = "SELECT count(*) FROM meridian_information.placement WHERE live_copies <> 2 \
                     UNION ALL SELECT count(*) FROM meridian_information.moves";
    sql.wait_for(unsettled, &["0", "0"]).await;
}

/// Position of the data node that leads a table's only chunk.
pub async fn primary_of(cluster: &ServerCluster, sql: &SqlClient, table: &str) -> usize {
    let name =
        sql.one(&format!("SELECT primary_node FROM meridian_information.placement WHERE table_name = '{table}'")).await;
    cluster.data.iter().position(|node| node.name() == name).unwrap()
}

/// Gives one chunk of a primary another replica, so that a failover spreads the chunks of one scan over two nodes.
async fn move_one_replica(sql: &SqlClient, table: &str, primary: &str) {
    let led = format!("table_name = '{table}' AND primary_node = '{primary}'");
    for row in
        sql.rows(&format!("SELECT chunk_name, in_sync FROM meridian_information.placement WHERE {led} LIMIT 1")).await
    {
        let (chunk, in_sync) = row.split_once('|').unwrap();
        let mut nodes = ["dn1", "dn2", "dn3"];
        nodes.sort_by_key(|node| (*node == primary, in_sync.contains(*node)));
        let [target, source, _] = nodes;
        let arguments = format!("'_timescaledb_internal.{chunk}', '{source}', '{target}'");
        sql.run(&format!("CALL timescaledb_experimental.move_chunk({arguments})")).await;
    }
}

/// Writes ten rows as intents to the chunks of `still`.
async fn insert_everywhere(sql: &SqlClient) {
    for device in 0..10 {
        sql.run(&format!("INSERT INTO still VALUES ('1970-01-01 01:00Z', {device}, 0)")).await;
    }
    // A read sends the rows that wait in the gateway.
    sql.run("SELECT count(*) FROM still").await;
}

#[tokio::test]
async fn writes_and_reads_go_on_when_a_node_is_killed_or_hangs() {
    let mut cluster = ServerCluster::start_with(1, 3, &FLAGS);
    let (sql, locker) = (cluster.connect().await, cluster.connect().await);
    let loader = BackgroundLoad::start(&[cluster.access[0].sql_port()], 2).await;
    loader.wait_acknowledged(10).await;
    sql.run("SELECT set_replication_factor('load', 2)").await;
    sql.run("CREATE TABLE keyed (id int PRIMARY KEY, v int); INSERT INTO keyed VALUES (1, 0)").await;
    sql.run("CREATE TABLE still (time timestamptz NOT NULL, device int, v int)").await;
    sql.run("SELECT create_distributed_hypertable('still', 'time', 'device', 12, replication_factor => 2)").await;
    sql.run("INSERT INTO still SELECT to_timestamp(g), g % 50, g FROM generate_series(1, 500) g").await;
    until_whole(&sql).await;

    let queries = [
        "SELECT count(*), min(v), max(v) FROM still",
        "SELECT v FROM still ORDER BY time DESC LIMIT 70",
        "SELECT v FROM still WHERE v % 3 = 0 ORDER BY device, time",
        "SELECT DISTINCT ON (device) v FROM still ORDER BY device, time DESC",
        "SELECT time_bucket('1 minute', time), sum(v) FROM still GROUP BY 1 ORDER BY 1",
    ];
    let readers = join_all(queries.map(|_| cluster.connect())).await;
    let read = || join_all(readers.iter().zip(queries).map(|(reader, query)| reader.rows(query)));
    let answers = read().await;

    let killed = primary_of(&cluster, &sql, "keyed").await;
    move_one_replica(&sql, "still", cluster.data[killed].name()).await;
    locker.run("BEGIN; SELECT * FROM keyed FOR UPDATE").await;
    let inserters = [cluster.connect().await, cluster.connect().await];
    for inserter in &inserters {
        inserter.run("BEGIN").await;
        insert_everywhere(inserter).await;
    }
    cluster.data[killed].kill();
    assert_eq!(read().await, answers, "planned for the dead node");
    loader.wait_acknowledged(10).await;
    // Inserts without keys neither wait for each other at the new primaries, nor have they lost anything.
    join_all(inserters.iter().map(insert_everywhere)).await;
    join_all(inserters.iter().map(|inserter| inserter.run("COMMIT"))).await;
    assert_eq!(sql.rows("DELETE FROM still WHERE v = 0 RETURNING v").await.len(), 40);
    sql.run("UPDATE keyed SET v = 1").await;
    assert_eq!(locker.fail("UPDATE keyed SET v = 2; COMMIT").await.0, "40001", "the lock died with its primary");
    cluster.data[killed].restart();
    until_whole(&sql).await;

    let hanging = &cluster.data[(killed + 1) % 3];
    hanging.signal(Signal::SIGSTOP);
    let (found, updated) = tokio::join!(read(), sql.rows("UPDATE still SET v = v RETURNING v"));
    assert_eq!((found, updated.len()), (answers, 500), "sent to the hanging node");
    loader.wait_acknowledged(10).await;
    hanging.signal(Signal::SIGCONT);
    until_whole(&sql).await;

    let outcomes = loader.stop().await;
    let failed: Vec<_> = outcomes.iter().filter(|(_, _, sqlstate)| !sqlstate.is_empty()).collect();
    assert!(failed.is_empty(), "{failed:?}");
    check_rows(&sql, &outcomes).await;
    assert_eq!(sql.one("SELECT v FROM keyed").await, "1");

    // Dropped chunks pass on their commit records after a restart, too, and then leave all their nodes.
    sql.run("DROP TABLE load, still, keyed").await;
    cluster.data[killed].restart();
    for node in &cluster.data {
        let chunks = node.directory().join("data/shard-0/chunks");
        until("dropped chunks are deleted", || std::fs::read_dir(&chunks).unwrap().next().is_none()).await;
    }
    cluster.assert_no_panic();
}

#[tokio::test]
async fn corrupt_and_stale_replicas_are_replaced() {
    let mut cluster = ServerCluster::start_with(1, 2, &FLAGS);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, v int); SELECT create_hypertable('t', 'time')").await;
    sql.run("INSERT INTO t SELECT to_timestamp(g), g FROM generate_series(1, 1000) g").await;
    // The copy leaves the rows in a segment on both nodes.
    sql.run("SELECT set_replication_factor('t', 2)").await;
    until_whole(&sql).await;
    let read = "SELECT count(*) FROM t WHERE extract(epoch FROM time) = v";
    let rot = |directory: &Path| flip_bit(&files(directory, ".seg")[0], 4100);
    let replaced = "a damaged replica is replaced";

    let first = primary_of(&cluster, &sql, "t").await;
    cluster.data.iter().for_each(|node| rot(node.directory()));
    assert_eq!(sql.fail(read).await.0, "XX001", "no replica is given up for another damaged one");
    // The same bit flips back.
    rot(cluster.data[1 - first].directory());
    assert_eq!(sql.one(read).await, "1000");
    assert!(cluster.data[first].log().contains(replaced));
    until_whole(&sql).await;

    let other = &mut cluster.data[1 - first];
    rot(other.directory());
    other.spec_mut().flags.push("--set=data.scrub_pause=1s".to_owned());
    other.restart();
    until("the scrub finds the damage", || other.log().contains(replaced)).await;
    until_whole(&sql).await;

    // A copy of a running node's directory has the newest incarnation, so only the other replica can tell its age.
    let primary = primary_of(&cluster, &sql, "t").await;
    let old = snapshot(cluster.data[primary].directory());
    for v in 1001..=1005 {
        sql.run(&format!("INSERT INTO t VALUES (to_timestamp({v}), {v})")).await;
    }
    cluster.data[primary].kill();
    put_back(cluster.data[primary].directory(), old);
    cluster.data[primary].restart();
    assert_eq!(sql.one(read).await, "1005");
    until_whole(&sql).await;
    cluster.data[1 - primary].kill();
    assert_eq!(sql.one(read).await, "1005");
    cluster.assert_no_panic();
}

/// An access node and two data nodes, with the proxy before each of them.
fn start_behind_proxies(directory: &Path) -> (ServerCluster, TcpProxy, [TcpProxy; 2]) {
    let advertise = |proxy: &TcpProxy| format!("--set=cluster.advertise={}", proxy.address());
    let (meta, proxies) = (TcpProxy::start(), [TcpProxy::start(), TcpProxy::start()]);
    let mut cluster = ServerCluster::start_with(1, 0, &[&advertise(&meta)]);
    meta.lead_to(&cluster.access[0].cluster_address());
    for (name, proxy) in ["dn1", "dn2"].into_iter().zip(&proxies) {
        let (directory, join) = (directory.join(name), vec![meta.address()]);
        let flags = vec![advertise(proxy), "--shards=1".to_owned(), FLAGS[0].to_owned()];
        let mut node = ServerNode::new(NodeSpec { role: "data", name: name.to_owned(), directory, join, flags });
        proxy.lead_to(&node.cluster_address());
        node.run();
        cluster.data.push(node);
    }
    cluster.wait_ready();
    (cluster, meta, proxies)
}

#[tokio::test]
async fn a_primary_that_is_replaced_before_it_opens_a_new_chunk_gets_a_copy() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, meta, _proxies) = start_behind_proxies(directory.path());
    let sql = cluster.connect().await;
    create_on(&sql, "t", &["dn1", "dn2"]).await;
    // The node hears of the new chunk, but gets the timestamp for its promotion only after the failover.
    meta.make_mute(cluster.data[primary_of(&cluster, &sql, "t").await].process_id());
    sql.run("INSERT INTO t VALUES ('2000-01-08', 2), ('2000-01-15', 3)").await;
    meta.hear();
    until_whole(&sql).await;
    assert_eq!(sql.rows("SELECT v FROM t ORDER BY v").await, ["1", "2", "3"]);
}

#[tokio::test]
async fn primary_that_receives_nothing_fails_over() {
    let directory = tempfile::tempdir().unwrap();
    let (cluster, meta, proxies) = start_behind_proxies(directory.path());
    let sql = cluster.connect().await;
    create_on(&sql, "t", &["dn1", "dn2"]).await;

    let primary = primary_of(&cluster, &sql, "t").await;
    meta.make_deaf(cluster.data[primary].process_id());
    proxies[1 - primary].silence_open_connections();
    sql.run("INSERT INTO t VALUES ('2000-01-01', 2)").await;
    assert_eq!(primary_of(&cluster, &sql, "t").await, 1 - primary);
    assert_eq!(sql.rows("SELECT v FROM t ORDER BY v").await, ["1", "2"]);
}

#[tokio::test]
async fn primary_that_accepts_no_connections_fails_over() {
    let mut cluster = ServerCluster::start_with(1, 2, &FLAGS);
    let sql = cluster.connect().await;
    create_on(&sql, "t", &["dn1", "dn2"]).await;

    let (primary, closed) = (primary_of(&cluster, &sql, "t").await, ReservedPort::take());
    cluster.data[primary].spec_mut().flags.push(format!("--set=cluster.advertise={}", closed.address()));
    cluster.data[primary].restart();
    sql.run("INSERT INTO t VALUES ('2000-01-01', 2)").await;
    assert_eq!(primary_of(&cluster, &sql, "t").await, 1 - primary);
    assert!(cluster.access[0].log().contains("takes no connections"));

    cluster.data[primary].spec_mut().flags.pop();
    cluster.data[primary].restart();
    until_whole(&sql).await;
    assert_eq!(sql.rows("SELECT v FROM t ORDER BY v").await, ["1", "2"]);
}

#[tokio::test]
async fn a_data_node_follows_access_nodes_that_joined_after_it() {
    let mut cluster = ServerCluster::start(1, 1);
    cluster.add_access("an2", &[]);
    cluster.add_access("an3", &[]);
    cluster.wait_ready();
    cluster.wait_voters(3);
    cluster.access[0].kill();
    let sql = cluster.access[1].connect().await;
    create_on(&sql, "t", &["dn1"]).await;
    sql.wait_for("SELECT node_name FROM meridian_information.nodes WHERE state = 'down'", &["an1"]).await;
}

#[tokio::test]
async fn paused_leader_marks_no_live_node_dead() {
    let mut cluster = ServerCluster::start_with(1, 2, &FLAGS);
    let sql = cluster.connect().await;
    create_on(&sql, "t", &["dn1", "dn2"]).await;
    let deaths = |cluster: &ServerCluster| cluster.access[0].log().matches("state=\"dead\"").count();
    let before = deaths(&cluster);

    cluster.access[0].signal(Signal::SIGSTOP);
    cluster.data[1].kill();
    // The length of the pause is the fault.
    tokio::time::sleep(meridian_meta::leader::DEAD_AFTER * 2).await;
    cluster.access[0].signal(Signal::SIGCONT);
    sql.wait_for("SELECT node_name FROM meridian_information.nodes WHERE state = 'down'", &["dn2"]).await;
    assert_eq!(deaths(&cluster) - before, 1);
}

#[tokio::test]
async fn replicated_table_survives_loss_of_unreplicated_record_chunk() {
    let mut cluster = ServerCluster::start_with(1, 4, &FLAGS);
    let (committed, failed, reader) = (cluster.connect().await, cluster.connect().await, cluster.connect().await);
    create_on(&reader, "t", &["dn1", "dn2"]).await;
    for (sql, node, v) in [(&committed, "dn3", 2), (&failed, "dn4", 3)] {
        create_on(sql, node, &[node]).await;
        sql.run("BEGIN").await;
        for table in [node, "t"] {
            sql.run(&format!("INSERT INTO {table} VALUES ('2000-01-01', {v}); SELECT * FROM {table}")).await;
        }
    }
    // The commit can reach `t` only after its failover.
    let primary = primary_of(&cluster, &reader, "t").await;
    cluster.data[3].kill();
    cluster.data[primary].kill();
    let commit = async {
        committed.run("COMMIT").await;
        assert_eq!(primary_of(&cluster, &reader, "t").await, 1 - primary, "only one chunk has the commit record");
    };
    tokio::join!(commit, failed.run("ROLLBACK"));
    cluster.data[2].kill();
    reader.wait_for("SELECT v FROM t ORDER BY v", &["1", "2"]).await;
}

/// Creates a hypertable with one row, whose chunk has a replica on each of the nodes.
async fn create_on(sql: &SqlClient, table: &str, nodes: &[&str]) {
    let placement = format!("replication_factor => {}, data_nodes => '{{{}}}'", nodes.len(), nodes.join(","));
    sql.run(&format!("CREATE TABLE {table} (time timestamptz NOT NULL, v int)")).await;
    sql.run(&format!("SELECT create_distributed_hypertable('{table}', 'time', {placement})")).await;
    sql.run(&format!("INSERT INTO {table} VALUES ('2000-01-01', 1)")).await;
}

fn put_back(directory: &Path, files: Vec<(PathBuf, Vec<u8>)>) {
    std::fs::remove_dir_all(directory).unwrap();
    for (path, bytes) in files {
        std::fs::create_dir_all(path.parent().unwrap()).unwrap();
        std::fs::write(path, bytes).unwrap();
    }
}
