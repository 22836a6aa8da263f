//! The lives of a model run. Each one is an epoch: both shards start, clients and maintenance work, and both shards end
//! without warning. The world is the shards' network and catalog.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{LocalBoxFuture, join_all, pending, select_all, try_join_all};
use futures::{FutureExt, stream};
use meridian_engine::pace::executor;
use meridian_engine::replica::OutboxEntry;
use meridian_engine::segment::SegmentLimits;
use meridian_engine::{
    CompactionLimits, CompressionOrder, CopyPart, OrderBy, Shard, ShardOptions, SimulatedDisk, TierBackend,
};
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::{ChunkId, Epoch, NodeId, Rejection};

use super::table::ModelSchema;
use super::world::{HISTORY_MIN, ModelActivity, ModelReplica, ModelWorld, NODES, unexpected_rejection};
use crate::engine::options;

const WRITERS: u64 = 3;
const TRANSACTIONS: usize = 6;
/// Longest life in simulated time. A longer one means that somebody waits for nothing.
const LIFE_MAX: Duration = Duration::from_secs(3600);
/// Interval at which a task polls its condition.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

type Work<'a> = LocalBoxFuture<'a, Result<(), String>>;

/// The running shards of one life.
struct Life<'a> {
    world: &'a ModelWorld,
    disks: &'a [SimulatedDisk; 2],
    shards: [ModelReplica; 2],
    copies_wanted: RefCell<BTreeSet<ChunkId>>,
    /// The chunks whose primary has proposed its lagging replica for the in-sync set (R7).
    joined: RefCell<BTreeSet<ChunkId>>,
}

impl ModelWorld {
    pub fn new_disks(&self) -> [SimulatedDisk; 2] {
        NODES.map(|_| SimulatedDisk::new(self.random(u64::MAX)))
    }

    /// Runs this number of lives with clients, and checks each replica at the end.
    pub async fn run(&self, mut disks: [SimulatedDisk; 2], lives: u64) -> Result<(), String> {
        for life in 0..=lives {
            let (is_first, is_last) = (self.epoch() == Epoch(0), life == lives);
            self.reset_tier();
            self.appoint(life > 0 && !is_last && self.one_in(3));
            let running = Life::start(self, &disks).await?;
            let lived = if is_last { running.heal().await } else { running.live(is_first).await };
            lived.map_err(|what| format!("life {life}: {what}"))?;
            if running.is_joined() {
                self.replicas.borrow_mut().in_sync = NODES.into();
            }
            drop(running);
            disks = disks.each_ref().map(SimulatedDisk::crash);
        }
        let last = Life::start(self, &disks).await?;
        for node in NODES {
            last.check_alone(node).await.map_err(|what| format!("node {node} alone: {what}"))?;
        }
        Ok(())
    }

    /// Begins an epoch with any in-sync replica as the primary. The other one may fall out of sync.
    fn appoint(&self, shrinks: bool) {
        let mut set = self.replicas.borrow_mut();
        set.epoch = Epoch(set.epoch.0 + 1);
        set.primary = set.in_sync[self.random(set.in_sync.len() as u64) as usize];
        if shrinks {
            set.in_sync = vec![set.primary];
        }
        set.wanted = NODES.into();
        set.lagging = NODES.into_iter().filter(|node| !shrinks && !set.in_sync.contains(node)).collect();
    }

    pub async fn open_shard(&self, disk: &SimulatedDisk, node: NodeId) -> Result<ModelReplica, String> {
        let opened = Shard::open_on(disk.clone(), self.options(node)).await;
        let (shard, _) = opened.map_err(|error| format!("a shard does not open: {error}"))?;
        self.set_indexes(&shard);
        Ok(shard)
    }

    fn options(&self, node: NodeId) -> ShardOptions {
        let small_count = 2 + self.random(4) as usize;
        ShardOptions {
            cluster: self.cluster,
            node,
            objects: self.tier.as_ref().map(|tier| Arc::clone(&tier.objects) as Arc<dyn TierBackend>),
            history: HISTORY_MIN + Duration::from_millis(self.random(3000)),
            flush_age: Duration::from_millis(200 + self.random(8000)),
            intent_bytes_max: [1 << 10, 1 << 20][self.random(2) as usize],
            memtable_bytes_max: 1 << 20,
            small_row_group: SegmentLimits {
                row_group_rows_max: 2 + self.random(12) as usize,
                ..SegmentLimits::default()
            },
            compaction: CompactionLimits { overlap_max: small_count, small_count, ..CompactionLimits::default() },
            ..options()
        }
    }
}

impl<'a> Life<'a> {
    async fn start(world: &'a ModelWorld, disks: &'a [SimulatedDisk; 2]) -> Result<Self, String> {
        let shards = [world.open_shard(&disks[0], NODES[0]).await?, world.open_shard(&disks[1], NODES[1]).await?];
        Ok(Self { world, disks, shards, copies_wanted: RefCell::default(), joined: RefCell::default() })
    }

