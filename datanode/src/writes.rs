//! The calls that write rows. Each write is admitted here, and all writes of a call for one shard are one job there.
//! That job may also append their transaction's commit record (R47).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::{OptionFuture, join, join_all};
use meridian_cluster::rounds::HeldBundle;
use meridian_engine::{
    AppendedWrite, CommitDecision, DecideTransaction, LocalDisk, ReplicaWrite, Shard, WriteAck, WriteMode,
};
use meridian_proto::{ChunkId, Rejection, ShardId, TransactionId, Ts, wire};
use tokio::sync::SemaphorePermit;
use tokio::task::coop::unconstrained;
use tokio::time::Instant;

use crate::bridge::ShardLane;
use crate::floor;
use crate::gates::GatePass;
use crate::key_checks::{KeyCheck, KeyLocks};
use crate::locks::{EarlyAnswerPass, NodeLocks, ReleaseGuard, lost_locks};
use crate::pending_rows::PendingKey;
use crate::replay_purges::purge_replayed;
use crate::replica_roles::LocalChunk;
use crate::request::{ChunkRef, ConfirmCall, DecideCall, WriteCall};
use crate::service::{DataServiceState, commit_of};

/// The part of an admitted write that stays with its caller.
struct Admission<'a> {
    local: LocalChunk,
    portion: Option<PendingKey>,
    _room: SemaphorePermit<'a>,
}

/// The part of an admitted write that moves to its shard.
struct ShardWrite {
    write: ReplicaWrite,
    floor: Option<Ts>,
    kept_columns: Vec<u32>,
    check: KeyCheck,
    locks: Arc<NodeLocks>,
    relies_on_locks: bool,
    early_pass: Option<EarlyAnswerPass>,
    /// Whether its locks or its rows were gone at its arrival, so that only a duplicate succeeds.
    is_orphan: bool,
    /// Whether the commits that its tombstones have seen were logged for it (R19).
    has_outcomes: bool,
    /// R17: the pass is returned only when the rows are durable, even if the caller is gone.
    held: (GatePass, Option<ReleaseGuard>),
}

enum Attempt {
    Written(WriteAck),
    /// Nothing was appended, since commit records must be looked up first.
    LacksOutcomes(Box<ShardWrite>),
}

struct LoggedWrite {
    record: AppendedWrite<LocalDisk>,
    key_locks: KeyLocks,
    had_locks: bool,
}

/// The result of each write of a job, and that of its commit record if one was appended.
type JobAnswer<T> = (Vec<Result<T, Rejection>>, Option<Result<CommitDecision, Rejection>>);

impl DataServiceState {
    pub(crate) async fn write(&self, call: WriteCall) -> Result<wire::WriteResponse, Rejection> {
        let releases_locks = call.releases_locks;
        let transaction = call.write.transaction;

        let (admission, write) = self.admit_write(call).await?;
        let WriteAck { commit, max_read, row_count, is_early } = self.write_alone(admission, write).await?;
        if releases_locks {
            self.unlock([transaction]);
        }

        Ok(wire::WriteResponse { commit: commit.unwrap_or_default().0, max_read: max_read.0, row_count, is_early })
    }

    /// Does for early write batches what [`ShardWrite::finish`] does for others (R86). Returns `max_read`.
    pub(crate) async fn confirm_intent(&self, call: ConfirmCall) -> Result<Ts, Rejection> {
        let ConfirmCall { chunk: ChunkRef { chunk, epoch }, transaction, batch_count, .. } = call;
        let local = self.local_chunk(call.version, call.chunk).await?;

        let confirm =
            move |shard: Shard| async move { shard.confirm_intent(chunk, epoch, transaction, batch_count).await };
        let max_read = local.shard.call(ShardLane::Write, confirm).await?;

        // R21: a write intent protects the locks only from now on.
        if call.has_locks && !self.locks.holds(chunk, transaction) {
            return Err(lost_locks());
        }
        Ok(max_read)
    }

