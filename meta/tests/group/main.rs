//! Members of one group in one process, connected over loopback: elections, timestamps, joining and leaving, restarts,
//! and changed addresses.

mod directories;
mod transfer;

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use meridian_cluster::{CatalogView, CatalogWatch, ChannelPool, MetaClient};
use meridian_meta::{BootstrapMode, MemberOptions, MetaError, MetaMember, RaftIntervals};
use meridian_proto::catalog::{NodeRole, NodeState};
use meridian_proto::command::{CommandReply, CreateTable, JoinNode, MetaCommand};
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::schema::Column;
use meridian_proto::start::ProcessStart;
use meridian_proto::{CatalogVersion, ColumnId, Incarnation, NodeId, Rejection, SqlType, Ts, WIRE_VERSION, wire};
use tempfile::TempDir;
use tokio::net::{TcpListener, TcpSocket};
use tokio::sync::{mpsc, oneshot};
use tokio::task::{JoinHandle, JoinSet};
use tokio::time::Instant;
use tokio_stream::wrappers::{ReceiverStream, TcpListenerStream};

/// Timeout far above the duration of any step. Reaching it fails the test.
const PATIENCE: Duration = Duration::from_secs(60);

fn deadline() -> Instant {
    Instant::now() + PATIENCE
}

/// An access node with its own directory and port. It may be running or not.
struct AccessNode {
    directory: TempDir,
    address: String,
    /// The port of `address`, and those of earlier addresses, which peers may still call.
    reserved_ports: Vec<TcpSocket>,
    peers: Vec<String>,
    bootstrap: BootstrapMode,
    intervals: RaftIntervals,
    snapshot_every_entries: u64,
    voters_max: usize,
    started: Option<StartedMember>,
}

struct StartedMember {
    member: MetaMember,
    stop: oneshot::Sender<()>,
    server: JoinHandle<()>,
}

/// Binds a port without listening. While the socket lives, the kernel assigns that port to no other socket, yet a
/// listener can bind it by its number. Without a listener, connections are refused.
fn reserve_port() -> (TcpSocket, String) {
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_reuseaddr(true).unwrap();
    socket.bind(SocketAddr::from(([127, 0, 0, 1], 0))).unwrap();
    let address = socket.local_addr().unwrap().to_string();
    (socket, address)
}

impl AccessNode {
    fn new(bootstrap: BootstrapMode) -> Self {
        let (port, address) = reserve_port();
        Self {
            directory: tempfile::tempdir().unwrap(),
            address,
            reserved_ports: vec![port],
            peers: Vec::new(),
            bootstrap,
            intervals: RaftIntervals::default(),
            snapshot_every_entries: 10_000,
            voters_max: 3,
            started: None,
        }
    }

    fn options(&self) -> MemberOptions {
        MemberOptions {
            peers: self.peers.clone(),
            bootstrap: self.bootstrap,
            intervals: self.intervals,
            snapshot_every_entries: self.snapshot_every_entries,
            voters_max: self.voters_max,
            ..MemberOptions::new(self.directory.path(), self.address.as_str(), ChannelPool::new())
        }
    }

    async fn start(&mut self) {
        let member = MetaMember::start(self.options()).await.unwrap();
        self.serve(member).await;
    }

    async fn serve(&mut self, member: MetaMember) {
        let listener = TcpListener::bind(&self.address).await.unwrap();
        let (stop, stopped) = oneshot::channel();
        let service = member.service();
        let server = tokio::spawn(async move {
            let server = tonic::transport::Server::builder().add_service(service);
            let stopped = async { drop(stopped.await) };
            server.serve_with_incoming_shutdown(TcpListenerStream::new(listener), stopped).await.unwrap();
        });
        self.started = Some(StartedMember { member, stop, server });
    }

