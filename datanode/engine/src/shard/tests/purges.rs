//! A purge removes the deleted rows and no others, whatever is listed, read or cut off meanwhile (R31).

use std::assert_matches;

use futures::future::select;
use meridian_proto::row_hash::row_hashes;
use meridian_proto::rows::decode_rows;

use super::*;
use crate::pace::executor::{simulate, sleep};
use crate::replica::planted::{EngineBug, plant};

const HISTORY: Duration = Duration::from_secs(600);

/// Deletes the rows with these values, as seen at the snapshot, and adds equal ones.
pub(super) fn reload(sequence: u64, snapshot: u64, values: impl IntoIterator<Item = i64> + Clone) -> ReplicaWrite {
    let batch = decode_rows(&rows(values.clone()), &schema().arrow()).unwrap();
    let mut hashes = row_hashes(&schema().columns, batch.columns(), batch.num_rows()).unwrap();
    hashes.sort_unstable();
    let deleted = Some(Arc::new(DeletedRows { time: None, hashes: Some(hashes), ..Default::default() }));
    ReplicaWrite { deleted, snapshot: Ts(snapshot), ..write(sequence, values) }
}

/// Leaves the values 0 to 9 right after a purge. A listed tombstone of 5 to 9 has a snapshot below the GC horizon.
async fn purged_past_a_listed_tombstone(seed: u64) -> (SimulatedDisk, Shard<SimulatedDisk>) {
    let (disk, shard) = open_simulated(seed).await;
    shard.write(write(1, 0..10)).await.unwrap();
    shard.write(reload(2, 20, 0..5)).await.unwrap();
    sleep(Duration::from_secs(2)).await;
    shard.write(reload(3, 20, 5..10)).await.unwrap();
    sleep(HISTORY).await;
    assert_eq!(shard.chunk_sizes(CHUNK).unwrap().rows, 15, "the first tombstone is purged");
    (disk, shard)
}

#[test]
fn a_tombstone_after_the_purge_marker_spares_reinserted_rows() {
    simulate(1, async {
        let (_, shard) = purged_past_a_listed_tombstone(1).await;
        assert_eq!(values_at(&shard, 99).await, up_to(10));
        sleep(2 * HISTORY).await;
        assert_eq!((values_at(&shard, 99).await, shard.chunk_sizes(CHUNK).unwrap().rows), (up_to(10), 10));
    });
}

#[test]
fn readers_see_the_same_rows_at_every_instant_of_a_purge() {
    for seed in 0..20 {
        simulate(seed, async {
            let (disk, shard) = open_simulated(seed).await;
            shard.write(write(1, 0..10)).await.unwrap();
            shard.write(reload(2, 20, 0..5)).await.unwrap();
            disk.slow_down(2);
            let reader = async {
                loop {
                    assert_eq!(values_at(&shard, 99).await, up_to(10), "seed {seed}");
                    sleep(Duration::from_millis(5)).await;
                }
            };
            select(shard.purge(CHUNK).boxed_local(), reader.boxed_local()).await;
            assert_eq!(values_at(&shard, 99).await, up_to(10), "seed {seed}");
        });
    }
}

#[test]
fn an_awaited_purge_passes_the_backlog_of_rewrites() {
    simulate(1, async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write(1, 0..10)).await.unwrap();
        shard.write(reload(2, 20, 0..5)).await.unwrap();
        let (other, done) = (shard.inner().chunk(OTHER).unwrap(), std::cell::Cell::new(0));
        let backlog = || async {
            for _ in 0..5 {
                let _rewrite_lock =
                    shard.inner().lock_for_rewrite(&other, crate::pace::TurnUrgency::Ordinary).await.unwrap();
                sleep(Duration::from_secs(1)).await;
                done.set(done.get() + 1);
            }
        };
        let purge = shard.purge(CHUNK).map(|purged| purged.map(|()| done.get()));
        let ((), (), done_before_purge) = futures::join!(backlog(), backlog(), purge);
        assert_eq!((done_before_purge.unwrap(), done.get()), (1, 10));
    });
}

