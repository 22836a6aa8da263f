//! A cluster, old copies of its directories and its clones share one store (R44, R45). The catalog and the decisions
//! about timelines are the product's code. Rows, rounds, backups and the store are models.

use std::collections::{BTreeMap, BTreeSet};

use meridian_cluster::CatalogView;
use meridian_meta::catalog::{Catalog, CommandProposal};
use meridian_proto::StartNonce;
use meridian_proto::command::MetaCommand;
use meridian_proto::timeline::{CatalogTimeline, StoreTimelines, TIER_ANNOUNCEMENT, TimelinePoint};
use rand::seq::IteratorRandom;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;

const STEPS: usize = 150;
const CHUNKS: usize = 3;
const CLUSTERS_MAX: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimelineBug {
    /// A backup inherits from the store's newest one.
    NewestInherited,
    /// Retention drops the backups of all timelines.
    ForeignBackupsExpire,
    /// The collector spares the objects of other timelines, but not those from before the fork.
    SharedObjectsCollected,
    /// The collector does not read the timelines again after its grace.
    TimelinesReadOnce,
    /// An announcement does not change the catalog first.
    PointReused,
    /// A round announces only before its upload.
    RecordUnannounced,
    /// A cluster takes its own earlier history for other timelines.
    RestartForks,
}

/// The events of a run.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TimelineCounts {
    pub old_copies: u64,
    pub clones: u64,
    pub inherited_after_fork: u64,
    pub collected_after_fork: u64,
}

/// The contents of all directories of a cluster.
#[derive(Clone, Default)]
struct Directories {
    catalog: Catalog,
    timestamp: u64,
    chunks: [ChunkVersion; CHUNKS],
    /// The objects that tier records name.
    tiered: BTreeSet<u64>,
    /// The acknowledged backups that this timeline has not let expire.
    backups: BTreeSet<u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct ChunkVersion {
    commit: u64,
    rows: u64,
}

#[derive(Default)]
struct Cluster {
    directories: Directories,
    /// The nonce of the leader's process; `None` while the cluster is stopped.
    leader: Option<StartNonce>,
    uploading: Option<u64>,
    garbage: Vec<u64>,
    /// Copies that the cluster has not gone beyond yet. A start of one could not be told from a restart.
    fresh_copies: Vec<Directories>,
}

struct StoredBackup {
    origin: TimelinePoint,
    cut: u64,
    chunk_backups: [ChunkVersion; CHUNKS],
}

struct World {
    random: ChaCha8Rng,
    bug: Option<TimelineBug>,
    clusters: Vec<Cluster>,
    old_copies: Vec<Directories>,
    announced: BTreeMap<TimelinePoint, CatalogTimeline>,
    objects: BTreeMap<u64, TimelinePoint>,
    backups: BTreeMap<u64, StoredBackup>,
    counts: TimelineCounts,
}

/// Returns the events of a seed, or its first broken promise. One seed in four starts no copy.
pub fn run(seed: u64, bug: Option<TimelineBug>) -> Result<TimelineCounts, String> {
    let (old_copies, announced, objects, backups, counts) = Default::default();
    let (random, clusters) = (ChaCha8Rng::seed_from_u64(seed), vec![Cluster::default()]);
    let mut world = World { random, bug, clusters, old_copies, announced, objects, backups, counts };
    for _ in 0..STEPS {
        world.step(!seed.is_multiple_of(4))?;
        world.check()?;
    }
    world.check_end().map(|()| world.counts)
}

impl World {
    fn step(&mut self, makes_copies: bool) -> Result<(), String> {
        let at = self.random.random_range(0..self.clusters.len());
        let (is_full, cluster) = (self.clusters.len() == CLUSTERS_MAX, &mut self.clusters[at]);
        match (self.random.random_range(0..14), cluster.leader) {
            (0, _) if makes_copies => cluster.fresh_copies.push(cluster.directories.clone()),
            (1, _) if !is_full => self.start_copy(at),
            (2, _) | (3..6, None) => self.start(at),
            (_, None) => {}
            (3, _) => cluster.leader = None,
            (4..7, _) => self.advance_round(at),
            (7, _) => _ = cluster.directories.tiered.pop_first(),
            (8..10, _) => self.collect(at),
            (10, _) => self.back_up(at)?,
            _ => {
                cluster.directories.timestamp += self.random.random_range(1..10);
                let written = ChunkVersion { commit: cluster.directories.timestamp, rows: self.random.random() };
                cluster.directories.chunks[self.random.random_range(0..CHUNKS)] = written;
            }
        }
        Ok(())
    }

    /// A start, a crash with a restart, or a new leader.
    fn start(&mut self, at: usize) {
        let cluster = &mut self.clusters[at];
        (cluster.leader, cluster.uploading) = (Some(StartNonce(self.random.random())), None);
        cluster.garbage.clear();
        self.change_catalog(at);
        self.announce(at);
        self.outdate_copies(at);
    }

    /// Starts a copy beside a cluster, or in its place. The copy has no right to what was deleted before its start.
    fn start_copy(&mut self, at: usize) {
        let Some(mut directories) = self.old_copies.iter().choose(&mut self.random).cloned() else { return };
        if self.clusters[at].leader.is_some() && self.random.random() {
            self.counts.clones += 1;
        } else {
            self.clusters[at].leader = None;
            self.counts.old_copies += 1;
        }
        directories.tiered.retain(|object| self.objects.contains_key(object));
        directories.backups.retain(|number| self.backups.contains_key(number));
        self.clusters.push(Cluster { directories, ..Cluster::default() });
        self.start(self.clusters.len() - 1);
    }

