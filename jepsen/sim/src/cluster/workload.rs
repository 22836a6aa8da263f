//! A random run: clients on both gateways, and a nemesis. Each seed enables a few kinds of faults, because a bug often
//! needs one kind several times in a row.

use std::rc::Rc;

use futures::future::{join, join_all};
use meridian_meta::failover::{self, LogEnd};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, NodeId, Rejection};

use super::faults::CrashEffect;
use super::gateway::SimGateway;
use super::history::EventCounts;
use super::meta::replicas;
use super::network::{LinkFault, META, pass};
use super::plant::ClusterBug;
use super::transaction::SimStatement::{self, Delete, Insert, InsertAndUndo, Update, Upsert};
use super::{GATEWAYS, NODES, SimCluster, play};

const CHUNKS: usize = 3;
const CLIENTS: usize = 3;
const FAULTS: usize = 12;
/// Time within which the faults begin.
const RUN_MS: u64 = 1500;
const STATEMENTS: [SimStatement; 8] = [Insert, Insert, InsertAndUndo, Update, Update, Delete, Upsert(1), Upsert(2)];

#[derive(Clone, Copy, Debug)]
enum Fault {
    Crash,
    PowerCut,
    DiskLoss,
    SlowDisk,
    FullDisk,
    LostGateway,
    Pause,
    ClockDrift,
    Isolation,
    OneWay,
    Flapping,
    LaggingViews,
    LeaderChange,
    Move,
    MoveAndReturn,
    Drop,
    Purge,
    Constraint,
}

const KINDS: [Fault; 18] = [
    Fault::Crash,
    Fault::PowerCut,
    Fault::DiskLoss,
    Fault::SlowDisk,
    Fault::FullDisk,
    Fault::LostGateway,
    Fault::Pause,
    Fault::ClockDrift,
    Fault::Isolation,
    Fault::OneWay,
    Fault::Flapping,
    Fault::LaggingViews,
    Fault::LeaderChange,
    Fault::Move,
    Fault::MoveAndReturn,
    Fault::Drop,
    Fault::Purge,
    Fault::Constraint,
];

/// Runs one seed.
pub fn run(seed: u64, plant: Option<ClusterBug>) -> Result<EventCounts, String> {
    run_beside(seed, plant, async |_| {})
}

/// Runs one seed, and a script beside its faults.
pub(super) fn run_beside(
    seed: u64,
    plant: Option<ClusterBug>,
    script: impl AsyncFnOnce(&Rc<SimCluster>),
) -> Result<EventCounts, String> {
    play(seed, plant, async |cluster| {
        let network = &cluster.network;
        network.noise.set(network.pick(&[0, 3, 10, 30]));
        // Only unreplicated chunks of one node can share the sync of a commit record.
        let neighbours = network.pick(&[0, 0, 0, 2]);
        (0..neighbours).for_each(|_| _ = cluster.create_chunk(replicas(&NODES[..1])));
        (neighbours..CHUNKS).for_each(|_| cluster.create_any_chunk());
        GATEWAYS.into_iter().for_each(|address| cluster.start_clients(address));
        let kinds: Vec<Fault> = (0..2 + network.below(6)).map(|_| network.pick(&KINDS)).collect();
        let strike = async |_| {
            pass(network.below(RUN_MS)).await;
            cluster.strike(network.pick(&kinds)).await;
        };
        join(join_all((0..FAULTS).map(strike)), script(cluster)).await;
    })
}