#[test]
fn a_power_cut_at_any_step_of_a_purge_loses_nothing() {
    let is_finished = |cut: &u64| {
        simulate(*cut, async {
            let (disk, shard) = open_simulated(*cut).await;
            shard.write(write(1, 0..10)).await.unwrap();
            shard.flush().await.unwrap();
            shard.write(reload(2, 20, 0..5)).await.unwrap();
            shard.write(reload(3, 30, 3..8)).await.unwrap();
            disk.cut_power(*cut);
            select(shard.purge(CHUNK).boxed_local(), disk.power_lost().boxed_local()).await;
            let is_finished = disk.power_lost().now_or_never().is_none();
            drop(shard);
            let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
            assert_eq!(values_at(&shard, 99).await, up_to(10), "cut {cut}");
            shard.purge(CHUNK).await.unwrap();
            assert_eq!((values_at(&shard, 99).await, shard.chunk_sizes(CHUNK).unwrap().rows), (up_to(10), 10));
            is_finished
        })
    };
    assert!((1..500).find(is_finished).is_some_and(|steps| steps > 20));
}

#[test]
fn history_counts_from_a_tombstones_commit() {
    simulate(1, async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write(1, 0..10)).await.unwrap();
        let deleted = reload(2, 20, 5..10).deleted;
        shard.write(ReplicaWrite { deleted, snapshot: Ts(20), ..write_intent(2, 0, CHUNK, []) }).await.unwrap();
        sleep(2 * HISTORY).await;
        assert_eq!(values_at(&shard, 30).await, up_to(10));
        shard.decide(decide(2, true, 1)).await.unwrap();
        sleep(HISTORY - Duration::from_secs(1)).await;
        assert_eq!(values_at(&shard, 30).await, up_to(10));
        sleep(Duration::from_secs(5)).await;
        assert_matches!(shard.begin_read(CHUNK, EPOCH, Ts(30)).await, Err(Rejection::Snapshot { .. }));
    });
}

#[test]
#[cfg(debug_assertions)]
fn startup_restores_rows_hidden_by_an_older_release() {
    simulate(1, async {
        plant(Some(EngineBug::CommitsErased));
        let (mut disk, shard) = purged_past_a_listed_tombstone(1).await;
        assert_eq!(values_at(&shard, 99).await, up_to(5));
        drop(shard);
        plant(None);
        for start in 0..3 {
            disk = disk.crash();
            let (shard, _) = open(&disk, options(&simulated())).await.unwrap();
            assert_eq!(values_at(&shard, 99).await, up_to(10), "start {start}");
            if start == 1 {
                shard.purge(CHUNK).await.unwrap();
            }
        }
    });
}

#[test]
fn a_segment_whose_sort_column_was_dropped_is_purged() {
    simulate(1, async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write(1, 0..10)).await.unwrap();
        shard.flush().await.unwrap();
        let mut narrow = spec(CHUNK, EPOCH, 10);
        narrow.schema.version = SchemaVersion(2);
        narrow.schema.columns[1].id = ColumnId(4);
        narrow.sort.segment_by.clear();
        shard.open_chunk(narrow).await.unwrap();
        let tombstone = super::tombstones::delete(2, 20, (5000, 9000));
        shard.write(ReplicaWrite { schema_version: SchemaVersion(2), ..tombstone }).await.unwrap();
        shard.purge(CHUNK).await.unwrap();
        assert_eq!((values_at(&shard, 99).await, shard.chunk_sizes(CHUNK).unwrap().rows), (up_to(5), 5));
    });
}

#[test]
fn a_tombstone_under_a_new_schema_survives_a_running_rewrite() {
    for seed in 0..30 {
        simulate(seed, async {
            let (disk, shard) = open_simulated(seed).await;
            for batch_number in 0..4 {
                let first = i64::from(batch_number) * 5;
                shard.write(write_intent(1, batch_number, CHUNK, first..first + 5)).await.unwrap();
                shard.flush().await.unwrap();
            }
            shard.decide(decide(1, true, 4)).await.unwrap();
            shard.flush().await.unwrap();
            disk.slow_down(3);
            let change = async {
                sleep(Duration::from_millis(seed * 8)).await;
                let mut narrow = spec(CHUNK, EPOCH, 10);
                narrow.schema.version = SchemaVersion(2);
                narrow.schema.columns[0].id = ColumnId(4);
                narrow.sort.time = None;
                shard.open_chunk(narrow).await.unwrap();
                let batch = decode_rows(&rows([19]), &schema().arrow()).unwrap();
                let hashes = row_hashes(&schema().columns[1..], &batch.columns()[1..], 1).ok();
                let deleted = Some(Arc::new(DeletedRows { time: None, hashes, ..Default::default() }));
                let schema_version = SchemaVersion(2);
                shard.write(ReplicaWrite { deleted, schema_version, snapshot: Ts(20), ..write(2, []) }).await.unwrap();
                for _ in 0..50 {
                    sleep(Duration::from_millis(40)).await;
                    assert_eq!(values_at(&shard, 99).await, up_to(19), "seed {seed}");
                }
            };
            drop(futures::join!(shard.compress(CHUNK, EPOCH, CompressionOrder::default()), change));
        });
    }
}