    pub(crate) async fn write_many(&self, request: wire::WriteManyRequest) -> wire::WriteManyResponse {
        let hold = Duration::from_micros(request.hold_us.into());
        let releases_locks = request.decide.as_ref().is_some_and(|decide| decide.releases_locks);
        let decide = self.admit_decision(request.decide).await;

        let count = request.writes.len();
        let mut results = Vec::new();
        let mut waiting = Vec::new();
        let mut by_shard: BTreeMap<ShardId, (Vec<u32>, Vec<_>)> = BTreeMap::new();
        for (position, write) in (0..).zip(request.writes) {
            let mut admitted = Box::pin(async move { self.admit_write(WriteCall::try_from(write)?).await });
            match unconstrained(&mut admitted).now_or_never() {
                Some(Ok((admission, write))) => {
                    let (positions, writes) = by_shard.entry(admission.local.shard.shard()).or_default();
                    positions.push(position);
                    writes.push((admission, write));
                }
                Some(Err(rejection)) => results.push((position, Err(rejection))),
                // The other writes hold passes and room, which this one may be waiting for.
                None => waiting.push(async move {
                    match admitted.await {
                        Ok((admission, write)) => (position, self.write_alone(admission, write).await),
                        Err(rejection) => (position, Err(rejection)),
                    }
                }),
            }
        }

        let jobs = by_shard.into_iter().map(|(shard, (positions, writes))| {
            // R47: the commit record joins only a job that has all writes of the call.
            let decide = match &decide {
                Some((record_shard, decide)) if *record_shard == shard && writes.len() == count => Some(decide.clone()),
                _ => None,
            };
            self.write_together(writes, decide, hold).map(|answer| (positions, answer))
        });
        let (together, alone) = join(join_all(jobs), join_all(waiting)).await;

        let mut response = wire::WriteManyResponse::default();
        for (positions, (written, decision)) in together {
            results.extend(positions.into_iter().zip(written));
            response.is_in_doubt = matches!(decision, Some(Err(Rejection::OutcomeUnknown(_))));
            response.decided =
                decision.and_then(Result::ok).map(|decision| wire::DecideResponse { commit: commit_of(decision) });
        }

        for (position, written) in results.into_iter().chain(alone) {
            match written {
                Ok(written) => {
                    response.max_read = response.max_read.max(written.max_read.0);
                    response.is_early |= written.is_early;
                }
                Err(rejection) => drop(response.refusals.insert(position, rejection.into())),
            }
        }

        if releases_locks && response.decided.is_some() {
            self.unlock(decide.map(|(_, decide)| decide.transaction));
        }
        response
    }

    /// The request with its commit record's shard. A rejected one is left to its own call, which reports the reason.
    async fn admit_decision(&self, request: Option<wire::DecideRequest>) -> Option<(ShardId, DecideTransaction)> {
        let call = DecideCall::try_from(request?).ok()?;
        let local = self.local_chunk(call.version, call.record_chunk).await.ok()?;
        self.roles.check_snapshot(call.max_read).await.ok()?;
        Some((local.shard.shard(), call.into()))
    }