    /// Works until the writers have finished, or the power fails.
    async fn live(&self, is_first: bool) -> Result<(), String> {
        let world = self.world;
        let work = async {
            self.promote(is_first).await?;
            // A backup of the last life goes on while its transactions are still in doubt.
            let backups = match &world.archive {
                Some(archive) => world.write_archive(self.primary(), archive).boxed_local(),
                None => world.back_up(self.primary()).boxed_local(),
            };
            select_all([backups, self.serve().boxed_local()]).await.0
        };
        let cuts = self
            .disks
            .iter()
            .map(|disk| disk.power_lost().map(|()| world.count(ModelActivity::PowerCut)).map(Ok).boxed_local());
        self.connected(cuts.chain([work.boxed_local()]).collect()).await
    }

    async fn serve(&self) -> Result<(), String> {
        let world = self.world;
        self.end_transactions().await?;
        for disk in self.disks {
            disk.slow_down([0, 2, 10][world.random(3) as usize]);
        }
        if !world.one_in(4) {
            self.disks[world.random(2) as usize].cut_power(1 + world.random(900));
        }
        // Every new snapshot lifts later commits above a backup's cut, which would hide the backup's mistakes.
        // A step needs more writers, since only a concurrent one adds a row that a tombstone names and spares.
        let writers_min = if world.archive.is_some() { 2 } else { 1 };
        let (writers, readers) =
            if world.backups.is_some() { (writers_min + world.random(2), 0) } else { (WRITERS, 2) };
        let busy = if world.one_in(4) { &world.chunks[..1] } else { &world.chunks };
        let writers = try_join_all((0..writers).map(|_| self.write(busy))).map(|written| written.map(drop));
        let readers = (0..readers).map(|_| self.read().boxed_local());
        let maintenance = self.shards.iter().map(|shard| self.keep_up(shard).boxed_local());
        let others = [writers.boxed_local(), self.alter().boxed_local(), world.tend_tier(self.primary()).boxed_local()];
        select_all(maintenance.chain(readers).chain(others)).await.0
    }

    /// Ends all transactions, and waits until both replicas are in sync.
    async fn heal(&self) -> Result<(), String> {
        let work = async {
            self.promote(false).await?;
            self.end_transactions().await?;
            while !self.world.replicas.borrow().lagging.is_empty() && !self.is_joined() {
                executor::sleep(POLL_INTERVAL).await;
            }
            Ok(())
        };
        self.connected(vec![work.boxed_local()]).await
    }

