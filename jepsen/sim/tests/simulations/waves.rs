//! Gateways share the syncs of shards and wait no longer than they allow, and the planted faults of waves are caught.

use jepsen_sim::seeds::{SeedRange, again};
use jepsen_sim::waves::{WaveBug, run};

const SEEDS_MOST: u64 = 100;

#[test]
fn gateways_share_the_syncs_of_shards() {
    let ran = SeedRange::asked(SEEDS_MOST).run(|seed| run(seed, None));
    if let Err((seed, what)) = ran {
        panic!("{what}\nagain: {}", again("gateways_share_the_syncs", seed, None::<WaveBug>));
    }
}

#[test]
fn each_planted_fault_of_waves_is_caught() {
    for (bug, harm) in [
        (WaveBug::AppendedAtOnce, "too many syncs"),
        (WaveBug::NoTimer, "longer than its gateway allows"),
        (WaveBug::OthersNotWoken, "too many syncs"),
    ] {
        let is_caught = (0..SEEDS_MOST).any(|seed| run(seed, Some(bug)).is_err_and(|what| what.contains(harm)));
        assert!(is_caught, "{bug:?} is not caught");
    }
}
