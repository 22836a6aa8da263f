//! RETURNING. It is evaluated before the rows are committed, so that its errors leave nothing behind.

use std::sync::Arc;

use arrow::array::{ArrayRef, BooleanArray, RecordBatch};
use arrow::datatypes::{DataType, Field, FieldRef, Schema, SchemaRef};
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::row_streams::ready;
use meridian_planner_base::summary_types::SummaryType;
use meridian_planner_binder::query_places::QueryVariant;
use meridian_planner_binder::statement::BoundReturning;
use meridian_planner_logical::spool::in_memory;
use meridian_proto::SqlType;
use meridian_proto::modifier::TypeModifier;
use meridian_proto::sqlstate::INTERNAL_ERROR;

use super::executor::WriteExecutor;
use super::write_context::WriteContext;

impl WriteExecutor<'_> {
    /// `written` has the rows that were written or deleted: the table's columns, then any carried from other tables.
    pub(crate) async fn evaluate_returning(
        &self,
        returning: &BoundReturning,
        written: &RecordBatch,
        tag: RowCommand,
        context: &WriteContext<'_>,
    ) -> Result<StatementOutcome, SqlError> {
        if let Some(positions) = &returning.positions {
            return self.return_columns(written.project(positions)?, tag).await;
        }

        let over_written = context.with_input(in_memory(written)?);
        let planned = self.plan_variant(&returning.rows, QueryVariant::Whole, &over_written).await?;
        let rows = self.read_all_rows(planned.plan, context.cancel).await?;
        self.returning_outcome(planned.columns, rows, tag).await
    }

    /// The result of a RETURNING that only names columns.
    pub(crate) async fn return_columns(
        &self,
        rows: RecordBatch,
        tag: RowCommand,
    ) -> Result<StatementOutcome, SqlError> {
        let columns = rows.schema_ref().fields().iter().map(describe_column).collect::<Result<_, _>>()?;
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
        if !self.is_in_transaction() && !self.host.observer().is_explained() {
            return self.host.check_deliverable(outcome).await;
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

/// The result's column for a table's.
fn describe_column(field: &FieldRef) -> Result<OutputColumn, SqlError> {
    let untyped = || SqlError::new(INTERNAL_ERROR, format!("column \"{}\" has no type", field.name()));
    let mut column = OutputColumn::new(field.name(), SqlType::of_field(field).ok_or_else(untyped)?);
    column.catalog_type = CatalogType::of_field(field);

    match TypeModifier::of_field(field) {
        Some(TypeModifier::UserType(oid)) => column.enum_oid = Some(oid),
        Some(modifier) => column.typmod = modifier.typmod(),
        None => column.summary_type = SummaryType::of_field(field),
    }
    Ok(column)
}
