//! A read as the service sees it: its chunks are checked, the outcomes of foreign write intents are learned (R12), and
//! the results are taken from the shard.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use datafusion::physical_plan::ExecutionPlan;
use futures::future::try_join_all;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::{RowLockMode, ScanPart};
use meridian_engine::{ResolveIntent, ScanStatistics, Shard, TransactionOutcome as Outcome};
use meridian_fragment::{MemoryAccount, OperatorTiming, is_one_step, leaves_of, measured, timed};
use meridian_proto::catalog::Table;
use meridian_proto::{Rejection, Slot, TableId, TransactionId, Ts, wire};
use tokio::time::Instant;
use tracing::debug;

use crate::bridge::{ScanSlot, ShardHandle, ShardLane, ShardReply};
use crate::endable::endable;
use crate::read_locks::ReadLock;
use crate::readers::ScanGuard;
use crate::replica_roles::LocalChunk;
use crate::request::{ChunkRef, ScanCall};
use crate::scan::{ChunkRead, RESULT_BATCHES_MAX, ScanAttempt, ScanWork, UndecidedIntents, begin_and_run, run_scan};
use crate::service::{DataServiceState, RecordChunkAnswer};
use crate::statement_error::rejection_of;

/// Questions for outcomes that one read has in flight.
const OUTCOMES_MAX: usize = 16;

impl DataServiceState {
    pub(crate) async fn scan(self: &Arc<Self>, mut call: ScanCall) -> Result<ScanResults, Rejection> {
        if call.is_measured {
            call.plan = timed(&call.plan, &is_one_step).map_err(|error| rejection_of(&error))?;
        }

        let started = Instant::now();
        let _reading = self.roles.readers.enter();
        let locals = self.scanned_chunks(&call).await?;
        self.roles.check_snapshot(call.snapshot).await?;

        // `scanned_chunks` has checked that all chunks lie on the shard that the request names.
        let shard = locals[0].shard.clone();
        let (sender, batches) = flume::bounded(RESULT_BATCHES_MAX);
        let cells: Arc<[_]> = locals.iter().map(|local| (local.table.id, local.chunk.slot)).collect();
        let tables = distinct_tables(&locals);
        let work = self.prepare_work(&call, Vec::new(), &cells, &tables);
        let chunks = call.chunks.clone();

        let statement = MemoryAccount::current();
        let run =
            move |shard: Shard, place: ScanSlot| endable(statement, begin_and_run(shard, place, work, chunks, sender));
        let answer = Some(shard.submit_scan(run).await?);

        Ok(ScanResults {
            service: Arc::clone(self),
            table: Arc::clone(&locals[0].table),
            shard,
            call,
            cells,
            tables,
            batches,
            answer,
            rest: VecDeque::new(),
            started,
            _reading,
        })
    }

    fn prepare_work(
        &self,
        call: &ScanCall,
        chunks: Vec<ChunkRead>,
        cells: &Arc<[(TableId, Slot)]>,
        tables: &Arc<[Arc<Table>]>,
    ) -> ScanWork {
        let lock = call
            .lock
            .as_ref()
            .filter(|lock| call.chunks == [lock.chunk] && !self.lock_queue.is_preceded(lock.queue_entry));
        let lock = lock.map(|lock| ReadLock {
            locks: Arc::clone(&self.locks),
            table: Arc::clone(&tables[0]),
            chunk: lock.chunk,
            transaction: lock.transaction,
            has_locks: lock.has_locks,
            mode: RowLockMode::Update.in_cluster(self.cluster.catalog.current().cluster_version()),
            mark: lock.wanted.mark,
        });

        ScanWork {
            plan: Arc::clone(&call.plan),
            chunks,
            cells: Arc::clone(cells),
            tables: Arc::clone(tables),
            snapshot: call.snapshot,
            own: call.own,
            runtime: Arc::clone(&self.runtimes[usize::from(call.shard.0)]),
            lock,
        }
    }

    /// Promotes the replicas of a scan's chunks. All must belong to its tables and lie on the shard that it names.
    async fn scanned_chunks(&self, call: &ScanCall) -> Result<Vec<LocalChunk>, Rejection> {
        self.admit()?;
        let view = self.roles.view(call.version).await?;
        let locals = try_join_all(call.chunks.iter().map(|chunk| self.roles.local_chunk(&view, *chunk))).await?;

        for local in &locals {
            if local.shard.shard() != call.shard {
                return Err(Rejection::Protocol(format!(
                    "chunk {} lies on shard {}, not {}",
                    local.chunk.id,
                    local.shard.shard(),
                    call.shard
                )));
            }
            check_table(local, call)?;
        }
        Ok(locals)
    }

