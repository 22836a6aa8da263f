//! Restored backups and replayed steps agree with the model under many seeds, and their planted bugs are caught.
//!
//! To run more seeds: `MERIDIAN_SIM_SEEDS=1000000 cargo test --test simulations
//! every_backup -- --nocapture`, or the same with `every_step`.

use std::fmt::Debug;

use jepsen_sim::model::{ActivityCounts, ArchiveBug, BackupBug, ModelActivity, run_with_archive, run_with_backups};
use jepsen_sim::seeds::{SeedRange, again};
#[cfg(debug_assertions)]
use meridian_engine::replica::planted::EngineBug;

const SEEDS: u64 = 12;
const ARCHIVE_SEEDS: u64 = 4;
/// Seeds within which each required activity must occur.
const COVERAGE_SEEDS_MAX: u64 = 100;
/// Seeds within which a planted bug must be caught.
const PLANTED_SEEDS_MAX: u64 = 500;

#[test]
fn every_backup_is_restored_to_the_rows_of_its_timestamp() {
    use ModelActivity::*;
    let commits = [CommitOverTwoChunks, SharedSyncOfTwoChunks, RollbackToSavepoint];
    let changes = [Compression, AddedColumn, DroppedColumn, Copy];
    let captures = [PowerCut, Backup, ResumedBackup, OvertakenCut, CommitHeard, KeptChunkBackup, SharedFile];
    let restores = [Restore, EarlierRestore, InterruptedRestore, RejectedChunkBackup];
    let required = [&commits[..], &changes, &captures, &restores].concat();
    check_seeds("every_backup", SEEDS, &required, |seed| run_with_backups(seed, None));
}

#[test]
fn the_same_seed_takes_the_same_backups() {
    assert_eq!(run_with_backups(0, None), run_with_backups(0, None));
}

/// Runs `count` seeds, and further ones until each required activity has occurred. Any change to the engine's I/O
/// changes what a seed does, so a few fixed seeds cannot be relied on for a rare activity.
fn check_seeds(
    test: &str,
    count: u64,
    required: &[ModelActivity],
    run: impl Fn(u64) -> Result<ActivityCounts, String> + Sync,
) {
    let (mut seeds, mut done, mut all) = (SeedRange::asked(count), 0, ActivityCounts::new());
    loop {
        let ran = seeds.run(&run);
        let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again(test, seed, None::<()>)));
        runs.iter().flatten().for_each(|(activity, count)| *all.entry(*activity).or_default() += count);
        done += runs.len() as u64;
        println!("{done} seeds: {all:?}");
        // Fewer seeds run only if the environment asks for them, to repeat a failure.
        let missing = required.iter().find(|activity| done >= count && !all.contains_key(activity));
        let Some(missing) = missing else { return };
        assert!(done < COVERAGE_SEEDS_MAX, "no {missing:?} in {all:?}");
        seeds = SeedRange::within(done..done + count);
    }
}

fn check_caught(bug: BackupBug) {
    check_wrong_rows(bug, run_with_backups);
}

/// The bug must lead to wrong rows in a restored cluster.
fn check_wrong_rows<B: Copy + Debug + Sync>(bug: B, run: fn(u64, Option<B>) -> Result<ActivityCounts, String>) {
    let is_about_rows =
        |what: &String| ["has lost", "too many", "rows instead"].iter().any(|phrase| what.contains(phrase));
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
    use ModelActivity::*;
    let changes = [CommitOverTwoChunks, RollbackToSavepoint, Compression, PowerCut, RaisedFloor];
    let steps = [IdleChunk, NewChunk, CommitHeardByStep, ArchivedHashes, ArchivedRange];
    let required = [&changes[..], &steps, &[ReplayedStep, ReplayedColumnChange]].concat();
    check_seeds("every_step", ARCHIVE_SEEDS, &required, |seed| run_with_archive(seed, None));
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
