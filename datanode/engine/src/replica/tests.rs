//! Promises of the replica's core, case by case.

use std::assert_matches;

use meridian_proto::schema::TableSchema;
use meridian_proto::{CommandId, ProducerId, Sequence, TableId, TransactionId};

use super::*;
use crate::record::AddedRows;
use crate::resolved::ResolvedSequences;
use crate::scan::SortKey;

const EPOCH: Epoch = Epoch(3);
const CHUNK: ChunkId = ChunkId(7);
const OTHER: ChunkId = ChunkId(8);

fn fenced() -> Replica {
    Replica::new(CHUNK, NodeId(1), ReplicaLimits::default(), Epoch(0), ReplicaState::default())
}

fn open(replica: &mut Replica, epoch: Epoch, schema: u32, max_read: u64) -> Result<ReplicaReply<()>, Rejection> {
    let schema = TableSchema { version: SchemaVersion(schema), columns: Vec::new() };
    let spec = Arc::new(SpecBody { table: TableId(1), schema, sort: SortKey::default() });
    replica.configure(&ReplicaSet::alone(NodeId(1), epoch), &spec, Ts(max_read))
}

/// A primary whose log has one record.
fn replica() -> Replica {
    let mut replica = fenced();
    appended(open(&mut replica, EPOCH, 1, 10));
    sync(&mut replica);
    replica
}

impl Replica {
    /// Writes four rows.
    fn insert(&mut self, write: &ReplicaWrite) -> Result<ReplicaReply<WriteAnswer>, Rejection> {
        self.write(write, AddedRows { count: 4, ..AddedRows::default() })
    }
}

fn id(sequence: u64) -> TransactionId {
    TransactionId { producer: ProducerId(1), sequence: Sequence(sequence) }
}

fn write(sequence: u64, batch_number: u32, mode: WriteMode) -> ReplicaWrite {
    ReplicaWrite {
        epoch: EPOCH,
        transaction: id(sequence),
        resolved: ResolvedSequences::default(),
        batch_number,
        command: CommandId(0),
        snapshot: Ts(5),
        schema_version: SchemaVersion(1),
        mode,
        chunk: CHUNK,
        rows: bytes::Bytes::new(),
        deleted: None,
    }
}

fn below(sequence: u64) -> ResolvedSequences {
    ResolvedSequences { below: Sequence(sequence), open: Vec::new() }
}

fn write_intent(sequence: u64, batch_number: u32, record_chunk: ChunkId) -> ReplicaWrite {
    write(sequence, batch_number, WriteMode::Intent { record_chunk })
}

fn decide(sequence: u64, commit: bool, batch_count: u32) -> DecideTransaction {
    let participants = vec![CHUNK, OTHER];
    DecideTransaction {
        chunk: CHUNK,
        epoch: EPOCH,
        transaction: id(sequence),
        commit,
        max_read: Ts(20),
        participants,
        batch_count,
    }
}

fn resolve(sequence: u64, commit: Option<u64>) -> ResolveIntent {
    ResolveIntent { chunk: CHUNK, epoch: EPOCH, transaction: id(sequence), commit: commit.map(Ts) }
}

fn question(sequence: u64, snapshot: u64) -> OutcomeQuery {
    OutcomeQuery { chunk: CHUNK, epoch: EPOCH, transaction: id(sequence), snapshot: Ts(snapshot) }
}

fn appended<T>(step: Result<ReplicaReply<T>, Rejection>) -> T {
    match step {
        Ok(ReplicaReply::Wait { answer, .. }) => answer,
        Ok(_) => panic!("nothing was appended"),
        Err(rejection) => panic!("refused: {rejection}"),
    }
}

/// Makes all appended records durable; returns those that are acknowledged then.
fn sync(replica: &mut Replica) -> Vec<LogRecord> {
    while replica.durable() < replica.appended() {
        replica.synced();
    }
    std::iter::from_fn(|| replica.acknowledge()).collect()
}

#[test]
fn a_commit_timestamp_is_above_the_snapshot_and_everything_read() {
    let mut replica = replica();
    assert_eq!(appended(replica.insert(&write(1, 0, WriteMode::OnePhase))).commit, Some(Ts(11)));
    assert_eq!(replica.begin_read(EPOCH, Ts(30)), Ok(ReplicaReply::Wait { lsn: Lsn(2), answer: () }));
    assert_eq!(appended(replica.insert(&write(2, 0, WriteMode::OnePhase))).commit, Some(Ts(31)));
    let late = ReplicaWrite { snapshot: Ts(50), ..write(3, 0, WriteMode::OnePhase) };
    assert_eq!(appended(replica.insert(&late)).commit, Some(Ts(51)));
}

