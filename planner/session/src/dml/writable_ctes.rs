//! Statements with parts that write or lock rows. The parts run one after the other at one snapshot, and see one
//! another only through their results, as in PostgreSQL.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::datatypes::Schema;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::{Outcome, OutputColumn};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::spool::SpooledRows;
use meridian_planner_physical::operators::Texts;
use meridian_planner_physical::rules::cte_inputs::for_buffer;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::explain::ExplainOptions;
use meridian_planner_syntax::statements::shared_ctes::StatementCtes;
use meridian_planner_syntax::statements::writes::{StatementPart, Steps, step_name};
use meridian_proto::{SqlType, TableId};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::returning::relation_of;
use crate::dispatch::{Described, learn_all};
use crate::query::columns::{field_of, schema_of, text_column};
use crate::session::Session;
use crate::stream::{cancellable, collect, ready_within};

impl Session {
    /// With `explain`, the outcome is the plan of the last part.
    pub(crate) async fn run_steps(
        &mut self,
        steps: &Steps,
        explain: Option<ExplainOptions>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let snapshot = self.snapshot_of_steps(steps, cancel).await?;
        self.open_mut()?.pin(Some(snapshot));
        let scope = self.begin_parts()?;
        let outcome = self.run_pinned(steps, explain, parameters, cancel).await;
        self.open_mut()?.pin(None);
        self.results.clear();
        self.end_parts(scope, outcome, cancel).await
    }

    async fn run_pinned(
        &mut self,
        steps: &Steps,
        explain: Option<ExplainOptions>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Outcome, SqlError> {
        let mut reservations = Vec::new();
        let mut ctes = steps.ctes.clone();
        for (index, step) in steps.steps.iter().enumerate() {
            let step = self.share_ctes(step, &mut ctes, parameters, cancel).await?;
            let rows = match self.dispatch(&step, parameters, cancel).await? {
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
            self.add_result(index, rows)?;
        }
        let mut last = self.share_ctes(&steps.last, &mut ctes, parameters, cancel).await?;
        if let Some(options) = explain {
            last = Statement::Explain { options, statement: Box::new(last) };
        }
        match self.dispatch(&last, parameters, cancel).await? {
            // The rows are read before the commit, so that their errors undo the steps.
            Outcome::Rows { columns, schema, rows, tag } => {
                let (rows, memory) = collect(rows, &schema, &self.gateway).await?;
                Ok(Outcome::Rows { columns, schema, rows: ready_within(rows, memory), tag })
            }
            outcome => Ok(outcome),
        }
    }

    /// Stores the shared CTEs before a part whose copies could differ. Returns the part as it reads them.
    async fn share_ctes(
        &mut self,
        part: &StatementPart,
        ctes: &mut StatementCtes,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Statement, SqlError> {
        while let Some(cte) = ctes.next_shared(part.cte_count)? {
            let catalog = self.catalog_now(cancel).await?;
            if cte.is_materialized || self.planning(&catalog).with_parameters(parameters).bind(&cte.query)?.may_vary {
                Box::pin(self.spool_query(&cte.result, &cte.query, &catalog, None, parameters, cancel)).await?;
                ctes.read_stored(&cte)?;
            }
        }
        part.reading(ctes)
    }

    /// Runs a query, and shows its rows to the rest of the statement. Its functions must leave `changed` alone.
    pub(super) async fn spool_query(
        &mut self,
        name: &str,
        query: &ast::Query,
        catalog: &StatementCatalog,
        changed: Option<TableId>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let (plan, columns) = {
            let planning = self.planning(catalog).with_parameters(parameters);
            let bound = planning.bind(query)?;
            (planning.for_spool(&bound)?, bound.columns())
        };
        let plan = for_buffer(self.physical(&plan, cancel).await?);
        let schema = plan.schema();
        let rows = self.start_plan(plan, changed, cancel).await?;
        let tasks = self.gateway.tasks_for(Texts::None);
        let rows = cancellable(cancel, SpooledRows::store(rows, &schema, columns, tasks)).await?;
        self.results.push((name.to_owned(), Arc::new(rows)));
        Ok(())
    }

    pub(crate) async fn describe_steps(
        &mut self,
        steps: &Steps,
        known: &[Option<SqlType>],
    ) -> Result<Described, SqlError> {
        let described = async {
            let mut known = known.to_vec();
            for (index, step) in steps.steps.iter().enumerate() {
                let (found, columns) = self.describe(&step.statement, &known).await?;
                learn_all(&mut known, found);
                self.add_result(index, no_rows(columns))?;
            }
            self.describe(&steps.last.statement, &known).await
        };
        let described = described.await;
        self.results.clear();
        described
    }

    fn add_result(&mut self, index: usize, rows: RecordBatch) -> Result<(), SqlError> {
        self.results.push((step_name(index), relation_of(rows)?));
        Ok(())
    }
}

/// An empty result. A step without RETURNING gets a column, since its name stays in the WITH clause.
fn no_rows(columns: Option<Vec<OutputColumn>>) -> RecordBatch {
    RecordBatch::new_empty(Arc::new(schema_of(&columns.unwrap_or_else(|| vec![text_column("no RETURNING")]))))
}
