//! RETURNING. It is evaluated before the rows are committed, so that its errors leave nothing behind.

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::array::RecordBatchOptions;
use arrow::datatypes::FieldRef;
use arrow::datatypes::Schema;
use datafusion::catalog::{MemTable, TableProvider};
use datafusion::scalar::ScalarValue;
use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::Outcome;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::binder::Clause;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::Assignment;
use meridian_planner_logical::relations::NAME_KEY;
use meridian_planner_syntax::statements::returning::{Returning, WRITTEN};
use meridian_proto::SqlType;
use meridian_proto::catalog::Table;
use meridian_proto::schema::Column;
use tokio_util::sync::CancellationToken;

use crate::dispatch::{Described, or_texts};
use crate::query::columns::stored_column;
use crate::query::learn_of;
use crate::session::Session;
use crate::stream::ready;

/// The rows that a statement has written or deleted: the table's columns, then any carried from other tables.
pub(crate) struct Written<'a> {
    pub table: &'a Table,
    pub rows: RecordBatch,
    pub catalog: &'a StatementCatalog,
}

impl Session {
    pub(crate) async fn returned(
        &self,
        returning: &Returning,
        written: Written<'_>,
        parameters: &[ScalarValue],
        tag: &'static str,
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        if let Some(positions) = returning.positions(written.table) {
            return returned_columns(written.rows.project(&positions)?, tag);
        }
        let (columns, plan) = {
            let query = returning.query(written.table)?;
            let catalog = written.into_catalog()?;
            let planning = self.planning(&catalog).with_parameters(parameters);
            let planned = planning.assigned(&query, Assignment::to(Clause::Returning, &[]))?;
            (planned.columns.clone(), planning.optimize(planned)?)
        };
        let rows = self.all_rows(self.physical(&plan, cancel).await?, cancel).await?;
        Ok(Outcome::Rows { columns, schema: rows.schema(), rows: ready(rows), tag })
    }

    pub(crate) fn describe_returning(
        &self,
        returning: Option<&Returning>,
        written: Written<'_>,
        mut known: Vec<Option<SqlType>>,
    ) -> Result<Described, SqlError> {
        let Some(returning) = returning else { return Ok((or_texts(known), None)) };
        let query = returning.query(written.table)?;
        let catalog = written.into_catalog()?;
        let planning = self.planning(&catalog).with_types(&known);
        let columns = planning.assigned(&query, Assignment::to(Clause::Returning, &[]))?.columns;
        learn_of(&planning, &mut known);
        Ok((or_texts(known), Some(columns)))
    }
}

impl Written<'_> {
    fn into_catalog(self) -> Result<StatementCatalog, SqlError> {
        let is_shown = |position: &usize| !self.table.schema.columns.get(*position).is_some_and(Column::is_hidden);
        let rows = self.rows.project(&(0..self.rows.num_columns()).filter(is_shown).collect::<Vec<_>>())?;
        Ok(self.catalog.with_result(WRITTEN, relation_of(rows)?))
    }
}

/// The result of a RETURNING that only names columns.
pub(crate) fn returned_columns(rows: RecordBatch, tag: &'static str) -> Result<Outcome, SqlError> {
    let column =
        |field: &FieldRef| Ok(OutputColumn { catalog_type: CatalogType::of_field(field), ..stored_column(field)? });
    let columns = rows.schema_ref().fields().iter().map(column).collect::<Result<_, SqlError>>()?;
    Ok(Outcome::Rows { columns, schema: rows.schema(), rows: ready(rows), tag })
}

pub(crate) fn relation_of(rows: RecordBatch) -> Result<Arc<dyn TableProvider>, SqlError> {
    let (mut fields, mut names) = (Vec::new(), HashSet::new());
    for (position, field) in rows.schema_ref().fields().iter().enumerate() {
        let mut field = field.as_ref().clone();
        if !names.insert(field.name().clone()) {
            let mut metadata = field.metadata().clone();
            metadata.insert(NAME_KEY.to_owned(), field.name().clone());
            field = field.with_metadata(metadata).with_name(format!("{NAME_KEY}{position}"));
        }
        fields.push(field);
    }
    let options = RecordBatchOptions::new().with_row_count(Some(rows.num_rows()));
    let rows = RecordBatch::try_new_with_options(Arc::new(Schema::new(fields)), rows.columns().to_vec(), &options)?;
    Ok(Arc::new(MemTable::try_new(rows.schema(), vec![vec![rows]])?))
}
