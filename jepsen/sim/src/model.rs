//! Two real shards as the replicas of one chunk, beside a model of its rows. Clients insert, delete, update and reload
//! rows of a few distinct values, with savepoints and long snapshots. Flushes, compactions, compressions, purges,
//! copies, new indexes and dropped columns run between them, and the power fails at any disk operation.
//!
//! The model only counts: a snapshot has the rows that the commits up to it added, less those that they removed. Every
//! scan and look-up must equal that, and at the end so must each replica alone.
//!
//! A run with backups has two chunks. Each backup is restored into a new cluster, which must equal the model as well.
//! A run with an archive takes steps after a backup. The new cluster replays them, and must equal the model after each.
//! A run with a tier moves its chunks there, merges their commit timestamps and collects their garbage meanwhile.

mod table;

mod archived;
mod counts;
mod stored_backups;

mod world;

mod key_searches;
mod shared_syncs;

mod clients;

mod backups;

mod archive;
mod tier;

mod lives;

mod restores;

mod replays;

use std::cell::RefCell;
use std::panic::{AssertUnwindSafe, catch_unwind};

use meridian_engine::pace::executor::simulate;
use meridian_engine::replica::planted::{EngineBug, plant};

use self::archived::ModelArchive;
use self::stored_backups::ModelBackups;
use self::world::ModelWorld;
pub use self::world::{ActivityCounts, ModelActivity, StatementBug};
use crate::seeds::panic_text;

const LIVES: u64 = 4;

/// A bug for a run with backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BackupBug {
    /// R35: a capture looks up the commit records of write intents with the timestamp 0.
    RecordChunkAskedWithZero,
    Engine(EngineBug),
}

/// A bug for a run with an archive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArchiveBug {
    /// R53: a step has only the recent commits of a chunk that the last cut lacked.
    NewChunkTakenForOld,
    Engine(EngineBug),
}

/// Runs one seed, from new disks to the final check. Returns what happened, or the first broken promise.
pub fn run(seed: u64, bug: Option<EngineBug>) -> Result<ActivityCounts, String> {
    planted(seed, bug, async move {
        let world = ModelWorld::new(seed, None);
        world.run(world.new_disks(), LIVES).await.map(|()| world.counts.take())
    })
}

/// Like [`run`], with clients that break a rule of tombstones.
pub fn run_with_statement_bug(seed: u64, bug: StatementBug) -> Result<ActivityCounts, String> {
    planted(seed, None, async move {
        let mut world = ModelWorld::new(seed, None);
        world.statement_bug = Some(bug);
        world.run(world.new_disks(), LIVES).await.map(|()| world.counts.take())
    })
}

/// Like [`run`], with backups and their restores.
pub fn run_with_backups(seed: u64, bug: Option<BackupBug>) -> Result<ActivityCounts, String> {
    let in_engine = if let Some(BackupBug::Engine(bug)) = bug { Some(bug) } else { None };
    planted(seed, in_engine, async move {
        let world = ModelWorld::new(seed, Some(ModelBackups::new(bug == Some(BackupBug::RecordChunkAskedWithZero))));
        world.run(world.new_disks(), LIVES).await?;
        world.check_backups().await.map(|()| world.counts.take())
    })
}

/// Like [`run`], with a continuous archive and its replay. Every fourth seed has a tier too.
pub fn run_with_archive(seed: u64, bug: Option<ArchiveBug>) -> Result<ActivityCounts, String> {
    let in_engine = if let Some(ArchiveBug::Engine(bug)) = bug { Some(bug) } else { None };
    planted(seed, in_engine, async move {
        let world = ModelWorld::new(seed, Some(ModelBackups::default()));
        let mut world = if seed % 4 == 3 { world.with_tier() } else { world };
        let takes_new_for_old = bug == Some(ArchiveBug::NewChunkTakenForOld);
        world.archive = Some(ModelArchive { takes_new_for_old, steps: RefCell::default() });
        world.run(world.new_disks(), LIVES).await?;
        world.check_archive().await.map(|()| world.counts.take())
    })
}

/// Like [`run`], with a tier. Every fourth seed has backups too.
pub fn run_with_tier(seed: u64, bug: Option<EngineBug>) -> Result<ActivityCounts, String> {
    planted(seed, bug, async move {
        let world = ModelWorld::new(seed, (seed % 4 == 3).then(ModelBackups::default)).with_tier();
        world.run(world.new_disks(), LIVES).await?;
        world.check_backups().await.map(|()| world.counts.take())
    })
}

fn planted(
    seed: u64,
    bug: Option<EngineBug>,
    run: impl Future<Output = Result<ActivityCounts, String>>,
) -> Result<ActivityCounts, String> {
    plant(bug);
    let ran = catch_unwind(AssertUnwindSafe(|| simulate(seed, run)));
    plant(None);
    ran.unwrap_or_else(|panic| Err(panic_text(panic.as_ref())))
}
