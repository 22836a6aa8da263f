//! A CTE that is computed once within each set of keys. Its rows get the keys as further columns, and each reader
//! picks the rows of its own keys.

use std::sync::Arc;

use arrow::datatypes::Field;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, DFSchemaRef, Result};
use datafusion::logical_expr::{
    Expr, LogicalPlan, LogicalPlanBuilder, MaterializedCte, MaterializedCtePlan, MaterializedCteScan, Operator,
    binary_expr,
};
use meridian_fragment::PlanWalk;

use super::{CorrelationDomain, DecorrelatedPlan, columns_of, named};

impl CorrelationDomain<'_> {
    /// `push_readers` rewrites the query that has the CTE.
    pub(super) fn cte(
        &self,
        cte: &MaterializedCte,
        push_readers: &dyn Fn(&LogicalPlan) -> Result<DecorrelatedPlan>,
    ) -> Result<DecorrelatedPlan> {
        let mut body = LogicalPlan::clone(&cte.cte);
        let mut readers = LogicalPlan::clone(&cte.continuation);
        if self.names_outer(&body)? {
            let DecorrelatedPlan { plan, keys } = self.push(&body)?;
            body = super::select(plan, columns_of(cte.cte.schema()), cte.cte.schema(), keys)?.plan;
            let replaced = readers.transform_up_nested(|node| match node {
                LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)) if scan.id == cte.id => {
                    self.own_rows(cte, body.schema(), &scan.schema).map(Transformed::yes)
                }
                node => Ok(Transformed::no(node)),
            });
            readers = replaced.data()?;
        }
        let DecorrelatedPlan { plan, keys } = push_readers(&readers)?;
        let cte = MaterializedCte::try_new(cte.id, cte.name.clone(), Arc::new(body), Arc::new(plan))?;
        Ok(DecorrelatedPlan { plan: LogicalPlan::MaterializedCte(MaterializedCtePlan::Cte(cte)), keys })
    }

    /// A correlated scan of the rows that belong to the outer row. `keyed` has the keys after the columns of `shown`.
    fn own_rows(&self, cte: &MaterializedCte, keyed: &DFSchemaRef, shown: &DFSchema) -> Result<LogicalPlan> {
        let scan = MaterializedCteScan::new(cte.id, cte.name.clone(), Arc::clone(keyed));
        let mut plan = LogicalPlanBuilder::from(LogicalPlan::MaterializedCte(MaterializedCtePlan::Scan(scan)));
        let columns = columns_of(keyed);
        let width = shown.fields().len();
        // The row number alone identifies the row.
        let compared = if self.rows.number().is_some() { 1 } else { usize::MAX };
        for (position, outer) in (width..).zip(self.outer_keys()).take(compared) {
            let field = Field::new(&outer.name, keyed.field(position).data_type().clone(), true);
            let outer = Expr::OuterReferenceColumn(Arc::new(field), outer);
            plan = plan.filter(binary_expr(columns[position].clone(), Operator::IsNotDistinctFrom, outer))?;
        }
        plan.project(named(columns, shown).collect::<Vec<_>>())?.build()
    }
}
