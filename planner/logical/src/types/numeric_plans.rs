//! Numerics without precision and scale ("without limits") in plans. A rule rewrites their expressions before types are
//! coerced, and operators that compare columns themselves.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, Join, LogicalPlan, LogicalPlanBuilder, Operator, Union};
use datafusion::optimizer::AnalyzerRule;
use meridian_fragment::{PlanWalk, TreeWalk};

use super::numerics::{is_exact, is_unlimited, operator, rewrite, value_of};
use super::retype::retype;

#[derive(Debug)]
pub(crate) struct Numerics;

impl AnalyzerRule for Numerics {
    fn name(&self) -> &str {
        "numerics_without_limits"
    }

    fn analyze(&self, plan: LogicalPlan, _config: &ConfigOptions) -> Result<LogicalPlan> {
        retype(plan, rewrite_plan)
    }
}

fn rewrite_plan(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let plan = match plan {
        LogicalPlan::Union(union) => rewrite_union(union)?,
        LogicalPlan::Join(join) => rewrite_join(join)?,
        plan => Transformed::no(plan),
    };
    let changed = plan.transformed;
    let plan = plan.data;
    let mut schema = merge_schema(&plan.inputs());
    if let LogicalPlan::TableScan(scan) = &plan {
        schema.merge(&DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())?);
    }
    let names = NamePreserver::new(&plan);
    let mut plan = plan.map_exprs(|expr| {
        let name = names.save(&expr);
        let rewritten = expr.transform_up(|expr| rewrite(expr, &schema))?;
        Ok(rewritten.update_data(|expr| name.restore(expr)))
    })?;
    plan.transformed |= changed;
    Ok(plan)
}

/// Converts the columns that a join compares as an operator would.
fn rewrite_join(mut join: Join) -> Result<Transformed<LogicalPlan>> {
    let mut changed = false;
    for (left, right) in &mut join.on {
        let (l, r) = (left.get_type(join.left.schema())?, right.get_type(join.right.schema())?);
        if is_unlimited(&l) != is_unlimited(&r)
            && let Some(Expr::BinaryExpr(equal)) = operator(left, &l, Operator::Eq, right, &r)
        {
            (*left, *right) = (*equal.left, *equal.right);
            changed = true;
        }
    }
    let plan = LogicalPlan::Join(join);
    Ok(if changed { Transformed::yes(plan) } else { Transformed::no(plan) })
}

/// Removes the limits from a column of exact numbers in a UNION if it has no limits in one of the inputs.
fn rewrite_union(union: Union) -> Result<Transformed<LogicalPlan>> {
    let widens = |column: usize| {
        let types: Vec<&DataType> = union.inputs.iter().map(|input| input.schema().field(column).data_type()).collect();
        let has_unlimited = types.iter().any(|given| is_unlimited(given));
        has_unlimited
            && !types.iter().all(|given| is_unlimited(given))
            && types.iter().all(|given| is_exact(given) || given.is_null())
    };
    let wanted: Vec<bool> = (0..union.schema.fields().len()).map(widens).collect();
    if !wanted.contains(&true) {
        return Ok(Transformed::no(LogicalPlan::Union(union)));
    }
    let inputs = union.inputs.into_iter().map(|input| converted(input, &wanted)).collect::<Result<Vec<_>>>()?;
    Ok(Transformed::yes(LogicalPlan::Union(Union::try_new_with_loose_types(inputs)?)))
}

/// Converts the `wanted` columns to numerics without limits.
fn converted(input: Arc<LogicalPlan>, wanted: &[bool]) -> Result<Arc<LogicalPlan>> {
    let schema = Arc::clone(input.schema());
    let exprs = schema.iter().zip(wanted).map(|((qualifier, field), wanted)| {
        let column = Expr::Column((qualifier, field).into());
        if !wanted || is_unlimited(field.data_type()) {
            return column;
        }
        value_of(column).alias_qualified(qualifier.cloned(), field.name())
    });
    Ok(Arc::new(LogicalPlanBuilder::from(input).project(exprs.collect::<Vec<_>>())?.build()?))
}
