//! A disk that is full, and one that fails.

use std::assert_matches;

use super::*;
use crate::disk::DiskError;
use crate::pace::executor::{self, simulate};
use crate::testing::run;

/// Writes as soon as the shard accepts rows again; returns the seconds of waiting.
async fn write_when_possible(shard: &Shard<SimulatedDisk>, write: ReplicaWrite) -> u64 {
    let start = executor::now();
    loop {
        match shard.write(write.clone()).await {
            Ok(_) => return (executor::now() - start).as_secs(),
            Err(Rejection::DiskFull(_)) => executor::sleep(Duration::from_millis(100)).await,
            Err(rejection) => panic!("{rejection}"),
        }
    }
}

#[test]
fn full_disk_rejects_writes_until_space_is_freed() {
    simulate(1, async {
        let (disk, shard) = open_simulated(1).await;
        disk.limit_space(Some(0));
        let (mut count, mut sequence) = (0, 1);
        let rejection = loop {
            match shard.write(write(sequence, count..count + 500)).await {
                Ok(_) => (count, sequence) = (count + 500, sequence + 1),
                Err(rejection) => break rejection,
            }
        };
        assert_eq!(rejection.sqlstate(), "53100");
        assert!(count > 1000, "the log's files were made before");
        assert!(shard.flush().await.unwrap_err().is_disk_full());
        assert_eq!(values_at(&shard, 99).await, up_to(count), "what was acknowledged stays readable");
        executor::sleep(Duration::from_secs(600)).await;
        assert_matches!(shard.write(write(sequence, count..count + 500)).await, Err(Rejection::DiskFull(_)));
        let is_trial = |path: &&PathBuf| path.to_string_lossy().contains("tmp") && !path.ends_with("reach.tmp");
        let left = disk.files(&simulated()).iter().filter(is_trial).count();
        assert_eq!(left, 0, "looking for space takes none");

        disk.limit_space(None);
        assert!(write_when_possible(&shard, write(sequence, count..count + 500)).await <= 2);
        shard.flush().await.unwrap();
        assert_eq!(values_at(&shard, 999).await, up_to(count + 500));
        drop(shard);
        let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
        assert_eq!(values_at(&shard, 999).await, up_to(count + 500));
    });
}

#[test]
fn on_a_full_disk_reads_and_decisions_go_on_even_over_a_restart() {
    simulate(2, async {
        let (disk, shard) = open_simulated(2).await;
        shard.write(write(1, 0..100)).await.unwrap();
        shard.write(write_intent(2, 0, CHUNK, 100..200)).await.unwrap();
        disk.limit_space(Some(0));
        assert!(shard.flush().await.unwrap_err().is_disk_full());
        assert_matches!(shard.write(write(3, 200..201)).await, Err(Rejection::DiskFull(_)));
        assert_matches!(shard.write(write_intent(4, 0, CHUNK, 300..301)).await, Err(Rejection::DiskFull(_)));
        shard.decide(decide(2, true, 1)).await.unwrap();
        assert_eq!(values_at(&shard, 99).await, up_to(200));
        assert!(shard.write(write(1, 0..100)).await.is_ok(), "what was written is still answered");
        drop(shard);
        let (shard, _) = open(&disk, options(&simulated())).await.unwrap();
        assert_eq!(values_at(&shard, 99).await, up_to(200));
        disk.limit_space(None);
        write_when_possible(&shard, write(3, 200..300)).await;
        assert_eq!(values_at(&shard, 999).await, up_to(300));
    });
}

#[test]
fn rewrite_on_full_disk_changes_nothing() {
    simulate(3, async {
        let (disk, shard) = open_simulated(3).await;
        for n in 0..5 {
            shard.write(write(n + 1, n as i64 * 1000..n as i64 * 1000 + 1000)).await.unwrap();
            shard.flush().await.unwrap();
        }
        let before = disk.files(&simulated());
        for space in [0, 4096, 16 << 10, 24 << 10] {
            disk.limit_space(Some(space));
            let rejected = shard.compress(CHUNK, EPOCH, CompressionOrder::default()).await;
            assert!(matches!(rejected, Err(Rejection::DiskFull(_))), "{space}: {rejected:?}");
            assert_eq!(disk.files(&simulated()), before, "{space}");
        }
        disk.limit_space(None);
        shard.compress(CHUNK, EPOCH, CompressionOrder::default()).await.unwrap();
        assert_eq!(values_at(&shard, 99).await, up_to(5000));
    });
}

#[test]
fn failed_sync_stops_the_shard() {
    run(async {
        let (disk, shard) = open_simulated(2).await;
        shard.write(write(1, 0..10)).await.unwrap();
        disk.fail_sync(1);
        assert_matches!(shard.write(write(2, 10..20)).await, Err(Rejection::OutcomeUnknown(_)));
        assert_matches!(&*shard.failed().await, EngineError::Disk(DiskError::SyncFailed { .. }));
        assert_matches!(shard.write(write(3, 20..30)).await, Err(Rejection::Unavailable(_)));
        assert_matches!(shard.begin_read(CHUNK, EPOCH, Ts(5)).await, Err(Rejection::Unavailable(_)));
    });
}

#[test]
fn a_failed_sync_in_a_flush_ends_the_shard_too() {
    run(async {
        let (disk, shard) = open_simulated(3).await;
        shard.write(write(1, 0..10)).await.unwrap();
        disk.fail_sync(1);
        assert!(shard.flush().await.is_err());
        assert_matches!(&*shard.failed().await, EngineError::Disk(DiskError::SyncFailed { .. }));
    });
}

#[test]
fn a_failed_write_in_a_flush_changes_nothing() {
    run(async {
        for nth in 1..4 {
            let (disk, shard) = open_simulated(4).await;
            shard.write(write(1, 0..1000)).await.unwrap();
            shard.write(write_intent(2, 0, CHUNK, 1000..1500)).await.unwrap();
            disk.fail_write(nth);
            assert!(shard.flush().await.is_err(), "write {nth}");
            assert_eq!(values_at(&shard, 99).await, up_to(1000));
            shard.decide(decide(2, true, 1)).await.unwrap();
            assert_eq!(values_at(&shard, 999).await, up_to(1500));
            shard.flush().await.unwrap();
            assert_eq!(values_at(&shard, 999).await, up_to(1500));
            drop(shard);
            let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
            assert_eq!(values_at(&shard, 999).await, up_to(1500));
        }
    });
}
