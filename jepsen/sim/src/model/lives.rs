//! The lives of a model run. Each one is an epoch: both shards start, clients and maintenance work, and both shards end
//! without warning. The world is the shards' network and catalog.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all, pending, select_all, try_join_all};
use futures::{FutureExt, stream};
use meridian_engine::pace::executor;
use meridian_engine::replica::Outgoing;
use meridian_engine::{CompactionLimits, CompressionOrder, CopyPart, OrderBy, Shard, ShardOptions, SimulatedDisk};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{Epoch, NodeId, Refusal};

use super::table::Definition;
use super::world::{Activity, CHUNK, Counts, ELSEWHERE, HISTORY_MIN, NODES, Replica, World, refused};
use crate::engine::options;

const LIVES: u64 = 4;
const WRITERS: usize = 3;
const TRANSACTIONS: usize = 6;
/// Longest life in simulated time. A longer one means that somebody waits for nothing.
const LIFE_MAX: Duration = Duration::from_secs(3600);
/// Interval at which a task looks whether its condition has come.
const LOOK_EVERY: Duration = Duration::from_millis(50);

type Work<'a> = LocalBoxFuture<'a, Result<(), String>>;

/// The running shards of one life.
struct Life<'a> {
    world: &'a World,
    disks: &'a [SimulatedDisk; 2],
    shards: [Replica; 2],
    is_copy_wanted: Cell<bool>,
    /// Whether the primary has proposed its follower for the in-sync set (R7).
    is_joined: Cell<bool>,
}

impl World {
    pub async fn run(self: Rc<Self>) -> Result<Counts, String> {
        let mut disks = NODES.map(|_| SimulatedDisk::new(self.random(u64::MAX)));
        for life in 0..=LIVES {
            let is_last = life == LIVES;
            self.appoint(life > 0 && !is_last && self.one_in(3));
            let running = Life::start(&self, &disks).await?;
            let lived = if is_last { running.heal().await } else { running.live(life == 0).await };
            lived.map_err(|what| format!("life {life}: {what}"))?;
            if running.is_joined.get() {
                self.replicas.borrow_mut().in_sync = NODES.into();
            }
            drop(running);
            disks = disks.each_ref().map(SimulatedDisk::crash);
        }
        let last = Life::start(&self, &disks).await?;
        for node in NODES {
            last.check_alone(node).await.map_err(|what| format!("node {node} alone: {what}"))?;
        }
        Ok(self.counts.take())
    }

    /// Begins an epoch with any in-sync replica as the primary. The other one may fall out of sync.
    fn appoint(&self, shrinks: bool) {
        let mut set = self.replicas.borrow_mut();
        set.epoch = Epoch(set.epoch.0 + 1);
        set.primary = set.in_sync[self.random(set.in_sync.len() as u64) as usize];
        if shrinks {
            set.in_sync = vec![set.primary];
        }
        set.followers = NODES.into_iter().filter(|node| !shrinks && !set.in_sync.contains(node)).collect();
    }

    fn options(&self, node: NodeId) -> ShardOptions {
        let small_count = 2 + self.random(4) as usize;
        ShardOptions {
            node,
            history: HISTORY_MIN + Duration::from_millis(self.random(3000)),
            flush_age: Duration::from_millis(200 + self.random(8000)),
            staged_bytes_max: [1 << 10, 1 << 20][self.random(2) as usize],
            memtable_bytes_max: 1 << 20,
            compaction: CompactionLimits { overlap_max: small_count, small_count, ..CompactionLimits::default() },
            ..options()
        }
    }
}

impl<'a> Life<'a> {
    async fn start(world: &'a World, disks: &'a [SimulatedDisk; 2]) -> Result<Self, String> {
        let open = async |at: usize| {
            let opened = Shard::open_on(disks[at].clone(), world.options(NODES[at])).await;
            opened.map(|(shard, _)| shard).map_err(|error| format!("a shard does not open: {error}"))
        };
        let shards = [open(0).await?, open(1).await?];
        Ok(Self { world, disks, shards, is_copy_wanted: Cell::new(false), is_joined: Cell::new(false) })
    }