    async fn admit_write(&self, call: WriteCall) -> Result<(Admission<'_>, ShardWrite), Rejection> {
        self.roles.writes.note_write();
        let WriteCall { mut write, mut floor, kept_columns, replaced, .. } = call;
        let chunk = ChunkRef { chunk: write.chunk, epoch: write.epoch };

        if call.lock.is_some() {
            let open = self.locks.wait_open(write.chunk, write.transaction).map(Ok);
            floor = floor::after_wait(&self.roles, floor, open).await?;
        }

        let local = self.local_chunk(call.version, chunk).await?;
        self.roles.check_snapshot(write.snapshot.max(floor.unwrap_or_default())).await?;

        let portion = call.portion.map(|id| (write.transaction, write.chunk, id));
        let has_lost_rows = portion.is_some_and(|portion| !self.pending.fill(portion, &mut write));
        if call.has_locks && write.mode != WriteMode::OnePhase {
            // R13: a search for silent gateways may have listed the write intents before this one.
            self.renewals.renew(write.transaction, Instant::now());
        }

        let own_locks = match &call.lock {
            Some((wanted, queue_entry)) => self.lock_for(&write, wanted, *queue_entry),
            None => None,
        };
        let locks = Arc::clone(&self.locks);
        let relies_on_locks = call.has_locks || call.lock.is_some();
        let is_orphan = has_lost_rows || (relies_on_locks && !self.locks.holds(write.chunk, write.transaction));

        // Two duplicates without their locks would wait for each other's write intents.
        if write.deleted.is_some() && !is_orphan {
            floor = floor::after_wait(&self.roles, floor, self.wait_for_rows(&write)).await?;
        }
        if !is_orphan && let Some(replaced) = replaced.or_else(|| self.pending.replaced(portion?)) {
            self.note_replaced(&local, &write, replaced)?;
        }

        self.roles.writes.note_rows(write.rows.len());
        let _room = self.write_room(&local, write.rows.len()).await?;
        let held = (self.roles.gates.enter(chunk).await?, own_locks);

        let early_pass = if call.allows_early_answer { self.locks.allow_early_answer(write.chunk) } else { None };
        let check = KeyCheck::new(call.unique_keys, &local, &self.locks, &self.usage);
        let write = ShardWrite {
            write,
            floor,
            kept_columns,
            check,
            locks,
            relies_on_locks,
            early_pass,
            is_orphan,
            has_outcomes: false,
            held,
        };
        Ok((Admission { local, portion, _room }, write))
    }

    async fn write_alone(&self, admission: Admission<'_>, write: ShardWrite) -> Result<WriteAck, Rejection> {
        let started = Instant::now();
        let attempt = attempt_alone(&admission.local, write).await;
        self.finish_write(admission, attempt, started).await
    }

    /// Runs writes of one shard as one job. It may wait up to `hold` for those of other gateways (R65).
    async fn write_together(
        &self,
        writes: Vec<(Admission<'_>, ShardWrite)>,
        decide: Option<DecideTransaction>,
        hold: Duration,
    ) -> JobAnswer<WriteAck> {
        assert!(!writes.is_empty(), "a job has a write");
        let (admissions, writes): (Vec<_>, Vec<_>) = writes.into_iter().unzip();
        let shard = &admissions[0].local.shard;
        let started = Instant::now();

        let deciding: Option<(ChunkId, TransactionId)> =
            decide.as_ref().map(|decide| (decide.chunk, decide.transaction));
        let bytes: usize = writes.iter().map(|write| write.write.rows.len()).sum();
        let bundle = HeldBundle { gateway: writes[0].write.transaction.producer, bytes, hold };
        let pacer = Arc::clone(&self.append_pacers[usize::from(shard.shard().0)]);

        let job = move |shard| async move {
            pacer.wait_for_wave(bundle).await;
            run_job(shard, writes, decide).await
        };
        let (attempts, decision) = match shard.call(ShardLane::Write, job).await {
            Ok(answer) => answer,
            Err(rejection) => {
                return (vec![Err(rejection.clone()); admissions.len()], deciding.map(|_| Err(rejection)));
            }
        };

        if let (Some(Ok(decision)), Some((record_chunk, transaction))) = (&decision, deciding) {
            if *decision != CommitDecision::Aborted {
                self.usage.note_commit(shard.shard(), started.elapsed());
            }
            let ended = admissions.iter().map(|admission| admission.local.chunk.id).chain([record_chunk]);
            for chunk in ended {
                self.locks.end_intent(chunk, transaction);
            }
        }

        let mut finished = Vec::with_capacity(attempts.len());
        for (admission, attempt) in admissions.into_iter().zip(attempts) {
            finished.push(self.finish_write(admission, attempt, started));
        }
        (join_all(finished).await, decision)
    }

    async fn finish_write(
        &self,
        admission: Admission<'_>,
        mut attempt: Result<Attempt, Rejection>,
        started: Instant,
    ) -> Result<WriteAck, Rejection> {
        let local = &admission.local;
        let written = loop {
            if matches!(attempt, Err(Rejection::Memory(_))) {
                Box::pin(purge_replayed(&self.cluster.catalog.current(), self.node, local)).await;
            }
            match attempt? {
                Attempt::Written(written) => break written,
                Attempt::LacksOutcomes(mut write) => {
                    Box::pin(self.log_outcomes(&local.shard, &write.write)).await?;
                    write.has_outcomes = true;
                    attempt = attempt_alone(local, *write).await;
                }
            }
        };

        self.usage.note_write(local.shard.shard(), &local.table, written.row_count);
        if written.commit.is_some() {
            self.usage.note_commit(local.shard.shard(), started.elapsed());
        }
        self.pending.remove(admission.portion);
        Ok(written)
    }
}

async fn attempt_alone(local: &LocalChunk, write: ShardWrite) -> Result<Attempt, Rejection> {
    let attempt = |shard: Shard| async move {
        let key_locks = write.prepare(&shard).await?;
        let appended = write.append(&shard, key_locks);
        write.finish(appended).await
    };
    local.shard.call(ShardLane::Write, attempt).await
}

/// Runs on the shard.
async fn run_job(
    shard: Shard,
    writes: Vec<ShardWrite>,
    decide: Option<DecideTransaction>,
) -> Result<JobAnswer<Attempt>, Rejection> {
    let prepared = join_all(writes.iter().map(|write| write.prepare(&shard))).await;

    // R47: nothing yields from the first append to the commit record, so the disk cannot refuse a record in between.
    let appended: Vec<_> =
        writes.iter().zip(prepared).map(|(write, key_locks)| write.append(&shard, key_locks?)).collect();

    let are_all_appended = appended.iter().all(|appended| matches!(appended, Ok(Some(_))));
    let mut decided = None;
    if are_all_appended && let Some(decide) = decide {
        let chunks: Vec<ChunkId> = writes.iter().map(|write| write.write.chunk).collect();
        decided = shard.decide_behind(decide, &chunks);
    }

    let attempts = join_all(writes.into_iter().zip(appended).map(|(write, appended)| write.finish(appended))).await;
    Ok((attempts, OptionFuture::from(decided).await))
}

impl ShardWrite {
    /// Does everything before the append that may wait.
    async fn prepare(&self, shard: &Shard) -> Result<KeyLocks, Rejection> {
        let key_locks = self.check.run(shard, &self.write).await?;
        floor::raise(shard, &self.write, self.floor).await?;
        shard.wait_for_room(&self.write).await?;
        Ok(key_locks)
    }

