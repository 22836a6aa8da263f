//! Fires a statement's triggers. They run before rows are split by chunk and replica, so each fires once. A statement
//! that is repeated after a conflict has undone the work of its triggers first.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use futures::future::BoxFuture;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio_util::sync::CancellationToken;

use super::constraint_checker::{PassedRows, all_passed, splits_duplicates};
use super::executor::WriteExecutor;
use super::update_delete::RowChanges;
use super::write_context::WriteContext;
use crate::calls::constraints_write;
use crate::host::{TriggerCall, TriggerRows};
use crate::operation::plan_operation;
use crate::parts::after_events::{AfterEvent, ChangedRows, enqueue, event_of, precedes_foreign_keys};
use crate::parts::pending_rows::{PendingRows, PendingSet};
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::rows::RowMaker;
use crate::parts::transitions::{TransitionId, TransitionRows};
use crate::parts::write_state::{ActiveTriggers, TriggerTiming, WriteState};
use crate::parts::writer::TableWriter;
use crate::plan::RowOrder;
use crate::statement_snapshot::StatementSnapshot;

/// Size of the queued rows at which AFTER triggers fire before their statement's end. A COPY may be of any size.
const QUEUE_BYTES_MAX: usize = 32 << 20;
/// Fewest rows for which it pays that a trigger copies rows of its own table, which costs about as many statements.
const RUN_ROWS_MIN: usize = 8;

