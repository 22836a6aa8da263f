//! Drops the columns of stored outer rows that no reader needs. DataFusion prunes no column of a CTE.

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::{
    Expr, LogicalPlan, MaterializedCte, MaterializedCtePlan, MaterializedCteScan, Projection,
};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_fragment::PlanWalk;

use super::outer_rows::NAME;
use super::scope::has_subquery;

/// Outer rows that a plan may store within the readers of others. The search is repeated for each of them.
const NESTED_MAX: usize = 4;

#[derive(Debug)]
pub(crate) struct UnreadOuterColumns;

impl OptimizerRule for UnreadOuterColumns {
    fn name(&self) -> &str {
        "unread_outer_columns"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::TopDown)
    }

    fn rewrite(&self, plan: LogicalPlan, _config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        let LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)) = &plan else {
            return Ok(Transformed::no(plan));
        };
        let Some(read) = columns_read(cte)? else { return Ok(Transformed::no(plan)) };
        let readers = LogicalPlan::clone(&cte.continuation).transform_up_nested(|node| {
            let Some(scan) = scan_of(cte, &node) else { return Ok(Transformed::no(node)) };
            let fields = read
                .iter()
                .map(|at| scan.schema.qualified_field(*at))
                .map(|(table, field)| (table.cloned(), Arc::clone(field)));
            let schema = Arc::new(DFSchema::new_with_metadata(fields.collect(), scan.schema.metadata().clone())?);
            Ok(Transformed::yes(LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(MaterializedCteScan::new(
                cte.id, NAME, schema,
            )))))
        })?;
        let columns = read.iter().map(|at| Expr::Column(cte.cte.schema().qualified_field(*at).into()));
        let body = LogicalPlan::Projection(Projection::try_new(columns.collect(), Arc::clone(&cte.cte))?);
        let narrowed = cte.with_new_inputs(Arc::new(body), Arc::new(readers.data));
        Ok(Transformed::yes(LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(narrowed))))
    }
}

/// `None` unless each reader lists its columns, and some but not all columns are read.
fn columns_read(cte: &MaterializedCte) -> Result<Option<Vec<usize>>> {
    if cte.name != NAME || scan_of(cte, &cte.continuation).is_some() {
        return Ok(None);
    }
    let (mut read, mut nested) = (Vec::new(), 0);
    let search = cte.continuation.apply_nested(|node| {
        if let LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(inner)) = node {
            nested += 1;
            if inner.id == cte.id || nested > NESTED_MAX {
                return Ok(TreeNodeRecursion::Stop);
            }
        }
        for scan in node.inputs().into_iter().filter_map(|input| scan_of(cte, input)) {
            let values = node.expressions();
            if !matches!(node, LogicalPlan::Projection(_) | LogicalPlan::Aggregate(_))
                || values.iter().any(has_subquery)
            {
                return Ok(TreeNodeRecursion::Stop);
            }
            read.extend(
                values
                    .iter()
                    .flat_map(Expr::column_refs)
                    .filter_map(|column| scan.schema.maybe_index_of_column(column)),
            );
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    read.sort_unstable();
    read.dedup();
    Ok((search != TreeNodeRecursion::Stop && (1..cte.cte.schema().fields().len()).contains(&read.len()))
        .then_some(read))
}

fn scan_of<'a>(cte: &MaterializedCte, plan: &'a LogicalPlan) -> Option<&'a MaterializedCteScan> {
    match plan {
        LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)) if scan.id == cte.id => Some(scan),
        _ => None,
    }
}
