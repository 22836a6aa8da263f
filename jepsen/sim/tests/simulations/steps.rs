//! Flush, compaction, compression and removal survive a power cut at every disk operation, and planted bugs are caught.
//!
//! A failing seed is reported with the command that runs it again. To run more seeds, each with all actions:
//! `MERIDIAN_SIM_SEEDS=1000 cargo test --test simulations every_operation -- --nocapture`.

use jepsen_sim::engine::EnginePlant;
use jepsen_sim::seeds::{SeedRange, again, planted};
use jepsen_sim::steps::{ACTS, ShardAction, StepsSummary, run};

/// Most seeds for each action by default. Each seed covers all disk operations.
const SEEDS_MOST: u64 = 6;
const PLANT_SEEDS: u64 = 20;

#[test]
fn power_cuts_at_every_operation_leave_the_state_before_or_after() {
    let (seeds, plant) = (SeedRange::asked(SEEDS_MOST), planted(EnginePlant::named));
    for act in ACTS {
        let summaries = seeds
            .run(|seed| run(act, seed, plant))
            .unwrap_or_else(|(seed, broken)| panic!("{broken}\nagain: {}", again("every_operation", seed, plant)));
        let count = summaries.len();
        let all: StepsSummary = summaries.into_iter().sum();
        println!("{act:?}: {count} seeds: {all:?}");
        assert!(all.found_before > 0 && all.found_after > 0, "{act:?}: {all:?}");
    }
}

#[test]
fn planted_bugs_in_each_act_are_caught() {
    for plant in [EnginePlant::SegmentsNotSynced, EnginePlant::ManifestsNotSynced, EnginePlant::FileNamesNotSynced] {
        // Removing a chunk writes no files, so bugs in syncing them have no effect.
        for act in
            ACTS.into_iter().filter(|act| *act != ShardAction::Remove || plant == EnginePlant::FileNamesNotSynced)
        {
            let caught = SeedRange::up_to(PLANT_SEEDS).run(|seed| run(act, seed, Some(plant)));
            let (seed, broken) = caught.expect_err(&format!("{plant:?} is not caught in {act:?}"));
            println!("{plant:?}: {broken}\nagain: {}", again("every_operation", seed, Some(plant)));
        }
    }
}
