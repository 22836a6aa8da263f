//! UPDATE and DELETE. A query finds the current rows. They are locked and deleted by their values, and new rows are
//! inserted in the same transaction. The rows stay on their data nodes (`pushed`), unless the gateway needs them.

mod broadcast;
mod following;
mod shed_rows;
mod pushed;
mod time_range;
mod locking_read;
mod single_rows;

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, RecordBatchOptions};
use arrow::compute::{cast, concat_batches, filter_record_batch};
use arrow::datatypes::{DataType, Int64Type, Schema, SchemaRef};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_cluster::duplicates::DuplicateRows;
use meridian_fragment::TreeWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{RowStream, StatementOutcome};
use meridian_planner_binder::query_places::QueryVariant;
use meridian_planner_binder::statement::BoundChange;
use meridian_planner_logical::row_expressions::loose_columns;
use meridian_planner_logical::spool::numbered_fields;
use meridian_planner_physical::keyed::KeyedExec;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::rows::batch_bytes;
use tokio_util::sync::CancellationToken;

use self::pushed::PlannedChange;
use super::constraint_checker::may_have_duplicates;
use super::executor::WriteExecutor;
use super::recheck::has_lost_rows;
use super::write_context::{CacheLookup, WriteContext};
use crate::host::ChangePlan;
use crate::parts::policies::PolicyChecker;
use crate::parts::replaced::ReplacedFilter;
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::rows::RowMaker;
use crate::parts::unique::KeyHashSet;
use crate::plan::{ChangeSite, ForeignKeyCheck, RowGrouping, RowOrder, WritePlan};
use crate::state::TransactionState;
use crate::statement_snapshot::StatementSnapshot;

/// Size at which found rows are written while the query runs. It keeps a write batch below a message's limit.
const PORTION_BYTES: usize = 16 << 20;
/// Rows whose defaults and checks are computed at once, as many as a batch of a query has.
const COMPUTED_ROWS_MAX: usize = 8192;

/// The query of an UPDATE or DELETE, and the meaning of its columns.
struct SearchPlan {
    query: Arc<dyn ExecutionPlan>,
    /// Whether the query has its fragments. A new plan gets them once it is known where the rows are changed.
    is_ready: bool,
    /// Builds the new rows; `None` for DELETE.
    maker: Option<RowMaker>,
    policies: PolicyChecker,
    /// Positions in the table of the computed columns, which are the query's last.
    computed: Vec<usize>,
    /// Positions in the query of the columns that RETURNING needs from other tables.
    carried: Range<usize>,
    /// The table's columns.
    stored: SchemaRef,
    /// The table's columns and the carried ones.
    written: SchemaRef,
    has_returning: bool,
    /// Whether the query may return only some of several equal rows.
    spares_duplicates: bool,
}

/// The running query of an UPDATE or DELETE.
pub(crate) struct TargetRowQuery {
    pub table: Arc<Table>,
    rows: RowStream,
    plan: SearchPlan,
    /// Hashes of the rows so far, or of their numbers; `None` if the query cannot repeat a row.
    pub seen: Option<KeyHashSet>,
    is_numbered: bool,
    /// Rows that earlier steps of the statement have replaced.
    pub replaced: Option<ReplacedFilter>,
    /// Whether the join has found a row twice.
    pub has_repeated: bool,
    /// The identities of the rows that were followed to their new versions.
    followed: KeyHashSet,
    is_done: bool,
    memory: MemoryReservation,
}

/// The rows that a statement deletes and inserts, and those for its RETURNING.
pub(crate) struct RowChanges {
    pub deleted: RecordBatch,
    pub inserted: RecordBatch,
    pub returning: RecordBatch,
    /// Whether BEFORE triggers have skipped a row that equals a deleted one.
    pub splits_duplicates: bool,
    pub(super) policies: PolicyChecker,
}

