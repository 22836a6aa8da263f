//! Nodes that join and leave the cluster.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use crate::common::{NodeSpec, PATIENCE, ServerCluster, ServerNode, meridian, snapshot, sqlstate_of};

fn status(cluster: &ServerCluster) -> serde_json::Value {
    let addresses: Vec<String> = cluster.access.iter().map(ServerNode::cluster_address).collect();
    meridian(&["cluster", "status", "--json", "--cluster", &addresses.join(",")]).json()
}

fn node_id(cluster: &ServerCluster, name: &str) -> u64 {
    let status = status(cluster);
    let nodes = status["nodes"].as_array().unwrap();
    nodes.iter().find(|node| node["name"] == name).unwrap()["id"].as_u64().unwrap()
}

#[tokio::test]
async fn fourth_access_node_serves_as_learner() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.connect().await.run("CREATE TABLE t (v int)").await;
    cluster.add_access("an4", &[]);
    cluster.wait_ready();
    let sql = cluster.access[3].connect().await;
    sql.run("INSERT INTO t VALUES (1)").await;
    assert_eq!(cluster.connect().await.one("SELECT count(*) FROM t").await, "1");
    let status = status(&cluster);
    let voters = status["members"].as_array().unwrap().iter().filter(|member| member["voter"] == true).count();
    assert_eq!((status["members"].as_array().unwrap().len(), voters), (4, 3), "{status:#}");
}

/// Takes a node out by its name.
#[track_caller]
fn remove(cluster: &ServerCluster, name: &str) {
    let addresses: Vec<String> = cluster.access.iter().map(ServerNode::cluster_address).collect();
    let removed = meridian(&["node", "remove", name, "--cluster", &addresses.join(",")]);
    assert_eq!(removed.code, Some(0), "{removed:?}");
    let said = format!("node {name} (id ");
    assert!(removed.stdout.contains(&said) && removed.stdout.contains("no longer part of"), "{removed:?}");
}

#[track_caller]
fn assert_ends_as_removed(node: &mut ServerNode) {
    assert_eq!(node.wait_end().code(), Some(1));
    let log = node.log();
    let line = log.lines().last().unwrap_or_default();
    assert!(line.starts_with("meridian: this access node cannot continue: node "), "{log}");
    assert!(line.ends_with("was removed from the cluster"), "{log}");
}

#[tokio::test]
async fn removed_access_node_exits_and_cluster_continues() {
    let mut cluster = ServerCluster::start(3, 1);
    cluster.add_access("an4", &[]);
    cluster.wait_ready();
    cluster.wait_voters(3);
    // A learner, then voters, the leader among them.
    let leader = cluster.access[cluster.leader()].name().to_owned();
    for name in ["an4", &leader] {
        let position = cluster.access.iter().position(|node| node.name() == name).unwrap();
        let client = cluster.access[position].connect().await;
        remove(&cluster, name);
        assert_ends_as_removed(&mut cluster.access[position]);
        let error = client.try_rows("SELECT 1").await.unwrap_err();
        assert!(client.client.is_closed() || sqlstate_of(&error).starts_with("57P0"), "{error}");
        cluster.access.remove(position);
        let sql = cluster.connect().await;
        sql.run(&format!("CREATE TABLE {name} (v int)")).await;
        sql.run(&format!("INSERT INTO {name} VALUES (1)")).await;
        assert_eq!(sql.one(&format!("SELECT count(*) FROM {name}")).await, "1");
    }
    assert_eq!(status(&cluster)["members"].as_array().unwrap().len(), 2);
    cluster.assert_no_panic();
}

#[tokio::test]
async fn access_node_learns_of_missed_removal_from_any_peer() {
    let mut cluster = ServerCluster::start(3, 0);
    cluster.add_access("an4", &[]);
    cluster.wait_ready();
    cluster.wait_voters(3);
    // A learner; and a voter that was told of no peers, since it was the first one.
    for name in ["an4", "an1"] {
        let position = cluster.access.iter().position(|node| node.name() == name).unwrap();
        cluster.access[position].signal(Signal::SIGSTOP);
        remove(&cluster, name);
        // Its last known leader is gone, too.
        let leader = cluster.leader();
        cluster.access[leader].kill();
        cluster.access[position].signal(Signal::SIGCONT);
        assert_ends_as_removed(&mut cluster.access[position]);
        cluster.access[leader].run();
        cluster.access[leader].wait_ready();
        cluster.access.remove(position);
    }
    cluster.wait_ready();
}

