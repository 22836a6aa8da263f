//! A node whose process lives, while one of its shards or its disk hangs. Only root can freeze a disk, so
//! `.ci/test` leaves the tests whose names end in `disk_hangs` to root.

use nix::sys::ptrace;
use nix::sys::wait::{WaitPidFlag, waitpid};
use nix::unistd::Pid;

use crate::common::{NodeSpec, ServerCluster, ServerNode, SmallDisk, SqlClient, until};

const FLAGS: [&str; 3] = ["--set=data.wal_file=1MiB", "--set=data.hung_after=3s", "--shards=2"];
const STATE: &str = "SELECT state FROM meridian_information.nodes WHERE node_name = 'dn2'";
const DEVICES: usize = 100;

#[tokio::test]
#[ignore = "second suite: needs a mount namespace"]
async fn other_replicas_take_over_when_a_shard_hangs() {
    check_takeover(|node, _| StoppedThreads::of(node, "shard-1"), "shard 1 does not answer").await;
}

#[tokio::test]
#[ignore = "second suite: needs a mount namespace"]
async fn other_replicas_take_over_when_a_disk_hangs() {
    check_takeover(|_, disk| disk.freeze(), "the disk").await;
}

/// The node hangs until the result of `hang` is dropped.
async fn check_takeover<T>(hang: impl FnOnce(&ServerNode, &SmallDisk) -> T, reason: &str) {
    let disk = SmallDisk::new(128);
    let mut cluster = ServerCluster::start(1, 1);
    cluster.add_data_on(&disk, "dn2", &FLAGS);
    cluster.wait_ready();
    let (sql, node) = (cluster.connect().await, &cluster.data[1]);
    sql.run("CREATE TABLE t (time int NOT NULL, device int)").await;
    sql.run("SELECT create_distributed_hypertable('t', 'time', 'device', 16, replication_factor => 2)").await;
    insert(&sql, 0).await;
    until_dn2_leads_again(&sql).await;

    let hung = hang(node, &disk);
    insert(&sql, 1).await;
    assert_replaced(&sql, node, reason).await;
    drop(hung);
    until_dn2_leads_again(&sql).await;

    let rows = "SELECT time, count(*) FROM t GROUP BY time ORDER BY time";
    let expected = sql.rows(rows).await;
    cluster.data[0].kill();
    assert_eq!(sql.rows(rows).await, expected, "the node has caught up");
    cluster.assert_no_panic();
}

#[tokio::test]
async fn a_hung_node_without_other_replicas_stays_alive() {
    let mut cluster = ServerCluster::start(1, 1);
    cluster.add_data_with_shards("dn2", 1, &["--set=data.hung_after=1s"]);
    cluster.wait_ready();
    let (sql, node) = (cluster.connect().await, &cluster.data[1]);
    sql.run("CREATE TABLE t (time int NOT NULL, device int); SELECT create_hypertable('t', 'time', 'device', 4)").await;
    insert(&sql, 0).await;

    let shard = StoppedThreads::of(node, "shard-0");
    // The watchdog logs once a second, so the fourth line comes after a silent node would count as dead.
    let release = async {
        until("the hang is logged", || node.log().matches("does not answer").count() >= 4).await;
        assert_eq!(cluster.connect().await.one(STATE).await, "active");
        drop(shard);
    };
    tokio::join!(insert(&sql, 1), release);
}

#[tokio::test]
#[ignore = "second suite: needs a mount namespace"]
async fn nodes_leave_a_leader_whose_disk_hangs() {
    let disk = SmallDisk::new(128);
    let mut cluster = ServerCluster::start_first_on(&disk);
    cluster.add_access("an2", &[]);
    cluster.add_access("an3", &[]);
    cluster.wait_ready();
    cluster.wait_voters(3);
    elect_the_first(&mut cluster).await;
    let (at_leader, sql) = (cluster.connect().await, cluster.access[1].connect().await);

    let frozen = disk.freeze();
    sql.run("CREATE TABLE t (time int NOT NULL, device int)").await;
    let down = "SELECT node_name FROM meridian_information.nodes WHERE state = 'down'";
    sql.wait_for(down, &["an1"]).await;
    insert(&sql, 0).await;
    insert(&at_leader, 1).await;
    drop(frozen);
    sql.wait_for(down, &[]).await;
}