    /// Looks up the commit records of a read's foreign write intents (R12). An intent that has come since they were
    /// listed commits above the snapshot (R4).
    async fn learn_outcomes(
        self: &Arc<Self>,
        shard: &ShardHandle<Shard>,
        begun: Vec<UndecidedIntents>,
        call: &ScanCall,
    ) -> Result<Vec<ChunkRead>, Rejection> {
        let own = call.own.map(|(transaction, _)| transaction);
        let mut questions: Vec<_> = begun.iter().flat_map(|chunk| chunk.intents.iter().copied()).collect();
        questions.retain(|(transaction, _)| Some(*transaction) != own);
        questions.sort_unstable();
        questions.dedup();

        let answers: HashMap<TransactionId, RecordChunkAnswer> = stream::iter(questions)
            .map(|(transaction, record_chunk)| async move {
                let heard =
                    self.ask_about_intent(shard, &call.chunks, (transaction, record_chunk), call.snapshot).await?;
                Ok::<_, Rejection>((transaction, heard))
            })
            .buffer_unordered(OUTCOMES_MAX)
            .try_collect()
            .await?;

        let mut chunks = Vec::with_capacity(begun.len());
        let mut has_orphans = false;
        for UndecidedIntents { chunk, intents, mut resolved } in begun {
            for (transaction, _) in intents {
                match answers.get(&transaction) {
                    Some(RecordChunkAnswer::Outcome(Outcome::Committed { commit, .. })) => {
                        resolved.push((transaction, *commit));
                        tell_chunk(shard, chunk, transaction, Some(*commit));
                    }
                    Some(RecordChunkAnswer::Outcome(Outcome::Aborted)) => tell_chunk(shard, chunk, transaction, None),
                    Some(RecordChunkAnswer::ChunkDropped) => {
                        self.presume_aborted(shard, chunk, transaction).await?;
                        has_orphans = true;
                    }
                    // Undecided, or unknown to the commit record's chunk. The question has raised that chunk's
                    // `max_read` to the snapshot, so a later commit lies above it and is invisible to this read.
                    Some(RecordChunkAnswer::Outcome(Outcome::Undecided | Outcome::Unknown)) | None => {}
                }
            }
            chunks.push(ChunkRead { chunk: chunk.chunk, epoch: chunk.epoch, resolved });
        }

        if has_orphans {
            // R5: the dropped chunk may have told this one of a commit, and that record may be pending.
            let listed = call.chunks.clone();
            let snapshot = call.snapshot;
            let wait = move |shard: Shard| async move {
                try_join_all(listed.iter().map(|read| shard.begin_read(read.chunk, read.epoch, snapshot))).await
            };
            shard.call(ShardLane::Write, wait).await?;
        }
        Ok(chunks)
    }
}

/// The results of a scan, as its receiver takes them. Dropping them ends the scan.
pub(crate) struct ScanResults {
    service: Arc<DataServiceState>,
    pub table: Arc<Table>,
    shard: ShardHandle<Shard>,
    call: ScanCall,
    cells: Arc<[(TableId, Slot)]>,
    tables: Arc<[Arc<Table>]>,
    batches: flume::Receiver<RecordBatch>,
    answer: Option<ShardReply<ScanAttempt>>,
    /// Batches that remain after the shard has finished.
    rest: VecDeque<RecordBatch>,
    started: Instant,
    _reading: ScanGuard,
}

impl ScanResults {
    pub(crate) async fn next(&mut self) -> Result<Option<ScanPart>, Rejection> {
        loop {
            if let Some(batch) = self.rest.pop_front() {
                return Ok(Some(ScanPart::Rows(batch)));
            }
            let Some(answer) = &mut self.answer else { return Ok(None) };

            // The answer of a completed scan keeps the channel open, so only one of the two branches becomes ready.
            let ran = tokio::select! {
                biased;
                Ok(batch) = self.batches.recv_async() => return Ok(Some(ScanPart::Rows(batch))),
                ran = answer => ran,
            };
            self.answer = None;

            if let Err(Rejection::Corruption(damage)) = &ran
                && self.service.healer.heal_for_scan(&self.shard, &self.call.chunks).await
            {
                return Err(Rejection::Unavailable(format!("another replica takes over, since {damage}")));
            }

            let ran = ran.inspect_err(|error| debug!(query = self.call.query, %error, "scan failed"))?;
            match ran {
                ScanAttempt::Done(finished) => {
                    let elapsed_us = micros(self.started.elapsed());
                    self.service.usage.note_scan(self.call.shard, &self.table, finished.statistics.rows_scanned);

                    // Rows in the channel come before those that were kept back.
                    self.rest = self.batches.drain().chain(finished.rest).collect();
                    let operators = if self.call.is_measured { operators_of(&self.call.plan) } else { Vec::new() };

                    if finished.locked_row.is_some()
                        && let Some(lock) = &self.call.lock
                    {
                        self.service.lock_queue.give_up(lock.queue_entry);
                    }

                    let statistics = wire_statistics(&finished.statistics, elapsed_us, operators, finished.locked_row);
                    return Ok(Some(ScanPart::Statistics(statistics)));
                }
                ScanAttempt::Undecided(begun) => self.run_resolved(begun).await?,
            }
        }
    }