#[test]
fn access_node_removed_while_down_cannot_restart() {
    let mut cluster = ServerCluster::start(3, 0);
    cluster.wait_voters(3);
    cluster.access[2].kill();
    let mut removed = cluster.access.remove(2);
    remove(&cluster, "an3");
    // With a peer from `--join`, and with the peers stored in its directory.
    let join = std::mem::take(&mut removed.spec_mut().join);
    for join in [join, Vec::new()] {
        removed.spec_mut().join = join;
        let before = snapshot(removed.directory());
        let output = removed.run_to_failure();
        assert_eq!(output.code, Some(1), "{output:?}");
        let line = output.stderr.lines().last().unwrap();
        assert!(line.starts_with("meridian: ") && line.ends_with("was removed from the cluster"), "{line}");
        assert_eq!(snapshot(removed.directory()), before, "untouched");
    }
}

#[test]
fn node_remove_takes_name_or_id_and_suggests_names() {
    let mut cluster = ServerCluster::start(1, 2);
    let address = cluster.access[0].cluster_address();
    let remove = |node: &str| meridian(&["node", "remove", node, "--cluster", &address]);
    let rejected = |node: &str| {
        let output = remove(node);
        assert_eq!(output.code, Some(1), "{output:?}");
        output.error_line().to_owned()
    };
    assert_eq!(
        rejected("dn7"),
        "meridian: there is no node \"dn7\"; did you mean \"dn1\"? `meridian node list` shows all"
    );
    assert_eq!(rejected("roof"), "meridian: there is no node \"roof\"; `meridian node list` shows all");
    assert!(rejected("99").ends_with("node 99 does not exist"));
    assert!(rejected("an1").ends_with("the last access node cannot leave"));
    assert_eq!(meridian(&["node", "remove"]).code, Some(2));

    let id = node_id(&cluster, "dn1");
    assert!(remove(&id.to_string()).stdout.ends_with(&format!("\nnode {id} is no longer part of the cluster\n")));
    assert_eq!(remove("dn2").code, Some(0));
    for node in &mut cluster.data {
        assert_eq!(node.wait_end().code(), Some(1));
    }
    assert!(rejected("dn2").starts_with("meridian: there is no node \"dn2\""));

    // An access node and a data node of one name.
    let mut namesake = ServerNode::new(NodeSpec {
        role: "data",
        name: "an1".to_owned(),
        directory: cluster.data[0].directory().with_file_name("namesake"),
        join: vec![address.clone()],
        flags: vec!["--shards".to_owned(), "1".to_owned()],
    });
    namesake.run();
    namesake.wait_ready();
    let line = rejected("an1");
    assert!(line.contains("access node an1 (id 1) and data node an1") && line.ends_with("by its id"), "{line}");
}

#[tokio::test]
async fn a_data_node_is_removed_only_when_it_is_empty() {
    let mut cluster = ServerCluster::start(1, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (time timestamptz NOT NULL, device text)").await;
    sql.run("SELECT create_distributed_hypertable('t', 'time', 'device', 16)").await;
    let values: Vec<String> = (0..64).map(|device| format!("('2024-01-01Z', 'd{device}')")).collect();
    sql.run(&format!("INSERT INTO t VALUES {}", values.join(","))).await;
    let address = cluster.access[0].cluster_address();
    let id = node_id(&cluster, "dn2").to_string();
    let rejected = meridian(&["node", "remove", &id, "--cluster", &address]);
    assert_eq!(rejected.code, Some(1));
    assert!(rejected.error_line().contains("still holds data"), "{rejected:?}");
    assert_eq!(sql.one("SELECT count(*) FROM t").await, "64");

    // Chunks would otherwise begin to move to the new node.
    assert_eq!(meridian(&["rebalance", "--pause", "--cluster", &address]).code, Some(0));
    cluster.add_data("dn3", &[]);
    cluster.wait_ready();
    let id = node_id(&cluster, "dn3").to_string();
    assert_eq!(meridian(&["node", "drain", &id, "--cluster", &address]).code, Some(0));
    let removed = meridian(&["node", "remove", &id, "--cluster", &address]);
    assert_eq!(removed.code, Some(0), "{removed:?}");
    let names: Vec<_> = status(&cluster)["nodes"].as_array().unwrap().iter().map(|n| n["name"].clone()).collect();
    assert!(!names.contains(&"dn3".into()), "{names:?}");
    // The process of a removed node has nothing to do.
    assert_eq!(cluster.data[2].wait_end().code(), Some(1));
    let log = cluster.data[2].log();
    assert!(log.trim_end().ends_with("was removed from the cluster"), "{log}");
}

#[tokio::test]
async fn status_follows_data_node_liveness() {
    let mut cluster = ServerCluster::start(1, 2);
    let wait_for = |cluster: &ServerCluster, state: &str| {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = status(cluster);
            let nodes = status["nodes"].as_array().unwrap();
            let found = nodes.iter().find(|node| node["name"] == "dn1").unwrap()["state"].clone();
            if found == state {
                return;
            }
            assert!(Instant::now() < deadline, "dn1 stays {found}");
            std::thread::sleep(Duration::from_millis(100));
        }
    };
    cluster.data[0].kill();
    wait_for(&cluster, "dead");
    cluster.data[0].run();
    wait_for(&cluster, "live");
}

