//! A shard on a bad disk keeps its promises under many seeds, and planted bugs are caught.
//!
//! A failing seed is reported with the command that runs it again. To run more seeds, from seed
//! 5000 on: `MERIDIAN_SIM_SEEDS=1000000 MERIDIAN_SIM_FIRST=5000 cargo test --test simulations
//! loses_nothing -- --nocapture`.

use jepsen_sim::engine::{ENGINE_PLANTS, EnginePlant, EngineSummary, EngineViolation, run};
use jepsen_sim::seeds::{SeedRange, again, planted};

/// Seeds of the first suite, and of both suites together.
const SEEDS_FIRST: u64 = 200;
const SEEDS_MOST: u64 = 800;
const PLANT_SEEDS: u64 = 2000;

fn described(broken: &EngineViolation, plant: Option<EnginePlant>) -> String {
    let EngineViolation { seed, life, what } = broken;
    format!("seed {seed}, life {life}: {what}\nagain: {}", again("loses_nothing", *seed, plant))
}

#[test]
fn a_shard_on_a_bad_disk_loses_nothing_and_returns_nothing_wrong() {
    check(&SeedRange::asked(SEEDS_FIRST));
}

#[test]
#[ignore = "second suite: takes a minute"]
fn further_seeds_pass_and_cover_each_activity() {
    check(&SeedRange::within(SEEDS_FIRST..SEEDS_MOST));
}

fn check(seeds: &SeedRange) {
    let plant = planted(EnginePlant::named);
    let ran = seeds.run(|seed| run(seed, plant));
    let summaries = ran.unwrap_or_else(|(_, broken)| panic!("{}", described(&broken, plant)));
    let count = summaries.len() as u64;
    let all: EngineSummary = summaries.into_iter().sum();
    println!("{count} seeds: {all:?}");
    if count >= 100 {
        assert!(all.acknowledged >= count && all.rewrites >= count && all.scans >= count, "too little: {all:?}");
        assert!(all.power_cuts > count && all.reported > 0 && all.rejected > 0, "too little went wrong: {all:?}");
    }
}

#[test]
fn the_same_seed_on_a_bad_disk_runs_the_same() {
    for seed in 0..20 {
        assert_eq!(run(seed, None), run(seed, None));
    }
}

#[test]
fn planted_bugs_on_a_bad_disk_are_caught() {
    // Bugs that no disk can imitate are compiled in only with debug assertions.
    let built_in = ENGINE_PLANTS.into_iter().filter(|plant| cfg!(debug_assertions) || !plant.is_overlooked());
    for plant in built_in {
        let caught = SeedRange::up_to(PLANT_SEEDS).run(|seed| run(seed, Some(plant)));
        let (_, broken) = caught.expect_err(&format!("{plant:?} is not caught by {PLANT_SEEDS} seeds"));
        println!("{plant:?}: {}", described(&broken, Some(plant)));
    }
}
