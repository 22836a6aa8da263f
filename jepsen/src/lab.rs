//! A cluster of real processes, with the means to break it. Processes and data end with the lab; the logs stay.

mod system;
mod link;
mod relay;
mod bridge;
mod proxy;
mod sql;
mod clock;
mod fork;
mod large_change;
#[cfg(test)]
mod tests;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::rc::Rc;
use std::time::Duration;

use nix::sys::signal::Signal;
use serde_json::Value;
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use crate::settings::{Nemesis, RunSettings};
use crate::{Error, describe};
pub use bridge::NetworkBridge;
use clock::FakeClocks;
pub use large_change::commit_large_change;
pub use link::{LinkCondition, SlowLinkSpec};
use proxy::ProxyNetwork;
pub use sql::LabSession;
pub use system::PrivateNamespace;
use system::{ChildGuard, StoppedThread, TmpfsDisk, program};

pub const ACCESS_NODES: usize = 3;
pub const SHARDS: usize = 2;
/// Every node has an IP address of its own, and these ports on it.
const SQL_PORT: u16 = 24433;
pub const HTTP_PORT: u16 = 24434;
const CLUSTER_PORT: u16 = 24435;
const ADMIN_PORT: u16 = 24436;
/// Small limits, so that flushes and the recycling of logs happen within a short run.
const NODE_FLAGS: &str = "--set data.wal_file=1MiB --set data.memtable=2MiB";
/// The key of a run with `slow-node`. A node then returns after 12 s.
const SLOW_AFTER_KEY: &str = "cluster.slow_after=2s";
/// Longest wait for anything that the cluster does by itself.
pub const PATIENCE: Duration = Duration::from_secs(90);
const POLL_PAUSE: Duration = Duration::from_millis(200);
/// With this variable the binary acts as the next release.
const NEXT_RELEASE_VARIABLE: &str = "TEST_MERIDIAN_NEXT_RELEASE";

pub struct LabCluster {
    /// First, since a process cannot be waited for while one of its threads is held.
    stopped: Vec<StoppedThread>,
    /// Access nodes come first. A node's index never changes.
    nodes: Vec<Node>,
    network: Network,
    /// Sender and receiver of each link that is cut or slow.
    broken: Vec<(usize, usize)>,
    /// Set if nodes get clocks that can jump.
    clocks: Option<FakeClocks>,
    /// Set if data nodes get disks that can be filled.
    mounts: Option<PrivateNamespace>,
    settings: RunSettings,
    /// Configuration keys for all nodes, as KEY=VALUE.
    keys: Vec<String>,
    /// The directory of the backups, if the run takes any.
    store: Option<PathBuf>,
    /// Whether the store is the tier too. It is in a life, on a release that has a tier.
    has_tier: bool,
    /// Whether the cluster has the version of the next release.
    is_finalized: bool,
    roster: NodeRoster,
    binary: PathBuf,
    logs: PathBuf,
    directory: TempDir,
}

/// Every node that ever ran, by name. It can be read while a nemesis has the lab.
pub type NodeRoster = Rc<RefCell<BTreeMap<String, NodeTraces>>>;

/// Where a node can be observed.
pub struct NodeTraces {
    /// `None` while the node is killed, and after its removal.
    pub process: Option<u32>,
    pub data_dir: PathBuf,
    pub log: PathBuf,
}

/// An empty cluster of one node beside the lab's, which can restore the backups.
pub struct SpareCluster {
    pub node: usize,
    pub gateway: SocketAddr,
}

enum Network {
    Bridge(NetworkBridge),
    Proxies(ProxyNetwork),
}

struct Node {
    name: String,
    /// The address at which other nodes reach this one.
    advertised: SocketAddr,
    child: Option<ChildGuard>,
    disk: Option<TmpfsDisk>,
    /// Whether the node is outside the cluster: drained and removed, or a spare.
    is_removed: bool,
    /// Whether the node runs the later of two releases. Without an earlier binary, the one under test acts as both.
    is_next: bool,
}

