//! The times that a chunk reports as changed: narrow on the primary, and complete after a crash.

use super::*;
use crate::testing::run;

#[test]
fn late_rows_invalidate_only_their_times_and_a_crash_misses_none() {
    run(async {
        let (disk, shard) = open_simulated(7).await;
        shard.write(write(1, [900, 1, 901])).await.unwrap();
        shard.write(write_intent(2, 0, CHUNK, [1000, 1500])).await.unwrap();
        shard.flush().await.unwrap();
        shard.write(write_intent(2, 1, CHUNK, [1700, 2000])).await.unwrap();
        shard.decide(decide(2, true, 2)).await.unwrap();
        let exact = [(1, 1), (900, 901), (1000, 1000), (1500, 1500), (1700, 1700), (2000, 2000)];
        let exact = exact.map(|(min, max)| (min * 1000, max * 1000));
        assert_eq!(shard.invalidations(CHUNK, EPOCH, Ts(0)).unwrap(), exact);
        drop(shard);
        let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
        let known = shard.invalidations(CHUNK, EPOCH, Ts(0)).unwrap();
        assert_eq!(known[..2], exact[..2], "the manifest has these");
        assert!(exact.iter().all(|range| known.iter().any(|wider| wider.0 <= range.0 && range.1 <= wider.1)));
        assert_eq!(shard.inner().chunk(CHUNK).unwrap().state.borrow().replica.time_max(), 2_000_000);
    });
}
