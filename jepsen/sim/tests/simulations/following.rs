//! Statements that follow changed rows lose, double and skip none, and the planted faults of R20 and R60 are caught.

use jepsen_sim::following::{FollowingBug, run};
use jepsen_sim::seeds::{SeedRange, again};

const SEEDS_MOST: u64 = 2000;

#[test]
fn followed_rows_are_changed_once() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    let runs =
        ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("following", seed, None::<FollowingBug>)));

    let mut products = runs.iter().map(|run| run.followed * run.changed_again * run.repeats * run.key_shares);
    assert!(runs.len() < 100 || products.any(|product| product > 0), "no seed has all events");
}

#[test]
fn each_planted_fault_of_following_is_caught() {
    use FollowingBug::*;
    for (bug, harm) in [
        (NewVersionsNotChecked, "that is gone"),
        (TombstoneAtFirstSnapshot, "that is gone"),
        (MoveTakenForDelete, "skips"),
        (GapTakenForDelete, "skips"),
        (AmbiguityIgnored, "skips"),
        (EqualRowsNotCounted, "has not picked"),
        (ShareNotPassedOn, "FOR KEY SHARE"),
        (UncommittedNotShared, "FOR KEY SHARE"),
    ] {
        let is_caught = (0..SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
