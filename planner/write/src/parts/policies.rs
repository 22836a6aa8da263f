//! Checks the rows of a write against policies, after BEFORE triggers and before keys. Unlike in CHECK, NULL fails.

use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use arrow::buffer::BooleanBuffer;
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use datafusion::physical_expr::PhysicalExpr;
use futures::TryStreamExt;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::spool::{StoredRows, in_memory};
use meridian_planner_physical::joins::{JoinStageOptions, prepare};
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;

use crate::access_node::AccessNode;

/// The policies of one write. It has none for a role that is exempt.
#[derive(Clone, Default)]
pub struct PolicyChecker {
    pub old_rows: PolicyChecks,
    pub new_rows: PolicyChecks,
}

#[derive(Clone, Default)]
pub struct PolicyChecks(pub(crate) Vec<Arc<CompiledCheck>>);

pub struct CompiledCheck {
    pub violation: String,
    pub condition: PolicyCondition,
}

pub enum PolicyCondition {
    /// An expression that is never NULL.
    Scalar(Arc<dyn PhysicalExpr>),
    Queried(Box<PolicyQuery>),
}

/// A condition with subqueries. It runs once for each batch, at the statement's snapshot.
pub struct PolicyQuery {
    pub passing: OutputQuery,
    pub node: Arc<dyn AccessNode>,
    pub catalog: StatementCatalog,
    pub environment: Arc<StatementEnvironment>,
    pub options: JoinStageOptions,
}

impl PolicyChecks {
    pub async fn check(&self, rows: &RecordBatch) -> Result<(), SqlError> {
        if rows.num_rows() > 0 {
            for check in &self.0 {
                check.require(&check.passing(rows).await?)?;
            }
        }
        Ok(())
    }

    /// Like [`Self::check`], without the conditions that have subqueries.
    pub(crate) fn check_scalars(&self, rows: &RecordBatch) -> Result<(), SqlError> {
        self.0.iter().try_for_each(|check| match &check.condition {
            PolicyCondition::Scalar(condition) => check.require(&evaluate(condition, rows)?),
            PolicyCondition::Queried(_) => Ok(()),
        })
    }

    /// For each row, whether it passes all checks.
    pub(crate) async fn passing(&self, rows: &RecordBatch) -> Result<BooleanBuffer, SqlError> {
        let mut passing = BooleanBuffer::new_set(rows.num_rows());
        if rows.num_rows() > 0 {
            for check in &self.0 {
                passing = &passing & &check.passing(rows).await?;
            }
        }
        Ok(passing)
    }

    pub(crate) fn scalars(&self) -> impl Iterator<Item = Arc<dyn PhysicalExpr>> {
        self.0.iter().filter_map(|check| match &check.condition {
            PolicyCondition::Scalar(condition) => Some(Arc::clone(condition)),
            PolicyCondition::Queried(_) => None,
        })
    }
}

impl CompiledCheck {
    async fn passing(&self, rows: &RecordBatch) -> Result<BooleanBuffer, SqlError> {
        match &self.condition {
            PolicyCondition::Scalar(condition) => evaluate(condition, rows),
            PolicyCondition::Queried(query) => Box::pin(query.passing(rows)).await,
        }
    }

    fn require(&self, passing: &BooleanBuffer) -> Result<(), SqlError> {
        if passing.count_set_bits() < passing.len() {
            return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, self.violation.clone()));
        }
        Ok(())
    }
}

impl PolicyQuery {
    async fn passing(&self, rows: &RecordBatch) -> Result<BooleanBuffer, SqlError> {
        let base = self.node.base_state();
        let cancel = &self.options.cancel;
        let stored = StoredRows::default().with_input(in_memory(&append_numbers(rows)?)?);
        let plan = {
            let planning = StatementPlanner::new(base, Arc::clone(&self.environment), &self.catalog);
            planning.optimize(planning.output(&self.passing, &stored)?)?
        };

        let plan = cancellable(cancel, base.query_planner().create_physical_plan(&plan, &**base)).await?;
        let mut numbers = Arc::clone(&self.node).start(prepare(plan, self.options.clone())?, cancel)?;
        let mut passing = vec![false; rows.num_rows()];
        while let Some(batch) = numbers.try_next().await? {
            batch.column(0).as_primitive::<Int64Type>().values().iter().for_each(|row| passing[*row as usize] = true);
        }
        Ok(passing.into())
    }
}

fn evaluate(condition: &Arc<dyn PhysicalExpr>, rows: &RecordBatch) -> Result<BooleanBuffer, SqlError> {
    Ok(condition.evaluate(rows)?.into_array(rows.num_rows())?.as_boolean().values().clone())
}

fn append_numbers(rows: &RecordBatch) -> Result<RecordBatch, SqlError> {
    let number = [Arc::new(Field::new("number", DataType::Int64, false))];
    let schema = Schema::new([&rows.schema_ref().fields()[..], &number].concat());
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..rows.num_rows() as i64));
    Ok(RecordBatch::try_new(Arc::new(schema), [rows.columns(), &[numbers]].concat())?)
}