impl SimCluster {
    async fn strike(self: &Rc<Self>, fault: Fault) {
        let network = &self.network;
        let (node, gateway, chunk) = (network.pick(&NODES), network.pick(&GATEWAYS), self.any_chunk());
        let (process, other) =
            (self.process(network.pick(&[node, node, gateway])), network.pick(&[META, gateway, network.pick(&NODES)]));
        let (link, ms) = (network.pick(&[(node, other), (other, node)]), network.below(network.pick(&[20, 500, 500])));
        network.trace(format_args!("{fault:?} for {ms} ms: node {node}, link {link:?}, chunk {chunk}"));
        match fault {
            Fault::Crash => self.restart(node, ms).await,
            Fault::PowerCut => drop(join_all(NODES.map(|node| self.restart(node, network.below(ms + 1)))).await),
            Fault::DiskLoss => during(ms, |is_on| if is_on { self.lose_disk(node) } else { self.start(node) }).await,
            Fault::SlowDisk => during(ms, |is_on| self.slow_disk(node, if is_on { ms } else { 0 })).await,
            Fault::FullDisk => during(ms, |is_on| self.fill_disk(node, is_on)).await,
            Fault::LostGateway => {
                self.count("lost gateways");
                self.restart(gateway, 0).await;
                self.start_clients(gateway);
            }
            Fault::Pause => {
                during(ms, |is_on| {
                    process.iter().for_each(|process| if is_on { process.pause() } else { process.resume() })
                })
                .await
            }
            Fault::ClockDrift => {
                process.iter().for_each(|process| process.millisecond_us.set(network.pick(&[300, 900, 3000])))
            }
            Fault::Isolation => during(ms, |is_on| if is_on { self.isolate(node) } else { network.mend_all() }).await,
            Fault::OneWay => self.break_links(&[link], network.pick(&[LinkFault::Cut, LinkFault::Slow(ms)]), ms).await,
            Fault::Flapping => {
                for _ in 0..4 {
                    self.break_links(&[(node, other), (other, node)], LinkFault::Cut, ms / 3).await;
                    pass(ms / 20).await;
                }
            }
            Fault::LaggingViews if ms % 2 == 0 => self.fail_over_record_chunk(gateway, chunk).await,
            Fault::LaggingViews => {
                let links = [(node, META), (META, node), (META, network.pick(&NODES))];
                self.break_links(&links, LinkFault::Cut, 300 + ms).await;
            }
            Fault::LeaderChange => self.change_leader(),
            Fault::Move => self.move_chunk(chunk, &self.any_nodes()),
            Fault::MoveAndReturn => self.move_and_return(chunk, node).await,
            Fault::Drop => {
                self.drop_chunk(chunk);
                self.create_any_chunk();
            }
            Fault::Purge => self.purge(node),
            Fault::Constraint => self.alter_table(),
        }
    }

    async fn restart(self: &Rc<Self>, address: NodeId, down_ms: u64) {
        self.crash(address, self.network.pick(&[CrashEffect::LostTail, CrashEffect::KeptTail, CrashEffect::TornTail]));
        if down_ms > 0 {
            pass(down_ms).await;
        }
        self.start(address);
    }

    /// Takes synced records from a node, if the promise covers that: every chunk has another sound in-sync replica.
    fn lose_disk(&self, node: NodeId) {
        let catalog = self.catalog();
        let survives = |set: &ReplicaSet| {
            set.in_sync.iter().any(|replica| {
                *replica != node && !set.suspects.contains(replica) && self.disks[replica].borrow().damage.is_none()
            })
        };
        if catalog.chunks.values().all(survives) {
            self.count("lost disks");
            self.crash(node, self.network.pick(&[CrashEffect::RottenTail, CrashEffect::EmptyDisk]));
            // A proposal under way could make the node the only in-sync replica after all. A new epoch voids it.
            for chunk in catalog.chunks.iter().filter(|(_, set)| set.primary == node).map(|(chunk, _)| *chunk) {
                self.change_set(chunk, |set| failover::restart(set, node, LogEnd::Whole));
            }
        }
    }

    /// Takes a chunk from a node and gives it back, while the orders to delete the replica are delayed.
    async fn move_and_return(&self, chunk: ChunkId, node: NodeId) {
        let wanted = self.set_of(chunk).wanted;
        self.move_chunk(chunk, &wanted.iter().copied().filter(|other| *other != node).collect::<Vec<_>>());
        self.break_links(&[(META, node)], LinkFault::Slow(400), 300).await;
        self.move_chunk(chunk, &wanted);
    }

    /// Decides a transaction after its commit record's chunk fails over. The old primary and a participant miss that.
    async fn fail_over_record_chunk(&self, gateway: NodeId, record_chunk: ChunkId) {
        let (gateway, participant) = (self.gateway(gateway), self.any_chunk());
        let [deposed, lagging] = [record_chunk, participant].map(|chunk| self.set_of(chunk).primary);
        Rc::clone(&gateway.member.process).spawn(async move {
            let mut transaction = gateway.begin();
            let is_written = transaction.run(record_chunk, Insert).await.is_ok()
                && transaction.run(participant, Insert).await.is_ok();
            pass(500).await;
            // The snapshot brings the new route.
            let _ = transaction.decide(is_written && gateway.snapshot().await.is_ok()).await;
        });
        self.break_links(&[(deposed, META), (META, deposed), (META, lagging)], LinkFault::Cut, 800).await;
    }

    async fn break_links(&self, links: &[(NodeId, NodeId)], link: LinkFault, ms: u64) {
        links.iter().for_each(|(from, to)| self.network.set(*from, *to, link));
        pass(ms).await;
        links.iter().for_each(|(from, to)| self.network.mend(*from, *to));
    }

    fn any_chunk(&self) -> ChunkId {
        self.network.pick(&self.catalog().active())
    }

