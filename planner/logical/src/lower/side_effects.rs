//! DataFusion evaluates one call for a whole batch, and then the next. Calls that can observe one another's side
//! effects are compiled into one function instead, which evaluates them row by row and from left to right.

use datafusion::logical_expr::{LogicalPlan, lit};
use meridian_planner_binder::registry::Volatility;
use meridian_planner_binder::side_effects::StateAccess;
use meridian_planner_binder::tree::{self, Query};

use super::{Lowering, Result, Value};

impl Lowering<'_> {
    /// Computes the targets whose calls interfere. Their `values` then read a column of the returned plan.
    pub(super) fn order_effects(
        &mut self,
        plan: LogicalPlan,
        query: &Query,
        values: &mut [Value],
    ) -> Result<LogicalPlan> {
        if query.volatility < Volatility::Volatile {
            return Ok(plan);
        }
        let (mut positions, mut all) = (Vec::new(), Vec::new());
        for (position, target) in query.targets.iter().enumerate().take(values.len()) {
            let accesses = StateAccess::within(target);
            positions.extend((!accesses.is_empty()).then_some(position));
            all.extend(accesses);
        }
        if !StateAccess::interfere(&all) {
            return Ok(plan);
        }
        let record = self.row(lit(true), positions.iter().map(|position| values[*position].clone()).collect())?;
        let record = self.row_by_row(record)?;
        let rows = self.extend(plan, "calls", vec![record])?;
        for (field, position) in positions.into_iter().enumerate() {
            values[position] = self.field(rows.columns[0].clone(), field)?;
        }
        Ok(rows.plan)
    }

    /// Like [`Self::value`], for a term of WHERE or an argument of an aggregate.
    pub(super) fn ordered_value(&mut self, expr: &tree::Expr) -> Result<Value> {
        let value = self.value(expr)?;
        if StateAccess::interfere(&StateAccess::within(expr)) { self.row_by_row(value) } else { Ok(value) }
    }
}
