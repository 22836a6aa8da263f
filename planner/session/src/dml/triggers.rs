//! Fires a statement's triggers. They run before rows are split by chunk and replica, so each fires once. A statement
//! that is repeated after a conflict has undone the work of its triggers first.

use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundOperation;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_write::calls::constraints_write;
use meridian_planner_write::catalog::RowRoutine;
use meridian_planner_write::plan::RowOrder;
use meridian_proto::catalog::Table;
use meridian_proto::object::{Trigger, TriggerEvent};
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::INTERNAL_ERROR;
use tokio_util::sync::CancellationToken;

use super::constraint_checker::{PassedRows, all_passed, splits_duplicates};
use super::executor::WriteExecutor;
use super::routine_host::{RoutineHost, TriggerCall, TriggerRows};
use super::update_delete::RowChanges;
use super::write_context::WriteContext;
use crate::state::write_state::{ActiveTriggers, TriggerTiming, WriteState};
use crate::statement_snapshot::StatementSnapshot;
use crate::write::after_events::{AfterEvent, ChangedRows, enqueue, event_of, precedes_foreign_keys};
use crate::write::pending_rows::{PendingRows, PendingSet};
use crate::write::row_identity::hashes_of_rows;
use crate::write::rows::RowMaker;
use crate::write::writer::TableWriter;

/// Size of the queued rows at which AFTER triggers fire before their statement's end. A COPY may be of any size.
const QUEUE_BYTES_MAX: usize = 32 << 20;

