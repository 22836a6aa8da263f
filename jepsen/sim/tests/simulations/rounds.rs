//! Members of rounds get their own answers, in few transactions, and the planted faults of R65 and R66 are caught.

use jepsen_sim::rounds::{RoundBug, run};
use jepsen_sim::seeds::{SeedRange, again};

const SEEDS_MOST: u64 = 300;

#[test]
fn members_of_rounds_get_their_own_answers() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    if let Err((seed, what)) = ran {
        panic!("{what}\nagain: {}", again("members_of_rounds", seed, None::<RoundBug>));
    }
}

#[test]
fn each_planted_fault_of_rounds_is_caught() {
    use RoundBug::*;
    for (bug, harm) in [
        (FloorBeforeLastMember, "below an earlier timestamp"),
        (AnswerBeforeCommit, "is not committed"),
        (Unpaced, "too many transactions"),
        (IncomingIgnored, "too many transactions"),
        (IncomingAwaitedForever, "waited for a slow sender"),
        (LoneWriterQueues, "a lone writer has waited"),
        (UnknownOutcomeRepeated, "applied twice"),
        (ErrorShared, "the error of another"),
        (TakenKeysNotNamed, "too many transactions"),
        (LateChunksIgnored, "a chunk that it does not need"),
        (RecordOnForeignNode, "a node that it does not need"),
    ] {
        let is_caught = (0..SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