#[tokio::test]
async fn liveness_timeout_is_configurable() {
    let flags = ["--set", "cluster.heartbeat=100ms", "--set", "cluster.dead_after=8s"];
    let mut cluster = ServerCluster::start_with(1, 1, &flags);
    let state = |cluster: &ServerCluster| {
        let status = status(cluster);
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().find(|node| node["name"] == "dn1").unwrap()["state"].clone()
    };
    let deadline = Instant::now() + PATIENCE;
    while state(&cluster) != "live" {
        assert!(Instant::now() < deadline, "dn1 never lives");
    }
    cluster.data[0].kill();
    let killed = Instant::now();
    while state(&cluster) != "dead" {
        assert!(killed.elapsed() < PATIENCE, "dn1 is never found dead");
        std::thread::sleep(Duration::from_millis(100));
    }
    // The default is two seconds. A slow machine can only make this time longer.
    assert!(killed.elapsed() > Duration::from_secs(4), "dead after {:?}", killed.elapsed());
}

#[test]
fn a_directory_of_another_cluster_is_rejected_and_untouched() {
    let mut cluster = ServerCluster::start(1, 2);
    let other = ServerCluster::start(1, 0);
    cluster.data.iter_mut().for_each(ServerNode::kill);

    // Node 1 of the cluster, but asked to join another one.
    let directory = cluster.data[0].directory().to_owned();
    let before = snapshot(&directory);
    let stray = ServerNode::new(NodeSpec {
        role: "data",
        name: "dn1".to_owned(),
        directory: directory.clone(),
        join: vec![other.access[0].cluster_address()],
        flags: vec!["--shards".to_owned(), "1".to_owned()],
    });
    let output = stray.run_to_failure();
    assert_eq!(output.code, Some(1), "{output:?}");
    let line = output.stderr.lines().last().unwrap();
    assert!(line.starts_with("meridian: ") && line.contains("cluster"), "{line}");
    assert_eq!(snapshot(&directory), before, "untouched");

    // An access node's directory, likewise.
    cluster.access[0].kill();
    let directory = cluster.access[0].directory().to_owned();
    let before = snapshot(&directory);
    let stray = ServerNode::new(NodeSpec {
        role: "access",
        name: "an1".to_owned(),
        directory: directory.clone(),
        join: vec![other.access[0].cluster_address()],
        flags: Vec::new(),
    });
    let output = stray.run_to_failure();
    assert_eq!(output.code, Some(1), "{output:?}");
    let line = output.stderr.lines().last().unwrap();
    assert!(line.starts_with("meridian: ") && line.contains("is of cluster"), "{line}");
    assert_eq!(snapshot(&directory), before, "untouched");
}

#[tokio::test]
async fn a_directory_of_another_node_is_rejected_and_untouched() {
    let mut cluster = ServerCluster::start(3, 2);
    let sql = cluster.connect().await;
    sql.run("CREATE TABLE t (v int)").await;
    sql.run("INSERT INTO t VALUES (1)").await;
    cluster.data.iter_mut().for_each(ServerNode::kill);
    cluster.access[2].kill();

    let join = vec![cluster.access[0].cluster_address()];
    let cases = [
        // The node whose directory is used, the role and name at the start, and the expected error.
        (cluster.data[0].directory(), "data", "dn2", "belongs to node \"dn1\""),
        (cluster.data[1].directory(), "data", "dn9", "belongs to node \"dn2\""),
        (cluster.data[0].directory(), "access", "an3", "belongs to data node"),
        (cluster.access[2].directory(), "access", "an2", "belongs to node \"an3\""),
        (cluster.access[2].directory(), "data", "dn1", "belongs to access node"),
    ];
    for (directory, role, name, said) in cases {
        let before = snapshot(directory);
        let flags = if role == "data" { vec!["--shards".to_owned(), "1".to_owned()] } else { Vec::new() };
        let spec = NodeSpec { role, name: name.to_owned(), directory: directory.to_owned(), join: join.clone(), flags };
        let output = ServerNode::new(spec).run_to_failure();
        assert_eq!(output.code, Some(1), "{output:?}");
        let line = output.stderr.lines().last().unwrap();
        assert!(line.starts_with("meridian: ") && line.contains(said), "{line}");
        assert_eq!(snapshot(directory), before, "untouched by {name}");
    }

    // The directories still serve their own nodes.
    cluster.data.iter_mut().for_each(ServerNode::run);
    cluster.access[2].run();
    cluster.wait_ready();
    assert_eq!(cluster.access[2].connect().await.one("SELECT count(*) FROM t").await, "1");
}
