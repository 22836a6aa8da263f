//! Keeps the planning of long IN lists linear. DataFusion estimates a filter `x IN (...)` by comparing each value with
//! all others, whenever it rebuilds the filter. It does not look into an OR, so a long list becomes two.

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use meridian_fragment::PlanWalk;

/// Most values of a list that stays whole. Comparing them takes some ten microseconds.
const VALUES_MAX: usize = 128;

/// Must run after the optimizer, which would join the lists again.
pub(crate) fn halve_long_lists(plan: LogicalPlan) -> Result<LogicalPlan> {
    let halved = plan.transform_up_nested(|mut node| {
        let has_changed =
            if let LogicalPlan::Filter(filter) = &mut node { halve(&mut filter.predicate) } else { false };
        Ok(Transformed::new_transformed(node, has_changed))
    });
    halved.data()
}

fn halve(condition: &mut Expr) -> bool {
    match condition {
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => halve(left) | halve(right),
        Expr::Alias(alias) => halve(&mut alias.expr),
        Expr::InList(InList { expr, list, negated: false }) if list.len() > VALUES_MAX && !expr.is_volatile() => {
            let second = Expr::clone(expr).in_list(list.split_off(list.len() / 2), false);
            *condition = std::mem::take(condition).or(second);
            true
        }
        _ => false,
    }
}