#[test]
fn a_reader_waits_for_the_last_pending_record_at_or_below_its_snapshot() {
    let mut replica = replica();
    appended(replica.insert(&write(1, 0, WriteMode::OnePhase)));
    assert_eq!(replica.begin_read(EPOCH, Ts(10)), Ok(ReplicaReply::Done(())), "commits at 11");
    assert_eq!(replica.begin_read(EPOCH, Ts(11)), Ok(ReplicaReply::Wait { lsn: Lsn(2), answer: () }));
    sync(&mut replica);
    assert_eq!(replica.begin_read(EPOCH, Ts(11)), Ok(ReplicaReply::Done(())));
}

#[test]
fn requests_of_another_epoch_are_rejected() {
    let mut replica = replica();
    let stale = ReplicaWrite { epoch: Epoch(2), ..write(1, 0, WriteMode::OnePhase) };
    let rejection = Rejection::StaleEpoch { chunk: CHUNK, asked: Epoch(2), current: EPOCH };
    assert_eq!(replica.insert(&stale), Err(rejection.clone()));
    assert_eq!(replica.begin_read(Epoch(2), Ts(1)), Err(rejection));
    assert!(open(&mut replica, Epoch(2), 1, 1).is_err());
}

#[test]
fn nothing_is_served_before_the_epoch_is_durable() {
    let mut replica = replica();
    appended(open(&mut replica, Epoch(4), 1, 10));
    let newer = ReplicaWrite { epoch: Epoch(4), ..write(1, 0, WriteMode::OnePhase) };
    assert_matches!(replica.insert(&newer), Err(Rejection::NotPrimary { .. }));
    assert_matches!(replica.insert(&write(1, 0, WriteMode::OnePhase)), Err(Rejection::StaleEpoch { .. }));
    sync(&mut replica);
    appended(replica.insert(&newer));
}

#[test]
fn a_restarted_replica_serves_nothing_before_promotion() {
    let mut before = replica();
    appended(before.insert(&write(1, 0, WriteMode::OnePhase)));
    sync(&mut before);
    let mut replica = Replica::new(CHUNK, NodeId(1), ReplicaLimits::default(), EPOCH, before.state);
    assert_matches!(replica.begin_read(EPOCH, Ts(1)), Err(Rejection::NotPrimary { .. }));
    appended(open(&mut replica, Epoch(4), 1, 99));
    sync(&mut replica);
    let next = ReplicaWrite { epoch: Epoch(4), ..write(2, 0, WriteMode::OnePhase) };
    assert_eq!(appended(replica.insert(&next)).commit, Some(Ts(100)));
}

#[test]
fn a_duplicate_waits_for_its_original_and_gets_its_answer() {
    let mut replica = replica();
    let answer = appended(replica.insert(&write(1, 0, WriteMode::OnePhase)));
    let again = write(1, 0, WriteMode::OnePhase);
    assert_eq!(replica.insert(&again), Ok(ReplicaReply::Wait { lsn: Lsn(2), answer }));
    sync(&mut replica);
    replica.begin_read(EPOCH, Ts(99)).unwrap();
    assert_eq!(replica.insert(&again), Ok(ReplicaReply::Done(answer)));
}

#[test]
fn old_schema_versions_are_rejected_except_for_duplicates() {
    let mut replica = replica();
    let answer = appended(replica.insert(&write(1, 0, WriteMode::OnePhase)));
    sync(&mut replica);
    appended(open(&mut replica, EPOCH, 2, 10));
    assert_eq!(replica.insert(&write(1, 0, WriteMode::OnePhase)), Ok(ReplicaReply::Done(answer)));
    let rejection = Rejection::SchemaVersion { asked: SchemaVersion(1), current: SchemaVersion(2) };
    assert_eq!(replica.insert(&write(2, 0, WriteMode::OnePhase)), Err(rejection));
}

#[test]
fn below_the_low_water_mark_the_outcome_is_unknown() {
    let mut replica = replica();
    appended(replica.insert(&write(1, 0, WriteMode::OnePhase)));
    appended(replica.insert(&ReplicaWrite { resolved: below(5), ..write(5, 0, WriteMode::OnePhase) }));
    sync(&mut replica);
    assert_matches!(replica.insert(&write(1, 0, WriteMode::OnePhase)), Err(Rejection::OutcomeUnknown(_)));
    assert_matches!(replica.outcome(&question(1, 0)), Err(Rejection::OutcomeUnknown(_)));
    assert_eq!(replica.state().ended.len(), 1, "resolved transactions are forgotten");
}

