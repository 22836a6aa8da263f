//! An UPDATE or DELETE whose rows stay on their data nodes. Each primary finds the old rows and computes the new ones.
//! The gateway has them locked and written by the same calls as its own rows, which name them instead of carrying them.
//! Only rows that have changed since the snapshot come to the gateway.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::physical_plan::ExecutionPlan;
use futures::TryStreamExt;
use meridian_fragment::check_allowed;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::row_streams::cancellable;
use meridian_planner_binder::statement::BoundChange;
use meridian_planner_physical::heavy::stoppable;
use meridian_planner_physical::keyed::KeyedExec;
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_planner_physical::rounds::ChangeRounds;
use meridian_planner_physical::rules::distribute;
use meridian_planner_physical::source::{ClusterSource, ReadStamp};
use meridian_proto::catalog::Table;
use meridian_proto::rows::batch_bytes;
use meridian_proto::wire;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::broadcast::{BroadcastSplit, narrow_to_partners, with_sides};
use super::shed_rows::{FollowedRows, RoundLocking};
use super::{RowChanges, SearchPlan};
use crate::executors::constraint_checker::ConstraintChecker;
use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::parts::row_identity::identity_positions;
use crate::parts::rows::RowMaker;
use crate::parts::unique::KeyHashSet;
use crate::plan::{ChangeSite, PlanReason, WritePlan};
use crate::properties::RowSource;
use crate::state::TransactionState;
use crate::statement_snapshot::StatementSnapshot;

/// Limits of a statement's broadcast rows. Every shard gets a copy, and builds a hash table of some 80 bytes a row.
const BROADCAST_ROWS_MAX: usize = 100_000;
const BROADCAST_BYTES_MAX: usize = 8 << 20;
/// Most joins of a fragment. Each adds three operators, and a decoder follows only so many.
const JOINS_MAX: usize = 4;

const NO_CHUNK: PlanReason = "no chunk has such rows";

/// An UPDATE or DELETE that is ready to run.
pub(super) struct PlannedChange {
    pub plan: WritePlan,
    pub search: SearchPlan,
    /// `None` if the rows pass through the gateway.
    pub pushed: Option<PushedChangePlan>,
}

pub(super) struct PushedChangePlan {
    pub scan: Arc<RemoteScanExec>,
    /// The queries whose rows are broadcast.
    pub sides: Vec<Arc<dyn ExecutionPlan>>,
    change: wire::RowChange,
    /// Columns that come back for RETURNING. The identity columns follow, and tell which rows are outdated.
    returned: SchemaRef,
    /// Positions of these columns among the written ones.
    returned_positions: Vec<usize>,
}

