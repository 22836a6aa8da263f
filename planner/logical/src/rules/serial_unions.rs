//! PostgreSQL runs the branches of UNION ALL one after the other. Here they run in parallel, unless their order decides
//! which rows a LIMIT takes, how rows are numbered, or the order of side effects. A list of VALUES that has become a
//! union keeps its order, too.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::{Expr, LogicalPlan};
use meridian_fragment::TreeWalk;

use super::effects::has_effects;
use super::inherited_order::is_union;
use super::sorted_inputs::keep_sort;
use crate::serial::SerialNode;

/// Runs after conditions and limits have moved into the branches.
pub(crate) fn order_unions(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = if is_list_of_values(&plan) { in_order(plan)?.data } else { plan };
    let ordered = plan.transform_down(|node| match &node {
        LogicalPlan::Limit(_) => node.map_children(in_order),
        LogicalPlan::Window(window) if window.window_expr.iter().any(follows_input) => node.map_children(in_order),
        LogicalPlan::Union(_) if has_effects(&node) => in_order(node),
        _ => Ok(Transformed::no(node)),
    });
    ordered.data()
}

/// Whether the rows of a plan come from a union of queries without FROM.
fn is_list_of_values(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Union(union) => union.inputs.iter().all(|branch| has_no_source(branch)),
        _ => is_union(plan) && is_list_of_values(plan.inputs()[0]),
    }
}

/// The subqueries of a select list have become the right sides of joins.
fn has_no_source(mut plan: &LogicalPlan) -> bool {
    while matches!(
        plan,
        LogicalPlan::Projection(_) | LogicalPlan::SubqueryAlias(_) | LogicalPlan::Filter(_) | LogicalPlan::Join(_)
    ) {
        plan = plan.inputs()[0];
    }
    matches!(plan, LogicalPlan::EmptyRelation(_))
}

fn follows_input(call: &Expr) -> bool {
    match call {
        Expr::Alias(alias) => follows_input(&alias.expr),
        Expr::WindowFunction(call) => call.params.order_by.is_empty() && call.params.partition_by.is_empty(),
        _ => false,
    }
}

fn in_order(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    match plan {
        LogicalPlan::Union(union) => {
            let branches = union.inputs.into_iter().map(|input| keep_sort(in_order(Arc::unwrap_or_clone(input))?.data));
            Ok(Transformed::yes(SerialNode::append(branches.collect::<Result<_>>()?, union.schema)))
        }
        plan if is_union(&plan) => plan.map_children(in_order),
        plan => Ok(Transformed::no(plan)),
    }
}