    async fn stop(&mut self) {
        let StartedMember { member, stop, mut server } = self.started.take().unwrap();
        member.shutdown().await;
        drop(stop);
        // Connections of other nodes may stay open, but their requests no longer reach a member.
        if tokio::time::timeout(Duration::from_secs(2), &mut server).await.is_err() {
            server.abort();
            // The listener closes only when the task has ended, and a restart needs its port.
            drop(server.await);
        }
    }

    fn member(&self) -> &MetaMember {
        &self.started.as_ref().unwrap().member
    }

    async fn ready(&self) -> NodeId {
        tokio::time::timeout(PATIENCE, self.member().ready()).await.expect("in time").unwrap().1
    }

    async fn status(&self) -> wire::StatusResponse {
        self.member().status().await
    }

    async fn leads(&self) -> bool {
        let status = self.status().await;
        status.leader == status.node && status.node != 0
    }
}

/// Waits until a condition holds.
async fn until<F: Future<Output = bool>>(what: &str, mut holds: impl FnMut() -> F) {
    let deadline = deadline();
    while !holds().await {
        assert!(Instant::now() < deadline, "{what}: not in time");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// Several nodes of one cluster.
struct Lab {
    nodes: Vec<AccessNode>,
}

impl Lab {
    /// Starts `count` nodes and lets the first one create the cluster.
    async fn new(count: usize) -> Self {
        Self::with_options(count, 3, RaftIntervals::default()).await
    }

    /// Voters whose election timers outlast a test, so that only a transfer changes the leader.
    async fn without_election_timers(count: usize) -> Self {
        let (election_min, election_max) = (PATIENCE * 10, PATIENCE * 20);
        Self::with_options(count, count, RaftIntervals { election_min, election_max, ..Default::default() }).await
    }

    async fn with_options(count: usize, voters_max: usize, intervals: RaftIntervals) -> Self {
        let mut nodes = Vec::new();
        for _ in 0..count {
            nodes.push(AccessNode { intervals, voters_max, ..AccessNode::new(BootstrapMode::Wait) });
        }
        let mut lab = Self { nodes };
        lab.introduce();
        for node in &mut lab.nodes {
            node.start().await;
        }
        let mut client = lab.raw(0);
        let init = wire::InitClusterRequest { replication_factor: 1 };
        assert_eq!(client.init_cluster(init).await.unwrap().into_inner().node, 1);
        for node in &lab.nodes {
            node.ready().await;
        }
        lab.wait_members(count.min(voters_max), count.saturating_sub(voters_max)).await;
        lab
    }

    /// Gives every node the addresses of all nodes.
    fn introduce(&mut self) {
        let addresses = self.addresses();
        self.nodes.iter_mut().for_each(|node| node.peers.clone_from(&addresses));
    }

    fn addresses(&self) -> Vec<String> {
        self.nodes.iter().map(|node| node.address.clone()).collect()
    }

    fn raw(&self, node: usize) -> wire::meta_client::MetaClient<tonic::transport::Channel> {
        wire::meta_client::MetaClient::new(ChannelPool::new().channel(&self.nodes[node].address))
    }

    fn client(&self) -> MetaClient {
        MetaClient::new(ChannelPool::new(), self.addresses())
    }

    async fn leader(&self) -> Option<usize> {
        for (number, node) in self.nodes.iter().enumerate() {
            if node.started.is_some() && node.leads().await {
                return Some(number);
            }
        }
        None
    }

    async fn wait_leader(&self) -> usize {
        until("a leader", || async { self.leader().await.is_some() }).await;
        self.leader().await.unwrap_or(0)
    }

    async fn wait_members(&self, voters: usize, learners: usize) {
        until("the membership", || async {
            let Some(leader) = self.leader().await else { return false };
            let members = self.nodes[leader].status().await.members;
            let voting = members.iter().filter(|member| member.voter).count();
            (voting, members.len() - voting) == (voters, learners)
        })
        .await;
    }

    /// Waits until all running nodes have applied the same entries.
    async fn wait_equal(&self) {
        until("equal members", || async {
            let mut applied = Vec::new();
            for node in self.nodes.iter().filter(|node| node.started.is_some()) {
                applied.push(node.status().await.applied);
            }
            applied.windows(2).all(|pair| pair[0] == pair[1])
        })
        .await;
    }

    /// The catalog as seen by one node.
    async fn view(&self, node: usize) -> wire::CatalogDelta {
        let mut stream = self.raw(node).watch(wire::WatchRequest::default()).await.unwrap().into_inner();
        tokio::time::timeout(PATIENCE, stream.message()).await.expect("in time").unwrap().unwrap()
    }

    async fn stop_all(&mut self) {
        for node in self.nodes.iter_mut().filter(|node| node.started.is_some()) {
            node.stop().await;
        }
    }
}

fn create_table(name: &str) -> MetaCommand {
    let column = Column {
        id: ColumnId(0),
        name: "time".into(),
        sql_type: SqlType::Timestamptz,
        not_null: true,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    };
    MetaCommand::CreateTable(CreateTable {
        namespace: "public".into(),
        name: name.into(),
        columns: vec![column],
        if_not_exists: false,
        ..Default::default()
    })
}

fn has_table(view: &wire::CatalogDelta, name: &str) -> bool {
    view.changed.iter().any(|catalog_object| matches!(&catalog_object.catalog_object, Some(wire::catalog_object::CatalogObject::Table(table)) if table.name == name))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_member_alone_serves_at_once_and_again_after_a_restart() {
    let mut node = AccessNode::new(BootstrapMode::Init { replication_factor: 1 });
    let begun = Instant::now();
    node.start().await;
    assert_eq!(node.ready().await, NodeId(1));
    eprintln!("ready after {:?}", begun.elapsed());
    let mut lab = Lab { nodes: vec![node] };
    let client = lab.client();
    let (reply, version) = client.propose(create_table("cpu"), deadline()).await.unwrap();
    assert!(matches!(reply, CommandReply::Table { .. }));
    let (first, seen) = client.timestamp(deadline()).await.unwrap();
    assert_eq!(seen, version);
    let rejected = client.propose(create_table("cpu"), deadline()).await.unwrap_err();
    assert_eq!((rejected.sqlstate(), rejected.to_string().as_str()), ("42P07", "relation \"cpu\" already exists"));

    let rounds = 2000;
    let begun = Instant::now();
    for _ in 0..rounds {
        client.timestamp(deadline()).await.unwrap();
    }
    eprintln!("timestamp over loopback: {:?}", begun.elapsed() / rounds);

    let before = lab.view(0).await;
    lab.nodes[0].stop().await;
    let begun = Instant::now();
    lab.nodes[0].start().await;
    assert_eq!(lab.nodes[0].ready().await, NodeId(1));
    eprintln!("ready again after {:?}", begun.elapsed());
    let after = lab.view(0).await;
    assert!(has_table(&after, "cpu"));
    assert_eq!(after.changed.len(), before.changed.len() + 1, "the new process has begun a timeline segment");
    assert!(lab.client().timestamp(deadline()).await.unwrap().0 > first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_members_give_consistent_answers() {
    let lab = Lab::new(3).await;
    for (number, address) in lab.addresses().into_iter().enumerate() {
        let client = MetaClient::new(ChannelPool::new(), vec![address]);
        client.propose(create_table(&format!("t{number}")), deadline()).await.unwrap();
    }
    lab.wait_equal().await;
    let views = [lab.view(0).await, lab.view(1).await, lab.view(2).await];
    assert!(views.iter().all(|view| *view == views[0]));
    assert!((0..3).all(|number| has_table(&views[0], &format!("t{number}"))));
    // A second `cluster init` is rejected by every node.
    let rejected = lab.raw(1).init_cluster(wire::InitClusterRequest { replication_factor: 1 }).await.unwrap_err();
    assert_eq!(Rejection::from_status(rejected).sqlstate(), "55000");
}

/// Asks all members for timestamps continuously, as statements do, while leaders are stopped.
struct TimestampWatch {
    /// The greatest timestamp and version answered so far.
    answered: Arc<AtomicU64>,
    count: Arc<AtomicU64>,
    stop: Arc<AtomicBool>,
    tasks: Vec<JoinHandle<Vec<u64>>>,
}

impl TimestampWatch {
    fn start(lab: &Lab, callers: usize) -> Self {
        let (answered, count, stop) = (Arc::<AtomicU64>::default(), Arc::<AtomicU64>::default(), Arc::default());
        let mut watch = Self { answered, count, stop, tasks: Vec::new() };
        for _ in 0..callers {
            let client = lab.client();
            let (answered, count, stop) =
                (Arc::clone(&watch.answered), Arc::clone(&watch.count), Arc::clone(&watch.stop));
            watch.tasks.push(tokio::spawn(async move {
                let mut got = Vec::new();
                while !stop.load(Ordering::SeqCst) {
                    let floor = answered.load(Ordering::SeqCst);
                    let (Ts(timestamp), _) = client.timestamp(deadline()).await.unwrap();
                    assert!(timestamp > floor, "{timestamp} was answered after {floor}");
                    answered.fetch_max(timestamp, Ordering::SeqCst);
                    count.fetch_add(1, Ordering::SeqCst);
                    got.push(timestamp);
                }
                got
            }));
        }
        watch
    }

    /// Waits for some further answers. Returns the time that they took.
    async fn go_on(&self) -> Duration {
        let (begun, before) = (Instant::now(), self.count.load(Ordering::SeqCst));
        until("timestamps", || async { self.count.load(Ordering::SeqCst) > before + 20 }).await;
        begun.elapsed()
    }

    /// Stops the watch, and checks that no timestamp was answered twice.
    async fn finish(self) {
        self.stop.store(true, Ordering::SeqCst);
        let mut all = Vec::new();
        for task in self.tasks {
            all.extend(task.await.unwrap());
        }
        let count = all.len();
        all.sort_unstable();
        all.dedup();
        assert_eq!(all.len(), count, "a timestamp was answered twice");
        eprintln!("{count} timestamps");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn timestamps_increase_across_leader_failover() {
    let mut lab = Lab::new(3).await;
    let client = lab.client();
    client.propose(create_table("before"), deadline()).await.unwrap();
    let watch = TimestampWatch::start(&lab, 3);
    for round in 0..3 {
        watch.go_on().await;
        let leader = lab.wait_leader().await;
        lab.nodes[leader].stop().await;
        let pause = watch.go_on().await;
        eprintln!("round {round}: timestamps again {pause:?} after the leader stopped");
        client.propose(create_table(&format!("after{round}")), deadline()).await.unwrap();
        lab.nodes[leader].start().await;
        lab.nodes[leader].ready().await;
    }
    watch.finish().await;
    lab.wait_equal().await;
    let views = [lab.view(0).await, lab.view(1).await, lab.view(2).await];
    assert!(views.iter().all(|view| *view == views[0]));
    assert!(has_table(&views[0], "before") && (0..3).all(|round| has_table(&views[0], &format!("after{round}"))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_statements_wait_and_then_all_resumes() {
    let mut lab = Lab::new(3).await;
    let leader = lab.wait_leader().await;
    let (first, _) = lab.client().timestamp(deadline()).await.unwrap();
    let others = [(leader + 1) % 3, (leader + 2) % 3];
    for other in others {
        lab.nodes[other].stop().await;
    }
    let soon = Instant::now() + Duration::from_secs(3);
    let rejected = lab.client().timestamp(soon).await.unwrap_err();
    assert_eq!(rejected.sqlstate(), "57P03");
    lab.nodes[others[0]].start().await;
    assert!(lab.client().timestamp(deadline()).await.unwrap().0 > first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_restart_of_all_members_keeps_everything_even_at_other_addresses() {
    let mut lab = Lab::new(3).await;
    lab.client().propose(create_table("cpu"), deadline()).await.unwrap();
    let (before, _) = lab.client().timestamp(deadline()).await.unwrap();
    for move_all in [false, true] {
        lab.stop_all().await;
        if move_all {
            for node in &mut lab.nodes {
                let (port, address) = reserve_port();
                node.reserved_ports.push(port);
                node.address = address;
            }
            lab.introduce();
        }
        for node in &mut lab.nodes {
            node.start().await;
        }
        for (number, node) in lab.nodes.iter().enumerate() {
            let id = node.ready().await;
            assert!((1..=3).contains(&id.0), "node {number} is {id}");
        }
        assert!(lab.client().timestamp(deadline()).await.unwrap().0 > before);
        lab.wait_equal().await;
        assert!(has_table(&lab.view(0).await, "cpu"));
    }
    let addresses: Vec<String> = lab.nodes[0]
        .status()
        .await
        .nodes
        .into_iter()
        .filter_map(|status| status.node)
        .map(|node| node.address)
        .collect();
    assert!(lab.addresses().iter().all(|address| addresses.contains(address)), "{addresses:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn learner_replaces_a_departed_voter() {
    let mut lab = Lab::new(3).await;
    let mut fourth = AccessNode::new(BootstrapMode::Wait);
    fourth.peers = lab.addresses();
    fourth.start().await;
    assert_eq!(fourth.ready().await, NodeId(4));
    lab.nodes.push(fourth);
    lab.wait_members(3, 1).await;
    let client = lab.client();
    client.propose(create_table("cpu"), deadline()).await.unwrap();
    lab.wait_equal().await;
    assert!(has_table(&lab.view(3).await, "cpu"), "a learner has the catalog");

    // The leader itself is removed, which is the hardest case.
    let leader = lab.wait_leader().await;
    let leaving = lab.nodes[leader].status().await.node;
    client.leave(leaving, deadline()).await.unwrap();
    let error = tokio::time::timeout(PATIENCE, lab.nodes[leader].member().failed()).await.expect("in time");
    assert_eq!(
        error.to_string(),
        format!("this access node cannot continue: node {leaving} was removed from the cluster")
    );
    lab.nodes[leader].stop().await;
    lab.wait_members(3, 0).await;
    client.propose(create_table("mem"), deadline()).await.unwrap();
    let now_leading = lab.wait_leader().await;
    let status = lab.nodes[now_leading].status().await;
    assert!(status.members.iter().all(|member| member.node != leaving && member.voter));
    assert!(status.nodes.iter().all(|node| node.node.as_ref().unwrap().id != leaving));
    // Removing a node again succeeds, but removing a node that never existed fails.
    client.leave(leaving, deadline()).await.unwrap();
    assert_eq!(client.leave(99, deadline()).await.unwrap_err().sqlstate(), "42704");

    // A removed node cannot start again.
    let error = MetaMember::start(lab.nodes[leader].options()).await.err().expect("a removed node");
    assert!(error.to_string().contains("was removed from the cluster"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_member_gets_a_snapshot_after_a_purge() {
    let mut node = AccessNode::new(BootstrapMode::Init { replication_factor: 1 });
    node.snapshot_every_entries = 20;
    node.start().await;
    node.ready().await;
    let mut lab = Lab { nodes: vec![node] };
    let client = lab.client();
    // The snapshot takes several parts.
    let long = MetaCommand::SetSetting { name: "long".into(), value: Some("x".repeat(1 << 20)) };
    client.propose(long, deadline()).await.unwrap();
    for number in 0..100 {
        client.propose(create_table(&format!("t{number}")), deadline()).await.unwrap();
    }
    let snapshot = lab.nodes[0].directory.path().join("meta/image");
    until("a Raft snapshot", || async { snapshot.exists() }).await;

    let mut second = AccessNode::new(BootstrapMode::Wait);
    second.peers = lab.addresses();
    second.start().await;
    second.ready().await;
    lab.nodes.push(second);
    lab.wait_members(2, 0).await;
    lab.wait_equal().await;
    assert_eq!(lab.view(0).await, lab.view(1).await);
    assert!(has_table(&lab.view(1).await, "t99"));

    lab.introduce();
    lab.stop_all().await;
    for node in &mut lab.nodes {
        node.start().await;
    }
    for node in &lab.nodes {
        node.ready().await;
    }
    assert!(has_table(&lab.view(1).await, "t99"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_repeated_proposal_is_applied_once_across_leaders() {
    let mut lab = Lab::new(3).await;
    let leader = lab.wait_leader().await;
    let request =
        wire::ProposeRequest { command: Some(create_table("cpu").into()), producer: 77, sequence: 1, database: 0 };
    let first = lab.raw(leader).propose(request.clone()).await.unwrap().into_inner();
    assert!(matches!(first.outcome, Some(wire::propose_response::Outcome::Reply(_))));
    lab.nodes[leader].stop().await;
    let next = lab.wait_leader().await;
    let again = lab.raw(next).propose(request).await.unwrap().into_inner();
    assert_eq!(again, first);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn catalog_watches_survive_a_leader_change() {
    let mut lab = Lab::new(3).await;
    let client = lab.client();
    let watch = CatalogWatch::start(lab.client());
    let see =
        async |version: CatalogVersion| -> Arc<CatalogView> { watch.wait_for(version, deadline()).await.unwrap() };
    let (_, version) = client.propose(create_table("a"), deadline()).await.unwrap();
    assert!(see(version).await.table_by_name("public", "a").is_some());
    let leader = lab.wait_leader().await;
    lab.nodes[leader].stop().await;
    let drop = MetaCommand::DropTable { namespace: "public".into(), name: "a".into(), if_exists: false };
    client.propose(drop, deadline()).await.unwrap();
    let (_, version) = client.propose(create_table("b"), deadline()).await.unwrap();
    let view = see(version).await;
    assert!(view.table_by_name("public", "b").is_some() && view.table_by_name("public", "a").is_none());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn data_node_liveness_follows_heartbeats() {
    let mut node = AccessNode::new(BootstrapMode::Init { replication_factor: 1 });
    node.start().await;
    node.ready().await;
    let lab = Lab { nodes: vec![node] };
    let client = lab.client();
    let join = JoinNode {
        role: NodeRole::Data,
        name: String::new(),
        address: "127.0.0.1:1".into(),
        sql_address: None,
        shards: 2,
    };
    let request = wire::JoinRequest {
        release: Some(Release::own().clone().into()),
        zone: String::new(),
        node: Some(join.into()),
        wire_version: WIRE_VERSION,
        cluster_id: String::new(),
        node_id: 0,
        incarnation: 0,
    };
    let id = NodeId(client.join(request.clone(), deadline()).await.unwrap().node);
    let start = MetaCommand::StartNode {
        start: ProcessStart::without_nonce(id, Incarnation(1)),
        address: "127.0.0.1:1".into(),
        sql_address: None,
        shards: 2,
        release: Release::own().clone(),
        log_end: LogEnd::Whole,
    };
    client.propose(start, deadline()).await.unwrap();
    let watch = CatalogWatch::start(lab.client());
    let state = || watch.current().node(id).map(|node| node.state);
    until("live after its start", || async { state() == Some(NodeState::Live) }).await;
    until("dead without heartbeats", || async { state() == Some(NodeState::Dead) }).await;

    let (sender, receiver) = mpsc::channel(1);
    let mut raw = lab.raw(0);
    let report =
        wire::NodeReport { node: id.0, incarnation: 1, disk_free_bytes: 7, disk_used_bytes: 3, ..Default::default() };
    sender.send(report.clone()).await.unwrap();
    let mut orders = raw.report(ReceiverStream::new(receiver)).await.unwrap().into_inner();
    let order = orders.message().await.unwrap().unwrap();
    assert!(matches!(order.order, Some(wire::node_order::Order::Noted(_))));
    until("live with a heartbeat", || async { state() == Some(NodeState::Live) }).await;
    let status = lab.nodes[0].status().await;
    let reported = status.nodes.iter().find(|node| node.node.as_ref().unwrap().id == id.0).unwrap();
    assert_eq!((reported.disk_free_bytes, reported.disk_used_bytes), (7, 3));

    // The node can join again as itself. Another node with its name cannot.
    let cluster_id = status.cluster_id;
    let back = wire::JoinRequest { cluster_id, node_id: id.0, incarnation: 1, ..request.clone() };
    assert_eq!(client.join(back.clone(), deadline()).await.unwrap().node, id.0);
    let foreign = wire::JoinRequest { cluster_id: "0".repeat(32), ..back.clone() };
    assert_eq!(client.join(foreign, deadline()).await.unwrap_err().sqlstate(), "55000");
    let old_copy = wire::JoinRequest { incarnation: 0, ..back.clone() };
    assert_eq!(client.join(old_copy, deadline()).await.unwrap_err().sqlstate(), "55000");
    let renamed = wire::JoinNode { name: "dn7".to_owned(), ..back.node.clone().unwrap() };
    let renamed = wire::JoinRequest { node: Some(renamed), ..back.clone() };
    let rejected = client.join(renamed, deadline()).await.unwrap_err().to_string();
    assert_eq!(rejected, "the directory belongs to node \"dn1\", this process was started as \"dn7\"");
    let stranger = wire::JoinRequest { node_id: 99, ..back };
    let rejected = client.join(stranger, deadline()).await.unwrap_err().to_string();
    assert!(rejected.contains("is older than") && rejected.contains("it has never had node 99"), "{rejected}");
    let heartbeats = async {
        while sender.send(report.clone()).await.is_ok() && orders.message().await.is_ok() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    let duplicate = async {
        until("live with heartbeats", || async { state() == Some(NodeState::Live) }).await;
        client.join(request.clone(), deadline()).await
    };
    tokio::select! {
        joined = duplicate => assert_eq!(joined.unwrap_err().sqlstate(), "42710"),
        () = heartbeats => panic!("the leader takes no heartbeats"),
    }
    // Once the node is silent, one with an empty directory takes its name.
    until("dead again", || async { state() == Some(NodeState::Dead) }).await;
    assert_eq!(client.join(request, deadline()).await.unwrap().node, id.0 + 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn bad_requests_are_rejected_and_others_unaffected() {
    let mut node = AccessNode::new(BootstrapMode::Init { replication_factor: 1 });
    node.start().await;
    node.ready().await;
    let lab = Lab { nodes: vec![node] };
    let mut raw = lab.raw(0);
    let sqlstate = |status: tonic::Status| Rejection::from_status(status).sqlstate().to_owned();
    assert_eq!(sqlstate(raw.propose(wire::ProposeRequest::default()).await.unwrap_err()), "08P01");
    let extend = wire::Command::from(MetaCommand::ExtendOracle { upto: Ts(u64::MAX) });
    let request = wire::ProposeRequest { command: Some(extend), producer: 0, sequence: 0, database: 0 };
    assert_eq!(sqlstate(raw.propose(request).await.unwrap_err()), "08P01");
    let cluster_id = lab.nodes[0].status().await.cluster_id;
    for (wire_version, cluster_id) in [(99, cluster_id.clone()), (WIRE_VERSION, "0".repeat(32))] {
        let request = wire::RaftRequest { wire_version, kind: 1, body: Vec::new(), cluster_id };
        assert_eq!(sqlstate(raw.raft(request).await.unwrap_err()), "08P01");
    }
    for kind in 0..5 {
        for body in [Vec::new(), vec![0xff; 40], vec![0x12, 0x00, 0x22, 0x02, 0xff, 0xff]] {
            let request = wire::RaftRequest { wire_version: WIRE_VERSION, kind, body, cluster_id: cluster_id.clone() };
            assert_eq!(sqlstate(raw.raft(request).await.unwrap_err()), "08P01", "kind {kind}");
        }
    }
    lab.client().propose(create_table("cpu"), deadline()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_cluster_begins_with_its_replication_factor() {
    let mut node = AccessNode::new(BootstrapMode::Wait);
    node.start().await;
    assert_eq!(node.status().await.state, "waiting");
    let mut lab = Lab { nodes: vec![node] };
    let rejected = lab.raw(0).init_cluster(wire::InitClusterRequest { replication_factor: 40_000 }).await.unwrap_err();
    assert_eq!(Rejection::from_status(rejected).sqlstate(), "22023");
    lab.raw(0).init_cluster(wire::InitClusterRequest { replication_factor: 2 }).await.unwrap();
    lab.nodes[0].ready().await;
    assert_eq!(lab.nodes[0].status().await.state, "member");
    assert_eq!(lab.nodes[0].status().await.nodes.len(), 1);
    let name = "timescaledb.hypertable_replication_factor_default";
    let setting = wire::Setting { name: name.to_owned(), value: "2".to_owned() };
    let setting = Some(wire::catalog_object::CatalogObject::Setting(setting));
    assert!(
        lab.view(0).await.changed.iter().any(|catalog_object| catalog_object.catalog_object == setting),
        "it is stored"
    );
    lab.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_joins_during_creation_does_not_get_the_founders_id() {
    for _ in 0..5 {
        let mut founder = AccessNode::new(BootstrapMode::Init { replication_factor: 1 });
        founder.start().await;
        let lab = Lab { nodes: vec![founder] };
        let (_port, address) = reserve_port();
        let node = JoinNode { role: NodeRole::Data, name: "dn1".to_owned(), address, sql_address: None, shards: 1 };
        let request = wire::JoinRequest {
            node: Some(node.into()),
            wire_version: WIRE_VERSION,
            release: Some(Release::own().clone().into()),
            ..wire::JoinRequest::default()
        };
        let (mut client, deadline, mut id) = (lab.raw(0), deadline(), 0);
        while id == 0 {
            assert!(Instant::now() < deadline, "the node is not admitted");
            id = client.join(request.clone()).await.map_or(0, |response| response.into_inner().node);
        }
        assert_eq!((id, lab.nodes[0].ready().await), (2, NodeId(1)));
        for mut node in lab.nodes {
            node.stop().await;
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_removals_of_one_node_all_succeed() {
    let mut lab = Lab::new(3).await;
    let follower = (lab.wait_leader().await + 1) % 3;
    let (client, leaving) = (lab.client(), lab.nodes[follower].status().await.node);
    let staying = &lab.nodes[(follower + 1) % 3];
    let applied_before = staying.status().await.applied;
    let remove = || {
        let client = client.clone();
        tokio::spawn(async move { client.leave(leaving, deadline()).await })
    };

    // Calls keep arriving until the first has ended, so some come while the removal is being committed.
    let mut calls: Vec<JoinHandle<_>> = (0..50).map(|_| remove()).collect();
    while !calls[0].is_finished() && calls.len() < 2_000 {
        calls.push(remove());
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    for call in calls {
        call.await.unwrap().unwrap();
    }

    // With an entry for each call, the removal would wait for thousands of syncs on a slow disk.
    let entry_count = staying.status().await.applied - applied_before;
    assert!(entry_count < 40, "{entry_count} entries");
    lab.stop_all().await;
}