impl WriteExecutor<'_> {
    pub(crate) async fn run_change(
        &mut self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let cancel = context.cancel;
        let state = self.state_in(context);
        let mut planned = Box::pin(self.plan_change(change, context, &state)).await?;
        self.host.observer_mut().note_planned();
        if let Some(pushed) = &mut planned.pushed
            && let Some(reason) = Box::pin(self.broadcast(pushed, cancel)).await?
        {
            // A plan cannot run twice, and the sides of this one have run.
            let search = Box::pin(self.plan_search(change, context, change.needs_numbers())).await?;
            planned = PlannedChange { plan: planned.plan.at_gateway(reason), search, pushed: None };
        }

        let shown = self.show_plan(&mut planned, cancel)?;
        let PlannedChange { plan, search: search_plan, pushed } = planned;
        let (row_count, returned) = match (pushed, plan.row_order) {
            (Some(pushed), _) => {
                let (rows, returned) =
                    Box::pin(self.change_on_nodes(change, context, &search_plan, &pushed, snapshot)).await?;
                self.host.node().usage().note_change(&change.table, rows, change.assigned.as_ref().map_or(0, |_| rows));
                (rows, returned)
            }
            (None, RowOrder::Singly(steps)) => {
                Box::pin(self.change_singly(change, steps, context, search_plan, snapshot)).await?
            }
            (None, _) => Box::pin(self.change_at_gateway(change, &plan, context, search_plan, snapshot)).await?,
        };
        self.host.observer_mut().note_change(shown);
        Ok(returned.unwrap_or_else(|| StatementOutcome::counted(change.tag(), row_count)))
    }

    /// Changes rows that pass through the gateway. Returns their number, and the result of RETURNING.
    async fn change_at_gateway(
        &mut self,
        change: &BoundChange,
        plan: &WritePlan,
        context: &WriteContext<'_>,
        mut search_plan: SearchPlan,
        mut snapshot: StatementSnapshot,
    ) -> Result<(u64, Option<StatementOutcome>), SqlError> {
        let cancel = context.cancel;
        let table = &change.table;
        let is_single = matches!(plan.change_site, Some(ChangeSite::SingleRow { .. }));
        if plan.change_site == Some(ChangeSite::SingleRow { locks_in_read: true }) {
            Box::pin(self.read_and_lock(&mut search_plan, &snapshot, cancel)).await?;
        }

        let mut search = self.start_search(change, context, search_plan).await?;
        let mut duplicates = self.duplicates_to_count(&search, &mut snapshot);
        let duplicates_memory = search.memory.new_empty();
        let is_whole = matches!(plan.grouping, RowGrouping::Whole(_));
        // A single row is locked by its write. Another attempt of its statement evaluates just that row again.
        let is_pinned = self.host.transaction().is_some_and(|open| open.pinned().is_some());
        let locks_first = !is_single || is_pinned || self.host.attempt_state().is_contended();

        let read_at = snapshot.ts;
        let mut count = 0;
        let mut outcome = None;
        while !search.is_done {
            let mut rows = search.read_portion(if is_whole { usize::MAX } else { PORTION_BYTES }).await?;
            snapshot.ts = read_at;
            if locks_first {
                let is_counted = duplicates.is_some();
                match Box::pin(self.lock_found(change, &mut search, rows, is_counted, &mut snapshot, context)).await {
                    Ok(locked) => rows = locked,
                    Err(error) if has_lost_rows(&error) => {
                        Box::pin(self.lock_remaining(change, &mut search, &snapshot, context)).await?;
                        return Err(error);
                    }
                    Err(error) => return Err(error),
                }
            }

            let changed = search.changes_of(&rows)?;
            drop(rows);
            let RowChanges { deleted, inserted, returning: written, splits_duplicates, .. } =
                self.before_change(table, changed, &mut snapshot, context).await?;
            self.check_views(&change.checks, table, &inserted, context).await?;
            if deleted.num_rows() > 0
                && let Some(cursor) = &change.cursor
            {
                self.host.replace_current_row(cursor, table, inserted.clone()).await?;
            }
            if let Some(returning) = &change.returning {
                outcome = Some(self.evaluate_returning(returning, &written, change.tag(), context).await?);
            }
            count += deleted.num_rows() as u64;

            // Unless duplicates are counted from the start, triggers get all rows in one portion.
            if splits_duplicates && duplicates.is_none() {
                duplicates = Some(DuplicateRows::default());
            }
            if let Some(duplicates) = &mut duplicates {
                duplicates.note_picked(&hashes_of_rows(table, &deleted)?);
                duplicates_memory.try_resize(duplicates.memory_bytes())?;
            }
            // Duplicates are written before the last tombstones, so that the actions of foreign keys find them.
            if search.is_done
                && let Some(duplicates) = duplicates.take()
            {
                let picked = if count == deleted.num_rows() as u64 { Some(&deleted) } else { None };
                let mut checker = self.start_statement_checker(snapshot.command, context);
                let spared = Box::pin(checker.spare_duplicates(table, duplicates, picked, &snapshot)).await;
                self.keep_writes(checker);
                spared?;
            }

            let is_all = search.is_done && plan.commit.is_with_last_write() && !self.is_in_transaction();
            let mut checker = self.start_statement_checker(snapshot.command, context);
            checker.has_locked_rows = locks_first;
            let applied = match plan.foreign_keys != ForeignKeyCheck::None {
                true => Box::pin(checker.apply(table, deleted, inserted, &snapshot)).await,
                false if is_single => {
                    Box::pin(checker.replace_single(table, &deleted, &inserted, &snapshot, is_all)).await
                }
                false => Box::pin(checker.replace(table, &deleted, &inserted, &snapshot, is_all)).await,
            };
            self.keep_writes(checker);
            applied?;
        }

        self.commit_statement().await?;
        Ok((count, outcome))
    }

    /// Begins a count of the picked rows, if their tombstones may hide duplicates (R19). The snapshot then gets the
    /// rows that earlier parts of the statement have written, since the duplicates that they spared are among these.
    fn duplicates_to_count(&self, search: &TargetRowQuery, snapshot: &mut StatementSnapshot) -> Option<DuplicateRows> {
        let follows_spared = search.replaced.as_ref().is_some_and(|replaced| replaced.has_spared);
        // The run for one node can be rolled back alone, so its tombstones need its own command.
        let counts = search.plan.spares_duplicates || follows_spared || self.host.routine_context().is_by_node;
        if !counts || !may_have_duplicates(&search.table) {
            return None;
        }

        snapshot.unseen = snapshot.command;
        Some(DuplicateRows::default())
    }

    /// Starts the query for the rows to change.
    pub(super) async fn search(
        &mut self,
        change: &BoundChange,
        context: &WriteContext<'_>,
    ) -> Result<TargetRowQuery, SqlError> {
        let mut search_plan = self.plan_search(change, context, change.needs_numbers()).await?;
        self.make_ready(&mut search_plan, context.cancel)?;
        self.start_search(change, context, search_plan).await
    }

    /// Plans an UPDATE or DELETE for EXPLAIN, without running it.
    pub fn explain_change<'a>(
        &'a self,
        change: &'a BoundChange,
        context: &'a WriteContext<'a>,
        state: &'a TransactionState,
    ) -> BoxFuture<'a, Result<ChangePlan, SqlError>> {
        Box::pin(async move {
            let mut planned = self.plan_change(change, context, state).await?;
            self.show_plan(&mut planned, context.cancel)
        })
    }

    async fn plan_search(
        &self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        is_numbered: bool,
    ) -> Result<SearchPlan, SqlError> {
        let table = &change.table;
        let planning = self.planning_in(context);
        let lookup = self.find_cached_plan(&change.rows, QueryVariant::Whole, context).await?;
        let is_ready = matches!(lookup, CacheLookup::Found { .. });
        let (query, spares_duplicates) = if let CacheLookup::Found { plan, .. } = lookup {
            (plan, false)
        } else {
            let numbered = if is_numbered { Some(change.numbered_rows()) } else { None };
            let plan =
                planning.optimize(planning.output(numbered.as_ref().unwrap_or(&change.rows), &context.stored)?)?;
            let names_rows = change.cursor.is_some() || change.tells_equal_rows_apart();
            let spares_duplicates = may_have_duplicates(table) && (names_rows || has_volatile_selection(&plan)?);
            let node = self.host.node();
            let query = node.plan_uncut(node.base_state(), &plan, context.cancel).await?;
            context.note_planned_without(&lookup);
            (query, spares_duplicates)
        };

        let width = table.schema.columns.len();
        let first_carried = width + usize::from(is_numbered);
        let carried = first_carried..first_carried + change.carried_count;
        let computed = change.computed.clone();
        let maker = match context.generic.and_then(|generic| generic.maker(planning.environment())) {
            None => RowMaker::for_change(change, &planning)?,
            cached => cached,
        };

        let policies = self.policies_in(&change.policies, table, context)?;
        let maker = maker.map(|maker| self.for_triggers(maker.under(&policies.new_rows), TriggerEvent::Update));
        let stored = context.schema_of(table);
        let mut written =
            if maker.as_ref().is_some_and(RowMaker::is_draft) { loose_columns(table)?.1 } else { Arc::clone(&stored) };
        if !carried.is_empty() {
            let carried = numbered_fields(&query.schema().fields()[carried.clone()]);
            written = Arc::new(Schema::new([&written.fields()[..], &carried.fields()[..]].concat()));
        }

        let has_returning = change.returning.is_some();
        Ok(SearchPlan {
            query,
            is_ready,
            maker,
            policies,
            computed,
            carried,
            stored,
            written,
            has_returning,
            spares_duplicates,
        })
    }

    /// The plan for EXPLAIN. A query that runs at the gateway gets its last form here.
    fn show_plan(&self, planned: &mut PlannedChange, cancel: &CancellationToken) -> Result<ChangePlan, SqlError> {
        let write = planned.plan;
        if let Some(pushed) = &planned.pushed {
            return Ok(ChangePlan { rows: Arc::clone(&pushed.scan) as _, sides: pushed.sides.clone(), write });
        }

        self.make_ready(&mut planned.search, cancel)?;
        Ok(ChangePlan { rows: Arc::clone(&planned.search.query), sides: Vec::new(), write })
    }

    fn make_ready(&self, search_plan: &mut SearchPlan, cancel: &CancellationToken) -> Result<(), SqlError> {
        if !std::mem::replace(&mut search_plan.is_ready, true) {
            search_plan.query = self.cut_into_fragments(Arc::clone(&search_plan.query), cancel)?;
        }
        Ok(())
    }

    async fn start_search(
        &mut self,
        change: &BoundChange,
        context: &WriteContext<'_>,
        search_plan: SearchPlan,
    ) -> Result<TargetRowQuery, SqlError> {
        if let Some(rows) = search_plan.query.downcast_ref().and_then(KeyedExec::finished_rows) {
            return Ok(self.search_of(change, search_plan, stream::iter(rows?).map(Ok).boxed()));
        }
        let query = self.host.observer_mut().note_query(Arc::clone(&search_plan.query))?;
        let rows = self.host.run_plan(query, Some(change.table.id), context.cancel).await?;
        Ok(self.search_of(change, search_plan, rows))
    }

    fn search_of(&self, change: &BoundChange, search_plan: SearchPlan, rows: RowStream) -> TargetRowQuery {
        let memory = MemoryConsumer::new(change.tag().name()).register(self.memory_pool());
        TargetRowQuery {
            table: Arc::clone(&change.table),
            rows,
            plan: search_plan,
            seen: if change.is_joined { Some(KeyHashSet::default()) } else { None },
            is_numbered: change.needs_numbers(),
            replaced: self
                .host
                .transaction()
                .filter(|open| open.pinned().is_some())
                .and_then(|open| open.replaced())
                .map(|replaced| replaced.filter_for(&change.table)),
            has_repeated: false,
            followed: KeyHashSet::default(),
            is_done: false,
            memory,
        }
    }
}

