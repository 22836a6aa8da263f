//! RETURNING. It is evaluated before the rows are committed, so that its errors leave nothing behind.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_binder::statement::BoundReturning;
use meridian_planner_logical::spool::in_memory;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;
use crate::results::stored_column;
use crate::stream::ready;

impl WriteExecutor<'_> {
    /// `written` has the rows that were written or deleted: the table's columns, then any carried from other tables.
    pub(crate) async fn returned(
        &self,
        returning: &BoundReturning,
        written: &RecordBatch,
        tag: RowCommand,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        if let Some(positions) = &returning.positions {
            return self.returned_columns(written.project(positions)?, tag).await;
        }
        let planned = self.plan_output(&returning.rows, &context.with_input(in_memory(written)?)).await?;
        let rows = self.session.all_rows(planned.plan, context.cancel).await?;
        self.returning_outcome(planned.columns, rows, tag).await
    }

    /// The result of a RETURNING that only names columns.
    pub(crate) async fn returned_columns(
        &self,
        rows: RecordBatch,
        tag: RowCommand,
    ) -> Result<StatementOutcome, SqlError> {
        let column =
            |field: &FieldRef| Ok(OutputColumn { catalog_type: CatalogType::of_field(field), ..stored_column(field)? });
        let columns = rows.schema_ref().fields().iter().map(column).collect::<Result<_, SqlError>>()?;
        self.returning_outcome(columns, rows, tag).await
    }

    async fn returning_outcome(
        &self,
        columns: Vec<OutputColumn>,
        rows: RecordBatch,
        tag: RowCommand,
    ) -> Result<StatementOutcome, SqlError> {
        let outcome = StatementOutcome::Rows { columns, schema: rows.schema(), rows: ready(rows), tag };
        // Without a transaction, the last write may be the commit.
        if self.session.transaction.is_none() && !self.session.observed_plans.is_explained {
            return self.session.check_deliverable(outcome).await;
        }
        Ok(outcome)
    }
}

/// Appends the flag from which RETURNING computes `xmax`. It is true at the positions in `updated`.
pub(super) fn with_update_flags(written: &RecordBatch, updated: &[usize]) -> Result<RecordBatch, SqlError> {
    let mut flags = vec![false; written.num_rows()];
    updated.iter().for_each(|row| flags[*row] = true);
    let flags: ArrayRef = Arc::new(BooleanArray::from(flags));
    Ok(RecordBatch::try_new(with_update_field(written.schema_ref()), [written.columns(), &[flags]].concat())?)
}

pub(super) fn with_update_field(schema: &Schema) -> SchemaRef {
    let flag = [Arc::new(Field::new("xmax", DataType::Boolean, false))];
    Arc::new(Schema::new([&schema.fields()[..], &flag].concat()))
}
