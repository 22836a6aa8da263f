//! A blind write honours all that was acknowledged before it, and the planted faults of R4 and R63 are caught.

use jepsen_sim::blind_writes::{BlindWriteBug, run};
use jepsen_sim::seeds::{SeedRange, again};

const SEEDS_MOST: u64 = 2000;

#[test]
fn a_blind_write_honours_earlier_ddl_keys_and_snapshots() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    let runs = ran
        .unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("blind_writes", seed, None::<BlindWriteBug>)));

    let mut products =
        runs.iter().map(|run| run.commits_by_assumed_view * run.outdated_views * run.taken_keys * run.waits);
    assert!(runs.len() < 100 || products.any(|product| product > 0), "no seed has all events");
}

#[test]
fn each_planted_fault_of_blind_writes_is_caught() {
    use BlindWriteBug::*;
    for (bug, harm) in [
        (ViewNotConfirmed, "has ignored DDL"),
        (MemberViewIgnored, "before it began"),
        (DroppedChunkIgnored, "is lost in a chunk"),
        (ErrorNotConfirmed, "came from a stale view"),
        (ChunkCreatedUnconfirmed, "has created a chunk"),
        (SeenTimestampAsFloor, "at the earlier snapshot"),
        (FloorBeforeTableLock, "at the earlier snapshot"),
        (LaterTombstoneIgnored, "has two rows"),
        (WaitNotReported, "at the earlier snapshot"),
    ] {
        let is_caught = (0..SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
