//! DataFusion takes a `timestamp` and a `timestamptz` with the same digits for one constant. Its rules that merge equal
//! expressions must skip a plan with such a pair.

use std::collections::HashMap;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{Expr, LogicalPlan};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use meridian_fragment::{PlanWalk, TreeWalk};

#[derive(Debug)]
pub(super) struct TimestampCollisionGuard(pub Arc<dyn OptimizerRule + Send + Sync>);

impl OptimizerRule for TimestampCollisionGuard {
    fn name(&self) -> &str {
        self.0.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.0.apply_order()
    }

    fn rewrite(&self, plan: LogicalPlan, config: &dyn OptimizerConfig) -> Result<Transformed<LogicalPlan>> {
        // A rule without an order walks the plan by itself.
        let search =
            if self.apply_order().is_some() { find_collisions(&plan)? } else { plan.apply_nested(find_collisions)? };
        if search == TreeNodeRecursion::Stop { Ok(Transformed::no(plan)) } else { self.0.rewrite(plan, config) }
    }
}

fn find_collisions(node: &LogicalPlan) -> Result<TreeNodeRecursion> {
    let mut has_zone = HashMap::new();
    node.apply_exprs(|expr| {
        expr.apply(|part| {
            let is_collision = matches!(part, Expr::Literal(ScalarValue::TimestampMicrosecond(time, zone), _)
                if has_zone.insert(*time, zone.is_some()) == Some(zone.is_none()));
            Ok(if is_collision { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
        })
    })
}

#[cfg(test)]
mod tests {
    use datafusion::prelude::lit;

    use super::*;

    #[test]
    fn datafusion_still_needs_this_module() {
        let local = lit(ScalarValue::TimestampMicrosecond(Some(1), None));
        let zoned = lit(ScalarValue::TimestampMicrosecond(Some(1), Some("UTC".into())));

        assert_eq!(local, zoned, "the constants are told apart: delete timestamp_collisions.rs");
    }
}
