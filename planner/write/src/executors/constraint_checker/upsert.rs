//! ON CONFLICT: the changes to an existing row that has the key of a new one.

use std::sync::Arc;

use arrow::array::{Array, ArrayRef, AsArray, BooleanArray, Int64Array, RecordBatch, RecordBatchOptions};
use arrow::compute::{concat_batches, filter_record_batch, sort_to_indices, take_record_batch};
use arrow::datatypes::{DataType, Field, Int64Type, Schema};
use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_planner_binder::statement::{BoundConflict, ConflictUpdate};
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::spool::in_memory;
use meridian_planner_physical::rules::distribute;
use meridian_proto::catalog::Table;
use meridian_proto::object::TriggerEvent;
use meridian_proto::sqlstate::CARDINALITY_VIOLATION;

use super::ConstraintChecker;
use crate::executors::executor::WriteExecutor;
use crate::executors::write_context::WriteContext;
use crate::parts::compiled_conflict::{CompiledConflict, ConflictValues};
use crate::parts::policies::PolicyChecker;
use crate::parts::upsert::{CompiledUpsert, UpsertQuery, UpsertSource, UpsertUpdate};

/// A mask of the rows that satisfy the condition, and their new values.
type UpsertValues = (BooleanArray, Vec<ArrayRef>);

impl CompiledUpsert {
    pub(crate) fn new(
        conflict: &BoundConflict,
        table: &Arc<Table>,
        executor: &WriteExecutor<'_>,
        context: &WriteContext<'_>,
    ) -> Result<Self, SqlError> {
        let planning = executor.planning_in(context);
        let cached = context.generic.and_then(|generic| generic.conflict(planning.environment()));
        let CompiledConflict { arbiters, values, maker } =
            cached.map_or_else(|| CompiledConflict::try_new(conflict, table, &planning), Ok)?;
        let Some((ConflictUpdate { assigned, rows, visibility, policies }, maker)) =
            conflict.update.as_ref().zip(maker)
        else {
            return Ok(Self { arbiters, update: None, policies: PolicyChecker::default() });
        };

        let has_condition = rows.query.condition.is_some();
        let values = if let Some(compiled) = values {
            UpsertSource::Compiled(compiled)
        } else {
            UpsertSource::Queried(Box::new(UpsertQuery {
                rows: rows.clone(),
                catalog: context.catalog.clone(),
                environment: Arc::clone(planning.environment()),
                stored: context.stored.clone(),
            }))
        };

        let visible = executor.policies_in(visibility, table, context)?.old_rows;
        let policies = executor.policies_in(policies, table, context)?;
        let maker = executor.for_triggers(maker.under(&policies.new_rows), TriggerEvent::Update);
        Ok(Self {
            arbiters,
            policies,
            update: Some(UpsertUpdate { given: assigned.clone(), values, has_condition, visible, maker }),
        })
    }

    /// Returns a mask of the existing rows that change, their old versions, and their new versions. `offered` has the
    /// new row for each row of `old`.
    pub(super) async fn apply(
        &self,
        checker: &ConstraintChecker,
        old: &RecordBatch,
        offered: &RecordBatch,
    ) -> Result<(BooleanArray, RecordBatch, RecordBatch), SqlError> {
        let Some(update) = &self.update else {
            return Ok((vec![false; old.num_rows()].into(), old.slice(0, 0), old.slice(0, 0)));
        };

        // PostgreSQL evaluates WHERE first, which lets it probe a hidden row.
        update.visible.check(old).await?;
        let (chosen, values) = match &update.values {
            UpsertSource::Compiled(compiled) => compiled.evaluate(old, offered)?,
            UpsertSource::Queried(queried) => Box::pin(queried.evaluate(checker, old, offered)).await?,
        };

        let deleted = filter_record_batch(old, &chosen)?;
        self.policies.old_rows.check(&deleted).await?;
        let mut new = deleted.columns().to_vec();
        update.given.iter().zip(values).for_each(|(position, values)| new[*position] = values);
        let changed = update.maker.complete(&new, deleted.num_rows())?;
        Ok((chosen, deleted, changed))
    }
}

impl ConflictValues {
    fn evaluate(&self, old: &RecordBatch, offered: &RecordBatch) -> Result<UpsertValues, SqlError> {
        let rows = old.num_rows();
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        let both: Vec<ArrayRef> = old.columns().iter().chain(offered.columns()).cloned().collect();
        let both = RecordBatch::try_new_with_options(Arc::clone(&self.schema), both, &options)?;
        let chosen = match &self.condition {
            None => BooleanArray::from(vec![true; rows]),
            Some(condition) => {
                let holds = condition.evaluate(&both)?.into_array(rows)?;
                let holds = holds.as_boolean();
                (0..rows).map(|row| Some(holds.is_valid(row) && holds.value(row))).collect()
            }
        };

        let both = filter_record_batch(&both, &chosen)?;
        let values = self.values.iter().map(|value| value.evaluate(&both)?.into_array(both.num_rows()));
        Ok((chosen, values.collect::<Result<_, _>>()?))
    }
}

impl UpsertQuery {
    async fn evaluate(
        &self,
        checker: &ConstraintChecker,
        old: &RecordBatch,
        offered: &RecordBatch,
    ) -> Result<UpsertValues, SqlError> {
        let base = checker.node.base_state();
        let catalog = &self.catalog;
        let stored = self.stored.with_input(in_memory(&number_pairs(old, offered)?)?);
        let plan = {
            let planning = StatementPlanner::new(base, Arc::clone(&self.environment), catalog);
            planning.optimize(planning.output(&self.rows, &stored)?)?
        };

        let plan = cancellable(&checker.cancel, base.query_planner().create_physical_plan(&plan, &**base)).await?;
        let schema = plan.schema();
        let batches: Vec<RecordBatch> = Arc::clone(&checker.node)
            .start(distribute(plan, catalog.uses_scan_strategies)?, &checker.cancel)?
            .try_collect()
            .await?;
        let rows = concat_batches(&schema, &batches)?;
        let number = rows.num_columns() - 1;
        let rows = take_record_batch(&rows, &sort_to_indices(rows.column(number), None, None)?)?;
        let mut chosen = vec![false; old.num_rows()];
        rows.column(number).as_primitive::<Int64Type>().values().iter().for_each(|row| chosen[*row as usize] = true);
        Ok((chosen.into(), rows.columns()[..number].to_vec()))
    }
}

/// The input of a DO UPDATE with subqueries, whose joins keep no order.
fn number_pairs(old: &RecordBatch, offered: &RecordBatch) -> Result<RecordBatch, SqlError> {
    let number = [Arc::new(Field::new("number", DataType::Int64, false))];
    let fields = [&old.schema_ref().fields()[..], &offered.schema_ref().fields()[..], &number].concat();
    let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(0..old.num_rows() as i64));
    Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), [old.columns(), offered.columns(), &[numbers]].concat())?)
}

pub(super) fn affected_twice() -> SqlError {
    SqlError::new(CARDINALITY_VIOLATION, "ON CONFLICT DO UPDATE command cannot affect row a second time").with_hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate constrained values.",
    )
}
