//! A join whose left side does not fit into memory sorts both sides, since sorts can spill.

use std::sync::Arc;

use arrow::compute::SortOptions;
use arrow::datatypes::{DataType, Schema};
use datafusion::common::Result;
use datafusion::logical_expr::Operator;
use datafusion::physical_expr::expressions::{BinaryExpr, UnKnownColumn, lit};
use datafusion::physical_expr::{LexOrdering, PhysicalSortExpr};
use datafusion::physical_plan::coalesce_partitions::CoalescePartitionsExec;
use datafusion::physical_plan::joins::SortMergeJoinExec;
use datafusion::physical_plan::repartition::RepartitionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlanProperties, Partitioning};
use meridian_fragment::join::{ExecPlanRef, InMemoryJoin, JoinExprRef};

/// The join in one partition; `None` if it has no keys to sort by, or is NOT IN.
pub(crate) fn sort_merge(join: &InMemoryJoin, left: &ExecPlanRef, right: &ExecPlanRef) -> Result<Option<ExecPlanRef>> {
    sorted_sides(join, left, right).map(|[left, right]| merge_join(join, left, right)).transpose()
}

pub(crate) fn sorted_sides(join: &InMemoryJoin, left: &ExecPlanRef, right: &ExecPlanRef) -> Option<[ExecPlanRef; 2]> {
    if join.null_aware_keys.is_some() {
        return None;
    }
    let (left_keys, right_keys): (Vec<_>, Vec<_>) = join.on.iter().cloned().unzip();
    Some([sorted(left, left_keys)?, sorted(right, right_keys)?])
}

/// The join of the rows of [`sorted_sides`].
pub(crate) fn merge_join(join: &InMemoryJoin, left: ExecPlanRef, right: ExecPlanRef) -> Result<ExecPlanRef> {
    let (on, options) = (join.on.clone(), vec![SortOptions::default(); join.on.len()]);
    let merged =
        SortMergeJoinExec::try_new(left, right, on, join.filter.clone(), join.kind, options, join.null_equality())?;
    Ok(Arc::new(merged.with_projection(join.projection.clone())?))
}

fn sorted(plan: &ExecPlanRef, keys: Vec<JoinExprRef>) -> Option<ExecPlanRef> {
    let schema = plan.schema();
    let keys = keys.into_iter().map(|key| unify_zeros(key, &schema));
    let order = LexOrdering::new(keys.map(PhysicalSortExpr::new_default))?;
    Some(Arc::new(SortExec::new(order, Arc::new(CoalescePartitionsExec::new(Arc::clone(plan))))))
}

/// A sort puts -0 before 0, and a merge takes the two for equal. It would then find its further keys out of order.
fn unify_zeros(key: JoinExprRef, schema: &Schema) -> JoinExprRef {
    let zero = match key.data_type(schema) {
        Ok(DataType::Float32) => lit(0.0_f32),
        Ok(DataType::Float64) => lit(0.0_f64),
        _ => return key,
    };
    Arc::new(BinaryExpr::new(key, Operator::Plus, zero))
}

/// The rows of `plan` in the partitions and the order of `model`, on which the operators above may rely.
pub(crate) fn arranged_like(model: &ExecPlanRef, mut plan: ExecPlanRef) -> Result<ExecPlanRef> {
    if let hashed @ Partitioning::Hash(keys, _) = model.output_partitioning()
        && !keys.iter().any(|key| key.is::<UnKnownColumn>())
    {
        plan = Arc::new(RepartitionExec::try_new(plan, hashed.clone())?);
    }
    if let Some(order) = model.output_ordering() {
        plan = Arc::new(SortExec::new(order.clone(), plan).with_preserve_partitioning(true));
    }
    Ok(plan)
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, Float64Array, Int32Array, RecordBatch};
    use datafusion::common::JoinType;
    use datafusion::datasource::memory::MemorySourceConfig;
    use datafusion::execution::TaskContext;
    use datafusion::physical_plan::collect;
    use meridian_fragment::join::column;

    use super::*;

    /// Two rows, which have the numbers 1 and 2 beside these floats.
    fn make_side(floats: [f64; 2]) -> ExecPlanRef {
        let floats: ArrayRef = Arc::new(Float64Array::from(floats.to_vec()));
        let numbers: ArrayRef = Arc::new(Int32Array::from(vec![1, 2]));
        let rows = RecordBatch::try_from_iter([("float", floats), ("number", numbers)]).unwrap();

        let schema = rows.schema();
        MemorySourceConfig::try_new_exec(&[vec![rows]], schema, None).unwrap()
    }

    #[tokio::test]
    async fn both_zeros_meet_beside_a_further_key() {
        let left = make_side([0.0, -0.0]);
        let right = make_side([-0.0, 0.0]);
        let pair = |position: usize| (column(&left.schema(), position), column(&right.schema(), position));
        let join = InMemoryJoin { kind: JoinType::LeftSemi, on: vec![pair(0), pair(1)], ..InMemoryJoin::CROSS };

        let merged = sort_merge(&join, &left, &right).unwrap().unwrap();
        let batches = collect(merged, Arc::new(TaskContext::default())).await.unwrap();
        assert_eq!(batches.iter().map(RecordBatch::num_rows).sum::<usize>(), 2);
    }

    #[tokio::test]
    async fn datafusion_still_needs_unified_zeros() {
        let side = make_side([0.0, -0.0]);
        let keys = [0, 1].map(|position| PhysicalSortExpr::new_default(column(&side.schema(), position)));
        let sort = SortExec::new(LexOrdering::new(keys).unwrap(), side);

        let batches = collect(Arc::new(sort), Arc::new(TaskContext::default())).await.unwrap();
        let numbers = batches[0].column(1).as_any().downcast_ref::<Int32Array>().unwrap();
        assert_eq!(numbers.value(0), 2, "a sort takes both zeros for equal: delete `unify_zeros`");
    }
}
