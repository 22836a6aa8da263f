//! A look-up examines as many rows in a large table as in a small one, however many rows were changed before.

use super::purges::reload;
use super::*;
use crate::index::IndexedColumns;
use crate::pace::executor::{simulate, sleep};
use crate::scan::{ValueBound, ZoneValue};
use crate::segment::SegmentLimits;

const GROUP_ROWS: usize = 100;

async fn open_plain(disk: &SimulatedDisk) -> Shard<SimulatedDisk> {
    let small_row_group = SegmentLimits { row_group_rows_max: GROUP_ROWS, ..SegmentLimits::default() };
    let (shard, _) =
        Shard::open_on(disk.clone(), ShardOptions { small_row_group, ..options(&simulated()) }).await.unwrap();
    shard.create_chunk(ChunkSpec { sort: SortKey::default(), ..spec(CHUNK, EPOCH, 10) }).await.unwrap();
    shard
}

fn set_key(shard: &Shard<SimulatedDisk>) {
    let indexes = IndexedColumns { key: vec![ColumnId(3)], columns: vec![ColumnId(3)], series: None };
    shard.set_indexes(&[(TableId(16_400), indexes)].into());
}

/// The even numbers below 4,000, in no order.
fn scattered() -> impl Iterator<Item = i64> {
    (0..2000).map(|at| at * 777 % 2000 * 2)
}

/// The number of rows with a value, and the number of rows that were examined.
async fn look_up(shard: &Shard<SimulatedDisk>, value: i64, snapshot: u64) -> (usize, u64) {
    shard.begin_read(CHUNK, EPOCH, Ts(snapshot)).await.unwrap();
    let bounds = vec![ValueBound { column: 2, min: Some(ZoneValue::Int(value)), max: Some(ZoneValue::Int(value)) }];
    let (found, statistics) = scanned(shard, ScanSpec { bounds, ..scan_at(snapshot) }).await.unwrap();
    (found.into_iter().filter(|found| *found == value).count(), statistics.rows_scanned)
}

#[test]
fn a_key_is_found_in_memory_and_in_one_row_group() {
    simulate(1, async {
        let shard = open_plain(&SimulatedDisk::new(1)).await;
        set_key(&shard);
        shard.write(write(1, scattered())).await.unwrap();
        assert_eq!([look_up(&shard, 1234, 20).await, look_up(&shard, 1235, 20).await], [(1, 1), (0, 0)]);
        shard.flush().await.unwrap();
        assert_eq!([look_up(&shard, 1234, 20).await, look_up(&shard, 1235, 20).await], [(1, 100), (0, 0)]);
        shard.close().await;
    });
}

#[test]
fn old_segments_get_a_key_in_the_background_and_only_once() {
    simulate(1, async {
        let disk = SimulatedDisk::new(1);
        let shard = open_plain(&disk).await;
        shard.write(write(1, scattered())).await.unwrap();
        shard.flush().await.unwrap();
        assert_eq!(look_up(&shard, 1234, 20).await, (1, 2000));
        set_key(&shard);
        sleep(Duration::from_secs(1)).await;
        assert_eq!(look_up(&shard, 1234, 20).await, (1, 100));
        let (rewritten, bytes) = (file(&disk, ".seg"), shard.filter_bytes(CHUNK));
        assert!(bytes[&ColumnId(3)] > 4000, "{bytes:?}");
        shard.close().await;
        let (shard, _) = Shard::open_on(disk.clone(), options(&simulated())).await.unwrap();
        set_key(&shard);
        sleep(Duration::from_secs(1)).await;
        assert_eq!((file(&disk, ".seg"), shard.filter_bytes(CHUNK)), (rewritten, bytes));
        shard.close().await;
    });
}

#[test]
fn look_ups_skip_old_versions_and_other_rows() {
    simulate(1, async {
        let shard = open_plain(&SimulatedDisk::new(1)).await;
        set_key(&shard);
        shard.write(write(1, scattered())).await.unwrap();
        shard.flush().await.unwrap();
        for step in 2..1000 {
            let value = if step % 2 == 0 { 1234 } else { 2 * step as i64 };
            let (count, examined) = look_up(&shard, value, 10 * step).await;
            assert!(count == 1 && examined <= 103, "{count} rows of {value} among {examined}");
            shard.write(reload(step, 10 * step, [value])).await.unwrap();
        }
        // An old snapshot needs a version that later readers have set aside.
        assert_eq!(look_up(&shard, 1234, 9000).await.0, 1);
        shard.flush().await.unwrap();
        assert_eq!(look_up(&shard, 1234, 20_000).await.0, 1);
        let (count, examined) = look_up(&shard, 1234, 20_000).await;
        assert!(count == 1 && examined <= 3 * GROUP_ROWS as u64, "{count} rows among {examined}");
        assert_eq!(values_at(&shard, 20_000).await, (0..2000).map(|half| 2 * half).collect::<Vec<_>>());
        shard.close().await;
    });
}

#[test]
fn a_transaction_finds_its_own_keys_without_a_scan_of_its_statements() {
    simulate(1, async {
        let shard = open_plain(&SimulatedDisk::new(1)).await;
        set_key(&shard);
        for (command, value) in (0..500).zip(scattered()) {
            shard
                .write(ReplicaWrite { command: CommandId(command), ..write_intent(1, command, OTHER, [value]) })
                .await
                .unwrap();
        }
        let bounds = vec![ValueBound { column: 2, min: Some(ZoneValue::Int(1554)), max: Some(ZoneValue::Int(1554)) }];
        let own = |command| ScanSpec { bounds: bounds.clone(), own: Some((id(1), CommandId(command))), ..scan_at(20) };
        let (found, statistics) = scanned(&shard, own(500)).await.unwrap();
        assert_eq!((found, statistics.rows_scanned), (vec![1554], 1));
        assert_eq!(scanned(&shard, own(1)).await.unwrap().0, NOTHING);
        shard.close().await;
    });
}