impl WriteExecutor<'_> {
    /// Prepares the statement for an operation, and fires its BEFORE STATEMENT triggers.
    pub(super) async fn begin_operation(
        &mut self,
        operation: &BoundOperation,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let plan = plan_operation(operation, &self.write_catalog(catalog));
        if plan.checker_calls_write {
            self.queue_foreign_keys();
            self.host.write_state_mut().checker_calls_write = true;
        }
        self.host.write_state_mut().target = operation.target().map(|table| table.id);

        let table = match operation {
            BoundOperation::Query(_) | BoundOperation::Lock(_) => return Ok(()),
            BoundOperation::Insert(insert) => &insert.table,
            BoundOperation::Change(change) => &change.table,
            BoundOperation::Merge(merge) => &merge.table,
        };
        if !plan.events.is_empty() {
            Box::pin(self.begin_events(catalog, table, &plan.events, &plan.assigned)).await?;
        }
        if self.is_firing() {
            self.queue_foreign_keys();
        }
        Ok(())
    }

    /// Queues the AFTER STATEMENT triggers of the running operation.
    pub(super) fn end_operation(&mut self) {
        self.host.write_state_mut().target = None;
        if let WriteState { triggers: Some(triggers), queue, .. } = self.host.write_state_mut() {
            enqueue(queue, triggers.at_end.drain(..).rev());
        }
    }

    /// Fires the BEFORE triggers of a TRUNCATE. [`Self::end_truncate`] fires the others.
    pub fn begin_truncate<'a>(
        &'a mut self,
        catalog: &'a StatementCatalog,
        table: &'a Arc<Table>,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(async move {
            self.begin_events(catalog, table, &[TriggerEvent::Truncate], &[]).await?;
            self.end_operation();
            Ok(())
        })
    }

    pub fn end_truncate<'a>(
        &'a mut self,
        catalog: &'a StatementCatalog,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        Box::pin(self.run_after_events(Ok(()), catalog, cancel))
    }

    pub(super) fn may_fire_triggers(&self, table: &Table, replaces_rows: bool, catalog: &StatementCatalog) -> bool {
        self.host.routine_context().may_fire && self.write_catalog(catalog).may_fire_triggers(table, replaces_rows)
    }

    pub(super) async fn begin_events(
        &mut self,
        catalog: &StatementCatalog,
        table: &Arc<Table>,
        events: &[TriggerEvent],
        assigned: &[usize],
    ) -> Result<(), SqlError> {
        let replaces_rows = events.iter().any(|event| replaces_rows(*event));
        if !self.may_fire_triggers(table, replaces_rows, catalog) {
            return Ok(());
        }

        self.host.open_shared_transaction();
        if !self.is_firing() {
            let triggers = ActiveTriggers::new(catalog.clone(), self.host.node().memory_pool());
            self.host.write_state_mut().triggers = Some(Box::new(triggers));
        }
        for event in events {
            let after = self.begin_event(table, *event, assigned).await?;
            self.triggers_mut()?.at_end.extend(after);
        }
        Ok(())
    }

    /// Fires BEFORE STATEMENT triggers unless they have fired, and returns the event of the AFTER STATEMENT ones.
    pub(super) async fn begin_event(
        &mut self,
        table: &Arc<Table>,
        event: TriggerEvent,
        assigned: &[usize],
    ) -> Result<Option<AfterEvent>, SqlError> {
        if event == TriggerEvent::Update {
            let set = self.write_catalog(&self.triggers()?.catalog).find_set_columns(table, assigned);
            self.triggers_mut()?.set_columns.insert(table.id, set);
        }

        // Changes that a trigger's transition tables no longer take count as another statement.
        let active = self.triggers_mut()?;
        let begins_again = active.transitions.open(table.id, event, &active.catalog);
        if begins_again || !active.begun.contains(&(table.id, event)) {
            self.triggers_mut()?.begun.push((table.id, event));
            let triggers = self.triggers()?.select(table, event, TriggerTiming::BeforeStatement);

            // The statement has its snapshot already, and would replace versions of rows that a trigger has deleted.
            // An action reads its rows afterwards.
            let is_exposed = replaces_rows(event) && !self.triggers()?.is_within_action;
            let pending = if is_exposed { Some((table.id, None)) } else { None };
            self.fire(table, event, &triggers, None, None, pending).await?;
        }
        Ok(self.triggers()?.after_statement(table, event))
    }

    fn triggers(&self) -> Result<&ActiveTriggers, SqlError> {
        self.host.write_state().triggers.as_deref().ok_or_else(no_triggers)
    }

    pub(super) fn triggers_mut(&mut self) -> Result<&mut ActiveTriggers, SqlError> {
        self.host.write_state_mut().triggers.as_deref_mut().ok_or_else(no_triggers)
    }

    /// Lets a statement's rows reach its BEFORE ROW triggers unchecked.
    /// A rewrite by DDL fires none, and checks only its new values.
    pub(super) fn for_triggers(&self, maker: RowMaker, event: TriggerEvent) -> RowMaker {
        if let Some(rewrite) = &self.host.write_state().rewrite {
            return maker.checking_only(&rewrite.filled);
        }
        let fires = !self.select_before_row(&maker.table, event).is_empty();
        maker.before_triggers(fires)
    }

    pub(super) fn note_all_rows(&mut self, rows: Option<Arc<PendingSet>>) {
        if let Some(triggers) = &mut self.host.write_state_mut().triggers {
            triggers.all_rows = rows;
        }
    }

    fn select_before_row(&self, table: &Table, event: TriggerEvent) -> Vec<Trigger> {
        let active = self.host.write_state().triggers.as_ref();
        active.map_or_default(|active| active.select(table, event, TriggerTiming::BeforeRow))
    }

    /// Writes new rows with their triggers.
    pub(super) async fn write_with_triggers(
        &mut self,
        writer: &mut TableWriter,
        batch: RecordBatch,
    ) -> Result<(), SqlError> {
        let table = Arc::clone(&writer.table);
        let no_rows = batch.slice(0, 0);
        let after = self.triggers()?.select(&table, TriggerEvent::Insert, TriggerTiming::AfterRow);
        let mut pace = TriggerPace::of(writer);

        let mut start = 0;
        while start < batch.num_rows() {
            let offered = batch.slice(start, pace.pick_length(batch.num_rows() - start));
            let sees_passed_rows = writer.plan.row_order != RowOrder::Together && offered.num_rows() > 1;
            let (kept, _, rows) = self.fire_before_rows(&table, no_rows.clone(), offered, sees_passed_rows).await?;
            assert!(!kept.is_empty(), "triggers fire at least for the first row");
            pace.note_fired(kept.len());
            start += kept.len();
            if rows.num_rows() == 0 {
                continue;
            }

            writer.checks.policies.check(&rows).await?;
            self.renew_command(&mut writer.snapshot);
            let first_event = self.host.write_state().queue.len();
            self.check_and_buffer(writer, rows).await?;

            let transitions = &mut self.triggers_mut()?.transitions;
            for new in writer.checked() {
                transitions.push(table.id, TriggerEvent::Insert, &no_rows, new)?;
            }
            queue_after_insert(self.host.write_state_mut(), first_event, &after, writer, &no_rows);
            self.send_checked(writer).await?;
        }

        if self.host.write_state().queued_bytes > QUEUE_BYTES_MAX {
            self.fire_row_triggers(&writer.catalog, &writer.cancel).await?;
        }
        Ok(())
    }

    /// Frees the memory of the queue. Foreign keys, statement triggers and transition tables still wait for the end.
    async fn fire_row_triggers(
        &mut self,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.host.write_state_mut().queued_bytes = 0;
        for event in std::mem::take(&mut self.host.write_state_mut().queue) {
            match &event {
                AfterEvent::RowTriggers(_, triggers, _) if !triggers.iter().any(Trigger::has_transition_tables) => {
                    self.run_event(event, catalog, cancel).await?;
                }
                _ => self.host.write_state_mut().queue.push_back(event),
            }
        }
        Ok(())
    }

    /// Fires the BEFORE ROW triggers of an UPDATE or DELETE, and checks its policies.
    pub(super) async fn before_change(
        &mut self,
        table: &Arc<Table>,
        changed: RowChanges,
        snapshot: &mut StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<RowChanges, SqlError> {
        changed.policies.old_rows.check(&changed.deleted).await?;
        self.renew_command(snapshot);
        if changed.deleted.num_rows() == 0
            || self.select_before_row(table, event_of(&changed.deleted, &changed.inserted)).is_empty()
        {
            changed.policies.new_rows.check(&changed.inserted).await?;
            return Ok(changed);
        }

        let mut checker = self.start_checker(None, context.catalog, snapshot.command, context.cancel);
        let passed = checker.fire_before(table, changed.deleted.clone(), changed.inserted, snapshot).await;
        self.return_writes(checker);
        self.renew_command(snapshot);
        let (kept, deleted, inserted) = passed?;
        changed.policies.new_rows.check(&inserted).await?;
        let mut returning = changed.returning;
        if returning.num_rows() > 0 {
            returning = filter_record_batch(&returning, &kept)?;
        }

        if inserted.num_rows() > 0 {
            let columns = [inserted.columns(), &returning.columns()[inserted.num_columns()..]].concat();
            returning = RecordBatch::try_new(returning.schema(), columns)?;
        }

        Ok(RowChanges {
            deleted,
            inserted,
            returning,
            splits_duplicates: splits_duplicates(table, &changed.deleted, &kept)?,
            policies: changed.policies,
        })
    }

    /// Fires BEFORE ROW triggers, computes the generated columns of the rows that they return, and checks those rows.
    pub(super) async fn fire_before(
        &mut self,
        table: &Arc<Table>,
        deleted: RecordBatch,
        inserted: RecordBatch,
    ) -> Result<PassedRows, SqlError> {
        self.fire_before_rows(table, deleted, inserted, false).await
    }

    /// See [`TriggerCall::sees_passed_rows`].
    async fn fire_before_rows(
        &mut self,
        table: &Arc<Table>,
        deleted: RecordBatch,
        inserted: RecordBatch,
        sees_passed_rows: bool,
    ) -> Result<PassedRows, SqlError> {
        let event = event_of(&deleted, &inserted);
        let triggers = self.select_before_row(table, event);
        if triggers.is_empty() {
            return Ok(all_passed(deleted, inserted));
        }

        let pending = match self.triggers()?.all_rows.clone() {
            Some(all) => all,
            None => Arc::new(PendingSet::new(hashes_of_rows(table, &deleted)?)),
        };

        let active = self.triggers()?;
        let call = TriggerCall {
            catalog: &active.catalog.clone(),
            table,
            event,
            triggers: &triggers,
            rows: Some((&deleted, &inserted)),
            transition: &TransitionRows::default(),
            pending: Some((table.id, Some(Arc::clone(&pending)))),
            is_within_action: active.is_within_action,
            sees_passed_rows,
        };
        let (kept, columns) = self.host.call_triggers(call).await?;
        let deleted = if event == TriggerEvent::Insert { deleted } else { filter_record_batch(&deleted, &kept)? };
        pending.check_unchanged(table, &hashes_of_rows(table, &deleted)?)?;
        if event == TriggerEvent::Delete {
            return Ok((kept, deleted, inserted));
        }

        let active = self.triggers()?;
        let catalog = if active.is_within_action { active.catalog.for_owner_of(table) } else { active.catalog.clone() };
        let writes = constraints_write(table, &self.write_catalog(&catalog));
        let planning = self.planning(&catalog);
        let maker = RowMaker::new(Arc::clone(table), (0..columns.len()).collect(), &planning)?;
        let complete = |_: &Self| maker.complete(&columns, kept.true_count());
        let inserted = if writes { self.with_writes(complete).await? } else { complete(self)? };
        Ok((kept, deleted, inserted))
    }

    /// Runs the queue of a statement that has succeeded so far, and forgets the statement's state.
    pub(super) async fn run_after_events<T>(
        &mut self,
        mut result: Result<T, SqlError>,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<T, SqlError> {
        self.end_operation();
        self.host.write_state_mut().has_changing_parts = false;
        while result.is_ok()
            && let Some(event) = self.host.write_state_mut().queue.pop_front()
        {
            result = Box::pin(self.run_event(event, catalog, cancel)).await.and(result);
        }

        let keeps_locks = result.as_ref().is_err_and(|error| self.host.keeps_locks_after(error));
        if keeps_locks && self.host.write_state().own_writes.is_some() {
            self.host.open_shared_transaction();
        }
        *self.host.write_state_mut() = WriteState::default();
        result
    }

    async fn run_event(
        &mut self,
        event: AfterEvent,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        match event {
            AfterEvent::RowTriggers(ChangedRows { table, deleted, inserted }, triggers, transition) => self
                .fire(&table, event_of(&deleted, &inserted), &triggers, Some((&deleted, &inserted)), transition, None)
                .await
                .map(drop),
            AfterEvent::StatementTriggers(table, event, triggers, transition) => {
                self.fire(&table, event, &triggers, None, transition, None).await.map(drop)
            }
            AfterEvent::Actions(..) | AfterEvent::References(_) => {
                let command = self.host.require_transaction()?.next_command();
                let mut checker = self.start_checker(None, catalog, command, cancel);
                let result = checker.run_foreign_keys(event).await;
                self.return_writes(checker);
                result.map(drop)
            }
        }
    }

    async fn fire(
        &mut self,
        table: &Table,
        event: TriggerEvent,
        triggers: &[Trigger],
        rows: Option<(&RecordBatch, &RecordBatch)>,
        transition: Option<TransitionId>,
        pending: Option<PendingRows>,
    ) -> Result<TriggerRows, SqlError> {
        if triggers.is_empty() {
            return Ok((BooleanArray::new_null(0), Vec::new()));
        }

        let transition = match transition {
            Some(id) if triggers.iter().any(Trigger::has_transition_tables) => {
                self.triggers_mut()?.transitions.close(id)
            }
            _ => Arc::default(),
        };

        let catalog = &self.triggers()?.catalog.clone();
        let is_within_action = self.triggers()?.is_within_action;
        let call = TriggerCall {
            catalog,
            table,
            event,
            triggers,
            rows,
            transition: &transition,
            pending,
            is_within_action,
            sees_passed_rows: false,
        };
        self.host.call_triggers(call).await
    }
}

/// Decides how many new rows the BEFORE triggers get at once.
enum TriggerPace {
    All,
    Singly,
    /// The triggers read their own table, and get all remaining rows unless they have lately stopped after a few.
    Adaptive {
        /// Number of rows that still go singly.
        single_count: usize,
        /// The value of `single_count` after the next early stop.
        pause: usize,
    },
}

impl TriggerPace {
    fn of(writer: &TableWriter) -> Self {
        let stores_passed_rows = writer.checks.upsert.is_none() && writer.checks.merging.is_none();
        match writer.plan.row_order {
            RowOrder::Together => Self::All,
            RowOrder::TriggersSingly if stores_passed_rows => Self::Adaptive { single_count: 0, pause: RUN_ROWS_MIN },
            _ => Self::Singly,
        }
    }

    fn pick_length(&self, remaining: usize) -> usize {
        match self {
            Self::All | Self::Adaptive { single_count: 0, .. } => remaining,
            Self::Singly | Self::Adaptive { .. } => 1,
        }
    }

    fn note_fired(&mut self, row_count: usize) {
        let Self::Adaptive { single_count, pause } = self else { return };
        if *single_count > 0 {
            *single_count -= 1;
        } else if row_count < RUN_ROWS_MIN {
            *single_count = *pause;
            *pause *= 2;
        }
    }
}

/// Queues the AFTER ROW triggers of a writer's checked rows. The events of their checks begin at `first_event`, and
/// the triggers whose names sort before those of foreign keys go in front of them.
fn queue_after_insert(
    state: &mut WriteState,
    first_event: usize,
    triggers: &[Trigger],
    writer: &TableWriter,
    no_rows: &RecordBatch,
) {
    let has_checks = state.queue.range(first_event..).any(|event| matches!(event, AfterEvent::References(_)));
    let early_count = if has_checks { triggers.partition_point(precedes_foreign_keys) } else { 0 };
    let (early, late) = triggers.split_at(early_count);
    let transition =
        state.triggers.as_ref().and_then(|active| active.transitions.find_open(writer.table.id, TriggerEvent::Insert));

    for new in writer.checked() {
        let make_event = |triggers: &[Trigger]| {
            let rows =
                ChangedRows { table: Arc::clone(&writer.table), deleted: no_rows.clone(), inserted: new.clone() };
            AfterEvent::RowTriggers(rows, triggers.into(), transition)
        };
        if !late.is_empty() {
            state.queue.push_back(make_event(late));
        }
        if !early.is_empty() {
            state.queue.insert(first_event, make_event(early));
        }
    }

    for event in state.queue.range(first_event..) {
        if let AfterEvent::RowTriggers(rows, ..) = event {
            state.queued_bytes += batch_bytes(&rows.deleted) + batch_bytes(&rows.inserted);
        }
    }
}

fn replaces_rows(event: TriggerEvent) -> bool {
    matches!(event, TriggerEvent::Update | TriggerEvent::Delete)
}

fn no_triggers() -> SqlError {
    SqlError::new(INTERNAL_ERROR, "the statement has no triggers")
}