#[test]
fn undecided_intents_outlive_the_low_water_mark() {
    let mut replica = replica();
    appended(replica.insert(&write_intent(1, 0, OTHER)));
    appended(replica.insert(&ReplicaWrite { resolved: below(5), ..write(5, 0, WriteMode::OnePhase) }));
    sync(&mut replica);
    assert_eq!(replica.undecided_foreign_intents(), vec![(id(1), OTHER)]);
    appended(replica.resolve(&resolve(1, Some(40))));
    assert_eq!(sync(&mut replica)[0].body.outcome(), Some((id(1), Some(Ts(40)))));
}

#[test]
fn commits_lie_above_the_reads_of_all_participants() {
    for (own_read, expected) in [(15, 21), (33, 34)] {
        let mut replica = replica();
        appended(replica.insert(&write_intent(1, 0, CHUNK)));
        appended(replica.insert(&write_intent(1, 1, CHUNK)));
        sync(&mut replica);
        replica.begin_read(EPOCH, Ts(own_read)).unwrap();
        let committed = CommitDecision::Committed(Ts(expected));
        assert_eq!(appended(replica.decide(&decide(1, true, 2))), committed);
        assert_eq!(replica.decide(&decide(1, true, 2)), Ok(ReplicaReply::Wait { lsn: Lsn(4), answer: committed }));
        assert_eq!(sync(&mut replica)[0].body.outcome(), Some((id(1), Some(Ts(expected)))));
        assert_eq!(replica.decide(&decide(1, false, 2)), Ok(ReplicaReply::Done(committed)), "decided is decided");
        let answer = TransactionOutcome::Committed { commit: Ts(expected), row_count: 8 };
        assert_eq!(replica.outcome(&question(1, 0)), Ok(ReplicaReply::Done(answer)));
    }
}

#[test]
fn a_commit_with_missing_batches_aborts() {
    for batch_count in [0, 1] {
        let mut replica = replica();
        for batch_number in 0..batch_count {
            appended(replica.insert(&write_intent(1, batch_number, CHUNK)));
        }
        sync(&mut replica);
        assert_eq!(appended(replica.decide(&decide(1, true, 2))), CommitDecision::Aborted);
        sync(&mut replica);
        assert!(matches!(replica.insert(&write_intent(1, 1, CHUNK)), Err(Rejection::Aborted(_))), "too late");
        assert_eq!(replica.outcome(&question(1, 0)), Ok(ReplicaReply::Done(TransactionOutcome::Aborted)));
    }
}

#[test]
fn only_the_record_chunk_decides_and_only_participants_resolve() {
    let mut replica = replica();
    appended(replica.insert(&write_intent(1, 0, OTHER)));
    appended(replica.insert(&write_intent(2, 0, CHUNK)));
    sync(&mut replica);
    assert_matches!(replica.decide(&decide(1, true, 1)), Err(Rejection::Protocol(_)));
    assert_matches!(replica.resolve(&resolve(2, Some(50))), Err(Rejection::Protocol(_)));
    assert!(matches!(replica.resolve(&resolve(3, Some(50))), Err(Rejection::Protocol(_))), "no intent here");
}

#[test]
fn undecided_transactions_commit_above_the_readers_snapshot() {
    let mut replica = replica();
    appended(replica.insert(&write_intent(1, 0, CHUNK)));
    sync(&mut replica);
    assert_eq!(replica.outcome(&question(1, 60)), Ok(ReplicaReply::Done(TransactionOutcome::Undecided)));
    assert_eq!(appended(replica.decide(&decide(1, true, 1))), CommitDecision::Committed(Ts(61)));
    let wait =
        ReplicaReply::Wait { lsn: Lsn(3), answer: TransactionOutcome::Committed { commit: Ts(61), row_count: 4 } };
    assert_eq!(replica.outcome(&question(1, 70)), Ok(wait), "a decision that is not synced yet is waited for");
}

#[test]
fn unknown_transactions_commit_above_the_readers_snapshot() {
    let mut replica = replica();
    assert_eq!(replica.outcome(&question(1, 60)), Ok(ReplicaReply::Done(TransactionOutcome::Unknown)));
    appended(replica.insert(&write_intent(1, 0, CHUNK)));
    sync(&mut replica);
    assert_eq!(appended(replica.decide(&decide(1, true, 1))), CommitDecision::Committed(Ts(61)));
}

