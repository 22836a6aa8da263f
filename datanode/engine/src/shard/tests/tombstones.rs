//! Deleted rows: their space is freed, and a transaction can be rolled back to before a deletion.

use std::assert_matches;
use std::sync::Arc;

use super::*;
use crate::scan::ZoneValue;
use crate::statistics::{FactAnswer, SummaryAggregate};
use crate::testing::run;
use crate::tombstone::DeletedRows;

pub(super) fn delete(sequence: u64, snapshot: u64, times: (i64, i64)) -> ReplicaWrite {
    let deleted = Some(Arc::new(DeletedRows { time: Some(times), hashes: None, ..Default::default() }));
    ReplicaWrite { deleted, snapshot: Ts(snapshot), ..write(sequence, []) }
}

fn undo(sequence: u64, from: u32, batch_count: u32) -> UndoCommands {
    UndoCommands { chunk: CHUNK, epoch: EPOCH, transaction: id(sequence), from: CommandId(from), batch_count }
}

#[test]
fn deleted_rows_are_purged_after_their_history() {
    run(async {
        let (_, shard) = open_simulated(5).await;
        shard.write(write(1, 0..100)).await.unwrap();
        shard.flush().await.unwrap();
        let written = shard.write(delete(2, 50, (0, 49_000))).await.unwrap();
        assert_eq!(values_at(&shard, 1000).await.len(), 50);
        shard.purge(CHUNK).await.unwrap();
        let after = shard.chunk_sizes(CHUNK).unwrap();
        assert_eq!((after.rows, after.segments), (50, 1));
        assert_eq!(values_at(&shard, 1000).await, (50..100).collect::<Vec<i64>>());
        let old = shard.begin_read(CHUNK, EPOCH, Ts(written.commit.unwrap().0 - 1)).await;
        assert_matches!(old, Err(Rejection::Snapshot { .. }));
        let late = shard.write(delete(3, 1, (50_000, 99_000))).await;
        assert!(matches!(late, Err(Rejection::Conflict(_))), "what it saw may have changed");
    });
}

#[test]
fn a_transaction_rolls_back_to_a_savepoint() {
    run(async {
        let (disk, shard) = open_simulated(6).await;
        shard.write(write(1, 0..10)).await.unwrap();
        shard.write(ReplicaWrite { command: CommandId(1), ..write_intent(2, 0, CHUNK, 10..12) }).await.unwrap();
        let deleted = delete(2, 100, (0, 4_000)).deleted;
        let snapshot = Ts(100);
        let removal = ReplicaWrite { command: CommandId(2), deleted, snapshot, ..write_intent(2, 1, CHUNK, 20..22) };
        shard.write(removal).await.unwrap();
        shard.flush().await.unwrap();
        shard.undo(undo(2, 2, 2)).await.unwrap();
        shard.write(ReplicaWrite { command: CommandId(3), ..write_intent(2, 2, CHUNK, 30..31) }).await.unwrap();
        shard.undo(undo(2, 2, 2)).await.expect("a late duplicate spares the later command");
        shard.decide(decide(2, true, 3)).await.unwrap();
        let mut expected: Vec<i64> = (0..12).collect();
        expected.push(30);
        assert_eq!(values_at(&shard, 1000).await, expected);
        drop(shard);
        let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
        assert_eq!(values_at(&shard, 1000).await, expected, "after a crash");
    });
}

#[test]
fn the_commands_of_a_transaction_share_a_run_and_stay_apart() {
    run(async {
        let (disk, shard) = open_simulated(9).await;
        let one = |batch_number: u32, command, rows| ReplicaWrite {
            command: CommandId(command),
            ..write_intent(1, batch_number, CHUNK, rows)
        };
        for command in 0..100 {
            shard.write(one(command, command, i64::from(command)..i64::from(command) + 1)).await.unwrap();
        }
        // Command 100 deletes 0 to 9, and writes 5 anew.
        let deleted = delete(1, 1, (0, 9_000)).deleted;
        shard.write(ReplicaWrite { deleted, ..one(100, 100, 5..6) }).await.unwrap();
        shard.write(one(101, 101, 200..210)).await.unwrap();
        shard.flush().await.unwrap();
        assert_eq!(shard.status().segments, 1);
        let seen = async |before| {
            let own = ScanSpec { own: Some((id(1), CommandId(before))), ..scan_at(1) };
            scanned(&shard, own).await.unwrap().0.len()
        };
        assert_eq!([seen(0).await, seen(40).await, seen(101).await, seen(102).await], [0, 40, 91, 101]);
        shard.undo(undo(1, 101, 102)).await.unwrap();
        assert_eq!(seen(102).await, 91);
        shard.decide(decide(1, true, 102)).await.unwrap();
        let expected: Vec<i64> = [5].into_iter().chain(10..100).collect();
        assert_eq!(values_at(&shard, 1000).await, expected);
        shard.flush().await.unwrap();
        drop(shard);
        let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
        assert_eq!(values_at(&shard, 1000).await, expected, "after a crash");
        shard.compress(CHUNK, EPOCH, CompressionOrder::default()).await.unwrap();
        assert_eq!(values_at(&shard, 1000).await, expected, "after a rewrite");
        assert_eq!(shard.chunk_sizes(CHUNK).unwrap().rows, 91);
    });
}