    fn any_nodes(&self) -> Vec<NodeId> {
        let (first, count) = (self.network.below(4) as usize, self.network.pick(&[1, 2, 2, 3, 3]));
        NODES.into_iter().cycle().skip(first).take(count).collect()
    }

    fn create_any_chunk(&self) {
        let mut set = replicas(&self.any_nodes());
        // A node that has lost its disk leaves every in-sync set when it registers.
        while set.in_sync.iter().any(|node| self.disks[node].borrow().damage == Some(LogEnd::Lost)) {
            set = replicas(&self.any_nodes());
        }
        set.in_sync_min = set.in_sync.len().min(self.network.pick(&[1, 1, 2]));
        if self.network.below(5) == 0 {
            // Lagging replicas come with moves, and these stay for the whole run.
            set.lagging = NODES.into_iter().filter(|node| !set.in_sync.contains(node)).collect();
        }
        self.create_chunk(set);
    }

    fn start_clients(&self, address: NodeId) {
        for gateway in std::iter::repeat_n(self.gateway(address), CLIENTS) {
            Rc::clone(&gateway.member.process).spawn(async move {
                loop {
                    gateway.think().await;
                    // A statement may fail. The history checks those that do not.
                    let _ = gateway.act().await;
                }
            });
        }
    }
}

impl SimGateway {
    async fn act(self: &Rc<Self>) -> Result<(), Rejection> {
        let (network, chunk) = (&self.cluster().network, self.cluster().any_chunk());
        match network.below(17) {
            0..=2 => _ = self.execute(chunk, network.pick(&STATEMENTS)).await,
            3..=6 => self.transact().await,
            7 => {
                // Locks, schemas and primaries may change between a statement's read and its write.
                let mut transaction = self.begin();
                let planned = transaction.plan(chunk, network.pick(&[Insert, Update, Upsert(1), Upsert(3)])).await?;
                self.member.process.sleep(network.below(200)).await;
                let is_written = transaction.write(planned).await.is_ok();
                transaction.end(is_written).await;
            }
            8 => _ = self.read(&self.snapshot().await?, chunk).await?,
            9 if self.member.view().is_enforcing() => self.prove(chunk).await?,
            10..=12 => self.transact_buffered().await?,
            13 => _ = self.read_key(&self.snapshot().await?, chunk, network.pick(&[0, 1, 2])).await?,
            _ => {
                // The snapshot may be held over a failover.
                let snapshot = self.snapshot().await?;
                self.read_all(&snapshot).await?;
                self.think().await;
                self.read(&snapshot, chunk).await?;
            }
        }
        Ok(())
    }

    async fn transact(self: &Rc<Self>) {
        let (network, mut transaction) = (&self.cluster().network, self.begin());
        if network.below(10) == 0 {
            transaction.define();
        }
        transaction.allows_early_answers = network.below(3) == 0;
        let mut chunks = self.cluster().catalog().active();
        chunks.rotate_left(network.below(CHUNKS as u64) as usize);
        let mut is_well = true;
        for chunk in chunks.into_iter().take(network.pick(&[1, 2, 2, 3])) {
            let statement = network.pick(&STATEMENTS);
            for _ in 0..if statement == Insert { 1 + network.below(2) } else { 1 } {
                is_well = is_well && transaction.run(chunk, statement).await.is_ok();
            }
        }
        is_well = is_well && transaction.confirm().await.is_ok();
        self.think().await;
        if network.below(8) == 0 {
            // The coordinator is lost between the commit record and its messages to the participants.
            let _ = transaction.decide(is_well).await;
        } else {
            transaction.end(is_well && network.below(8) != 0).await;
        }
    }

    async fn transact_buffered(self: &Rc<Self>) -> Result<(), Rejection> {
        let (network, mut transaction) = (&self.cluster().network, self.begin());
        let (mut chunks, mut buffered) = (self.cluster().catalog().active(), Vec::new());
        chunks.rotate_left(network.below(CHUNKS as u64) as usize);
        for chunk in chunks.into_iter().take(network.pick(&[2, 3])) {
            let statement = network.pick(&[Insert, Insert, Update, Delete, Upsert(1), Upsert(2)]);
            if statement == Insert && network.below(3) == 0 {
                transaction.run(chunk, Insert).await?;
            }
            buffered.push(transaction.plan(chunk, statement).await?);
        }
        transaction.commit_buffered(buffered).await.map(drop)
    }

    async fn think(&self) {
        let network = &self.cluster().network;
        self.member.process.sleep(1 + network.below(network.pick(&[5, 20, 20, 20, 200]))).await;
    }
}

async fn during(ms: u64, switch: impl Fn(bool)) {
    switch(true);
    pass(ms).await;
    switch(false);
}
