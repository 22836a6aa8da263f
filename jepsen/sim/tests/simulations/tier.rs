//! The real engine agrees with the model while its chunks are tiered, and the planted faults of tiering are caught.
//!
//! To run more seeds: `MERIDIAN_SIM_SEEDS=1000000 cargo test --test simulations
//! tier::tiered -- --nocapture`.

use jepsen_sim::model::{ActivityCounts, ModelActivity, run_with_tier};
use jepsen_sim::seeds::{SeedRange, again};
use meridian_engine::replica::planted::EngineBug;

/// Seeds of the first suite, and of both suites together.
const SEEDS_FIRST: u64 = 20;
const SEEDS_MOST: u64 = 160;

#[test]
fn tiered_chunks_agree_with_the_model() {
    check(&SeedRange::asked(SEEDS_FIRST));
}

#[test]
#[ignore = "second suite: takes a minute"]
fn further_seeds_pass_and_cover_each_activity() {
    check(&SeedRange::within(SEEDS_FIRST..SEEDS_MOST));
}

fn check(seeds: &SeedRange) {
    let ran = seeds.run(|seed| run_with_tier(seed, None));
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("agree", seed, None::<EngineBug>)));
    let mut all = ActivityCounts::new();
    runs.iter().flatten().for_each(|(activity, count)| *all.entry(*activity).or_default() += count);
    println!("{} seeds: {all:?}", runs.len());
    if runs.len() >= 100 {
        use ModelActivity::*;
        let of_tier = [Round, SpoiledRound, FailedUpload, TieredRead, ReadDuringOutage, RaisedFloor, CollectedObject];
        for activity in of_tier.into_iter().chain([DroppedColumn, Copy, PowerCut, Restore]) {
            assert!(all.contains_key(&activity), "no {activity:?} in {all:?}");
        }
    }
}

#[test]
fn the_same_seed_of_a_tier_runs_the_same() {
    for seed in 0..4 {
        assert_eq!(run_with_tier(seed, None), run_with_tier(seed, None));
    }
}

#[test]
#[cfg(debug_assertions)]
fn each_planted_fault_of_tiering_is_caught() {
    use EngineBug::*;
    // The search begins at a seed that is known to catch the bug. After a change of the model it only takes longer.
    for (bug, first) in [
        (CommitsMergedPastTombstones, 0),
        (TieredDespiteWrites, 1),
        (OwnTombstonesKeptAtTier, 40),
        (UploadTrusted, 0),
        (UploadsCollected, 20),
        (PurgedObjectsCollected, 10),
    ] {
        let caught = (first..400).chain(0..first).find_map(|seed| Some((seed, run_with_tier(seed, Some(bug)).err()?)));
        println!("{bug:?}: {:?}", caught.unwrap_or_else(|| panic!("{bug:?} is not caught")));
    }
}