#[test]
fn deletes_are_rejected_when_tombstone_memory_is_full() {
    simulate(1, async {
        let limited = ShardOptions { tombstone_bytes_max: 10_000, ..options(&simulated()) };
        let (shard, _) = open(&SimulatedDisk::new(1), limited).await.unwrap();
        shard.write(write(1, 0..200)).await.unwrap();
        shard.write(reload(2, 20, 0..100)).await.unwrap();
        assert_eq!(shard.write(reload(3, 30, 100..200)).await.unwrap_err().sqlstate(), "53200");
        sleep(2 * HISTORY).await;
        shard.write(reload(4, 40, 100..200)).await.unwrap();
        assert_eq!(values_at(&shard, 99).await, up_to(200));
        shard.close().await;
    });
}

#[test]
fn deletes_that_arrive_together_share_the_memory_for_tombstones() {
    simulate(1, async {
        let limited = ShardOptions { tombstone_bytes_max: 10_000, ..options(&simulated()) };
        let (shard, _) = open(&SimulatedDisk::new(1), limited).await.unwrap();
        shard.write(write(1, 0..200)).await.unwrap();

        let (first, second) = (reload(2, 20, 0..100), reload(3, 20, 100..200));
        shard.wait_for_room(&first).await.unwrap();
        shard.wait_for_room(&second).await.unwrap();
        let appended = shard.append_now(&first, &[]).unwrap();
        assert_eq!(shard.append_now(&second, &[]).err().unwrap().sqlstate(), "53200");

        // A duplicate needs no room, and an acknowledged tombstone counts only once.
        shard.write(first).await.unwrap();
        appended.acknowledged().await.unwrap();
        shard.write(reload(4, 40, 100..140)).await.unwrap();
        shard.close().await;
    });
}

#[test]
fn a_few_deleted_rows_stay_until_they_are_many_or_old() {
    const ROWS: u64 = 100_000;
    const DELAY: Duration = Duration::from_secs(7200);
    // Values without a pattern make a segment that is dear to rewrite.
    let values =
        |rows: std::ops::Range<u64>| rows.map(|row| (xxhash_rust::xxh3::xxh3_64(&row.to_le_bytes()) >> 14) as i64);
    simulate(1, async {
        let patient = ShardOptions { purge_delay: DELAY, ..options(&simulated()) };
        let (shard, _) = open(&SimulatedDisk::new(1), patient).await.unwrap();
        for part in 0..50 {
            shard.write(write(1 + part, values(part * ROWS / 50..(part + 1) * ROWS / 50))).await.unwrap();
        }
        shard.flush().await.unwrap();
        let counts = || shard.chunk_sizes(CHUNK).map(|sizes| (sizes.rows - ROWS, sizes.dead_rows)).unwrap();

        shard.write(reload(60, 100, values(0..10))).await.unwrap();
        sleep(4 * HISTORY).await;
        assert_eq!(counts(), (10, 10), "too few for a rewrite");
        sleep(DELAY).await;
        assert_eq!(counts(), (0, 0), "kept for long enough");

        shard.write(reload(61, 200, values(0..10))).await.unwrap();
        sleep(3 * HISTORY).await;
        for part in 1..5 {
            shard.write(reload(61 + part, 300 + 10 * part, values(part * 2000..(part + 1) * 2000))).await.unwrap();
        }
        sleep(3 * HISTORY).await;
        assert!(counts().0 < ROWS / 20, "enough for a rewrite: {:?}", counts());

        shard.write(reload(70, 400, values(0..10))).await.unwrap();
        assert!(shard.purge_acknowledged(CHUNK).await.unwrap());
        assert_eq!(counts(), (0, 0), "forced");
        shard.close().await;
    });
}
