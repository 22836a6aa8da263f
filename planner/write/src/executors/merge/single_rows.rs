//! A MERGE whose volatile functions or BEFORE triggers read its own table. Each row of the join gets its action after
//! the earlier ones are stored.

use arrow::array::{AsArray, RecordBatch};
use arrow::compute::{concat_batches, filter_record_batch, not};
use arrow::datatypes::Int32Type;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::BoundMerge;
use meridian_planner_logical::spool::in_memory;

use super::matched_twice;
use crate::executors::constraint_checker::ChangeSequence;
use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::parts::unique::KeyHashSet;
use crate::plan::RowByRow;
use crate::statement_snapshot::StatementSnapshot;

impl WriteExecutor<'_> {
    pub(super) async fn merge_singly(
        &mut self,
        merge: &BoundMerge,
        steps: RowByRow,
        context: &WriteContext<'_>,
        mut snapshot: StatementSnapshot,
    ) -> Result<u64, SqlError> {
        let changed_table = if merge.matched.is_empty() { None } else { Some(merge.table.id) };
        let mut feed = self.start_feed(&merge.join_with_matches(), changed_table, context).await?;
        let mut sequence = ChangeSequence::for_any_rows(&merge.table);
        self.begin_sequence(&sequence);
        let width = merge.join.uses.len();

        // The order of the join must not decide whether a new row finds its key free.
        if steps.frees_keys {
            feed.rows = true_rows_first(&feed.rows, width)?;
        }

        let mut seen = Some(KeyHashSet::default());
        let mut replaced = None;
        let mut count = 0;
        while !feed.is_done() {
            let Some(mut row) = self.next_row(&mut feed, context).await? else { continue };
            row.remove_column(width);
            let number = row.column(width - 1).as_primitive::<Int32Type>().value(0);
            let Some(action) = merge.numbers.iter().position(|known| *known == number) else { continue };

            let context = &context.with_input(in_memory(&row)?);
            match action.checked_sub(merge.matched.len()).map(|index| &merge.unmatched[index]) {
                Some(insert) => {
                    if steps.frees_keys {
                        self.finish_sequence(&mut sequence, &mut snapshot, context).await?;
                    }
                    count += Box::pin(self.merge_unmatched(insert, context)).await?;
                }
                None => {
                    let mut search = self.search(&merge.matched[action], context).await?;
                    // A later filter would have this operation's own rows, and so skip their duplicates.
                    search.seen = seen;
                    search.replaced = replaced.or(search.replaced.take());
                    let row = search.read_portion(usize::MAX).await?;
                    let loan = self.lend_transaction_if(steps.lends_transaction);
                    let changed = search.changes_of(&row);
                    self.reclaim_transaction(loan).await;
                    let changed = changed?;
                    if search.has_repeated {
                        return Err(matched_twice());
                    }

                    seen = search.seen;
                    replaced = search.replaced;
                    if self.store_change(&mut sequence, changed, &mut snapshot, context).await?.is_some() {
                        count += 1;
                    }
                }
            }
        }

        self.finish_sequence(&mut sequence, &mut snapshot, context).await?;
        Ok(count)
    }
}

/// Moves the rows with true in a column to the front, and keeps the order within both groups.
fn true_rows_first(rows: &RecordBatch, column: usize) -> Result<RecordBatch, SqlError> {
    let is_first = rows.column(column).as_boolean();
    Ok(concat_batches(
        rows.schema_ref(),
        &[filter_record_batch(rows, is_first)?, filter_record_batch(rows, &not(is_first)?)?],
    )?)
}
