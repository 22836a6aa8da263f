//! WHERE CURRENT OF. The cursor's row takes the place of the target's scan. Rows have no address, so the row is known
//! by its values, and cannot be followed through a change by any other statement.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::catalog::{MemTable, TableProvider};
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::TARGET;
use meridian_planner_binder::statement::BoundChange;
use meridian_planner_binder::tree::RelationSource;
use meridian_planner_physical::look_up::rows_like;
use meridian_proto::catalog::Table;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::parts::row_identity::hashes_of_rows;
use crate::parts::table_keys::keys_of;

impl WriteExecutor<'_> {
    /// The change that reads only the current row of a cursor.
    pub(super) async fn restrict_to_cursor(
        &self,
        change: &BoundChange,
        cursor: &str,
        context: &WriteContext<'_>,
    ) -> Result<BoundChange, SqlError> {
        let mut change = change.clone();
        let RelationSource::Table { table, .. } = &mut Arc::make_mut(&mut change.rows.query).relations[TARGET].source
        else {
            return Err(SqlError::unsupported("WHERE CURRENT OF on a view is not supported"));
        };

        let row = self.host.find_current_row(cursor, &change.table).await?;
        if row.num_rows() > 0 && !self.is_stored(&change.table, &row, context).await? {
            let message = "WHERE CURRENT OF is not supported for a row that another statement has changed";
            return Err(SqlError::unsupported(message).with_hint("Find the row by its key."));
        }

        let rows: Arc<dyn TableProvider> = Arc::new(MemTable::try_new(row.schema(), vec![vec![row]])?);
        table.handle = Arc::new(rows);
        Ok(change)
    }

    async fn is_stored(
        &self,
        table: &Arc<Table>,
        row: &RecordBatch,
        context: &WriteContext<'_>,
    ) -> Result<bool, SqlError> {
        let time = table.hypertable().map(|hypertable| hypertable.time_column);
        let columns = keys_of(table).next().map_or(time.as_slice(), |(constraint, _)| &constraint.columns);
        let (positions, values): (Vec<_>, Vec<_>) = columns
            .iter()
            .filter_map(|id| table.schema.position_of(*id))
            .map(|position| (position, Arc::clone(row.column(position))))
            .filter(|(_, value)| value.null_count() == 0)
            .unzip();
        let Some(plan) = rows_like(&context.catalog.reader(), table, &positions, &values, false)? else {
            return Ok(false);
        };

        let wanted = hashes_of_rows(table, row)?[0];
        let mut batches = self.host.share_node().start(plan, context.cancel)?;
        while let Some(batch) = batches.try_next().await? {
            if hashes_of_rows(table, &batch)?.contains(&wanted) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