impl LabCluster {
    /// Starts the cluster and waits until every node is ready. The settings' keys win over the workload's.
    pub async fn start(
        settings: &RunSettings,
        mut workload_keys: Vec<String>,
        isolation: Option<PrivateNamespace>,
        bridge: Option<NetworkBridge>,
        binary: &Path,
        logs: &Path,
    ) -> Result<Self, Error> {
        let directory = TempDir::with_prefix("meridian-jepsen-")?;
        // All nodes get the same keys, so the older of two releases must know them.
        let first = settings.upgrade_from.as_deref().unwrap_or(binary);
        let store = create_store(settings, first, directory.path())?;
        let tier_keys = store.iter().filter(|_| settings.is_life()).map(|store| store_key("tier", store)).collect();
        let has_tier = !known_keys(first, tier_keys)?.is_empty();
        if settings.nemeses.contains(&Nemesis::SlowNode) {
            workload_keys.push(SLOW_AFTER_KEY.to_owned());
        }
        let mut lab = Self {
            stopped: Vec::new(),
            nodes: Vec::new(),
            network: bridge.map_or_else(|| Network::Proxies(ProxyNetwork::default()), Network::Bridge),
            broken: Vec::new(),
            clocks: settings
                .nemeses
                .contains(&Nemesis::Clock)
                .then(|| FakeClocks::new(directory.path()))
                .transpose()?,
            mounts: isolation.filter(|_| settings.nemeses.contains(&Nemesis::FullDisk)),
            settings: settings.clone(),
            keys: [known_keys(first, workload_keys)?, settings.set.clone()].concat(),
            store,
            has_tier,
            is_finalized: false,
            roster: NodeRoster::default(),
            binary: binary.to_owned(),
            logs: logs.to_owned(),
            directory,
        };
        let rules = format!("host all all {} trust\nhost all all 127.0.0.0/8 trust\n", bridge::SUBNET);
        fs::write(lab.directory.path().join("rules"), rules)?;
        lab.add_node().await?;
        lab.meridian(&format!("cluster init --timeout 60 --replication-factor {}", settings.copies)).await?;
        for _ in 1..ACCESS_NODES + usize::from(settings.data_nodes) {
            lab.add_node().await?;
        }
        lab.wait_whole().await?;
        Ok(lab)
    }

