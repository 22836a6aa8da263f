//! RETURNING. It is evaluated before the rows are committed, so that its errors leave nothing behind.

use arrow::array::RecordBatch;
use arrow::datatypes::FieldRef;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn};
use meridian_planner_binder::statement::BoundReturning;
use meridian_planner_logical::spool::in_memory;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::query::columns::stored_column;
use crate::stream::ready;

impl WriteExecutor<'_> {
    /// `written` has the rows that were written or deleted: the table's columns, then any carried from other tables.
    pub(crate) async fn returned(
        &self,
        returning: &BoundReturning,
        written: &RecordBatch,
        tag: &'static str,
        context: &WriteContext<'_>,
    ) -> Result<Outcome, SqlError> {
        if let Some(positions) = &returning.positions {
            return returned_columns(written.project(positions)?, tag);
        }
        let planned = self.plan_output(&returning.rows, &context.with_input(in_memory(written)?)).await?;
        let rows = self.session.all_rows(planned.plan, context.cancel).await?;
        Ok(Outcome::Rows { columns: planned.columns, schema: rows.schema(), rows: ready(rows), tag })
    }
}

/// The result of a RETURNING that only names columns.
pub(crate) fn returned_columns(rows: RecordBatch, tag: &'static str) -> Result<Outcome, SqlError> {
    let column =
        |field: &FieldRef| Ok(OutputColumn { catalog_type: CatalogType::of_field(field), ..stored_column(field)? });
    let columns = rows.schema_ref().fields().iter().map(column).collect::<Result<_, SqlError>>()?;
    Ok(Outcome::Rows { columns, schema: rows.schema(), rows: ready(rows), tag })
}
