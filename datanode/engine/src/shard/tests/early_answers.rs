//! Write intents that are answered before their sync (R86).

use std::assert_matches;
use std::rc::Rc;

use meridian_proto::row_hash::row_hashes;
use meridian_proto::rows::decode_rows;

use super::*;
use crate::testing::run;

/// Appends the row `number` as that write batch and command of transaction 1.
fn append(shard: &Shard<SimulatedDisk>, number: u32) -> AppendedWrite<SimulatedDisk> {
    let write = ReplicaWrite { command: CommandId(number), ..write_intent(1, number, CHUNK, [number.into()]) };
    shard.append_early(&write, &[]).unwrap()
}

async fn values_for(shard: &Shard<SimulatedDisk>, sequence: u64, command: u32) -> Vec<i64> {
    scanned(shard, ScanSpec { own: Some((id(sequence), CommandId(command))), ..scan_at(100) }).await.unwrap().0
}

fn sync_count(shard: &Shard<SimulatedDisk>) -> u64 {
    shard.inner().commits.batch_count.get()
}

#[test]
fn only_later_commands_of_its_transaction_read_an_early_write() {
    crate::pace::executor::simulate(1, async {
        let (_, shard) = open_simulated(1).await;
        let before = sync_count(&shard);
        let guard = Rc::new(());
        for number in 0..3 {
            assert!(append(&shard, number).answer_early(Box::new(Rc::clone(&guard))).is_early);
        }

        assert_eq!(values_for(&shard, 1, 2).await, [0, 1]);
        assert_eq!(values_for(&shard, 2, 9).await, NOTHING);
        assert_eq!((sync_count(&shard), Rc::strong_count(&guard)), (before, 4));

        shard.confirm_intent(CHUNK, EPOCH, id(1), 3).await.unwrap();
        assert_eq!((sync_count(&shard), Rc::strong_count(&guard)), (before + 1, 1));
        assert_eq!(values_for(&shard, 1, 9).await, [0, 1, 2]);
    });
}

#[test]
fn an_early_tombstone_hides_a_row_of_a_run_whose_outcome_is_deferred() {
    crate::pace::executor::simulate(4, async {
        let (_, shard) = open_simulated(4).await;
        shard.write(write_intent(2, 0, OTHER, 0..3)).await.unwrap();
        shard.flush().await.unwrap();
        drop(shard.start_resolve(resolve(2, Some(50)), true).unwrap());

        let row = decode_rows(&rows([1]), &schema().arrow()).unwrap();
        let hashes = Some(row_hashes(&schema().columns, row.columns(), 1).unwrap());
        let deleted = Some(Arc::new(DeletedRows { hashes, ..Default::default() }));
        let delete = ReplicaWrite { deleted, snapshot: Ts(100), ..write_intent(1, 0, CHUNK, []) };
        assert!(shard.append_early(&delete, &[]).unwrap().is_early());

        let resolved = shard.begin_scan(CHUNK, EPOCH, Ts(100), None).await.unwrap().committed;
        assert_eq!(resolved, [(id(2), Ts(50))]);
        let scan = ScanSpec { own: Some((id(1), CommandId(1))), resolved, ..scan_at(100) };
        assert_eq!(scanned(&shard, scan).await.unwrap().0, [0, 2]);
    });
}

#[test]
fn a_transaction_that_is_far_ahead_of_the_disk_waits() {
    run(async {
        let (_, shard) = open_simulated(2).await;
        let first_late = (0..1000).find(|number| !append(&shard, *number).is_early()).unwrap();
        shard.confirm_intent(CHUNK, EPOCH, id(1), first_late + 1).await.unwrap();
        assert!(append(&shard, first_late + 1).is_early());
    });
}

#[test]
fn an_early_write_that_a_crash_has_taken_is_not_confirmed() {
    run(async {
        let (disk, shard) = open_simulated(3).await;
        append(&shard, 0).acknowledged().await.unwrap();
        assert!(append(&shard, 1).is_early());
        drop(shard);

        let (shard, _) = open(&disk, options(&simulated())).await.unwrap();
        assert_eq!(values_for(&shard, 1, 9).await, [0]);
        assert_matches!(shard.confirm_intent(CHUNK, EPOCH, id(1), 2).await, Err(Rejection::Aborted(_)));
    });
}