impl WriteExecutor<'_> {
    pub(super) async fn plan_change(
        &self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        state: &TransactionState,
    ) -> Result<PlannedChange, SqlError> {
        // A fragment repeats no row, so it needs no numbers.
        let is_numbered = change.needs_numbers()
            && self.plan_update_or_delete(change, RowSource::Query, None, context, state).pushdown_blocker().is_some();
        let mut search = self.plan_search(change, context, is_numbered).await?;

        let has_one_row = search.query.is::<KeyedExec>() || context.has_single_input();
        let source = if has_one_row { RowSource::Key } else { RowSource::Query };
        let mut plan = self.plan_update_or_delete(change, source, search.maker.as_ref(), context, state);
        if plan.change_site == Some(ChangeSite::DataNodes) {
            assert!(!is_numbered, "a query can only add obstacles to a pushdown");
            match self.push(change, context, &search)? {
                Ok(pushed) => return Ok(PlannedChange { plan, search, pushed: Some(pushed) }),
                Err(reason) => plan = plan.at_gateway(reason),
            }
        }

        if change.needs_numbers() && !is_numbered {
            search = self.plan_search(change, context, true).await?;
        }
        Ok(PlannedChange { plan, search, pushed: None })
    }

    /// Cuts the query into a fragment and its broadcast sides, or tells why data nodes cannot run it.
    fn push(
        &self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        search_plan: &SearchPlan,
    ) -> Result<Result<PushedChangePlan, PlanReason>, SqlError> {
        let table = &change.table;
        if self.host.routine_context().expects_writes {
            return Ok(Err("a volatile function or a trigger is involved"));
        }

        if search_plan.maker.as_ref().is_some_and(RowMaker::may_reject_shapes) {
            return Ok(Err("the table has arrays, and the upgrade is not finalized"));
        }

        let query = Arc::clone(&search_plan.query);
        let uses_scan_strategies = self.host.settings().is_on("meridian.enable_leaves");
        let query = if search_plan.is_ready { query } else { distribute(query, uses_scan_strategies)? };

        let mut cut = BroadcastSplit::default();
        let fragment = cut.fragment(&query, (0..table.schema.columns.len()).collect());
        let fragment = if cut.sides.len() <= JOINS_MAX { fragment } else { None };
        let Some((mut fragment, scan)) = fragment.zip(cut.scan) else {
            return Ok(Err(if cut.is_empty { NO_CHUNK } else { "data nodes cannot run the query" }));
        };

        let returning = change.returning.as_ref();
        let mut change = wire::RowChange { spares_twins: search_plan.spares_duplicates, ..wire::RowChange::default() };
        if let Some(maker) = &search_plan.maker {
            fragment = maker.ship(&fragment, &search_plan.computed, self.host.node().base_state(), &mut change)?;
        }

        if let Err(error) = check_allowed(&fragment) {
            debug!(%error, "could not push down UPDATE or DELETE");
            return Ok(Err("data nodes cannot evaluate an expression"));
        }

        let all = || (0..search_plan.written.fields().len()).collect();
        let mut returned = Vec::new();
        if let Some(returning) = returning {
            returned = returning.positions.clone().unwrap_or_else(all);
            returned.extend(identity_positions(table));
        }

        change.returned =
            returned.iter().map(|at| change.new_columns.get(*at).map_or(*at as u32, |new| *new)).collect();
        Ok(Ok(PushedChangePlan {
            scan: Arc::new(scan.with_fragment(fragment)?),
            sides: cut.sides.into_iter().map(|side| stoppable(side, context.cancel)).collect::<Result<_, _>>()?,
            change,
            returned: Arc::new(search_plan.written.project(&returned)?),
            returned_positions: returned,
        }))
    }

    /// Runs the other sides of the joins, and puts their rows into the fragment.
    pub(super) async fn broadcast(
        &self,
        pushed: &mut PushedChangePlan,
        cancel: &CancellationToken,
    ) -> Result<Option<PlanReason>, SqlError> {
        if pushed.sides.is_empty() {
            return Ok(None);
        }

        let mut sides = Vec::new();
        let mut row_count = 0;
        let mut bytes = 0;
        for side in &pushed.sides {
            let mut rows = self.host.share_node().start(Arc::clone(side), cancel)?;
            let mut batches = Vec::new();
            while let Some(batch) = rows.try_next().await? {
                row_count += batch.num_rows();
                bytes += batch_bytes(&batch);
                if row_count > BROADCAST_ROWS_MAX || bytes > BROADCAST_BYTES_MAX {
                    return Ok(Some("a join has too many rows"));
                }
                batches.push(batch);
            }
            sides.push(concat_batches(&side.schema(), &batches)?);
        }

        let Some(fragment) = with_sides(pushed.scan.fragment(), sides)? else {
            return Ok(Some("a join has too many partners for one row"));
        };

        let Some(scan) = narrow_to_partners(&pushed.scan, fragment)? else { return Ok(Some(NO_CHUNK)) };
        pushed.scan = Arc::new(scan);
        Ok(None)
    }

    /// Returns the number of changed rows, and the result of RETURNING.
    pub(super) async fn change_on_nodes(
        &mut self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        search_plan: &SearchPlan,
        pushed: &PushedChangePlan,
        snapshot: StatementSnapshot,
    ) -> Result<(u64, Option<StatementOutcome>), SqlError> {
        if let Some(row_count) = Box::pin(self.delete_time_range(change, context, pushed, &snapshot)).await? {
            return Ok((row_count, None));
        }

        let table = &change.table;
        // R19: the statement keeps its command, so that its tombstones miss the rows of its BEFORE STATEMENT triggers.
        let checker = self.start_statement_checker(snapshot.command, context);
        let own = Some((checker.writes.id(), snapshot.unseen));
        self.keep_writes(checker);

        let stamp = ReadStamp { own, ..self.host.read_stamp(&snapshot) };
        let source = ClusterSource { cluster: self.host.node().cluster().clone(), stamp };
        let memory = MemoryConsumer::new(change.tag().name()).register(self.memory_pool());
        let mut rounds =
            ChangeRounds::new(source, &pushed.scan, pushed.change.clone(), Arc::clone(&pushed.returned), memory);

        let mut row_count = 0;
        let mut returned = Vec::new();
        let mut followed_before = KeyHashSet::default();
        let mut has_lost_rows = false;
        loop {
            let round = cancellable(context.cancel, rounds.next()).await?;
            if let Some((maker, row)) = search_plan.maker.as_ref().zip(round.violation) {
                maker.reject(row)?;
            }

            let locking =
                self.lock_round(change, search_plan, &round.portions, &mut followed_before, &snapshot, context);
            let followed = match Box::pin(locking).await? {
                RoundLocking::Unchanged => None,
                RoundLocking::Followed(followed) => Some(followed),
                // The next attempt needs the locks of the later rounds too, which begin only after this one's writes.
                RoundLocking::Lost => {
                    has_lost_rows = true;
                    None
                }
            };
            if has_lost_rows && round.is_last {
                return Err(SqlError::changed_rows());
            }

            row_count += round.row_count;
            let mut of_round = std::mem::take(&mut rounds.returned);
            if let Some(followed) = &followed {
                row_count -= followed.shed.count as u64;
                row_count += followed.changes.deleted.num_rows() as u64;
                if change.returning.is_some() {
                    of_round = followed.correct_returned(table, &of_round, &pushed.returned_positions)?;
                }
            }
            returned.extend(of_round);

            // The last write may be the commit, and an error of RETURNING must come before it.
            let mut outcome = None;
            if round.is_last {
                let rows = concat_batches(&pushed.returned, &std::mem::take(&mut returned))?;
                outcome = self.finish_returning(change, context, rows).await?;
            }

            let is_all = round.is_last && !self.is_in_transaction();
            let mut checker = self.start_statement_checker(snapshot.command, context);
            let written = write_round(&mut checker, table, &round.portions, followed, &snapshot, is_all).await;
            self.keep_writes(checker);
            written?;

            rounds.written();
            if round.is_last {
                self.commit_statement().await?;
                return Ok((row_count, outcome));
            }
        }
    }

    async fn finish_returning(
        &self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        rows: RecordBatch,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let Some(returning) = &change.returning else { return Ok(None) };

        let width = rows.num_columns() - identity_positions(&change.table).len();
        let rows = rows.project(&(0..width).collect::<Vec<_>>())?;
        if returning.positions.is_some() {
            return self.return_columns(rows, change.tag()).await.map(Some);
        }
        self.evaluate_returning(returning, &rows, change.tag(), context).await.map(Some)
    }
}

async fn write_round(
    checker: &mut ConstraintChecker,
    table: &Arc<Table>,
    portions: &[wire::Portion],
    followed: Option<Box<FollowedRows>>,
    snapshot: &StatementSnapshot,
    is_all: bool,
) -> Result<(), SqlError> {
    let Some(followed) = followed.filter(|followed| followed.changes.deleted.num_rows() > 0) else {
        return Ok(checker.writes.write_portions(table, portions, snapshot.stamp(), is_all).await?);
    };

    checker.writes.write_portions(table, portions, snapshot.stamp(), false).await?;
    let RowChanges { deleted, inserted, .. } = &followed.changes;
    let seen = StatementSnapshot { ts: followed.seen_at, ..snapshot.clone() };
    Box::pin(checker.write_change(table, deleted, inserted, &seen, false)).await
}
