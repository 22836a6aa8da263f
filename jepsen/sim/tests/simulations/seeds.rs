//! Whole clusters keep the promises under many seeds, and every planted bug is caught.
//!
//! A failing seed is reported with the command that runs it again. To run more seeds, from seed
//! 5000 on: `MERIDIAN_SIM_SEEDS=1000000 MERIDIAN_SIM_FIRST=5000 cargo test --test simulations
//! keep_the_promises -- --nocapture`. `MERIDIAN_SIM_TRACE=1` prints faults, epochs and records.

use jepsen_sim::cluster::{CLUSTER_BUGS, ClusterBug, EventCounts, run};
use jepsen_sim::seeds::{SeedRange, again, planted};

const SEEDS_MOST: u64 = 1000;
const PLANT_SEEDS: u64 = 2000;
/// Events that must happen in every fifth run on average, or the runs prove too little.
const EVENTS: [&str; 21] = [
    "abandoned intents",
    "aborts",
    "commits",
    "commits of several chunks in one sync",
    "commits with buffered writes",
    "confirmations",
    "conflicts",
    "copies",
    "crashes",
    "cuts",
    "drops",
    "joins",
    "lock waits",
    "lost disks",
    "lost gateways",
    "moves",
    "promotions",
    "proofs",
    "reads",
    "reads of deferred outcomes",
    "shrinks",
];

#[test]
fn clusters_under_faults_keep_the_promises() {
    let (seeds, plant) = (SeedRange::asked(SEEDS_MOST), planted(ClusterBug::named));
    let summaries = seeds
        .run(|seed| run(seed, plant))
        .unwrap_or_else(|(seed, broken)| panic!("{broken}\nagain: {}", again("keep_the_promises", seed, plant)));
    let (count, mut all) = (summaries.len() as u64, EventCounts::new());
    summaries.into_iter().flatten().for_each(|(event, times)| *all.entry(event).or_default() += times);
    println!("{count} seeds: {all:?}");
    for event in EVENTS.into_iter().filter(|_| count >= SEEDS_MOST) {
        assert!(all.get(event).is_some_and(|times| *times >= count / 5), "too few {event}");
    }
}

#[test]
fn the_same_seed_runs_the_same() {
    for seed in 0..10 {
        assert_eq!(run(seed, None), run(seed, None));
    }
}

#[test]
fn planted_bugs_are_caught_by_random_runs() {
    let is_missed = |plant: &&ClusterBug| {
        let Err((seed, broken)) = SeedRange::up_to(PLANT_SEEDS).run(|seed| run(seed, Some(**plant))) else {
            return true;
        };
        println!("{plant:?} at seed {seed}: {broken}");
        run(seed, None).is_err()
    };
    let plants = CLUSTER_BUGS.iter().filter(|plant| plant.is_built_in() && plant.is_in_random_runs());
    let missed: Vec<_> = plants.filter(is_missed).collect();
    assert!(missed.is_empty(), "{PLANT_SEEDS} seeds do not catch {missed:?}");
}