    /// Uploads an object, or appends the record for the uploaded one.
    fn advance_round(&mut self, at: usize) {
        if let Some(object) = self.clusters[at].uploading.take() {
            self.clusters[at].directories.tiered.insert(object);
            if self.bug != Some(TimelineBug::RecordUnannounced) {
                self.announce(at);
            }
        } else {
            let (object, origin) = (self.random.random(), self.announce(at));
            self.objects.insert(object, origin);
            self.clusters[at].uploading = Some(object);
        }
        self.outdate_copies(at);
    }

    /// Deletes the garbage of the last pass, and finds that of the next.
    fn collect(&mut self, at: usize) {
        let (timelines, bug) = (self.timelines(at), self.bug);
        let is_exclusive = |origin: &TimelinePoint| match bug {
            Some(TimelineBug::SharedObjectsCollected) => timelines.own.contains(*origin),
            _ => timelines.is_exclusive(Some(*origin)),
        };
        let Cluster { directories, uploading, garbage, .. } = &mut self.clusters[at];
        for object in garbage.drain(..) {
            if bug == Some(TimelineBug::TimelinesReadOnce) || self.objects.get(&object).is_some_and(is_exclusive) {
                self.objects.remove(&object);
                self.counts.collected_after_fork += u64::from(timelines.is_forked());
            }
        }
        let exclusive = self.objects.iter().filter(|(_, origin)| is_exclusive(origin)).map(|(object, _)| *object);
        garbage.extend(exclusive.filter(|object| !directories.tiered.contains(object) && *uploading != Some(*object)));
    }

    /// Takes a backup, and lets all earlier ones expire.
    fn back_up(&mut self, at: usize) -> Result<(), String> {
        self.change_catalog(at);
        let (origin, timelines, bug) = (self.announce(at), self.timelines(at), self.bug);
        let directories = &mut self.clusters[at].directories;
        let is_base = |backup: &&StoredBackup| {
            bug == Some(TimelineBug::NewestInherited) || timelines.is_after_forks(backup.origin)
        };
        let base = self.backups.values().rfind(is_base);
        let chunk_backups = std::array::from_fn(|chunk| match base {
            Some(base) if directories.chunks[chunk].commit <= base.cut => base.chunk_backups[chunk],
            _ => directories.chunks[chunk],
        });
        if chunk_backups != directories.chunks {
            return Err(format!("a backup of cluster {at} holds other rows than the cluster"));
        }
        self.counts.inherited_after_fork += u64::from(base.is_some() && timelines.is_forked());
        let number = self.backups.keys().next_back().map_or(1, |last| last + 1);
        self.backups.retain(|_, backup| {
            bug != Some(TimelineBug::ForeignBackupsExpire) && !timelines.is_exclusive(Some(backup.origin))
        });
        self.backups.insert(number, StoredBackup { origin, cut: directories.timestamp, chunk_backups });
        directories.backups = [number].into();
        self.outdate_copies(at);
        Ok(())
    }

    fn outdate_copies(&mut self, at: usize) {
        self.old_copies.append(&mut self.clusters[at].fresh_copies);
    }

    fn change_catalog(&mut self, at: usize) {
        let Cluster { directories: Directories { catalog, .. }, leader, .. } = &mut self.clusters[at];
        // Some entries of the log change nothing.
        let index = catalog.version().0 + self.random.random_range(1..3);
        let command = MetaCommand::SetSetting { name: TIER_ANNOUNCEMENT.to_owned(), value: Some(index.to_string()) };
        catalog.apply_entry(index, CommandProposal::once(command), leader.expect("only a running cluster acts"));
    }

    fn timeline(&self, at: usize) -> CatalogTimeline {
        let whole = self.clusters[at].directories.catalog.whole();
        CatalogView::default().apply(&whole).expect("a whole catalog leaves no gap").timeline()
    }

    fn announce(&mut self, at: usize) -> TimelinePoint {
        if self.bug != Some(TimelineBug::PointReused) {
            self.change_catalog(at);
        }
        let timeline = self.timeline(at);
        let (tip, forks) = (timeline.tip(), self.bug == Some(TimelineBug::RestartForks));
        self.announced.retain(|point, _| forks || !timeline.contains(*point));
        self.announced.insert(tip, timeline);
        tip
    }

    fn timelines(&self, at: usize) -> StoreTimelines {
        let (own, announced) = (self.timeline(at), self.announced.keys().copied());
        let tips = match self.bug {
            Some(TimelineBug::RestartForks) => announced.filter(|point| point.segment != own.tip().segment).collect(),
            _ => own.foreign_tips(announced),
        };
        StoreTimelines { own, others: tips.iter().map(|tip| self.announced[tip].clone()).collect() }
    }

    /// Every cluster that has run, stopped or not, still has its objects and its backups.
    fn check(&self) -> Result<(), String> {
        for (at, Cluster { directories, .. }) in self.clusters.iter().enumerate() {
            if !directories.tiered.iter().all(|object| self.objects.contains_key(object)) {
                return Err(format!("cluster {at} has lost an object"));
            }
            if !directories.backups.iter().all(|number| self.backups.contains_key(number)) {
                return Err(format!("cluster {at} has lost a backup"));
            }
        }
        Ok(())
    }

    /// The last cluster knows whether there were others. Once they are released, the store holds only what it needs.
    fn check_end(&mut self) -> Result<(), String> {
        let at = self.clusters.len() - 1;
        self.start(at);
        if self.timelines(at).is_forked() != (at > 0) {
            return Err(format!("cluster {at} is wrong about a fork"));
        }
        self.announced.clear();
        self.collect(at);
        self.collect(at);
        self.back_up(at)?;
        let is_clean = self.objects.keys().eq(&self.clusters[at].directories.tiered) && self.backups.len() == 1;
        if is_clean { Ok(()) } else { Err("garbage is never deleted".to_owned()) }
    }
}
