//! An UPDATE or DELETE whose rows stay on their data nodes. Each primary finds the old rows and computes the new ones.
//! The gateway has them locked and written by the same calls as its own rows, which name them instead of carrying them.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use arrow::datatypes::SchemaRef;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::physical_plan::ExecutionPlan;
use futures::TryStreamExt;
use meridian_cluster::ChunkLockSet;
use meridian_fragment::check_allowed;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::statement::BoundChange;
use meridian_planner_physical::heavy::stoppable;
use meridian_planner_physical::keyed::KeyedExec;
use meridian_planner_physical::remote_scan::RemoteScanExec;
use meridian_planner_physical::rounds::ChangeRounds;
use meridian_planner_physical::rules::distribute;
use meridian_planner_physical::source::{ClusterSource, ReadStamp};
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, KeyConstraint};
use meridian_proto::object::TriggerEvent;
use meridian_proto::rows::batch_bytes;
use meridian_proto::{ChunkId, wire};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::broadcast::{BroadcastSplit, with_sides};
use super::{SearchPlan, may_change, touches_keys};
use crate::dml::constraint_checker::ConstraintChecker;
use crate::dml::executor::WriteExecutor;
use crate::dml::routine_host::RoutineHost;
use crate::dml::table_writer::commit_own;
use crate::dml::write_context::WriteContext;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::{cancellable, start};
use crate::write::table_keys::{keys_of, referring};

/// Limits of a statement's broadcast rows. Every shard gets a copy, and builds a hash table of some 80 bytes a row.
const BROADCAST_ROWS_MAX: usize = 100_000;
const BROADCAST_BYTES_MAX: usize = 8 << 20;
/// Most joins of a fragment. Each adds three operators, and a decoder follows only so many.
const JOINS_MAX: usize = 4;

/// The reason for which rows pass through the gateway, as EXPLAIN words it.
pub(super) type PushdownBlocker = &'static str;
pub(super) type PushdownDecision = Result<PushedChangePlan, PushdownBlocker>;

pub(super) struct PushedChangePlan {
    pub scan: Arc<RemoteScanExec>,
    /// The queries whose rows are broadcast.
    pub sides: Vec<Arc<dyn ExecutionPlan>>,
    change: wire::RowChange,
    /// Columns that come back for RETURNING.
    returned: SchemaRef,
}