#[test]
fn one_phase_outcome_is_reported_after_sync() {
    let mut replica = replica();
    appended(replica.insert(&write(1, 0, WriteMode::OnePhase)));
    let answer = TransactionOutcome::Committed { commit: Ts(11), row_count: 4 };
    assert_eq!(replica.outcome(&question(1, 0)), Ok(ReplicaReply::Wait { lsn: Lsn(2), answer }));
    sync(&mut replica);
    assert_eq!(replica.outcome(&question(1, 0)), Ok(ReplicaReply::Done(answer)));
}

#[test]
fn readers_look_up_only_foreign_intents() {
    let mut replica = replica();
    appended(replica.insert(&write_intent(1, 0, OTHER)));
    assert!(replica.undecided_foreign_intents().is_empty(), "not synced: its acknowledgement will carry this read");
    appended(replica.insert(&write_intent(2, 0, CHUNK)));
    sync(&mut replica);
    assert_eq!(replica.undecided_foreign_intents(), vec![(id(1), OTHER)]);
    appended(replica.resolve(&resolve(1, None)));
    sync(&mut replica);
    assert!(replica.undecided_foreign_intents().is_empty());
}

#[test]
fn an_abort_is_logged_without_an_intent() {
    let mut replica = replica();
    appended(replica.resolve(&resolve(1, None)));
    sync(&mut replica);
    assert_eq!(replica.resolve(&resolve(1, None)), Ok(ReplicaReply::Done(())));
    assert_matches!(replica.insert(&write_intent(1, 0, OTHER)), Err(Rejection::Aborted(_)));
    assert_matches!(replica.resolve(&resolve(1, Some(9))), Err(Rejection::Protocol(_)));
}

#[test]
fn rejected_records_can_be_appended_again() {
    let mut replica = replica();
    appended(replica.insert(&write(1, 0, WriteMode::OnePhase)));
    sync(&mut replica);
    appended(replica.insert(&write(2, 0, WriteMode::OnePhase)));
    appended(replica.insert(&write_intent(3, 0, OTHER)));
    replica.log_rejected(&Rejection::DiskFull(String::new()));
    assert_eq!(replica.begin_read(EPOCH, Ts(99)), Ok(ReplicaReply::Done(())));
    appended(replica.insert(&write(2, 0, WriteMode::OnePhase)));
    assert_eq!(replica.appended(), Lsn(3), "without a gap");
}

/// The acknowledged and the last position after a replay of (epoch, LSN, acknowledged LSN). `None` marks a cut.
fn replayed(records: &[(u64, u64, Option<u64>)]) -> Result<(u64, (u64, u64)), String> {
    let mut replica = fenced();
    for (epoch, lsn, acknowledged) in records.iter().copied() {
        let body = acknowledged.map_or(RecordBody::Local(LocalRecord::Cut), |_| RecordBody::Compression(None));
        let (epoch, lsn, acknowledged) = (Epoch(epoch), Lsn(lsn), Lsn(acknowledged.unwrap_or(0)));
        replica.replay(&LogRecord { chunk: CHUNK, epoch, lsn, acknowledged, body });
        sync(&mut replica);
    }
    replica.finish_replay().map(|()| (replica.acknowledged().0, (replica.end().epoch.0, replica.end().lsn.0)))
}

#[test]
fn a_replay_keeps_the_unacknowledged_tail_aside_and_honours_cuts() {
    let (first, second, third) = ((1, 1, Some(0)), (1, 2, Some(1)), (1, 3, Some(1)));
    assert_eq!(replayed(&[first, second, third]), Ok((1, (1, 3))));
    assert_eq!(replayed(&[first, second, third, (2, 1, None)]), Ok((1, (1, 1))));
    assert_eq!(replayed(&[first, second, third, (2, 2, Some(2))]), Ok((2, (2, 2))), "an LSN is used again");
    assert!(replayed(&[first, third]).is_err(), "a gap");
    assert_eq!(replayed(&[first, third, (2, 1, None)]), Ok((0, (1, 1))), "a gap within a tail that was cut");
}

#[test]
fn a_retired_record_chunk_aborts_pending_intents() {
    let mut replica = replica();
    appended(replica.insert(&write_intent(1, 0, CHUNK)));
    appended(replica.retire());
    sync(&mut replica);
    assert_eq!(replica.decide(&decide(1, true, 1)), Ok(ReplicaReply::Done(CommitDecision::Aborted)));
    assert_eq!(replica.insert(&write_intent(2, 0, CHUNK)), Err(Rejection::Dropping(CHUNK)));
}