    /// The nodes that belong to the cluster.
    pub fn members(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|node| !self.nodes[*node].is_removed).collect()
    }

    pub fn data_nodes(&self) -> Vec<usize> {
        self.members().split_off(ACCESS_NODES)
    }

    pub fn name(&self, node: usize) -> &str {
        &self.nodes[node].name
    }

    pub fn gateways(&self) -> Vec<SocketAddr> {
        self.nodes[..ACCESS_NODES].iter().map(|node| node.address(SQL_PORT)).collect()
    }

    pub fn roster(&self) -> NodeRoster {
        Rc::clone(&self.roster)
    }

    pub fn store(&self) -> Option<&Path> {
        self.store.as_deref()
    }

    pub fn has_tier(&self) -> bool {
        self.has_tier
    }

    /// False for a release that knows no slow nodes.
    pub fn judges_slow_nodes(&self) -> bool {
        self.keys.iter().any(|key| key == SLOW_AFTER_KEY)
    }

    /// The leader of the meta group.
    pub async fn leader(&self) -> Result<usize, Error> {
        let ask = async || {
            let status = self.status().await?;
            let leads = |node: &Node| status["leader_address"] == node.advertised.to_string();
            Ok(self.nodes.iter().position(leads).ok_or("there is none")?)
        };
        eventually("a leader", ask).await
    }

    /// Starts the next node. All after the first three are data nodes.
    pub async fn add_node(&mut self) -> Result<usize, Error> {
        let node = self.nodes.len();
        let data_number = node.checked_sub(ACCESS_NODES);
        let name = data_number.map_or(format!("an{}", node + 1), |number| format!("dn{}", number + 1));
        let advertised = self.add_host().await?;
        let directory = self.directory.path().join(&name);
        fs::create_dir(&directory)?;
        let disk = data_number.and(self.mounts).map(|isolation| TmpfsDisk::mount(isolation, directory)).transpose()?;
        self.nodes.push(Node { name, advertised, child: None, disk, is_removed: false, is_next: self.is_finalized });
        if self.settings.link_delay > 0 {
            for other in self.members().into_iter().filter(|other| *other != node) {
                self.mend_link((node, other))?;
                self.mend_link((other, node))?;
            }
        }
        self.spawn(node)?;
        Ok(node)
    }

    /// Starts a spare, and waits until it is ready.
    pub async fn start_spare(&mut self) -> Result<SpareCluster, Error> {
        let (node, advertised) = (self.nodes.len(), self.add_host().await?);
        self.nodes.push(Node {
            name: format!("spare{node}"),
            advertised,
            child: None,
            disk: None,
            is_removed: true,
            is_next: false,
        });
        self.spawn(node)?;
        eventually("a spare node", async || self.nodes[node].check_ready().await).await?;
        Ok(SpareCluster { node, gateway: self.nodes[node].address(SQL_PORT) })
    }

    /// Checks every byte of a backup, without the cluster.
    pub async fn verify_backup(&self, name: &str) -> Result<(), Error> {
        let store = self.store().ok_or("the run has no backups")?;
        self.command(&format!("backup verify {name} --full"), ["--set", &store_key("backup", store)]).await.map(drop)
    }

    /// Waits until a node is drained, and takes it out of the cluster.
    pub async fn remove(&mut self, node: usize) -> Result<(), Error> {
        self.meridian(&format!("node drain {}", self.name(node))).await?;
        self.meridian(&format!("node remove {}", self.name(node))).await?;
        self.set_child(node, None);
        let node = &mut self.nodes[node];
        (node.disk, node.is_removed) = (None, true);
        Ok(())
    }

    pub fn kill(&mut self, nodes: &[usize]) {
        // All get the signal before the first is waited for.
        self.signal(nodes, Signal::SIGKILL);
        nodes.iter().for_each(|node| self.set_child(*node, None));
    }

    pub fn runs_next_release(&self, node: usize) -> bool {
        self.nodes[node].is_next
    }

    /// Stops a node cleanly, starts it, and waits for a whole cluster. After finalizing it is the next release.
    pub async fn restart(&mut self, node: usize, is_next: bool) -> Result<(), Error> {
        self.signal(&[node], Signal::SIGTERM);
        let child = self.nodes[node].child.as_mut().ok_or("the node is down")?;
        let status = eventually("an orderly stop", async || Ok(child.0.try_wait()?.ok_or("it still runs")?)).await?;
        self.set_child(node, None);
        if !status.success() {
            return Err(format!("{} ended with {status}", self.name(node)).into());
        }
        self.nodes[node].is_next = is_next || self.is_finalized;
        self.spawn(node)?;
        self.wait_whole().await
    }

    /// Gives all other nodes the next release too, and raises the cluster version.
    pub async fn finalize_upgrade(&mut self) -> Result<(), Error> {
        for node in self.members() {
            if !self.runs_next_release(node) {
                self.restart(node, true).await?;
            }
        }
        eventually("the upgrade", async || self.meridian("cluster upgrade --finalize").await).await?;
        self.is_finalized = true;
        Ok(())
    }

    pub fn pause(&mut self, nodes: &[usize]) {
        self.signal(nodes, Signal::SIGSTOP);
    }

    pub fn hang(&mut self, node: usize, shard: usize) -> Result<(), Error> {
        let child = self.nodes[node].child.as_ref().ok_or("the node is down")?;
        self.stopped.push(child.stop_thread(&format!("shard-{shard}"))?);
        Ok(())
    }

    pub fn wipe(&mut self, node: usize) -> Result<(), Error> {
        self.kill(&[node]);
        Ok(fs::remove_dir_all(self.data_dir(node))?)
    }

    pub fn fill_disk(&self, node: usize) -> Result<(), Error> {
        Ok(self.nodes[node].disk.as_ref().ok_or("the node has no disk of its own")?.fill()?)
    }

    /// Sets a node's wall clock off the right time. An access node must show the new time.
    pub async fn set_clock(&self, node: usize, offset_seconds: i64) -> Result<(), Error> {
        self.clocks.as_ref().ok_or("the node has no clock of its own")?.set(node, offset_seconds)?;
        let Some(gateway) = self.gateways().get(node).copied() else { return Ok(()) };
        eventually("the clock to jump", async || {
            clock::check_offset(&LabSession::open(gateway).await?, offset_seconds).await
        })
        .await
    }

    /// Cuts or slows all traffic from the senders to the receivers. Clients still reach every access node.
    pub fn break_links(&mut self, senders: &[usize], receivers: &[usize], link: LinkCondition) -> Result<(), Error> {
        for pair in senders.iter().flat_map(|sender| receivers.iter().map(|receiver| (*sender, *receiver))) {
            self.broken.push(pair);
            self.set_link(pair, link)?;
        }
        Ok(())
    }

    /// Ends every fault: mends all links and clocks, frees the disks, and resumes or restarts the processes.
    pub fn heal(&mut self) -> Result<(), Error> {
        self.stopped.clear();
        std::mem::take(&mut self.broken).into_iter().try_for_each(|pair| self.mend_link(pair))?;
        self.clocks.iter().try_for_each(FakeClocks::reset)?;
        for node in self.members() {
            self.nodes[node].disk.iter().try_for_each(TmpfsDisk::free)?;
            match &mut self.nodes[node].child {
                Some(child) => child.signal(Signal::SIGCONT),
                None => self.spawn(node)?,
            }
        }
        Ok(())
    }

    /// Waits until all nodes are ready, all access nodes vote, and all chunks have all their replicas.
    pub async fn wait_whole(&mut self) -> Result<(), Error> {
        let ask = async || match self.take_ended() {
            Some(ended) => Ok(Err(ended.into())),
            None => self.check_whole().await.map(Ok),
        };
        eventually("a whole cluster", ask).await?
    }

    /// The first panic in each node's log.
    pub fn panics(&self) -> Vec<String> {
        let first = |node: usize| {
            let log = fs::read_to_string(self.log_path(node)).ok()?;
            let lines: Vec<&str> = log[log.find("panicked at")?..].lines().take(2).collect();
            Some(format!("{} {}", self.name(node), lines.join(" ")))
        };
        (0..self.nodes.len()).filter_map(first).collect()
    }

    /// Runs a command of the binary against this cluster, and returns its output.
    pub async fn meridian(&self, words: &str) -> Result<Vec<u8>, Error> {
        self.command(words, ["--cluster", &self.access_addresses(None)]).await
    }

    async fn command(&self, words: &str, flag: [&str; 2]) -> Result<Vec<u8>, Error> {
        let mut command = tokio::process::Command::from(program(self.binary_of(0)));
        command.args(words.split(' ')).args(flag).kill_on_drop(true);
        let output = timeout(PATIENCE, command.output()).await.map_err(|_| format!("`{words}` does not end"))??;
        if !output.status.success() {
            let said = [output.stdout, output.stderr].concat();
            return Err(format!("`{words}`: {}", String::from_utf8_lossy(&said).trim()).into());
        }
        Ok(output.stdout)
    }

    /// Returns the address at which other nodes reach the next host.
    async fn add_host(&mut self) -> Result<SocketAddr, Error> {
        Ok(match &mut self.network {
            Network::Bridge(bridge) => (bridge.add_host()?, CLUSTER_PORT).into(),
            Network::Proxies(proxies) => proxies.add_host(CLUSTER_PORT).await?,
        })
    }

    async fn status(&self) -> Result<Value, Error> {
        Ok(serde_json::from_slice(&self.meridian("cluster status --json").await?)?)
    }

    async fn check_whole(&self) -> Result<(), Error> {
        for node in self.members() {
            self.nodes[node].check_ready().await.map_err(|error| format!("{}: {error}", self.name(node)))?;
        }
        let status = self.status().await?;
        let voters = status["members"].as_array().into_iter().flatten().filter(|member| member["voter"] == true);
        if voters.count() < ACCESS_NODES {
            return Err("an access node does not vote".into());
        }
        let copies = self.settings.copies;
        if copies == 1 {
            return Ok(());
        }
        let query = format!("SELECT * FROM meridian_information.placement WHERE live_copies < {copies}");
        let lacking = LabSession::open(self.gateways()[0]).await?.strings(&query).await?;
        let Some(first) = lacking.first() else { return Ok(()) };
        Err(format!("{} chunks lack replicas, such as {}", lacking.len(), first.join(" ")).into())
    }

    /// Describes a process that has ended by itself, and forgets it.
    fn take_ended(&mut self) -> Option<String> {
        (0..self.nodes.len()).find_map(|node| {
            let status = self.nodes[node].child.as_mut()?.0.try_wait().ok()??;
            self.set_child(node, None);
            let log = fs::read_to_string(self.log_path(node)).unwrap_or_default();
            Some(format!("{} ended by itself ({status}): {}", self.name(node), log.lines().last().unwrap_or_default()))
        })
    }

    fn spawn(&mut self, index: usize) -> Result<(), Error> {
        let mut command = match &self.network {
            Network::Bridge(bridge) => bridge.program(index, self.binary_of(index)),
            Network::Proxies(_) => program(self.binary_of(index)),
        };
        self.add_start_arguments(&mut command, index, &self.data_dir(index), CLUSTER_PORT);
        self.clocks.iter().try_for_each(|clocks| clocks.prepare(index, &mut command))?;
        let log = File::options().create(true).append(true).open(self.log_path(index))?;
        let child = command.stdout(log.try_clone()?).stderr(log).spawn()?;
        if let Network::Proxies(proxies) = &self.network {
            proxies.set_process_id(index, child.id());
        }
        self.clocks.iter_mut().for_each(|clocks| clocks.set_process_id(index, child.id()));
        self.set_child(index, Some(ChildGuard(child)));
        Ok(())
    }

    fn binary_of(&self, node: usize) -> &Path {
        self.settings.upgrade_from.as_deref().filter(|_| !self.nodes[node].is_next).unwrap_or(&self.binary)
    }

    fn add_start_arguments(&self, command: &mut Command, index: usize, data_dir: &Path, cluster_port: u16) {
        let (node, role) = (&self.nodes[index], if index < ACCESS_NODES { "access" } else { "data" });
        command.args(["start", "--name", &node.name, "--data-dir"]).arg(data_dir);
        for (front_end, port) in [("sql", SQL_PORT), ("cluster", cluster_port), ("admin", ADMIN_PORT)] {
            command.arg(format!("--{front_end}-listen={}", node.address(port)));
        }
        command.arg(format!("--cluster-advertise={}", node.advertised));
        if !node.is_removed {
            command.args(["--role", role]).arg(format!("--join={}", self.access_addresses(Some(index))));
        }
        // The first release has neither a store nor this port.
        command.args(self.store().map(|_| format!("--grpc-listen={}", node.address(HTTP_PORT))));
        let purpose = if node.is_removed { "restore" } else { "backup" };
        command.args(self.store().map(|store| format!("--set={}", store_key(purpose, store))));
        let tier = self.store().filter(|_| self.has_tier && !node.is_removed);
        command.args(tier.map(|store| format!("--set={}", store_key("tier", store))));
        command.arg(format!("--set=sql.access_rules={}", self.directory.path().join("rules").display()));
        command.envs((node.is_next && self.settings.upgrade_from.is_none()).then_some((NEXT_RELEASE_VARIABLE, "1")));
        command.arg(format!("--shards={SHARDS}"));
        command.args(NODE_FLAGS.split(' ')).args(self.keys.iter().map(|pair| format!("--set={pair}")));
    }

    fn set_child(&mut self, node: usize, child: Option<ChildGuard>) {
        let process = child.as_ref().map(|child| child.0.id());
        let traces = NodeTraces { process, data_dir: self.data_dir(node), log: self.log_path(node) };
        self.roster.borrow_mut().insert(self.name(node).to_owned(), traces);
        self.nodes[node].child = child;
    }

    fn signal(&mut self, nodes: &[usize], signal: Signal) {
        for node in nodes {
            self.nodes[*node].child.iter_mut().for_each(|child| child.signal(signal));
        }
    }

    fn mend_link(&mut self, pair: (usize, usize)) -> Result<(), Error> {
        let delay = Duration::from_millis(self.settings.link_delay.into());
        self.set_link(pair, LinkCondition::with_delay(delay))
    }

    fn set_link(&mut self, (sender, receiver): (usize, usize), link: LinkCondition) -> Result<(), Error> {
        match &mut self.network {
            Network::Bridge(bridge) => bridge.set_link(sender, receiver, link)?,
            Network::Proxies(proxies) => proxies.set_link(sender, receiver, link),
        }
        Ok(())
    }

    fn access_addresses(&self, except: Option<usize>) -> String {
        let others = self.nodes.iter().take(ACCESS_NODES).enumerate().filter(|(index, _)| Some(*index) != except);
        others.map(|(_, node)| node.advertised.to_string()).collect::<Vec<_>>().join(",")
    }

    fn data_dir(&self, node: usize) -> PathBuf {
        self.directory.path().join(self.name(node)).join("data")
    }

    fn log_path(&self, node: usize) -> PathBuf {
        self.logs.join(format!("{}.log", self.name(node)))
    }
}

