//! Row locks conflict exactly as PostgreSQL's, and the planted faults of R57 and R58 are caught.

use jepsen_sim::row_locks::{RowLockBug, run};
use jepsen_sim::seeds::{SeedRange, again};

const SEEDS_MOST: u64 = 2000;

#[test]
fn row_locks_conflict_as_in_postgres() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    let runs =
        ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("row_locks", seed, None::<RowLockBug>)));

    let mut products = runs.iter().map(|run| run.waits * run.changed_rows * run.late_releases * run.open_at_upgrade);
    assert!(runs.len() < 100 || products.any(|product| product > 0), "no seed has all events");
}

#[test]
fn each_planted_fault_of_row_locks_is_caught() {
    use RowLockBug::*;
    for (bug, harm) in [
        (ForUpdateSkipsReferences, "was granted beside"),
        (KeyShareBeforeUpgrade, "was granted beside"),
        (KeyHeldWhileWaiting, "waits needlessly"),
        (SkippedKeyKept, "waits needlessly"),
        (ChangedRowKeepsLocks, "waits needlessly"),
        (RollbackReleasesAll, "was granted beside"),
        (LateReleaseApplied, "was granted beside"),
    ] {
        let is_caught = (0..SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