impl SearchPlan {
    /// The old and new versions of some rows of the query.
    fn changes_of(&self, rows: &RecordBatch) -> Result<RowChanges, SqlError> {
        let width = self.stored.fields().len();
        let mut deleted = RecordBatch::new_empty(Arc::clone(&self.stored));
        if rows.num_rows() > 0 {
            let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
            let old = rows.columns()[..width].to_vec();
            deleted = RecordBatch::try_new_with_options(Arc::clone(&self.stored), old, &options)?;
        }

        let mut written = Vec::new();
        if self.maker.is_some() || self.has_returning {
            for start in (0..rows.num_rows()).step_by(COMPUTED_ROWS_MAX) {
                written.push(self.written_rows(&rows.slice(start, COMPUTED_ROWS_MAX.min(rows.num_rows() - start)))?);
            }
        }

        let returning = concatenate(&self.written, written)?;
        let inserted = match self.maker {
            None => deleted.slice(0, 0),
            Some(_) if self.carried.is_empty() => returning.clone(),
            Some(_) => returning.project(&(0..width).collect::<Vec<_>>())?,
        };
        Ok(RowChanges { deleted, inserted, returning, splits_duplicates: false, policies: self.policies.clone() })
    }

    fn written_rows(&self, batch: &RecordBatch) -> Result<RecordBatch, SqlError> {
        let mut columns = batch.columns()[..self.stored.fields().len()].to_vec();
        if let Some(maker) = &self.maker {
            for (position, values) in self.computed.iter().zip(&batch.columns()[self.carried.end..]) {
                columns[*position] = Arc::clone(values);
            }
            let given: Vec<ArrayRef> = maker.given.iter().map(|position| Arc::clone(&columns[*position])).collect();
            columns = maker.complete(&given, batch.num_rows())?.columns().to_vec();
        }
        columns.extend_from_slice(&batch.columns()[self.carried.clone()]);
        Ok(RecordBatch::try_new(Arc::clone(&self.written), columns)?)
    }
}