    /// Runs the scan after the outcomes of its foreign write intents were learned.
    async fn run_resolved(&mut self, begun: Vec<UndecidedIntents>) -> Result<(), Rejection> {
        let chunks = self.service.learn_outcomes(&self.shard, begun, &self.call).await?;
        let work = self.service.prepare_work(&self.call, chunks, &self.cells, &self.tables);

        let (sender, batches) = flume::bounded(RESULT_BATCHES_MAX);
        let statement = MemoryAccount::current();
        let run = move |shard: Shard, place: ScanSlot| endable(statement, run_scan(shard, place, work, sender));
        self.answer = Some(self.shard.submit_scan(run).await?);
        self.batches = batches;
        Ok(())
    }
}

/// The tables of a scan's chunks, in the order of their first chunks.
fn distinct_tables(locals: &[LocalChunk]) -> Arc<[Arc<Table>]> {
    let mut tables: Vec<Arc<Table>> = Vec::new();
    for local in locals {
        if tables.iter().all(|table| table.id != local.table.id) {
            tables.push(Arc::clone(&local.table));
        }
    }
    tables.into()
}

/// Checks that the fragment was planned for the table's current schema (R18).
fn check_table(local: &LocalChunk, call: &ScanCall) -> Result<(), Rejection> {
    let schema = &local.table.schema;
    let mut leaves = leaves_of(&call.plan);
    let Some(read) = leaves.first().map(|leaf| leaf.table()) else {
        return Err(Rejection::Protocol("the fragment of a scan reads no table".to_owned()));
    };

    leaves.retain(|leaf| leaf.table() == local.table.id);
    if leaves.is_empty() {
        let chunk = local.chunk.id;
        let table = local.table.id;
        return Err(Rejection::Protocol(format!("chunk {chunk} belongs to table {table}, the plan reads {read}")));
    }

    for leaf in leaves {
        if leaf.schema_version() != schema.version {
            return Err(Rejection::SchemaVersion { asked: leaf.schema_version(), current: schema.version });
        }
        let planned = leaf.table_schema().fields().iter().map(|field| field.data_type().clone());
        if planned.ne(schema.columns.iter().map(|column| column.sql_type.arrow())) {
            return Err(Rejection::Protocol(format!("the plan has other columns than table {}", local.table.id)));
        }
    }
    Ok(())
}

/// Tells a chunk the outcome that its reader learned, so that the next reader need not ask. Runs in the background.
fn tell_chunk(shard: &ShardHandle<Shard>, chunk: ChunkRef, transaction: TransactionId, commit: Option<Ts>) {
    let shard = shard.clone();
    tokio::spawn(async move {
        let resolve = ResolveIntent { chunk: chunk.chunk, epoch: chunk.epoch, transaction, commit };
        let append = move |shard: Shard| async move { shard.start_resolve(resolve, commit.is_some()).map(drop) };
        if let Err(error) = shard.call(ShardLane::Write, append).await {
            debug!(%transaction, chunk = %chunk.chunk, %error, "could not resolve write intent");
        }
    });
}

/// The measurements of a plan's operators, each before its inputs.
fn operators_of(plan: &Arc<dyn ExecutionPlan>) -> Vec<wire::OperatorStatistics> {
    let OperatorTiming { loops, rows, first, total } = measured(plan).unwrap_or_default();
    let own = wire::OperatorStatistics { runs: loops, rows, first_us: micros(first), total_us: micros(total) };
    std::iter::once(own).chain(plan.children().into_iter().flat_map(operators_of)).collect()
}

fn micros(time: Duration) -> u64 {
    u64::try_from(time.as_micros()).unwrap_or(u64::MAX)
}

fn wire_statistics(
    statistics: &ScanStatistics,
    elapsed_us: u64,
    operators: Vec<wire::OperatorStatistics>,
    locked_row: Option<u64>,
) -> wire::ScanStatistics {
    wire::ScanStatistics {
        rows_scanned: statistics.rows_scanned,
        rows_returned: statistics.rows_returned,
        segments_scanned: statistics.segments_scanned,
        segments_pruned: statistics.segments_pruned,
        segments_tiered: statistics.segments_tiered,
        row_groups_scanned: statistics.row_groups_scanned,
        row_groups_pruned: statistics.row_groups_pruned,
        row_groups_filtered: statistics.row_groups_filtered,
        bytes_read: statistics.bytes_read,
        elapsed_us,
        operators,
        locked_row,
    }
}