    /// `None`: the chunk lacks outcomes.
    fn append(&self, shard: &Shard, key_locks: KeyLocks) -> Result<Option<LoggedWrite>, Rejection> {
        // R46: before the locks are checked. Their next holder then searches on the shard, behind this append.
        self.locks.forget_time_ceiling(self.write.chunk);
        let had_locks = !self.is_orphan && self.holds_locks(&key_locks);

        // R21: another transaction may have taken the keys since. A write that is in the log already stands.
        if !had_locks && !shard.has_write(&self.write)? {
            return Err(lost_locks());
        }
        if had_locks && !self.has_outcomes && shard.lacks_outcomes_for(&self.write) {
            return Ok(None);
        }

        let record = if self.early_pass.is_some() {
            shard.append_early(&self.write, &self.kept_columns)?
        } else {
            shard.append_now(&self.write, &self.kept_columns)?
        };
        Ok(Some(LoggedWrite { record, key_locks, had_locks }))
    }

    async fn finish(self, appended: Result<Option<LoggedWrite>, Rejection>) -> Result<Attempt, Rejection> {
        let Some(LoggedWrite { record, key_locks, had_locks }) = appended? else {
            return Ok(Attempt::LacksOutcomes(Box::new(self)));
        };
        if record.is_early() {
            return Ok(Attempt::Written(record.answer_early(Box::new((self.held, self.early_pass)))));
        }

        let written = record.acknowledged().await?;
        // R21: a write intent protects the locks only from now on.
        if self.write.mode != WriteMode::OnePhase && had_locks && !self.holds_locks(&key_locks) {
            return Err(lost_locks());
        }
        Ok(Attempt::Written(written))
    }

    fn holds_locks(&self, key_locks: &KeyLocks) -> bool {
        let ReplicaWrite { chunk, transaction, .. } = self.write;
        key_locks.are_held(chunk, transaction) && (!self.relies_on_locks || self.locks.holds(chunk, transaction))
    }
}