impl WriteExecutor<'_> {
    /// Fires the BEFORE STATEMENT triggers of an operation.
    pub(super) async fn begin_operation(
        &mut self,
        operation: &BoundOperation,
        catalog: &StatementCatalog,
    ) -> Result<(), SqlError> {
        self.prepare_checker_calls(operation, catalog);
        self.session.write_state_mut().target = operation.target().map(|table| table.id);
        let (table, inserts, changes): (_, _, Vec<Option<&Vec<usize>>>) = match operation {
            BoundOperation::Query(_) | BoundOperation::Lock(_) => return Ok(()),
            _ if catalog.triggers().next().is_none() => return Ok(()),
            BoundOperation::Insert(insert) => {
                (&insert.table, true, insert.update().map(|update| Some(&update.assigned)).into_iter().collect())
            }
            BoundOperation::Change(change) => (&change.table, false, vec![change.assigned.as_ref()]),
            BoundOperation::Merge(merge) => {
                let changes = merge.matched.iter().map(|change| change.assigned.as_ref()).collect();
                (&merge.table, !merge.unmatched.is_empty(), changes)
            }
        };
        let assigned: Vec<usize> = changes.iter().flatten().copied().flatten().copied().collect();
        let all = [
            (TriggerEvent::Insert, inserts),
            (TriggerEvent::Update, !assigned.is_empty()),
            (TriggerEvent::Delete, changes.contains(&None)),
        ];
        let events: Vec<_> = all.into_iter().filter_map(|(event, occurs)| occurs.then_some(event)).collect();
        Box::pin(self.begin_events(catalog, table, &events, &assigned)).await?;
        if self.is_firing() {
            self.queue_foreign_keys();
        }
        Ok(())
    }

    /// Queues the AFTER STATEMENT triggers of the running operation.
    pub(super) fn end_operation(&mut self) {
        self.session.write_state_mut().target = None;
        if let WriteState { triggers: Some(triggers), queue, .. } = self.session.write_state_mut() {
            enqueue(queue, triggers.at_end.drain(..).rev());
        }
    }

    /// Fires the BEFORE triggers of a TRUNCATE. [`Self::end_writes`] fires the others.
    pub(crate) async fn begin_truncate(
        &mut self,
        catalog: &StatementCatalog,
        table: &Arc<Table>,
    ) -> Result<(), SqlError> {
        self.begin_events(catalog, table, &[TriggerEvent::Truncate], &[]).await?;
        self.end_operation();
        Ok(())
    }

    pub(super) async fn begin_events(
        &mut self,
        catalog: &StatementCatalog,
        table: &Arc<Table>,
        events: &[TriggerEvent],
        assigned: &[usize],
    ) -> Result<(), SqlError> {
        let replaces_rows = events.iter().any(|event| replaces_rows(*event));
        if !self.session.code_context().may_fire || !self.write_catalog(catalog).may_fire_triggers(table, replaces_rows)
        {
            return Ok(());
        }

        self.session.open_shared_transaction();
        if !self.is_firing() {
            let triggers = ActiveTriggers::new(catalog.clone(), self.session.open_mut()?.rollback_point());
            self.session.write_state_mut().triggers = Some(Box::new(triggers));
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
        if !self.triggers()?.begun.contains(&(table.id, event)) {
            self.triggers_mut()?.begun.push((table.id, event));
            let triggers = self.triggers()?.select(table, event, TriggerTiming::BeforeStatement);
            // The statement has its snapshot already, and would replace versions of rows that a trigger has deleted.
            // An action reads its rows afterwards.
            let is_exposed = replaces_rows(event) && !self.triggers()?.is_within_action;
            self.fire(table, event, &triggers, None, is_exposed.then_some((table.id, None))).await?;
        }
        Ok(self.triggers()?.after_statement(table, event))
    }

    fn triggers(&self) -> Result<&ActiveTriggers, SqlError> {
        self.session.write_state().triggers.as_deref().ok_or_else(no_triggers)
    }

    pub(super) fn triggers_mut(&mut self) -> Result<&mut ActiveTriggers, SqlError> {
        self.session.write_state_mut().triggers.as_deref_mut().ok_or_else(no_triggers)
    }

    /// Lets a statement's rows reach its BEFORE ROW triggers unchecked.
    /// A rewrite by DDL fires none, and checks only its new values.
    pub(super) fn for_triggers(&self, maker: RowMaker, event: TriggerEvent) -> RowMaker {
        if let Some(rewrite) = &self.session.write_state().rewrite {
            return maker.checking_only(&rewrite.filled);
        }
        let fires = !self.before_row(&maker.table, event).is_empty();
        maker.before_triggers(fires)
    }

    pub(super) fn note_all_rows(&mut self, rows: Option<Arc<PendingSet>>) {
        if let Some(triggers) = &mut self.session.write_state_mut().triggers {
            triggers.all_rows = rows;
        }
    }

    fn before_row(&self, table: &Table, event: TriggerEvent) -> Vec<Trigger> {
        let active = self.session.write_state().triggers.as_ref();
        active.map(|active| active.select(table, event, TriggerTiming::BeforeRow)).unwrap_or_default()
    }

    /// Whether a BEFORE ROW trigger names its own table. The action of a foreign key then stores one change at a time.
    pub(super) fn triggers_read(&self, table: &Table, event: TriggerEvent, catalog: &StatementCatalog) -> bool {
        let reads = |trigger: &Trigger| self.session.reads_table(RowRoutine::Trigger(trigger.function), table, catalog);
        self.before_row(table, event).iter().any(reads)
    }

    /// Writes new rows with their triggers.
    pub(super) async fn write_with_triggers(
        &mut self,
        writer: &mut TableWriter,
        batch: RecordBatch,
    ) -> Result<(), SqlError> {
        let table = Arc::clone(&writer.table);
        let none = batch.slice(0, 0);
        let after = self.triggers()?.select(&table, TriggerEvent::Insert, TriggerTiming::AfterRow);
        let length = if writer.plan.row_order == RowOrder::Together { batch.num_rows().max(1) } else { 1 };
        for start in (0..batch.num_rows()).step_by(length) {
            let (.., rows) = self.fire_before(&table, none.clone(), batch.slice(start, length)).await?;
            if rows.num_rows() == 0 {
                continue;
            }
            writer.checks.policies.check(&rows).await?;
            self.renew(&mut writer.snapshot);
            let before_checks = self.session.write_state().queue.len();
            self.check_and_buffer(writer, rows).await?;
            let state = self.session.write_state_mut();
            let has_checks = state.queue.range(before_checks..).any(|event| matches!(event, AfterEvent::References(_)));
            let (early, late) =
                after.split_at(if has_checks { after.partition_point(precedes_foreign_keys) } else { 0 });
            for new in writer.checked() {
                for (triggers, place) in [(late, state.queue.len()), (early, before_checks)] {
                    if !triggers.is_empty() {
                        let rows =
                            ChangedRows { table: Arc::clone(&table), deleted: none.clone(), inserted: new.clone() };
                        state.queue.insert(place, AfterEvent::RowTriggers(rows, triggers.into()));
                    }
                }
            }
            for event in state.queue.range(before_checks..) {
                if let AfterEvent::RowTriggers(rows, _) = event {
                    state.queued_bytes += batch_bytes(&rows.deleted) + batch_bytes(&rows.inserted);
                }
            }
            self.send_checked(writer).await?;
        }
        if self.session.write_state().queued_bytes > QUEUE_BYTES_MAX {
            self.fire_row_triggers(&writer.catalog, &writer.cancel).await?;
        }
        Ok(())
    }

    /// Frees the memory of the queue. Foreign keys and statement triggers still wait for the end.
    async fn fire_row_triggers(
        &mut self,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.session.write_state_mut().queued_bytes = 0;
        for event in std::mem::take(&mut self.session.write_state_mut().queue) {
            match event {
                AfterEvent::RowTriggers(..) => self.run_event(event, catalog, cancel).await?,
                _ => self.session.write_state_mut().queue.push_back(event),
            }
        }
        Ok(())
    }

    /// Undoes the work of the triggers of a COPY that has failed. A loader may go on without the bad rows.
    pub(super) async fn undo_firing(&mut self) -> Result<(), SqlError> {
        match std::mem::take(self.session.write_state_mut()).triggers {
            Some(triggers) => Box::pin(self.session.undo_to(triggers.start)).await,
            None => Ok(()),
        }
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
        self.renew(snapshot);
        if changed.deleted.num_rows() == 0
            || self.before_row(table, event_of(&changed.deleted, &changed.inserted)).is_empty()
        {
            changed.policies.new_rows.check(&changed.inserted).await?;
            return Ok(changed);
        }
        let mut checker = self.checker(None, context.catalog, snapshot.command, context.cancel);
        let passed = checker.fire_before(table, changed.deleted.clone(), changed.inserted, snapshot).await;
        self.return_writes(checker);
        self.renew(snapshot);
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
        let event = event_of(&deleted, &inserted);
        let triggers = self.before_row(table, event);
        if triggers.is_empty() {
            return Ok(all_passed(deleted, inserted));
        }
        let pending = match self.triggers()?.all_rows.clone() {
            Some(all) => all,
            None => Arc::new(PendingSet::new(hashes_of_rows(table, &deleted)?)),
        };
        let (kept, columns) = self
            .fire(table, event, &triggers, Some((&deleted, &inserted)), Some((table.id, Some(Arc::clone(&pending)))))
            .await?;
        let deleted = if event == TriggerEvent::Insert { deleted } else { filter_record_batch(&deleted, &kept)? };
        pending.check_unchanged(table, &hashes_of_rows(table, &deleted)?)?;
        if event == TriggerEvent::Delete {
            return Ok((kept, deleted, inserted));
        }
        let active = self.triggers()?;
        let catalog = if active.is_within_action { active.catalog.for_owner_of(table) } else { active.catalog.clone() };
        let writes = constraints_write(table, &self.write_catalog(&catalog));
        let planning = self.session.planning(&catalog);
        let maker = RowMaker::new(Arc::clone(table), (0..columns.len()).collect(), &planning)?;
        let complete = |_: &Self| maker.complete(&columns, kept.true_count());
        let inserted = if writes { self.with_writes(complete).await? } else { complete(self)? };
        Ok((kept, deleted, inserted))
    }

    /// Runs the queue of a statement that has succeeded so far, and forgets the statement's state.
    pub(crate) async fn end_writes<T>(
        &mut self,
        mut result: Result<T, SqlError>,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<T, SqlError> {
        self.end_operation();
        self.session.write_state_mut().has_changing_parts = false;
        while result.is_ok()
            && let Some(event) = self.session.write_state_mut().queue.pop_front()
        {
            result = Box::pin(self.run_event(event, catalog, cancel)).await.and(result);
        }
        if self.session.write_state().own_writes.is_some() && self.session.passes_locks_on(&result) {
            self.session.open_shared_transaction();
        }
        *self.session.write_state_mut() = WriteState::default();
        result
    }

    async fn run_event(
        &mut self,
        event: AfterEvent,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        match event {
            AfterEvent::RowTriggers(ChangedRows { table, deleted, inserted }, triggers) => self
                .fire(&table, event_of(&deleted, &inserted), &triggers, Some((&deleted, &inserted)), None)
                .await
                .map(drop),
            AfterEvent::StatementTriggers(table, event, triggers) => {
                self.fire(&table, event, &triggers, None, None).await.map(drop)
            }
            AfterEvent::Actions(..) | AfterEvent::References(_) => {
                let command = self.session.open_mut()?.next_command();
                let mut checker = self.checker(None, catalog, command, cancel);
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
        pending: Option<PendingRows>,
    ) -> Result<TriggerRows, SqlError> {
        if triggers.is_empty() {
            return Ok((BooleanArray::new_null(0), Vec::new()));
        }
        let catalog = &self.triggers()?.catalog.clone();
        let is_within_action = self.triggers()?.is_within_action;
        self.session
            .call_triggers(TriggerCall { catalog, table, event, triggers, rows, pending, is_within_action })
            .await
    }
}

fn replaces_rows(event: TriggerEvent) -> bool {
    matches!(event, TriggerEvent::Update | TriggerEvent::Delete)
}

fn no_triggers() -> SqlError {
    SqlError::new(INTERNAL_ERROR, "the statement has no triggers")
}