    /// Works until the writers have finished, or the power fails.
    async fn live(&self, is_first: bool) -> Result<(), String> {
        let world = self.world;
        let work = async {
            self.take_office(is_first).await?;
            for disk in self.disks {
                disk.slow_down([0, 2, 10][world.random(3) as usize]);
            }
            if !world.one_in(4) {
                self.disks[world.random(2) as usize].cut_power(1 + world.random(900));
            }
            let writers = try_join_all((0..WRITERS).map(|_| self.write())).map(|written| written.map(drop));
            let readers = [self.read().boxed_local(), self.read().boxed_local()];
            let maintenance = self.shards.iter().map(|shard| self.keep_up(shard).boxed_local());
            select_all(maintenance.chain(readers).chain([writers.boxed_local(), self.alter().boxed_local()])).await.0
        };
        let cuts = self
            .disks
            .iter()
            .map(|disk| disk.power_lost().map(|()| world.count(Activity::PowerCut)).map(Ok).boxed_local());
        self.connected(cuts.chain([work.boxed_local()]).collect()).await
    }

    /// Ends all transactions, and waits until both replicas are in sync.
    async fn heal(&self) -> Result<(), String> {
        let work = async {
            self.take_office(false).await?;
            while !self.world.replicas.borrow().followers.is_empty() && !self.is_joined.get() {
                executor::sleep(LOOK_EVERY).await;
            }
            Ok(())
        };
        self.connected(vec![work.boxed_local()]).await
    }

    /// Makes a node the only replica, and reads it before and after its last purge.
    async fn check_alone(&self, node: NodeId) -> Result<(), String> {
        let (world, shard) = (self.world, self.shard(node));
        world.replicas.replace(ReplicaSet::alone(node, Epoch(world.epoch().0 + 1)));
        shard.open_chunk(world.spec()).await.map_err(refused)?;
        world.read(shard, world.snapshot(), None).await?;
        shard.purge(CHUNK).await.map_err(refused)?;
        world.read(shard, world.snapshot(), None).await?.ok_or("a new snapshot has ended")?;
        world.model.borrow_mut().check()
    }

