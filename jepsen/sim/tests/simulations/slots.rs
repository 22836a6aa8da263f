//! Every row stays where its table looks for it, and the planted faults of R67 and R68 are caught.

use jepsen_sim::seeds::{SeedRange, again};
use jepsen_sim::slots::{SlotBug, run};

const SEEDS_MOST: u64 = 100;

#[test]
fn rows_are_found_while_slots_are_chosen() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("slots", seed, None::<SlotBug>)));

    let mut products = runs.iter().map(|run| run.followed_writes * run.cuts * run.raises * run.moved_rows);
    assert!(runs.len() < 100 || products.any(|product| product > 0), "no seed has all events");
}

#[test]
fn each_planted_fault_of_slots_is_caught() {
    use SlotBug::*;
    for (bug, harm) in [
        (WriterKeepsItsSlots, "is sought in another chunk"),
        (CutBesideWriters, "a writer was rejected"),
        (CutIgnoresDeletedRows, "outside of the times"),
        (ReleaseMovesNoRows, "is sought in another chunk"),
        (ReleaseForgotten, "is sought in another chunk"),
        (KeyWithoutRelease, "the catalog has rejected"),
    ] {
        let is_caught = (0..SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
