//! Statements with parts that write or lock rows. The parts run one after the other at one snapshot, and see one
//! another only through their results, as in PostgreSQL.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn};
use meridian_planner_syntax::statements::writes::{Steps, step_name};
use meridian_proto::SqlType;
use tokio_util::sync::CancellationToken;

use super::returning::relation_of;
use crate::dispatch::{Described, learn_all};
use crate::query::columns::{field_of, schema_of, text_column};
use crate::session::Session;
use crate::stream::{collect, ready_within};

impl Session {
    pub(crate) async fn run_steps(
        &mut self,
        steps: &Steps,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let snapshot = self.snapshot_of_steps(steps, cancel).await?;
        self.open_mut()?.pin(Some(snapshot));
        let is_outermost = self.begin_parts()?;
        let outcome = self.run_pinned(steps, parameters, cancel).await;
        self.open_mut()?.pin(None);
        self.results.clear();
        self.end_parts(is_outermost, outcome, cancel).await
    }

    async fn run_pinned(
        &mut self,
        steps: &Steps,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let mut reservations = Vec::new();
        for step in &steps.steps {
            let rows = match self.dispatch(step, parameters, cancel).await? {
                Outcome::Rows { columns, schema, rows, .. } => {
                    let fields =
                        schema.fields().iter().zip(columns).map(|(field, of)| field_of(&of, field.data_type()));
                    let schema = Arc::new(Schema::new(fields.collect::<Vec<_>>()));
                    let (rows, memory) = collect(rows, &schema, &self.gateway).await?;
                    reservations.push(memory);
                    rows
                }
                _ => no_rows(None),
            };
            self.add_result(rows)?;
        }
        match self.dispatch(&steps.last, parameters, cancel).await? {
            // The rows are read before the commit, so that their errors undo the steps.
            Outcome::Rows { columns, schema, rows, tag } => {
                let (rows, memory) = collect(rows, &schema, &self.gateway).await?;
                Ok(Outcome::Rows { columns, schema, rows: ready_within(rows, memory), tag })
            }
            outcome => Ok(outcome),
        }
    }

    pub(crate) async fn describe_steps(
        &mut self,
        steps: &Steps,
        known: &[Option<SqlType>],
    ) -> Result<Described, SqlError> {
        let described = async {
            let mut known = known.to_vec();
            for step in &steps.steps {
                let (found, columns) = self.describe(step, &known).await?;
                learn_all(&mut known, found);
                self.add_result(no_rows(columns))?;
            }
            self.describe(&steps.last, &known).await
        };
        let described = described.await;
        self.results.clear();
        described
    }

    fn add_result(&mut self, rows: RecordBatch) -> Result<(), SqlError> {
        self.results.push((step_name(self.results.len()), relation_of(rows)?));
        Ok(())
    }
}

/// An empty result. A step without RETURNING gets a column, since its name stays in the WITH clause.
fn no_rows(columns: Option<Vec<OutputColumn>>) -> RecordBatch {
    RecordBatch::new_empty(Arc::new(schema_of(&columns.unwrap_or_else(|| vec![text_column("no RETURNING")]))))
}