impl TargetRowQuery {
    /// Reads rows until they have this size, the memory is used up, or the query ends. `usize::MAX` asks for all.
    pub(crate) async fn read_portion(&mut self, bytes_max: usize) -> Result<RecordBatch, SqlError> {
        let mut batches = Vec::new();
        self.memory.free();
        let mut has_room = true;
        while has_room && self.memory.size() < bytes_max {
            let Some(batch) = self.rows.try_next().await? else {
                self.is_done = true;
                break;
            };
            let batch = self.first_of_each(batch)?;
            let batch = self.skip_replaced(batch)?;
            match self.memory.try_grow(batch_bytes(&batch)) {
                // A join may hold most of the memory. The rows so far then make a smaller portion.
                Err(_) if bytes_max < usize::MAX => {
                    self.memory.grow(batch_bytes(&batch));
                    has_room = false;
                }
                grown => grown?,
            }
            batches.push(batch);
        }

        let schema = batches.first().map_or_else(|| self.plan.query.schema(), RecordBatch::schema);
        concatenate(&schema, batches)
    }

    /// The old and new versions of rows from [`Self::read_portion`].
    pub(crate) fn changes_of(&self, rows: &RecordBatch) -> Result<RowChanges, SqlError> {
        self.plan.changes_of(rows)
    }

