//! Restored backups and replayed steps agree with the model under many seeds, and their planted bugs are caught.
//!
//! To run more seeds without a time limit: `MERIDIAN_SIM_SEEDS=1000000 cargo test -p jepsen-sim --test
//! backups every_backup -- --nocapture`, or the same with `every_step`.

use std::fmt::Debug;

use jepsen_sim::model::{ActivityCounts, ArchiveBug, BackupBug, ModelActivity, run_with_archive, run_with_backups};
use jepsen_sim::seeds::{SeedRange, again};
#[cfg(debug_assertions)]
use meridian_engine::replica::planted::EngineBug;

const SEEDS_MOST: u64 = 12;
const ARCHIVE_SEEDS_MOST: u64 = 4;
/// Seeds within which a planted bug must be caught.
const PLANTED_SEEDS_MAX: u64 = 500;

#[test]
fn every_backup_is_restored_to_the_rows_of_its_timestamp() {
    if let Some(all) = run_seeds("every_backup", SEEDS_MOST, |seed| run_with_backups(seed, None)) {
        use ModelActivity::*;
        let changes = [
            CommitOverTwoChunks,
            SharedSyncOfTwoChunks,
            RollbackToSavepoint,
            Compression,
            AddedColumn,
            DroppedColumn,
            Copy,
        ];
        let captures = [PowerCut, Backup, ResumedBackup, OvertakenCut, CommitHeard, KeptChunkBackup, SharedFile];
        let restores = [Restore, EarlierRestore, InterruptedRestore, RejectedChunkBackup];
        for activity in changes.into_iter().chain(captures).chain(restores) {
            assert!(all.contains_key(&activity), "no {activity:?} in {all:?}");
        }
    }
}

#[test]
fn the_same_seed_takes_the_same_backups() {
    assert_eq!(run_with_backups(0, None), run_with_backups(0, None));
}

/// The sum of the activities; `None` if fewer than `most` seeds were asked for.
fn run_seeds(
    test: &str,
    most: u64,
    run: impl Fn(u64) -> Result<ActivityCounts, String> + Sync,
) -> Option<ActivityCounts> {
    let ran = SeedRange::asked(most).run(run);
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again(test, seed, None::<()>)));
    let mut all = ActivityCounts::new();
    runs.iter().flatten().for_each(|(activity, count)| *all.entry(*activity).or_default() += count);
    println!("{} seeds: {all:?}", runs.len());
    (runs.len() as u64 >= most).then_some(all)
}

fn check_caught(bug: BackupBug) {
    check_wrong_rows(bug, run_with_backups);
}

/// The bug must lead to wrong rows in a restored cluster.
fn check_wrong_rows<B: Copy + Debug + Sync>(bug: B, run: fn(u64, Option<B>) -> Result<ActivityCounts, String>) {
    let is_about_rows = |what: &String| ["has lost", "too many", "rows instead"].iter().any(|of| what.contains(of));
    let run = |seed| run(seed, Some(bug)).err().filter(is_about_rows).map_or(Ok(()), Err);
    let Err((seed, what)) = SeedRange::up_to(PLANTED_SEEDS_MAX).run(run) else { panic!("{bug:?} is not caught") };
    println!("{bug:?}, seed {seed}: {what}");
    assert!(what.contains("restore"), "{what}");
}

#[test]
fn commit_lookup_at_zero_tears_transaction() {
    check_caught(BackupBug::RecordChunkAskedWithZero);
}

#[test]
#[cfg(debug_assertions)]
fn chunk_backup_reused_despite_intent_misses_commit() {
    check_caught(BackupBug::Engine(EngineBug::BackupReusedDespiteIntent));
}

#[test]
#[cfg(debug_assertions)]
fn chunk_backup_reused_despite_commit_misses_rows() {
    check_caught(BackupBug::Engine(EngineBug::BackupReusedDespiteCommit));
}

#[test]
#[cfg(debug_assertions)]
fn restored_transactions_are_mistaken_for_new_ones() {
    check_caught(BackupBug::Engine(EngineBug::TransactionsRestored));
}

#[test]
#[cfg(debug_assertions)]
fn restored_rows_above_the_cut_appear_later() {
    check_caught(BackupBug::Engine(EngineBug::LaterRowsRestored));
}

#[test]
fn every_step_is_replayed_to_the_rows_of_its_cut() {
    if let Some(all) = run_seeds("every_step", ARCHIVE_SEEDS_MOST, |seed| run_with_archive(seed, None)) {
        use ModelActivity::*;
        let changes = [CommitOverTwoChunks, RollbackToSavepoint, Compression, PowerCut, RaisedFloor];
        let steps = [IdleChunk, NewChunk, CommitHeardByStep, ArchivedHashes, ArchivedRange];
        for activity in changes.into_iter().chain(steps).chain([ReplayedStep, ReplayedColumnChange]) {
            assert!(all.contains_key(&activity), "no {activity:?} in {all:?}");
        }
    }
}

#[test]
fn the_same_seed_takes_the_same_steps() {
    assert_eq!(run_with_archive(0, None), run_with_archive(0, None));
}

#[test]
#[cfg(debug_assertions)]
fn a_step_without_the_survivors_of_its_tombstones_loses_them() {
    check_wrong_rows(ArchiveBug::Engine(EngineBug::SurvivorsNotArchived), run_with_archive);
}

#[test]
#[cfg(debug_assertions)]
fn a_step_that_does_not_fence_an_idle_chunk_misses_a_slow_commit() {
    check_wrong_rows(ArchiveBug::Engine(EngineBug::IdleChunkNotFenced), run_with_archive);
}

#[test]
#[cfg(debug_assertions)]
fn a_step_without_its_purged_tombstones_keeps_deleted_rows() {
    check_wrong_rows(ArchiveBug::Engine(EngineBug::PurgedTombstonesNotArchived), run_with_archive);
}

#[test]
fn a_new_chunk_that_is_archived_like_an_old_one_loses_its_old_commits() {
    check_wrong_rows(ArchiveBug::NewChunkTakenForOld, run_with_archive);
}