impl WriteExecutor<'_> {
    pub(super) async fn plan_change(
        &self,
        change: &BoundChange,
        context: &WriteContext<'_>,
    ) -> Result<(SearchPlan, PushdownDecision), SqlError> {
        let is_numbered = change.needs_numbers();
        if let Some(detour) = self.pushdown_blocker(change, context) {
            return Ok((self.plan_search(change, context, is_numbered).await?, Err(detour)));
        }
        // A fragment repeats no row, so it needs no numbers.
        let found = self.plan_search(change, context, false).await?;
        match self.push(change, context, &found)? {
            Err(detour) if is_numbered => Ok((self.plan_search(change, context, true).await?, Err(detour))),
            way => Ok((found, way)),
        }
    }

    /// Why the gateway needs the rows, whatever the query is.
    fn pushdown_blocker(&self, change: &BoundChange, context: &WriteContext<'_>) -> Option<PushdownBlocker> {
        let table = &change.table;
        let catalog = context.catalog;
        let is_update = change.assigned.is_some();
        let event = if is_update { TriggerEvent::Update } else { TriggerEvent::Delete };
        let fires = catalog.triggers().any(|(_, trigger)| {
            trigger.table == table.id && trigger.is_enabled && trigger.is_for_rows && trigger.fires_on(event)
        });
        let moves = table.hypertable().is_some_and(|hypertable| {
            hypertable
                .space
                .iter()
                .map(|space| space.column)
                .chain([hypertable.time_column])
                .any(|id| may_change(change, table, id))
        });
        let may_be_referenced = !is_update && table.hypertable().is_none() && !table.constraints.is_empty();
        let is_enabled = self.session.settings().is_on("meridian.enable_change_pushdown");
        let reasons = [
            (!self.has_fast_paths(), "meridian.enable_write_fast_paths is off"),
            (!is_enabled, "meridian.enable_change_pushdown is off"),
            (
                context.stored.is_explained
                    || self.session.transaction.as_ref().is_some_and(|open| open.replaced().is_some()),
                "the statement has several parts",
            ),
            (
                catalog.view.table(table.id).is_none_or(|current| current.kind.definition() != table.kind.definition()),
                "the partitioning is not committed",
            ),
            (
                catalog.view.data_nodes().any(|node| !node.release.shares_fragments()),
                "a data node runs another release",
            ),
            (change.cursor.is_some(), "a cursor has the row"),
            (fires, "the table has row triggers"),
            (self.results_read(change.into(), context), "a volatile function reads the changed rows"),
            (!change.checks.is_empty(), "a view has a check option"),
            (change.policies.new_rows.iter().any(|check| !check.passing.is_scalar()), "a policy has a subquery"),
            (is_update && moves, "a partitioning column is set"),
            (!is_update && keys_of(table).any(|(_, key)| !key.is_plain()), "a key has an expression or a condition"),
            (is_update && touches_keys(change, &self.planning_in(context)), "a column of a key or foreign key is set"),
            (may_be_referenced && !referring(catalog, table.id).is_empty(), "a foreign key refers to the table"),
        ];
        reasons.into_iter().find_map(|(applies, detour)| applies.then_some(detour))
    }

    fn push(
        &self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        found: &SearchPlan,
    ) -> Result<PushdownDecision, SqlError> {
        let table = &change.table;
        if found.query.is::<KeyedExec>() {
            return Ok(Err("the row is read by its key"));
        }
        let code = self.session.code_context();
        if code.expects_writes
            || code.pending.iter().any(|(id, _)| *id == table.id)
            || code.is_by_node && self.is_firing()
        {
            return Ok(Err("a volatile function or a trigger is involved"));
        }
        let (query, leaves) = (Arc::clone(&found.query), self.session.settings().is_on("meridian.enable_leaves"));
        let query = if found.is_ready { query } else { distribute(query, leaves)? };
        let mut cut = BroadcastSplit::default();
        let fragment = cut.fragment(&query, (0..table.schema.columns.len()).collect());
        let Some((mut fragment, scan)) = fragment.zip(cut.scan).filter(|_| cut.sides.len() <= JOINS_MAX) else {
            return Ok(Err(if cut.is_empty { "no chunk has such rows" } else { "data nodes cannot run the query" }));
        };
        let returning = change.returning.as_ref();
        let mut change = wire::RowChange { spares_twins: found.spares_duplicates, ..wire::RowChange::default() };
        match &found.maker {
            Some(maker) => {
                fragment = maker.ship(&fragment, &found.computed, &self.session.gateway.base, &mut change)?
            }
            None => change.keys = keys_of(table).map(|(constraint, key)| locked_key(table, constraint, key)).collect(),
        }
        if let Err(error) = check_allowed(&fragment) {
            debug!(%error, "could not push down UPDATE or DELETE");
            return Ok(Err("data nodes cannot evaluate an expression"));
        }
        let all = || (0..found.written.fields().len()).collect();
        let returned = returning.map_or_else(Vec::new, |returning| returning.positions.clone().unwrap_or_else(all));
        change.returned =
            returned.iter().map(|at| change.new_columns.get(*at).map_or(*at as u32, |new| *new)).collect();
        Ok(Ok(PushedChangePlan {
            scan: Arc::new(scan.with_fragment(fragment)?),
            sides: cut.sides.into_iter().map(|side| stoppable(side, context.cancel)).collect::<Result<_, _>>()?,
            change,
            returned: Arc::new(found.written.project(&returned)?),
        }))
    }

    /// Runs the other sides of the joins, and puts their rows into the fragment.
    pub(super) async fn broadcast(
        &self,
        pushed: &mut PushedChangePlan,
        cancel: &CancellationToken,
    ) -> Result<Option<PushdownBlocker>, SqlError> {
        if pushed.sides.is_empty() {
            return Ok(None);
        }
        let (mut sides, mut row_count, mut bytes) = (Vec::new(), 0, 0);
        for side in &pushed.sides {
            let (mut rows, mut batches) = (start(Arc::clone(side), &self.session.gateway, cancel)?, Vec::new());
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
        pushed.scan = Arc::new(pushed.scan.with_fragment(fragment)?);
        Ok(None)
    }

    /// Returns the number of changed rows, and the result of RETURNING.
    pub(super) async fn change_on_nodes(
        &mut self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        found: &SearchPlan,
        pushed: &PushedChangePlan,
        snapshot: StatementSnapshot,
    ) -> Result<(u64, Option<StatementOutcome>), SqlError> {
        let WriteContext { catalog, cancel, .. } = *context;
        let table = &change.table;
        // R19: the statement keeps its command, so that its tombstones miss the rows of its BEFORE STATEMENT triggers.
        let (mut own, mut row_count, mut outcome) = (None, 0, None);
        let transaction = self.writes(&mut own).id();
        let stamp = ReadStamp { own: Some((transaction, snapshot.unseen)), ..self.session.read_stamp(&snapshot) };
        let source = ClusterSource { cluster: self.session.gateway.cluster.clone(), stamp };
        let memory = MemoryConsumer::new(change.tag().name()).register(&self.session.gateway.runtime.memory_pool);
        let mut rounds =
            ChangeRounds::new(source, &pushed.scan, pushed.change.clone(), Arc::clone(&pushed.returned), memory);
        loop {
            let round = cancellable(cancel, rounds.next()).await?;
            if let Some((maker, row)) = found.maker.as_ref().zip(round.violation) {
                maker.reject(row)?;
            }
            row_count += round.row_count;
            // The last write may be the commit, and an error of RETURNING must come before it.
            if round.is_last {
                let rows = concat_batches(&pushed.returned, &std::mem::take(&mut rounds.returned))?;
                outcome = self.returned_by_nodes(change, context, rows).await?;
            }
            let is_all = round.is_last && self.session.transaction.is_none();
            let mut checker = self.checker(own.take(), catalog, snapshot.command, cancel);
            let written = write_portions(&mut checker, table, &round.portions, &snapshot, is_all).await;
            own = self.return_writes(checker);
            written?;
            rounds.written();
            if round.is_last {
                return commit_own(own).await.map(|()| (row_count, outcome));
            }
        }
    }

    async fn returned_by_nodes(
        &self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        rows: RecordBatch,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let Some(returning) = &change.returning else { return Ok(None) };
        if returning.positions.is_some() {
            return self.returned_columns(rows, change.tag()).await.map(Some);
        }
        self.returned(returning, &rows, change.tag(), context).await.map(Some)
    }
}

async fn write_portions(
    checker: &mut ConstraintChecker,
    table: &Arc<Table>,
    portions: &[wire::Portion],
    snapshot: &StatementSnapshot,
    is_all: bool,
) -> Result<(), SqlError> {
    // All transactions lock chunks in the same order, which avoids most deadlocks.
    for portion in portions {
        let lock = ChunkLockSet { portion: Some(portion.id), priority: checker.priority, ..ChunkLockSet::default() };
        cancellable(&checker.cancel, checker.writes.lock(ChunkId(portion.chunk), lock, snapshot.ts, checker.wait))
            .await?;
    }
    Ok(checker.writes.write_portions(table, portions, snapshot.stamp(), is_all).await?)
}

fn locked_key(table: &Table, constraint: &Constraint, key: &KeyConstraint) -> wire::LockedKey {
    let columns =
        constraint.columns.iter().filter_map(|id| table.schema.position_of(*id)).map(|at| at as u32).collect();
    wire::LockedKey { columns, nulls_equal: key.nulls_equal, seed: constraint.oid.into() }
}