    /// Runs tasks beside the network until one of them ends.
    async fn connected<'b>(&'b self, mut tasks: Vec<Work<'b>>) -> Result<(), String> {
        let ticks = join_all(self.shards.iter().map(Shard::tick_until_closed)).then(|_| pending());
        let late = executor::sleep(LIFE_MAX).map(|()| Err("somebody waits for nothing".to_owned()));
        tasks.extend([ticks.boxed_local(), late.boxed_local(), self.copy().boxed_local()]);
        for node in NODES {
            let failed = self.shard(node).failed().map(|error| Err(format!("a shard has failed: {error}")));
            tasks.extend([self.carry(node).boxed_local(), failed.boxed_local()]);
        }
        select_all(tasks).await.0
    }

    async fn carry(&self, from: NodeId) -> Result<(), String> {
        loop {
            for (chunk, outgoing) in self.shard(from).outgoing().await {
                match outgoing {
                    Outgoing::Message { to, message } => self.shard(to).deliver(chunk, from, message),
                    Outgoing::Copy { .. } => self.is_copy_wanted.set(true),
                    Outgoing::Proposal(proposal) if proposal.in_sync.len() == NODES.len() => self.is_joined.set(true),
                    Outgoing::Proposal(_) => {}
                    Outgoing::Outdated => return Err(format!("node {from} lacks acknowledged records")),
                }
            }
        }
    }

    async fn copy(&self) -> Result<(), String> {
        let Some(follower) = self.world.replicas.borrow().followers.first().copied() else { return pending().await };
        loop {
            executor::sleep(LOOK_EVERY).await;
            if !self.is_copy_wanted.take() {
                continue;
            }
            let mut copy = self.primary().copy_chunk(CHUNK, self.world.epoch()).await.map_err(refused)?;
            let mut parts = Vec::new();
            while !matches!(parts.last(), Some(CopyPart::Manifest(_))) {
                self.world.dawdle().await;
                parts.push(copy.next_part().await.map_err(refused)?);
            }
            match self.shard(follower).receive_chunk(self.world.spec(), copy.upto(), stream::iter(parts)).await {
                Ok(()) => self.world.count(Activity::Copy),
                // The follower has caught up meanwhile.
                Err(Refusal::Conflict(_)) => {}
                Err(refusal) => return Err(refused(refusal)),
            }
            self.is_copy_wanted.set(false);
        }
    }

    /// Opens the replicas in the new epoch, ends the transactions of the last life, and judges its reads.
    async fn take_office(&self, is_first: bool) -> Result<(), String> {
        let (world, set) = (self.world, self.world.replicas.borrow().clone());
        for node in set.peers().chain([set.primary]) {
            let (shard, spec) = (self.shard(node), world.spec());
            let opened = if is_first { shard.create_chunk(spec).await } else { shard.open_chunk(spec).await };
            // A follower that lost its power during a copy has no replica.
            if !set.followers.contains(&node) {
                opened.map_err(refused)?;
            }
        }
        world.is_claimed.set(false);
        let open: Vec<_> = world.open.borrow().iter().map(|(id, open)| (*id, open.holder)).collect();
        for (id, holder) in open {
            let commit = if holder == ELSEWHERE {
                let commit = *world.decided_elsewhere.borrow_mut().entry(id).or_default();
                world.resolve(self.primary(), id, commit).await.map(|()| commit)
            } else {
                world.decide(self.primary(), id, None).await
            };
            world.end(id, commit.map_err(refused)?);
        }
        world.read(self.primary(), world.snapshot(), None).await?;
        world.model.borrow_mut().check()
    }

    async fn write(&self) -> Result<(), String> {
        for _ in 0..TRANSACTIONS {
            while self.world.is_claimed.get() {
                executor::sleep(LOOK_EVERY).await;
            }
            self.world.transact(self.primary()).await?;
        }
        Ok(())
    }

    /// Reads at new snapshots, and again at old ones.
    async fn read(&self) -> Result<(), String> {
        let mut snapshot = self.world.snapshot();
        loop {
            if !self.world.one_in(3) {
                snapshot = self.world.snapshot();
            }
            self.world.read(self.primary(), snapshot, None).await?;
            self.world.dawdle().await;
            executor::sleep(Duration::from_millis(self.world.random(40))).await;
        }
    }

    /// Asks a shard for the work that it also does by its timers.
    async fn keep_up(&self, shard: &Replica) -> Result<(), String> {
        let (world, is_primary) = (self.world, std::ptr::eq(shard, self.primary()));
        loop {
            executor::sleep(Duration::from_millis(world.random(1500))).await;
            let done = match world.random(8) {
                0..=2 => shard.flush().await.map_err(Refusal::from),
                3 => shard.compact().await.map(drop).map_err(Refusal::from),
                4 if world.forces_purges => shard.purge(CHUNK).await,
                5 if is_primary => {
                    let by_value = OrderBy { column: 2, descending: world.one_in(2), nulls_first: false };
                    let order = CompressionOrder { segment_by: vec![1], order_by: vec![by_value] };
                    shard.compress(CHUNK, world.epoch(), order).await.map(|_| world.count(Activity::Compression))
                }
                6 if is_primary => shard.decompress(CHUNK, world.epoch()).await.map(drop),
                _ => Ok(()),
            };
            // A follower's replica may be absent, or give way to a copy.
            if is_primary || world.replicas.borrow().in_sync.len() == NODES.len() {
                done.map_err(refused)?;
            }
        }
    }

    /// Replaces the last column now and then, once the writers that are under way have finished (R18).
    async fn alter(&self) -> Result<(), String> {
        let world = self.world;
        if !world.forces_purges {
            return pending().await;
        }
        loop {
            executor::sleep(Duration::from_millis(world.random(20_000))).await;
            world.is_claimed.set(true);
            while !world.open.borrow().is_empty() {
                executor::sleep(LOOK_EVERY).await;
            }
            world.definition.set(Definition(world.definition.get().0 + 1));
            self.primary().open_chunk(world.spec()).await.map_err(refused)?;
            world.is_claimed.set(false);
            world.count(Activity::DroppedColumn);
        }
    }

    fn primary(&self) -> &Replica {
        self.shard(self.world.replicas.borrow().primary)
    }

    fn shard(&self, node: NodeId) -> &Replica {
        &self.shards[node.0 as usize]
    }
}
