//! An UPDATE or a DELETE whose volatile functions or BEFORE triggers read its own table. Each change is stored before
//! the next one is computed.

use std::sync::Arc;

use arrow::compute::concat_batches;
use futures::{StreamExt, stream};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::row_streams::ready;
use meridian_planner_binder::statement::BoundChange;
use meridian_proto::object::TriggerEvent;

use super::{RowChanges, SearchPlan};
use crate::executors::constraint_checker::{ChangeSequence, may_have_duplicates};
use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::rows::RowMaker;
use crate::plan::RowByRow;
use crate::statement_snapshot::StatementSnapshot;

impl WriteExecutor<'_> {
    /// Returns the number of changed rows, and the result of RETURNING.
    pub(super) async fn change_singly(
        &mut self,
        change: &BoundChange,
        steps: RowByRow,
        context: &WriteContext<'_>,
        search_plan: SearchPlan,
        mut snapshot: StatementSnapshot,
    ) -> Result<(u64, Option<StatementOutcome>), SqlError> {
        let table = &change.table;
        let numbered = if change.needs_numbers() { Some(change.numbered_rows()) } else { None };
        let mut feed = self.start_feed(numbered.as_ref().unwrap_or(&change.rows), Some(table.id), context).await?;
        let mut search = self.search_of(change, search_plan, stream::empty().boxed());
        let mut sequence = match self.duplicates_to_count(&search, &mut snapshot) {
            Some(_) => ChangeSequence::for_any_rows(table),
            // The new version of a changed row may take its place, so the rows are not known in advance.
            None if !may_have_duplicates(table) => ChangeSequence::for_any_rows(table),
            None => ChangeSequence::for_rows(table, &feed.rows)?,
        };
        self.begin_sequence(&sequence);
        let read_at = snapshot.ts;
        let mut count = 0;
        let mut returned = Vec::new();
        while !feed.is_done() {
            let Some(row) = self.next_row(&mut feed, context).await? else { continue };
            if steps.recompiles
                && let Some(maker) = &mut search.plan.maker
            {
                let catalog = self.catalog_with_own_rows(&mut snapshot, context.catalog);
                let renewed = RowMaker::new(
                    Arc::clone(table),
                    maker.given.clone(),
                    &self.planning_in(&context.with_catalog(&catalog)),
                )?;
                *maker = self.for_triggers(renewed, TriggerEvent::Update);
            }
            search.rows = ready(row);
            let row = search.read_portion(usize::MAX).await?;
            // Equal rows are counted at the statement's snapshot. Without any, all writes can move to a later one.
            let mut locked_at = StatementSnapshot { ts: read_at, ..snapshot.clone() };
            let is_counted = may_have_duplicates(table);
            let row = Box::pin(self.lock_found(change, &mut search, row, is_counted, &mut locked_at, context)).await?;
            snapshot.ts = snapshot.ts.max(locked_at.ts);

            let loan = self.lend_transaction_if(steps.lends_transaction);
            let changed = search.changes_of(&row);
            self.reclaim_transaction(loan).await;
            let Some(RowChanges { inserted, returning: written, .. }) =
                self.store_change(&mut sequence, changed?, &mut snapshot, context).await?
            else {
                continue;
            };
            count += 1;
            if steps.evaluates_results {
                self.evaluate_results(change.into(), &inserted, &written, context).await?;
            } else {
                self.check_views(&change.checks, table, &inserted, context).await?;
                if change.returning.is_some() {
                    returned.push(written);
                }
            }
            if let Some(cursor) = &change.cursor {
                self.host.replace_current_row(cursor, table, inserted).await?;
            }
        }
        self.finish_sequence(&mut sequence, &mut snapshot, context).await?;
        let Some(returning) = &change.returning else { return Ok((count, None)) };
        let outcome = self
            .evaluate_returning(returning, &concat_batches(&search.plan.written, &returned)?, change.tag(), context)
            .await?;
        Ok((count, Some(self.with_row_results(outcome)?)))
    }

    /// Makes the statement's triggers and functions report their own changes of the sequence's rows.
    pub(in crate::executors) fn begin_sequence(&mut self, sequence: &ChangeSequence) {
        self.note_all_rows(Some(Arc::clone(&sequence.pending)));
        self.host.write_state_mut().pending = Some((sequence.table.id, Arc::clone(&sequence.pending)));
    }

    /// Fires the BEFORE triggers of at most one row, and stores its change; `None` if no row is left.
    pub(in crate::executors) async fn store_change(
        &mut self,
        sequence: &mut ChangeSequence,
        changed: RowChanges,
        snapshot: &mut StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<Option<RowChanges>, SqlError> {
        sequence.pending.check_unchanged(&sequence.table, &hashes_of_rows(&sequence.table, &changed.deleted)?)?;
        let changed = self.before_change(&sequence.table, changed, snapshot, context).await?;
        if changed.deleted.num_rows() == 0 {
            return Ok(None);
        }

        let mut checker = self.start_checker(None, context.catalog, snapshot.command, context.cancel);
        let applied = Box::pin(checker.apply_next(sequence, &changed.deleted, &changed.inserted, snapshot)).await;
        self.return_writes(checker);
        applied.map(|()| Some(changed))
    }

    pub(in crate::executors) async fn finish_sequence(
        &mut self,
        sequence: &mut ChangeSequence,
        snapshot: &mut StatementSnapshot,
        context: &WriteContext<'_>,
    ) -> Result<(), SqlError> {
        self.note_all_rows(None);
        self.host.write_state_mut().pending = None;
        self.renew_command(snapshot);
        let mut checker = self.start_checker(None, context.catalog, snapshot.command, context.cancel);
        let applied = Box::pin(checker.apply_postponed(sequence, snapshot)).await;
        self.return_writes(checker);
        applied
    }
}
