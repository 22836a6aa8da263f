//! The real engine agrees with a model of its rows under many seeds, and planted faults are caught.
//!
//! To run more seeds: `MERIDIAN_SIM_SEEDS=1000000 cargo test --test simulations
//! model::all_reads -- --nocapture`.

use jepsen_sim::model::{ActivityCounts, ModelActivity, StatementBug, run, run_with_statement_bug};
use jepsen_sim::seeds::{SeedRange, again};
use meridian_engine::replica::planted::EngineBug;

/// Seeds of the first suite, and of both suites together.
const SEEDS_FIRST: u64 = 20;
const SEEDS_MOST: u64 = 120;

#[test]
fn all_reads_and_each_replica_agree_with_the_model() {
    check(&SeedRange::asked(SEEDS_FIRST));
}

#[test]
#[ignore = "second suite: takes a minute"]
fn further_seeds_pass_and_cover_each_activity() {
    check(&SeedRange::within(SEEDS_FIRST..SEEDS_MOST));
}

fn check(seeds: &SeedRange) {
    let ran = seeds.run(|seed| run(seed, None));
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("agree", seed, None::<EngineBug>)));
    let mut all = ActivityCounts::new();
    runs.iter().flatten().for_each(|(activity, count)| *all.entry(*activity).or_default() += count);
    println!("{} seeds: {all:?}", runs.len());
    if runs.len() >= 100 {
        use ModelActivity::*;
        let ends = [
            Commit,
            Conflict,
            RollbackToSavepoint,
            Read,
            EndedSnapshot,
            UnseenDuplicate,
            SparedDuplicate,
            KeyFound,
            KeyChanged,
        ];
        for activity in ends.into_iter().chain([
            Compression,
            AddedColumn,
            DroppedColumn,
            Copy,
            PowerCut,
            FilteredRowGroup,
            ChangedIndexes,
            SharedSync,
            EarlyAnswer,
            DeferredOutcomeRead,
        ]) {
            assert!(all.contains_key(&activity), "no {activity:?} in {all:?}");
        }
    }
}

#[test]
fn the_same_seed_of_the_model_runs_the_same() {
    for seed in 0..5 {
        assert_eq!(run(seed, None), run(seed, None));
    }
}

#[test]
fn a_statement_that_breaks_a_rule_of_tombstones_loses_rows_of_the_model() {
    for bug in [StatementBug::LateTombstone, StatementBug::EarlyRows, StatementBug::DuplicatesForgotten] {
        let mut failures = (0..100).filter_map(|seed| run_with_statement_bug(seed, bug).err());
        assert!(failures.any(|what| what.contains("has lost")), "{bug:?} is not caught");
    }
}

#[test]
fn a_read_by_key_that_passes_a_tombstone_finds_too_many_rows() {
    let mut failures = (0..100).filter_map(|seed| run_with_statement_bug(seed, StatementBug::AllColumnsKept).err());
    assert!(failures.any(|what| what.contains("too many")));
}

#[test]
#[cfg(debug_assertions)]
fn a_scan_that_misses_its_early_tombstones_finds_too_many_rows() {
    let mut failures = (0..100).filter_map(|seed| run(seed, Some(EngineBug::EarlyTombstonesMissed)).err());
    assert!(failures.any(|what| what.contains("too many")));
}

#[test]
#[cfg(debug_assertions)]
fn a_purge_that_erases_commit_timestamps_loses_rows_of_the_model() {
    for bug in [EngineBug::CommitsErased, EngineBug::CommitsErasedDuringPurge] {
        let mut failures = (0..40).filter_map(|seed| run(seed, Some(bug)).err());
        assert!(failures.any(|what| what.contains("has lost")), "{bug:?} is not caught");
    }
}

#[test]
#[cfg(debug_assertions)]
fn a_search_for_keys_that_skips_too_much_misses_rows_of_the_model() {
    for bug in [EngineBug::StoredTimesForgotten, EngineBug::UnseenChangesIgnored] {
        let mut failures = (0..40).filter_map(|seed| run(seed, Some(bug)).err());
        assert!(failures.any(|what| what.contains("has lost")), "{bug:?} is not caught");
    }
}
