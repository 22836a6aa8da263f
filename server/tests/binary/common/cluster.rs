//! A cluster of processes: access nodes and data nodes, each with its own directory.

use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::node::{NodeSpec, ServerNode};
use super::{PATIENCE, SmallDisk, SqlClient, meridian};

pub struct ServerCluster {
    pub access: Vec<ServerNode>,
    pub data: Vec<ServerNode>,
    // Last: the nodes must end before their directories are removed.
    directory: tempfile::TempDir,
}

impl ServerCluster {
    /// All nodes ready.
    pub fn start(access_count: usize, data_count: usize) -> Self {
        Self::start_with(access_count, data_count, &[])
    }

    pub fn start_with(access_count: usize, data_count: usize, flags: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut cluster = Self { access: Vec::new(), data: Vec::new(), directory };
        for number in 1..=access_count {
            cluster.add_access(&format!("an{number}"), flags);
            if number == 1 {
                let created = meridian(&["cluster", "init", "--cluster", &cluster.access[0].cluster_address()]);
                assert_eq!(created.code, Some(0), "{created:?}");
            }
        }
        for number in 1..=data_count {
            cluster.add_data(&format!("dn{number}"), flags);
        }
        cluster.wait_ready();
        cluster
    }

    /// One access node and three data nodes that shuffle whatever they can, with little memory for it.
    pub async fn start_shuffling(flags: &[&str]) -> Self {
        let mut cluster = Self::start_with(1, 0, flags);
        for name in ["dn1", "dn2", "dn3"] {
            cluster.add_data_with_shards(name, 2, &[flags, &["--set", "sql.memory=32MiB"]].concat());
        }
        cluster.wait_ready();
        cluster.connect().await.run("ALTER DATABASE meridian SET meridian.shuffle_threshold = 1").await;
        cluster
    }

    /// The access node hides a fault of a shuffle by running the work itself, and only its log tells.
    /// A query with many stages may exceed the data nodes' small memory, which is no fault.
    pub fn assert_no_shuffle_failed(&self) {
        let log = self.access[0].log();
        let is_fault = |line: &&str| line.contains("a shuffle has failed") && !line.contains("(53200)");
        let failures: Vec<_> = log.lines().filter(is_fault).collect();
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    /// Starts an access node; the first one waits for `cluster init`.
    pub fn add_access(&mut self, name: &str, flags: &[&str]) {
        let join = self.access.first().map(ServerNode::cluster_address).into_iter().collect();
        let mut node = ServerNode::new(self.spec("access", name, join, flags));
        node.run();
        self.access.push(node);
    }

    /// A cluster of one access node and one data node, the access node's directory on a disk of its own.
    pub fn start_first_on(disk: &SmallDisk) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut cluster = Self { access: Vec::new(), data: Vec::new(), directory };
        cluster.add_access_on(disk, "an1");
        let created = meridian(&["cluster", "init", "--cluster", &cluster.access[0].cluster_address()]);
        assert_eq!(created.code, Some(0), "{created:?}");
        cluster.add_data("dn1", &[]);
        cluster.wait_ready();
        cluster
    }

    /// An access node whose directory is on a disk of its own.
    pub fn add_access_on(&mut self, disk: &SmallDisk, name: &str) {
        let join = self.access.first().map(ServerNode::cluster_address).into_iter().collect();
        let mut node =
            ServerNode::new(NodeSpec { directory: disk.path().join(name), ..self.spec("access", name, join, &[]) });
        node.run_command(disk.command(&node.command()));
        self.access.push(node);
    }

    /// A data node whose directory is on a disk of its own.
    pub fn add_data_on(&mut self, disk: &SmallDisk, name: &str, flags: &[&str]) {
        let join = self.access.iter().map(ServerNode::cluster_address).collect();
        let mut node =
            ServerNode::new(NodeSpec { directory: disk.path().join(name), ..self.spec("data", name, join, flags) });
        node.run_command(disk.command(&node.command()));
        self.data.push(node);
    }

    pub fn add_data(&mut self, name: &str, flags: &[&str]) {
        // Many data nodes share this machine.
        self.add_data_with_shards(name, 1, flags);
    }

    pub fn add_data_with_shards(&mut self, name: &str, shards: u16, flags: &[&str]) {
        let join = self.access.iter().map(ServerNode::cluster_address).collect();
        let (mut flags, shards) = (flags.to_vec(), shards.to_string());
        flags.extend(["--shards", &shards]);
        let mut node = ServerNode::new(self.spec("data", name, join, &flags));
        node.run();
        self.data.push(node);
    }

    fn spec(&self, role: &'static str, name: &str, join: Vec<String>, flags: &[&str]) -> NodeSpec {
        let flags = flags.iter().map(|flag| (*flag).to_owned()).collect();
        NodeSpec { role, name: name.to_owned(), directory: self.directory.path().join(name), join, flags }
    }

    pub fn nodes(&mut self) -> impl Iterator<Item = &mut ServerNode> {
        self.access.iter_mut().chain(&mut self.data)
    }

    pub fn wait_ready(&mut self) {
        self.nodes().for_each(ServerNode::wait_ready);
    }

    /// Access nodes vote once they have caught up, which may be after they are ready.
    pub fn wait_voters(&self, count: usize) {
        let address = self.access[0].cluster_address();
        let deadline = Instant::now() + PATIENCE;
        loop {
            let status = meridian(&["cluster", "status", "--json", "--cluster", &address]).json();
            let members = status["members"].as_array().expect("members");
            if members.iter().filter(|member| member["voter"] == true).count() == count {
                return;
            }
            assert!(Instant::now() < deadline, "not {count} voters: {status:#}");
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// `kill -9` for all, at once as far as one process can.
    pub fn kill_all(&mut self) {
        self.nodes().for_each(|node| node.signal(Signal::SIGKILL));
        self.nodes().for_each(ServerNode::kill);
    }

    pub fn run_all(&mut self) {
        self.nodes().for_each(ServerNode::run);
        self.wait_ready();
    }

    /// `cluster status` with these flags, asked of any access node.
    pub fn status(&self, flags: &[&str]) -> super::ProgramOutput {
        let addresses: Vec<String> = self.access.iter().map(ServerNode::cluster_address).collect();
        meridian(&[&["cluster", "status", "--cluster", &addresses.join(",")], flags].concat())
    }

    /// Position among the access nodes of the meta group's leader.
    pub fn leader(&self) -> usize {
        let addresses: Vec<String> = self.access.iter().map(ServerNode::cluster_address).collect();
        let status = self.status(&["--json"]).json();
        let leader = status["leader_address"].as_str().expect("a leader");
        addresses.iter().position(|address| address == leader).expect("an access node of ours")
    }

    pub async fn connect(&self) -> SqlClient {
        self.access[0].connect().await
    }

    #[track_caller]
    pub fn assert_no_panic(&mut self) {
        self.nodes().for_each(|node| node.assert_no_panic());
    }
}
