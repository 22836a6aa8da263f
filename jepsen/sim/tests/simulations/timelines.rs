//! Old copies and clones of a cluster share its store without harm, and the planted faults of R44 and R45 are caught.
//!
//! To run more seeds: `MERIDIAN_SIM_SEEDS=1000000 cargo test --test simulations harm -- --nocapture`.

use jepsen_sim::seeds::{SeedRange, again};
use jepsen_sim::timelines::{TimelineBug, run};

const SEEDS_MOST: u64 = 500;

#[test]
fn old_copies_and_clones_do_no_harm() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("harm", seed, None::<TimelineBug>)));
    let mut products =
        runs.iter().map(|run| run.old_copies * run.clones * run.inherited_after_fork * run.collected_after_fork);
    assert!(runs.len() < 100 || products.any(|product| product > 0), "no seed has all events");
}

#[test]
fn each_planted_fault_of_timelines_is_caught() {
    use TimelineBug::*;
    for (bug, harm) in [
        (NewestInherited, "holds other rows"),
        (ForeignBackupsExpire, "has lost a backup"),
        (SharedObjectsCollected, "has lost an object"),
        (TimelinesReadOnce, "has lost an object"),
        (PointReused, "has lost an object"),
        (RecordUnannounced, "has lost an object"),
        (RestartForks, "is wrong about a fork"),
    ] {
        let is_caught = (0..10 * SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