impl Node {
    fn address(&self, port: u16) -> SocketAddr {
        (self.advertised.ip(), port).into()
    }

    async fn check_ready(&self) -> Result<(), Error> {
        let mut stream = TcpStream::connect(self.address(ADMIN_PORT)).await?;
        stream
            .write_all(b"GET /health/ready?exclude=replicas HTTP/1.1\r\nHost: lab\r\nConnection: close\r\n\r\n")
            .await?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer).await?;
        if answer.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(answer.lines().last().unwrap_or_default().into()) }
    }
}

/// A life on a release without backups runs without them.
fn create_store(settings: &RunSettings, binary: &Path, directory: &Path) -> Result<Option<PathBuf>, Error> {
    if !settings.backups && !settings.is_life() {
        return Ok(None);
    }
    let store = directory.join("store");
    fs::create_dir(&store)?;
    let store = store.canonicalize()?;
    match known_keys(binary, vec![store_key("backup", &store)])?.is_empty() {
        true if settings.backups => Err("the binary takes no backups".into()),
        is_unknown => Ok((!is_unknown).then_some(store)),
    }
}

fn store_key(purpose: &str, store: &Path) -> String {
    format!("{purpose}.url=file://{}", store.display())
}

/// Leaves out the pairs that the binary rejects, so that an older release can be tested too.
fn known_keys(binary: &Path, pairs: Vec<String>) -> Result<Vec<String>, Error> {
    let mut known = Vec::new();
    for pair in pairs {
        if program(binary).args(["config", "check", "--set", &pair]).output()?.status.success() {
            known.push(pair);
        } else {
            println!("{} rejects {pair}, and runs without it", binary.display());
        }
    }
    Ok(known)
}

/// Repeats an attempt until it succeeds. Fails with its last error when the time is up.
pub async fn eventually<T>(what: &str, mut attempt: impl AsyncFnMut() -> Result<T, Error>) -> Result<T, Error> {
    let (deadline, mut reason) = (Instant::now() + PATIENCE, "no answer".to_owned());
    while Instant::now() < deadline {
        match timeout_at(deadline, attempt()).await {
            Ok(Ok(value)) => return Ok(value),
            Ok(Err(error)) => reason = describe(&error),
            Err(_) => break,
        }
        sleep(POLL_PAUSE).await;
    }
    Err(format!("waited {PATIENCE:?} for {what}: {reason}").into())
}
