//! A timestamp that its caller has confirmed is never stale, and the planted faults of R62 are caught.

use jepsen_sim::oracle::{OracleBug, run};
use jepsen_sim::seeds::{SeedRange, again};

const SEEDS_MOST: u64 = 300;
/// Seeds after which a planted fault counts as not caught.
const PLANTED_SEEDS_MAX: u64 = 5000;

#[test]
fn a_confirmed_timestamp_follows_all_earlier_ones() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("oracle", seed, None::<OracleBug>)));

    let mut products =
        runs.iter().map(|run| run.confirmed * run.deposed_answers * run.voter_changes * run.logged_entries);
    assert!(runs.len() < 100 || products.any(|product| product > 0), "no seed has all events");
}

#[test]
fn each_planted_fault_of_the_oracle_is_caught() {
    use OracleBug::*;
    for (bug, harm) in [
        (OwnVoteUnread, "is stale"),
        (VotesOfEarlierCall, "is stale"),
        (LearnerCounts, "is stale"),
        (OnlyTermCompared, "is stale"),
        (VoteStoredLate, "is stale"),
        (VotersChangeIgnored, "is stale"),
        (AnswerBeforeApplied, "was committed before"),
        (LateCallerJoins, "is stale"),
        (UnconfirmedEntryLogged, "time index entry"),
    ] {
        let is_caught = (0..PLANTED_SEEDS_MAX).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