    pub(super) fn skip_replaced(&mut self, batch: RecordBatch) -> Result<RecordBatch, SqlError> {
        match &mut self.replaced {
            Some(replaced) => replaced.skip(&self.table, &batch),
            None => Ok(batch),
        }
    }

    /// Keeps only the first match for each row of the target table.
    fn first_of_each(&mut self, batch: RecordBatch) -> Result<RecordBatch, SqlError> {
        let Some(seen) = &mut self.seen else { return Ok(batch) };
        let identities = if self.is_numbered {
            let numbers = cast(batch.column(self.table.schema.columns.len()), &DataType::Int64)?;
            numbers.as_primitive::<Int64Type>().values().iter().map(|number| hash_number(*number)).collect()
        } else {
            hashes_of_rows(&self.table, &batch)?
        };
        seen.reserve(batch.num_rows());
        let is_first: Vec<bool> = identities.into_iter().map(|identity| seen.insert(identity)).collect();
        self.has_repeated |= is_first.contains(&false);
        Ok(filter_record_batch(&batch, &BooleanArray::from(is_first))?)
    }
}

/// Spreads the number of a row over 64 bits. Both steps can be undone, so no two numbers get the same hash.
fn hash_number(number: i64) -> u128 {
    let product = number.cast_unsigned().wrapping_mul(0x9e37_79b9_7f4a_7c15);
    u128::from(product ^ (product >> 32))
}

/// All batches must have this schema.
fn concatenate(schema: &SchemaRef, batches: Vec<RecordBatch>) -> Result<RecordBatch, SqlError> {
    <[_; 1]>::try_from(batches).map_or_else(|batches| Ok(concat_batches(schema, &batches)?), |[only]| Ok(only))
}

/// Whether a volatile function may have a say in which rows the query returns.
fn has_volatile_selection(plan: &LogicalPlan) -> Result<bool, SqlError> {
    match plan {
        LogicalPlan::Projection(values) => has_volatile_selection(&values.input),
        _ => Ok(plan.exists(|node| Ok(node.expressions().iter().any(Expr::is_volatile)))?),
    }
}
