//! Visibility and repeated requests, without faults.

use std::assert_matches;

use futures::future::join_all;

use super::*;
use crate::replica::{CommitDecision, OutcomeQuery, TransactionOutcome};
use crate::scan::{ValueBound, ZoneValue};
use crate::testing::run;

#[test]
fn a_write_is_seen_at_its_commit_timestamp_and_not_below() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        let written = shard.write(write(1, 0..10)).await.unwrap();
        assert_eq!((written.commit, written.row_count), (Some(Ts(11)), 10));
        assert_eq!(values_at(&shard, 10).await, NOTHING);
        assert_eq!(values_at(&shard, 11).await, up_to(10));
    });
}

#[test]
fn many_writers_share_the_log_and_lose_nothing() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        let writes = (0..200).map(|n| shard.write(write(1 + n as u64, n * 3..n * 3 + 3)));
        for written in join_all(writes).await {
            written.unwrap();
        }
        assert_eq!(values_at(&shard, 1000).await, up_to(600));
    });
}

#[test]
fn read_waits_for_commits_up_to_its_snapshot() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        let written = shard.write(write(1, 0..5));
        futures::pin_mut!(written);
        // The record is appended but not synced when the reader comes. The reader must wait for it, not skip it.
        assert!(futures::poll!(&mut written).is_pending());
        assert_eq!(values_at(&shard, 50).await, up_to(5));
        assert_eq!(written.await.unwrap().commit, Some(Ts(11)));
    });
}

#[test]
fn a_repeated_write_is_answered_and_not_applied_again() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        let both = join_all([shard.write(write(1, 0..5)), shard.write(write(1, 0..5))]).await;
        assert_eq!(both[0], both[1]);
        shard.begin_read(CHUNK, EPOCH, Ts(40)).await.unwrap();
        let later = shard.write(write(1, 0..5)).await.unwrap();
        assert_eq!((later.commit, later.max_read), (Some(Ts(11)), Ts(40)));
        assert_eq!(values_at(&shard, 99).await, up_to(5));
    });
}

#[test]
fn intents_are_visible_after_commit_and_to_later_commands() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write_intent(1, 0, CHUNK, 0..5)).await.unwrap();
        shard.write(ReplicaWrite { command: CommandId(1), ..write_intent(1, 1, CHUNK, 5..8) }).await.unwrap();
        assert_eq!(values_at(&shard, 50).await, NOTHING);
        let own = |command| ScanSpec { own: Some((id(1), CommandId(command))), ..scan_at(50) };
        assert_eq!(scanned(&shard, own(1)).await.unwrap().0, up_to(5));
        assert_eq!(scanned(&shard, own(2)).await.unwrap().0, up_to(8));
        assert_eq!(
            shard.decide(decide(1, true, 2)).await,
            Ok(CommitDecision::Committed(Ts(51))),
            "above the read at 50"
        );
        assert_eq!(values_at(&shard, 50).await, NOTHING);
        assert_eq!(values_at(&shard, 51).await, up_to(8));
    });
}

#[test]
fn aborted_intents_are_invisible() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write_intent(1, 0, CHUNK, 0..5)).await.unwrap();
        assert_eq!(shard.decide(decide(1, false, 1)).await, Ok(CommitDecision::Aborted));
        assert_eq!(values_at(&shard, 99).await, NOTHING);
        assert_matches!(shard.write(write_intent(1, 1, CHUNK, 5..6)).await, Err(Rejection::Aborted(_)));
    });
}

#[test]
fn an_aborted_transaction_reads_nothing_instead_of_missing_its_writes() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write(1, 0..5)).await.unwrap();
        shard.write(write_intent(2, 0, OTHER, 5..8)).await.unwrap();
        let own = || ScanSpec { own: Some((id(2), CommandId(1))), ..scan_at(50) };
        assert_eq!(scanned(&shard, own()).await.unwrap().0, up_to(8));
        let mut begun = shard.scan(own()).unwrap();
        shard.resolve(resolve(2, None)).await.unwrap();
        assert_matches!(begun.next().await, Some(Err(Rejection::Aborted(_))));
        assert_matches!(scanned(&shard, own()).await, Err(Rejection::Aborted(_)));
        assert_eq!(values_at(&shard, 50).await, up_to(5));
    });
}

