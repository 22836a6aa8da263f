//! Writes changes, and queues their foreign keys among their AFTER triggers, in PostgreSQL's order.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::{Constraint, ForeignKey};
use meridian_proto::object::Trigger;
use meridian_proto::rows::batch_bytes;

use super::has_references;
use super::reference::{ResolvedForeignKey, action_for};
use crate::actions::triggers_observe_action;
use crate::executors::constraint_checker::ConstraintChecker;
use crate::keys::changes_rows;
use crate::parts::after_events::{AfterEvent, ChangedRows, event_of, precedes_foreign_keys};
use crate::parts::table_keys::referring;
use crate::parts::write_state::TriggerTiming;
use crate::statement_snapshot::StatementSnapshot;

impl ConstraintChecker {
    /// Replaces rows by others, and enforces all constraints. The old rows were read at `snapshot`.
    /// If they were changed since, the call fails with a conflict.
    pub(crate) async fn apply(
        &mut self,
        table: &Arc<Table>,
        deleted: RecordBatch,
        inserted: RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<(), SqlError> {
        self.write_rows(table, &deleted, &inserted, snapshot, false).await?;
        self.queue_events(ChangedRows { table: Arc::clone(table), deleted, inserted }).await?;
        if !self.queues_foreign_keys {
            // A queue instead of recursion: a chain of references may be as long as its table.
            let mut of_triggers = VecDeque::new();
            while let Some(event) = self.events.pop_front() {
                of_triggers.extend(self.run_foreign_keys(event).await?);
            }
            self.events = of_triggers;
        }
        Ok(())
    }

    /// Like [`Self::apply`], without foreign keys. `is_all`: the transaction writes nothing else.
    pub(crate) async fn replace(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
        is_all: bool,
    ) -> Result<(), SqlError> {
        self.write_rows(table, deleted, inserted, snapshot, is_all).await?;
        if self.host.is_some() && deleted.num_rows() > 0 {
            let rows = ChangedRows { table: Arc::clone(table), deleted: deleted.clone(), inserted: inserted.clone() };
            self.queue_triggers(&rows, &self.select_after_row(&rows).into());
        }
        Ok(())
    }

    pub(in crate::executors::constraint_checker) async fn write_rows(
        &mut self,
        table: &Arc<Table>,
        deleted: &RecordBatch,
        inserted: &RecordBatch,
        snapshot: &StatementSnapshot,
        is_all: bool,
    ) -> Result<(), SqlError> {
        self.lock_change(table, deleted, inserted, snapshot).await?;
        self.check_not_pending(table, deleted)?;
        if let Some(replaced) = &mut self.replaced {
            replaced.note(table, deleted, false)?;
        }

        if let Some(tracker) = self.compile_keys(table)? {
            self.check_keys_of_change(&tracker, table, deleted, inserted).await?;
        }

        self.node.usage().note_change(table, deleted.num_rows() as u64, inserted.num_rows() as u64);
        self.keep_for_transition_tables(table, deleted, inserted)?;
        self.write_change(table, deleted, inserted, snapshot, is_all).await
    }

    /// Queues the foreign keys and the AFTER triggers of rows that were replaced or deleted.
    pub(in crate::executors::constraint_checker) async fn queue_events(
        &mut self,
        rows: ChangedRows,
    ) -> Result<(), SqlError> {
        self.command.0 += 1;
        if rows.deleted.num_rows() == 0 {
            return Ok(());
        }

        let mut triggers = self.select_after_row(&rows);
        let is_related = has_references(&rows.table, &self.catalog);
        let early_count = if is_related { triggers.partition_point(precedes_foreign_keys) } else { 0 };
        let is_referenced = is_related && !self.resolve_references_to(&rows.table).is_empty();
        let memory = if is_referenced { self.reserve_for_actions(&rows)? } else { None };

        if is_referenced && self.are_actions_observed(&triggers, &rows)? {
            let late = triggers.split_off(early_count).into();
            let early = std::mem::take(&mut triggers).into();
            for row in (0..rows.deleted.num_rows()).map(|index| rows.row(index)) {
                self.queue_triggers(&row, &early);
                self.events.push_back(AfterEvent::Actions(row.clone(), memory.clone()));
                self.queue_triggers(&row, &late);
            }
        } else {
            self.queue_triggers(&rows, &triggers.drain(..early_count).collect());
            if is_referenced {
                self.events.push_back(AfterEvent::Actions(rows.clone(), memory));
            }
        }

        let format = Arc::clone(&self.environment.format);
        self.check_references(&rows.table, &rows.deleted, &rows.inserted, &format).await?;
        self.queue_triggers(&rows, &triggers.into());
        Ok(())
    }

    /// Counts the memory of rows whose actions wait while other parts of the statement run.
    fn reserve_for_actions(&self, rows: &ChangedRows) -> Result<Option<Arc<MemoryReservation>>, SqlError> {
        if !self.has_changing_parts {
            return Ok(None);
        }

        let memory = MemoryConsumer::new("actions of foreign keys").register(self.node.memory_pool());
        memory.try_grow(batch_bytes(&rows.deleted) + batch_bytes(&rows.inserted))?;
        Ok(Some(Arc::new(memory)))
    }

    fn select_after_row(&self, rows: &ChangedRows) -> Vec<Trigger> {
        let event = event_of(&rows.deleted, &rows.inserted);
        self.triggers().map_or_default(|active| active.select(&rows.table, event, TriggerTiming::AfterRow))
    }

    fn queue_triggers(&mut self, rows: &ChangedRows, triggers: &Arc<[Trigger]>) {
        if !triggers.is_empty() {
            let event = event_of(&rows.deleted, &rows.inserted);
            let transition = self.triggers().and_then(|active| active.transitions.find_open(rows.table.id, event));
            self.events.push_back(AfterEvent::RowTriggers(rows.clone(), Arc::clone(triggers), transition));
        }
    }

    /// Whether AFTER triggers could tell if the actions of later rows have run. The actions then run row by row.
    fn are_actions_observed(&self, triggers: &[Trigger], rows: &ChangedRows) -> Result<bool, SqlError> {
        let Some(catalog) = self.write_catalog() else { return Ok(false) };
        if triggers.is_empty() {
            return Ok(false);
        }

        let mut observe = false;
        for (other, reference, foreign) in self.resolve_references_to(&rows.table) {
            let lost = reference.find_lost_keys(rows)?;
            // A key that passes to another row would take its referring rows along twice.
            if reference.hash_keys(&rows.inserted)?.iter().flatten().any(|hash| lost.contains_key(hash)) {
                return Ok(false);
            }
            let acts = !lost.is_empty() && changes_rows(action_for(&foreign, rows));
            observe |= acts && triggers_observe_action(triggers, &rows.table, &other, &catalog);
        }
        Ok(observe)
    }

    /// Runs the actions or the check of an event. Returns an event of triggers as it is.
    pub(in crate::executors) async fn run_foreign_keys(
        &mut self,
        event: AfterEvent,
    ) -> Result<Option<AfterEvent>, SqlError> {
        match event {
            AfterEvent::Actions(rows, _memory) => {
                for (other, reference, foreign) in self.resolve_references_to(&rows.table) {
                    Box::pin(self.follow(action_for(&foreign, &rows), &rows, &other, &reference)).await?;
                }
            }
            AfterEvent::References(keys) => self.check_dangling(&keys).await?,
            of_triggers => return Ok(Some(of_triggers)),
        }
        Ok(None)
    }

    /// The foreign keys that refer to a table, oldest first as PostgreSQL's triggers.
    fn resolve_references_to(&self, table: &Table) -> Vec<(Arc<Table>, ResolvedForeignKey, ForeignKey)> {
        let mut found = if self.enforces(table) { referring(&self.catalog, table.id) } else { Vec::new() };
        found.sort_by_key(|(_, constraint)| constraint.oid);
        let resolved = |(other, constraint): (Arc<Table>, Constraint)| {
            let other = self.catalog.table(other.id)?;
            let foreign = constraint.foreign()?;
            let reference = ResolvedForeignKey::new(&other, &constraint, foreign, table)?;
            Some((other, reference, foreign.clone()))
        };
        found.into_iter().filter_map(resolved).collect()
    }
}