#[tokio::test]
#[ignore = "second suite: needs a mount namespace"]
async fn a_lone_node_is_not_ready_while_its_disk_hangs() {
    let disk = SmallDisk::new(128);
    let (directory, flags) = (disk.path().join("n1"), FLAGS.map(str::to_owned).to_vec());
    let mut node = ServerNode::new(NodeSpec { role: "all", name: "n1".to_owned(), directory, join: Vec::new(), flags });
    node.run_command(disk.command(&node.command()));
    node.wait_ready();

    let frozen = disk.freeze();
    until("the node is not ready", || node.get("/health/ready").is_ok_and(|(status, _)| status == 503)).await;
    drop(frozen);
    node.wait_ready();
}

/// Ends other leaders until the first access node wins an election. It has an even chance in each.
async fn elect_the_first(cluster: &mut ServerCluster) {
    for _ in 0..20 {
        let leader = cluster.leader();
        if leader == 0 {
            return;
        }
        cluster.access[leader].kill();
        // The answer needs a new leader. A quick restart would keep the old one.
        cluster.connect().await.run("SELECT * FROM meridian_information.nodes").await;
        cluster.access[leader].run();
        cluster.wait_ready();
    }
    panic!("the first node never leads");
}

/// Writes to every chunk, and reads the rows back.
async fn insert(sql: &SqlClient, time: u32) {
    sql.run(&format!("INSERT INTO t SELECT {time}, generate_series(1, {DEVICES})")).await;
    assert_eq!(sql.one(&format!("SELECT count(*) FROM t WHERE time = {time}")).await, DEVICES.to_string());
}

async fn assert_replaced(sql: &SqlClient, node: &ServerNode, reason: &str) {
    assert_eq!(sql.one(STATE).await, "down");
    assert_eq!(sql.rows("SELECT DISTINCT primary_node FROM meridian_information.placement").await, ["dn1"]);
    let (status, body) = node.get("/health/ready").unwrap();
    assert!(status == 503 && body.contains(reason), "{status} {body}");
}

async fn until_dn2_leads_again(sql: &SqlClient) {
    let led =
        "SELECT primary_node, min(live_copies), count(*) FROM meridian_information.placement GROUP BY 1 ORDER BY 1";
    let is_shared = format!("SELECT count(*), min(least) FROM ({led}) AS led (node, least, chunks) WHERE chunks > 3");
    sql.wait_for(&is_shared, &["2|2"]).await;
}

/// Threads of a node that stand still until this is dropped. The rest of the process runs on.
struct StoppedThreads(Vec<Pid>);

impl StoppedThreads {
    fn of(node: &ServerNode, name: &str) -> Self {
        let mut stopped = Self(Vec::new());
        for task in std::fs::read_dir(format!("/proc/{}/task", node.process_id())).unwrap().map(Result::unwrap) {
            if std::fs::read_to_string(task.path().join("comm")).is_ok_and(|found| found.trim() == name) {
                let thread = Pid::from_raw(task.file_name().to_string_lossy().parse().unwrap());
                ptrace::seize(thread, ptrace::Options::empty()).and_then(|()| ptrace::interrupt(thread)).unwrap();
                assert!(wait(thread));
                stopped.0.push(thread);
            }
        }
        assert!(!stopped.0.is_empty(), "no thread is called {name}");
        stopped
    }
}

impl Drop for StoppedThreads {
    fn drop(&mut self) {
        for thread in &self.0 {
            // A thread that has died meanwhile keeps its process from ending until it was waited for.
            assert!(ptrace::detach(*thread, None).is_ok() || wait(*thread) || std::thread::panicking());
        }
    }
}

fn wait(thread: Pid) -> bool {
    waitpid(thread, Some(WaitPidFlag::__WALL)).is_ok()
}
