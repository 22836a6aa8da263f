//! MERGE. Its join runs once, and is stored. Then rows are deleted, updated and inserted, in this order.

mod matched;
mod single_rows;

use std::sync::Arc;

use arrow::array::Int32Array;
use arrow::compute::kernels::cmp::neq;
use arrow::compute::{concat_batches, filter_record_batch};
use futures::StreamExt;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::row_streams::cancellable;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundInsert, BoundMerge, NO_ACTION};
use meridian_planner_logical::spool::SpooledRows;
use meridian_planner_physical::operators::StringLength;
use meridian_planner_physical::rules::cte_inputs::for_buffer;
use meridian_proto::sqlstate::CARDINALITY_VIOLATION;

use super::constraint_checker::may_have_duplicates;
use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::parts::pending_rows::PendingSet;
use crate::parts::row_identity::hashes_of_rows;
use crate::plan::RowOrder;
use crate::statement_snapshot::StatementSnapshot;

impl WriteExecutor<'_> {
    pub(super) async fn merge(
        &mut self,
        merge: &BoundMerge,
        context: &WriteContext<'_>,
        mut snapshot: StatementSnapshot,
    ) -> Result<StatementOutcome, SqlError> {
        let plan = self.plan_merge(merge, context.catalog, &self.state_in(context));
        self.host.observer_mut().note_write(plan);
        if let RowOrder::Singly(steps) = plan.row_order {
            let count = Box::pin(self.merge_singly(merge, steps, context, snapshot)).await?;
            return Ok(StatementOutcome::counted(RowCommand::Merge, count));
        }

        let context = &context.with_input(Arc::new(self.spool_join(merge, &merge.join, context).await?));
        let mut count = self.merge_matched(merge, context, &mut snapshot).await?;
        for insert in &merge.unmatched {
            count += self.merge_unmatched(insert, context).await?;
        }
        Ok(StatementOutcome::counted(RowCommand::Merge, count))
    }

    async fn merge_unmatched(&mut self, insert: &BoundInsert, context: &WriteContext<'_>) -> Result<u64, SqlError> {
        // The keys are checked with a later command, which sees the earlier actions.
        let snapshot = self.host.take_snapshot(context.cancel).await?;
        self.insert_unmatched(insert, context, snapshot).await
    }

    /// Stores the rows of the join that have an action. A filter in the plan could evaluate the conditions twice.
    async fn spool_join(
        &mut self,
        merge: &BoundMerge,
        join: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<SpooledRows, SqlError> {
        let plan = self.plan_output(join, context).await?.plan;
        let plan = for_buffer(self.host.observer_mut().note_query(plan)?);
        let schema = plan.schema();
        let changed = if merge.matched.is_empty() { None } else { Some(merge.table.id) };
        let rows = self.host.run_plan(plan, changed, context.cancel).await?.map(|batch| {
            let batch = batch?;
            let has_action = neq(batch.column(batch.num_columns() - 1), &Int32Array::new_scalar(NO_ACTION))?;
            Ok(filter_record_batch(&batch, &has_action)?)
        });
        let tasks = self.host.node().tasks_for(StringLength::None);
        cancellable(context.cancel, SpooledRows::store(rows.boxed(), &schema, tasks)).await
    }

    async fn merge_matched(
        &mut self,
        merge: &BoundMerge,
        context: &WriteContext<'_>,
        snapshot: &mut StatementSnapshot,
    ) -> Result<u64, SqlError> {
        let WriteContext { catalog, cancel, .. } = *context;
        let table = &merge.table;
        let found = Box::pin(self.lock_matched(merge, snapshot, context)).await?;
        let mut affected = Vec::new();
        for changed in &found {
            affected.extend(hashes_of_rows(table, &changed.deleted)?);
        }

        let mut deleted = Vec::new();
        let mut updated = Vec::new();

        // A trigger that replaced a row of any clause would leave two new rows for one.
        let pending = Arc::new(PendingSet::new(affected));
        self.note_all_rows(Some(Arc::clone(&pending)));
        for (change, changed) in merge.matched.iter().zip(found) {
            let changed = self.before_change(table, changed, snapshot, context).await?;
            if change.assigned.is_some() { updated.push(changed) } else { deleted.push(changed) }
        }

        self.note_all_rows(None);
        let schema = table.schema.arrow();
        let mut command = snapshot.command;
        let mut count = 0;
        for parts in [deleted, updated] {
            let deleted_rows = concat_batches(&schema, parts.iter().map(|part| &part.deleted))?;
            let inserted = concat_batches(&schema, parts.iter().map(|part| &part.inserted))?;
            if self.is_firing() {
                pending.check_unchanged(table, &hashes_of_rows(table, &deleted_rows)?)?;
            }

            count += deleted_rows.num_rows() as u64;
            let spares_duplicates = merge.is_volatile && may_have_duplicates(table)
                || parts.iter().any(|part| part.splits_duplicates)
                || self.host.require_transaction()?.replaced().is_some_and(|replaced| replaced.has_spared(table));
            let mut checker = self.start_checker(None, catalog, command, cancel);
            let applied = async {
                let snapshot = if spares_duplicates {
                    Box::pin(checker.spare_duplicates_of(table, &deleted_rows, snapshot)).await?
                } else {
                    snapshot.clone()
                };
                checker.apply(table, deleted_rows, inserted, &snapshot).await
            };

            let applied = applied.await;
            command = checker.command;
            self.return_writes(checker);
            applied?;
        }
        Ok(count)
    }
}

fn matched_twice() -> SqlError {
    SqlError::new(CARDINALITY_VIOLATION, "MERGE command cannot affect row a second time")
        .with_hint("Ensure that not more than one source row matches any one target row.")
}
