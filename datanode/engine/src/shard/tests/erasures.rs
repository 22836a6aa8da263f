//! After an erasure no file has a purged row, and every other row is still there.

use futures::future::{Either, select};

use super::purges::reload;
use super::*;
use crate::pace::executor::{simulate, sleep};

/// Rows that only `SECRET_HOST` marks. The other rows' values are multiples of five, and so of another host.
const SECRETS: [i64; 2] = [1, 6];
const SECRET_HOST: &[u8] = b"host_1";

fn files_with_secrets(disk: &SimulatedDisk) -> Vec<PathBuf> {
    let has_secret = |bytes: Vec<u8>| bytes.windows(SECRET_HOST.len()).any(|window| window == SECRET_HOST);
    disk.files(&simulated()).into_iter().filter(|path| disk.bytes(path).is_some_and(has_secret)).collect()
}

fn others(count: i64) -> Vec<i64> {
    (0..count).map(|value| 5 * value).collect()
}

/// A shard with ten other rows, whose purged secrets are in the active log file and in one that waits for its reuse.
async fn with_purged_secrets(seed: u64) -> (SimulatedDisk, Shard<SimulatedDisk>) {
    let disk = SimulatedDisk::new(seed);
    let (shard, _) = open(&disk, ShardOptions { wal_file_bytes: 32 << 10, ..options(&simulated()) }).await.unwrap();
    for (sequence, value) in (1..).zip(others(10)) {
        shard.write(write(sequence, [value, SECRETS[0], SECRETS[1]])).await.unwrap();
    }
    shard.write(ReplicaWrite { rows: rows(NOTHING), ..reload(11, 50, SECRETS) }).await.unwrap();
    shard.flush().await.unwrap();
    shard.purge(CHUNK).await.unwrap();

    assert!(files_with_secrets(&disk).len() >= 2, "{:?}", files_with_secrets(&disk));
    (disk, shard)
}

#[test]
fn an_erasure_beside_writes_leaves_no_purged_row_in_any_file() {
    for seed in 0..30 {
        simulate(seed, async {
            let (disk, shard) = with_purged_secrets(seed).await;
            let count = 10 + seed as i64;
            disk.slow_down(seed % 4);
            let writer = async {
                for value in 10..count {
                    shard.write(write(2 + value as u64, [5 * value])).await.unwrap();
                }
            };
            let eraser = async {
                shard.erase_log().await.unwrap();
                assert!(files_with_secrets(&disk.crash()).is_empty(), "seed {seed}");
            };
            futures::join!(writer, eraser);

            drop(shard);
            let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
            assert_eq!(values_at(&shard, 999).await, others(count), "seed {seed}");
        });
    }
}

#[test]
fn a_power_cut_at_any_step_of_an_erasure_loses_nothing() {
    let is_finished = |cut: &u64| {
        simulate(*cut, async {
            let (disk, shard) = with_purged_secrets(*cut).await;
            shard.write(write(12, [50])).await.unwrap();
            shard.write(write_intent(13, 0, CHUNK, [55])).await.unwrap();
            disk.cut_power(*cut);
            let erased = select(shard.erase_log().boxed_local(), disk.power_lost().boxed_local()).await;
            let is_finished = matches!(erased, Either::Left((Ok(()), _)));

            let after = disk.crash();
            let (shard, _) = open(&after, options(&simulated())).await.unwrap();
            shard.decide(decide(13, true, 1)).await.unwrap();
            shard.erase_log().await.unwrap();
            assert_eq!(values_at(&shard, 999).await, others(12), "cut {cut}");
            assert!(files_with_secrets(&after).is_empty(), "cut {cut}");
            is_finished
        })
    };
    assert!((1..300).find(is_finished).is_some_and(|steps| steps > 20));
}

#[test]
fn a_second_erasure_of_a_quiet_log_does_nothing() {
    simulate(1, async {
        let (disk, shard) = with_purged_secrets(1).await;
        shard.erase_log().await.unwrap();
        sleep(Duration::from_secs(5)).await;

        let operations = disk.operations();
        shard.erase_log().await.unwrap();
        assert_eq!(disk.operations(), operations);
    });
}

#[test]
fn an_erasure_fails_while_a_reader_keeps_a_replaced_segment() {
    simulate(1, async {
        let (disk, shard) = open_simulated(1).await;
        shard.write(write(1, [0, SECRETS[0], SECRETS[1]])).await.unwrap();
        shard.flush().await.unwrap();
        let reader = shard.scan(scan_at(50)).unwrap();
        shard.write(ReplicaWrite { rows: rows(NOTHING), ..reload(2, 50, SECRETS) }).await.unwrap();
        shard.purge(CHUNK).await.unwrap();
        shard.erase_log().await.unwrap();

        assert_eq!(shard.erase_replaced_segments(CHUNK).await.unwrap_err().sqlstate(), "55006");
        assert_eq!(files_with_secrets(&disk).len(), 1);
        drop(reader);
        shard.erase_replaced_segments(CHUNK).await.unwrap();
        assert!(files_with_secrets(&disk.crash()).is_empty());
    });
}