    /// Makes a node the only replica, and reads it before and after its last purge.
    async fn check_alone(&self, node: NodeId) -> Result<(), String> {
        let (world, shard) = (self.world, self.shard(node));
        world.replicas.replace(ReplicaSet::alone(node, Epoch(world.epoch().0 + 1)));
        for chunk in world.chunks.iter().copied() {
            shard.open_chunk(world.spec(chunk)).await.map_err(unexpected_rejection)?;
            world.read(shard, chunk, world.snapshot(), None).await?;
            shard.purge(chunk).await.map_err(unexpected_rejection)?;
            world.read(shard, chunk, world.snapshot(), None).await?.ok_or("a new snapshot has ended")?;
        }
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
                    OutboxEntry::Message { to, message } => self.shard(to).deliver(chunk, from, message),
                    OutboxEntry::Copy { .. } => drop(self.copies_wanted.borrow_mut().insert(chunk)),
                    OutboxEntry::Proposal(proposal) if proposal.in_sync.len() == NODES.len() => {
                        self.joined.borrow_mut().insert(chunk);
                    }
                    OutboxEntry::Proposal(_) => {}
                    OutboxEntry::Outdated => return Err(format!("node {from} lacks acknowledged records")),
                }
            }
        }
    }

    async fn copy(&self) -> Result<(), String> {
        let Some(follower) = self.world.replicas.borrow().lagging.first().copied() else { return pending().await };
        loop {
            executor::sleep(POLL_INTERVAL).await;
            let Some(chunk) = self.copies_wanted.borrow_mut().pop_first() else { continue };
            let mut copy = self.primary().copy_chunk(chunk, self.world.epoch()).await.map_err(unexpected_rejection)?;
            let mut parts = Vec::new();
            while !matches!(parts.last(), Some(CopyPart::Manifest(_))) {
                self.world.random_pause().await;
                parts.push(copy.next_part().await.map_err(unexpected_rejection)?);
            }
            match self.shard(follower).receive_chunk(self.world.spec(chunk), copy.upto(), stream::iter(parts)).await {
                Ok(()) => self.world.count(ModelActivity::Copy),
                // The lagging replica has caught up meanwhile.
                Err(Rejection::Conflict(_)) => {}
                Err(rejection) => return Err(unexpected_rejection(rejection)),
            }
            self.copies_wanted.borrow_mut().remove(&chunk);
        }
    }

    /// Opens the replicas in the new epoch.
    async fn promote(&self, is_first: bool) -> Result<(), String> {
        let (world, set) = (self.world, self.world.replicas.borrow().clone());
        for node in set.peers().chain([set.primary]) {
            for chunk in &world.chunks {
                let (shard, spec) = (self.shard(node), world.spec(*chunk));
                let opened = if is_first { shard.create_chunk(spec).await } else { shard.open_chunk(spec).await };
                // A node that lost its power during a replica copy has no replica.
                if !set.lagging.contains(&node) {
                    opened.map_err(unexpected_rejection)?;
                }
            }
        }
        world.is_fenced.set(false);
        Ok(())
    }

    /// Ends the transactions of the last life, and judges its reads.
    async fn end_transactions(&self) -> Result<(), String> {
        let world = self.world;
        let open: Vec<_> = world.open.borrow().keys().copied().collect();
        for id in open {
            world.finish(self.primary(), id, None).await.map_err(unexpected_rejection)?;
        }
        for chunk in &world.chunks {
            world.read(self.primary(), *chunk, world.snapshot(), None).await?;
        }
        world.model.borrow_mut().check()
    }

    async fn write(&self, chunks: &[ChunkId]) -> Result<(), String> {
        for _ in 0..TRANSACTIONS {
            while self.world.is_fenced.get() || self.world.tier.as_ref().is_some_and(|tier| tier.is_quiet.get()) {
                executor::sleep(POLL_INTERVAL).await;
            }
            self.world.transact(self.primary(), chunks).await?;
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
            self.world.read(self.primary(), self.world.pick(&self.world.chunks), snapshot, None).await?;
            self.world.random_pause().await;
            executor::sleep(Duration::from_millis(self.world.random(40))).await;
        }
    }

    /// Asks a shard for the work that it also does by its timers.
    async fn keep_up(&self, shard: &ModelReplica) -> Result<(), String> {
        let (world, is_primary) = (self.world, std::ptr::eq(shard, self.primary()));
        loop {
            executor::sleep(Duration::from_millis(world.random(1500))).await;
            let chunk = world.pick(&world.chunks);
            let done = match world.random(8) {
                // An erasure fails while a record waits for the other replica.
                0 if world.forces_purges => shard.erase_log().await.or(Ok(())),
                0..=2 => shard.flush().await.map_err(Rejection::from),
                3 => shard.compact().await.map(drop).map_err(Rejection::from),
                4 if world.forces_purges => shard.purge(chunk).await,
                5 if is_primary => {
                    let by_value = OrderBy { column: 2, descending: world.one_in(2), nulls_first: false };
                    // Only an order by time is cut into bands.
                    let order_by = if world.one_in(2) { vec![by_value] } else { Vec::new() };
                    let order = CompressionOrder { segment_by: vec![1], order_by };
                    shard.compress(chunk, world.epoch(), order).await.map(|_| world.count(ModelActivity::Compression))
                }
                6 if is_primary => shard.decompress(chunk, world.epoch()).await.map(drop),
                7 => {
                    world.set_indexes(shard);
                    world.count(ModelActivity::ChangedIndexes);
                    Ok(())
                }
                _ => Ok(()),
            };
            // A tier record interrupts rewrites, and until it arrives a backup may name objects that are gone.
            let is_overtaken = world.tier.is_some() && (!is_primary || matches!(done, Err(Rejection::Unavailable(_))));
            // A lagging replica may be absent, or be replaced by a new copy.
            if !is_overtaken && (is_primary || world.replicas.borrow().in_sync.len() == NODES.len()) {
                done.map_err(unexpected_rejection)?;
            }
        }
    }

    /// Replaces or adds a column now and then, once the writers that are under way have finished (R18).
    async fn alter(&self) -> Result<(), String> {
        let world = self.world;
        if !world.forces_purges {
            return pending().await;
        }
        loop {
            executor::sleep(Duration::from_millis(world.random(20_000))).await;
            world.is_fenced.set(true);
            while !world.open.borrow().is_empty() {
                executor::sleep(POLL_INTERVAL).await;
            }
            let (old, adds) = (world.definition.get(), world.one_in(3));
            world
                .definition
                .set(ModelSchema { extra: old.extra + u16::from(!adds), added: old.added + u16::from(adds) });
            for chunk in &world.chunks {
                let open = async || self.primary().open_chunk(world.spec(*chunk)).await;
                match open().await {
                    // A tier record has interrupted the purge.
                    Err(Rejection::Unavailable(_)) if world.tier.is_some() => open().await,
                    opened => opened,
                }
                .map_err(unexpected_rejection)?;
            }
            world.is_fenced.set(false);
            world.count(if adds { ModelActivity::AddedColumn } else { ModelActivity::DroppedColumn });
        }
    }

    fn is_joined(&self) -> bool {
        self.joined.borrow().len() == self.world.chunks.len()
    }

    fn primary(&self) -> &ModelReplica {
        self.shard(self.world.replicas.borrow().primary)
    }

    fn shard(&self, node: NodeId) -> &ModelReplica {
        &self.shards[node.0 as usize]
    }
}
