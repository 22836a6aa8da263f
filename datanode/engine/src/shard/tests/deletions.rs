//! Deleted rows: their space is freed, and a transaction can be rolled back to before a deletion.

use std::sync::Arc;

use super::*;
use crate::deletion::DeletedRows;
use crate::testing::run;

fn delete(sequence: u64, snapshot: u64, times: (i64, i64)) -> Write {
    let deleted = Some(Arc::new(DeletedRows { time: Some(times), hashes: None }));
    Write { deleted, snapshot: Ts(snapshot), ..write(sequence, []) }
}

#[test]
fn deleted_rows_leave_their_files_when_their_history_has_passed() {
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
        assert!(matches!(old, Err(Refusal::Snapshot { .. })));
        let late = shard.write(delete(3, 1, (50_000, 99_000))).await;
        assert!(matches!(late, Err(Refusal::Conflict(_))), "what it saw may have changed");
    });
}

#[test]
fn a_transaction_goes_back_to_before_a_command() {
    run(async {
        let (disk, shard) = open_simulated(6).await;
        shard.write(write(1, 0..10)).await.unwrap();
        shard.write(Write { command: CommandId(1), ..stage(2, 0, CHUNK, 10..12) }).await.unwrap();
        let deleted = delete(2, 100, (0, 4_000)).deleted;
        let snapshot = Ts(100);
        let removal = Write { command: CommandId(2), deleted, snapshot, ..stage(2, 1, CHUNK, 20..22) };
        shard.write(removal).await.unwrap();
        shard.flush().await.unwrap();
        shard.undo(CHUNK, EPOCH, id(2), CommandId(2)).await.unwrap();
        shard.write(Write { command: CommandId(3), ..stage(2, 2, CHUNK, 30..31) }).await.unwrap();
        shard.decide(decide(2, true, 3)).await.unwrap();
        let mut expected: Vec<i64> = (0..12).collect();
        expected.push(30);
        assert_eq!(values_at(&shard, 1000).await, expected);
        drop(shard);
        let (shard, _) = open(&disk.crash(), options(&simulated())).await.unwrap();
        assert_eq!(values_at(&shard, 1000).await, expected, "after a crash");
    });
}
