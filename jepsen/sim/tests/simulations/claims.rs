//! A waiting request gets its turn, its claim expires, and the planted faults of R59 are caught.

use jepsen_sim::claims::{ClaimBug, run};
use jepsen_sim::seeds::{SeedRange, again};

const SEEDS_MOST: u64 = 200;

#[test]
fn a_claim_gives_a_request_its_turn_and_expires() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    let runs = ran.unwrap_or_else(|(seed, what)| panic!("{what}\nagain: {}", again("claims", seed, None::<ClaimBug>)));

    assert!(runs.len() < 100 || runs.iter().any(|run| run.yields > 0 && run.expiries > 0), "no claim has expired");
}

#[test]
fn each_planted_fault_of_claims_is_caught() {
    for (bug, harm) in [(ClaimBug::ClaimIgnored, "starves"), (ClaimBug::ClaimNeverExpires, "for too long")] {
        let is_caught = (0..SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