#[test]
fn bitmaps_and_invalidations_survive_a_restart() {
    run(async {
        let (disk, shard) = open_simulated(7).await;
        shard.write(write(1, 0..100)).await.unwrap();
        shard.flush().await.unwrap();
        shard.write(delete(2, 50, (90_000, 99_000))).await.unwrap();
        assert_eq!(values_at(&shard, 1000).await, up_to(90));
        shard.flush().await.unwrap();
        drop(shard);
        let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
        let segment = Rc::clone(&shard.inner().chunk(CHUNK).unwrap().state.borrow().segments[0]);
        let hidden = segment.hits.hidden(0, &crate::visibility::ReaderView::of(&scan_at(1000)));
        assert_eq!((hidden.unwrap().len(), segment.is_open()), (10, false), "known without a read");
        assert_eq!(values_at(&shard, 1000).await, up_to(90));
        assert_eq!(values_at(&shard, 50).await, up_to(100));
        let changed = |since| shard.invalidations(CHUNK, EPOCH, Ts(since)).unwrap();
        assert_eq!(
            [changed(0), changed(50), changed(51)],
            [vec![(0, 99_000), (90_000, 99_000)], vec![(90_000, 99_000)], vec![]]
        );
    });
}

#[test]
fn a_rewrite_ignores_rolled_back_tombstones() {
    run(async {
        let (_, shard) = open_simulated(8).await;
        shard.write(write_intent(1, 0, CHUNK, 0..10)).await.unwrap();
        shard.flush().await.unwrap();
        let deleted = delete(1, 1, (0, 4_000)).deleted;
        shard.write(ReplicaWrite { command: CommandId(1), deleted, ..write_intent(1, 1, CHUNK, []) }).await.unwrap();
        let own = ScanSpec { own: Some((id(1), CommandId(2))), ..scan_at(1) };
        assert_eq!(scanned(&shard, own).await.unwrap().0.len(), 5);
        shard.undo(undo(1, 1, 2)).await.unwrap();
        shard.decide(decide(1, true, 2)).await.unwrap();
        shard.compress(CHUNK, EPOCH, CompressionOrder::default()).await.unwrap();
        assert_eq!(values_at(&shard, 1000).await, up_to(10));
    });
}

#[test]
fn a_tombstone_added_during_a_rewrite_is_kept() {
    for seed in 0..20 {
        crate::pace::executor::simulate(seed, async {
            let (disk, shard) = open_simulated(seed).await;
            shard.write(write(1, 0..100)).await.unwrap();
            let tombstone = async {
                for _ in 0..seed * 3 {
                    crate::pace::executor::pause().await;
                }
                shard.write(delete(2, 50, (90_000, 99_000))).await.unwrap();
                assert_eq!(values_at(&shard, 1000).await, up_to(90));
            };
            futures::join!(shard.compress(CHUNK, EPOCH, CompressionOrder::default()), tombstone).0.unwrap();
            assert_eq!(values_at(&shard, 1000).await, up_to(90));
            drop(shard);
            let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
            assert_eq!(values_at(&shard, 1000).await, up_to(90));
        });
    }
}

/// Count and greatest value, from footers where they answer and from the rows elsewhere.
async fn count_and_max(shard: &Shard<SimulatedDisk>, snapshot: u64) -> (u64, Option<i64>) {
    let mut stream = shard
        .scan_for(scan_at(snapshot), ReadStrategy::Facts(vec![SummaryAggregate::Rows, SummaryAggregate::Max(2)]))
        .unwrap();
    let mut values = Vec::new();
    while let Some(batch) = stream.next().await {
        values.extend_from_slice(batch.unwrap().column(0).as_primitive::<Int64Type>().values());
    }
    let mut count = values.len() as u64;
    for answer in stream.take_facts().unwrap().answers() {
        match answer {
            FactAnswer::Count(rows) => count += rows,
            FactAnswer::Value(Some(ZoneValue::Int(max))) => values.push(*max),
            FactAnswer::Value(_) => {}
        }
    }
    (count, values.into_iter().max())
}

#[test]
fn footers_do_not_answer_for_later_undecided_or_deleted_rows() {
    run(async {
        let (_, shard) = open_simulated(9).await;
        shard.write(ReplicaWrite { snapshot: Ts(39), ..write(1, 0..10) }).await.unwrap();
        shard.write(ReplicaWrite { snapshot: Ts(69), ..write(2, 10..20) }).await.unwrap();
        shard.write(write_intent(3, 0, CHUNK, 20..30)).await.unwrap();
        shard.flush().await.unwrap();
        assert_eq!(count_and_max(&shard, 70).await, (20, Some(19)));
        assert_eq!(count_and_max(&shard, 50).await, (10, Some(9)));
        shard.write(delete(4, 80, (15_000, 19_000))).await.unwrap();
        assert_eq!(count_and_max(&shard, 90).await, (15, Some(14)));
        assert_eq!(count_and_max(&shard, 80).await, (20, Some(19)));
    });
}