#[test]
fn readers_use_the_outcomes_of_foreign_intents() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write_intent(1, 0, OTHER, 0..5)).await.unwrap();
        assert_eq!(shard.begin_read(CHUNK, EPOCH, Ts(60)).await, Ok(vec![(id(1), OTHER)]));
        let question = OutcomeQuery { chunk: OTHER, epoch: EPOCH, transaction: id(1), snapshot: Ts(60) };
        assert_eq!(shard.outcome(question).await, Ok(TransactionOutcome::Unknown), "its own intent is in flight");
        let resolved = |snapshot| ScanSpec { resolved: vec![(id(1), Ts(55))], ..scan_at(snapshot) };
        assert_eq!(scanned(&shard, resolved(60)).await.unwrap().0, up_to(5));
        assert_eq!(scanned(&shard, resolved(54)).await.unwrap().0, NOTHING);
        shard.resolve(resolve(1, Some(55))).await.unwrap();
        assert_eq!(scanned(&shard, resolved(60)).await.unwrap().0, up_to(5), "once, not twice");
        assert_eq!(values_at(&shard, 55).await, up_to(5));
    });
}

#[test]
fn bounds_prune_segments() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        for part in 0..4 {
            shard.write(write(1 + part, part as i64 * 100..part as i64 * 100 + 100)).await.unwrap();
            shard.flush().await.unwrap();
        }
        let bound = ValueBound { column: 2, min: Some(ZoneValue::Int(250)), max: Some(ZoneValue::Int(260)) };
        let (found, statistics) = scanned(&shard, ScanSpec { bounds: vec![bound], ..scan_at(99) }).await.unwrap();
        assert!((250..=260).all(|value| found.contains(&value)));
        assert_eq!((statistics.segments_scanned, statistics.segments_pruned), (1, 3), "{statistics:?}");
        assert_eq!(values_at(&shard, 99).await, up_to(400));
    });
}

#[test]
fn a_scan_of_no_columns_still_counts_rows() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        shard.write(write(1, 0..100)).await.unwrap();
        shard.flush().await.unwrap();
        shard.write(write(2, 100..130)).await.unwrap();
        let mut stream = shard.scan(ScanSpec { columns: vec![], batch_rows: 50, ..scan_at(99) }).unwrap();
        let mut found = 0;
        while let Some(batch) = stream.next().await {
            found += batch.unwrap().num_rows();
        }
        assert_eq!(found, 130);
    });
}

#[test]
fn rows_under_an_old_schema_are_seen_under_the_new_one() {
    run(async {
        let (disk, shard) = open_simulated(1).await;
        shard.write(write(1, 0..5)).await.unwrap();
        shard.flush().await.unwrap();
        shard.write(write(2, 5..8)).await.unwrap();
        let mut newer = spec(CHUNK, EPOCH, 10);
        newer.schema.version = SchemaVersion(2);
        newer.schema.columns.insert(0, column(4, "extra", SqlType::Float8));
        shard.create_chunk(newer.clone()).await.unwrap();
        let rejected = shard.write(write(3, 8..9)).await;
        let versions = Rejection::SchemaVersion { asked: SchemaVersion(1), current: SchemaVersion(2) };
        assert_eq!(rejected, Err(versions));
        let all = ScanSpec { columns: vec![3], ..scan_at(99) };
        assert_eq!(scanned(&shard, all.clone()).await.unwrap().0, up_to(8));
        drop(shard);
        let (shard, _) = Shard::open_on(disk, options(&simulated())).await.unwrap();
        shard.create_chunk(newer).await.unwrap();
        assert_eq!(scanned(&shard, all).await.unwrap().0, up_to(8));
    });
}

#[test]
fn chunk_removal_is_durable_and_deletes_files() {
    run(async {
        let (disk, shard) = open_simulated(1).await;
        shard.write(write(1, 0..50)).await.unwrap();
        shard.flush().await.unwrap();
        shard.write(write(2, 50..60)).await.unwrap();
        shard.remove_chunk(CHUNK).await.unwrap();
        shard.remove_chunk(CHUNK).await.unwrap();
        assert_matches!(shard.write(write(3, 0..1)).await, Err(Rejection::NotPrimary { .. }));
        assert!(!disk.files(&simulated()).iter().any(|path| path.to_string_lossy().contains("chunks/7/")));
        assert_eq!(shard.status().memtable_bytes, 0);
        drop(shard);
        let (shard, report) = Shard::open_on(disk.crash(), options(&simulated())).await.unwrap();
        assert_eq!(report.chunks, 1);
        assert_eq!(shard.role(CHUNK), None);
    });
}

#[test]
fn rows_that_are_not_of_the_schema_are_rejected() {
    run(async {
        let (_, shard) = open_simulated(1).await;
        let garbage = ReplicaWrite { rows: Bytes::from_static(b"no rows at all"), ..write(1, []) };
        assert_matches!(shard.write(garbage).await, Err(Rejection::Protocol(_)));
        let cut = rows(0..100);
        let cut = ReplicaWrite { rows: cut.slice(..cut.len() / 2), ..write(1, []) };
        assert_matches!(shard.write(cut).await, Err(Rejection::Protocol(_)));
        shard.write(write(1, 0..5)).await.unwrap();
        assert_eq!(values_at(&shard, 99).await, up_to(5));
    });
}
