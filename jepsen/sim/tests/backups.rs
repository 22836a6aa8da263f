//! Restored backups agree with the model under many seeds, and the planted bugs of captures and restores are caught.
//!
//! To run more seeds without a time limit: `MERIDIAN_SIM_SEEDS=1000000 cargo test -p jepsen-sim --test
//! backups every_backup -- --nocapture`.

use jepsen_sim::model::{Activity, BackupBug, Counts, run_with_backups};
use jepsen_sim::seeds::{Seeds, again};
#[cfg(debug_assertions)]
use meridian_engine::replica::planted::Bug;

const SEEDS_MOST: u64 = 12;
/// Seeds within which a planted bug must be caught.
const PLANTED_SEEDS_MAX: u64 = 500;

#[test]
fn every_backup_is_restored_to_the_rows_of_its_timestamp() {
    let ran = Seeds::asked(SEEDS_MOST).run(|seed| run_with_backups(seed, None));
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("every_backup", seed, None::<()>)));
    let mut all = Counts::new();
    runs.iter().flatten().for_each(|(activity, count)| *all.entry(*activity).or_default() += count);
    println!("{} seeds: {all:?}", runs.len());
    if runs.len() as u64 >= SEEDS_MOST {
        use Activity::*;
        let changes = [
            CommitOverTwoChunks,
            SharedSyncOfTwoChunks,
            RollbackToSavepoint,
            Compression,
            AddedColumn,
            DroppedColumn,
            Copy,
        ];
        let captures = [PowerCut, Backup, ResumedBackup, OvertakenCut, CommitHeard, KeptImage, SharedFile];
        let restores = [Restore, EarlierRestore, InterruptedRestore, RefusedImage];
        for activity in changes.into_iter().chain(captures).chain(restores) {
            assert!(all.contains_key(&activity), "no {activity:?} in {all:?}");
        }
    }
}

#[test]
fn the_same_seed_takes_the_same_backups() {
    assert_eq!(run_with_backups(0, None), run_with_backups(0, None));
}

/// The bug must lead to wrong rows in a restored cluster.
fn check_caught(bug: BackupBug) {
    let is_about_rows = |what: &String| ["has lost", "too many", "rows instead"].iter().any(|of| what.contains(of));
    let run = |seed| run_with_backups(seed, Some(bug)).err().filter(is_about_rows).map_or(Ok(()), Err);
    let Err((seed, what)) = Seeds::up_to(PLANTED_SEEDS_MAX).run(run) else { panic!("{bug:?} is not caught") };
    println!("{bug:?}, seed {seed}: {what}");
    assert!(what.contains("restore"), "{what}");
}

#[test]
fn a_holder_that_is_asked_with_zero_tears_a_transaction() {
    check_caught(BackupBug::HolderAskedWithZero);
}

#[test]
#[cfg(debug_assertions)]
fn an_image_that_is_kept_despite_a_stage_misses_its_commit() {
    check_caught(BackupBug::Engine(Bug::ImageKeptDespiteStage));
}

#[test]
#[cfg(debug_assertions)]
fn an_image_that_is_kept_despite_a_commit_misses_its_rows() {
    check_caught(BackupBug::Engine(Bug::ImageKeptDespiteCommit));
}

#[test]
#[cfg(debug_assertions)]
fn restored_transactions_are_mistaken_for_new_ones() {
    check_caught(BackupBug::Engine(Bug::TransactionsRestored));
}

#[test]
#[cfg(debug_assertions)]
fn restored_rows_above_the_cut_appear_later() {
    check_caught(BackupBug::Engine(Bug::LaterRowsRestored));
}
