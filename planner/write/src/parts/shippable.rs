//! Replaces functions that only gateways have by equal ones of shards. One such call in a new value or in a CHECK would
//! send all rows of a write through the gateway.

use std::sync::Arc;

use arrow::datatypes::{DataType, Schema};
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{Result, ScalarValue};
use datafusion::physical_expr::expressions::{Column, lit};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::projection::ProjectionExec;
use meridian_fragment::{FIT_NUMERIC, TreeWalk};
use meridian_planner_logical::functions::convert::TextConversion;
use meridian_proto::types::NUMERIC_UNLIMITED;

type Expression = Arc<dyn PhysicalExpr>;

/// The query of an INSERT, with the replacements in the lists of its columns.
pub fn with_shippable_projections(plan: Arc<dyn ExecutionPlan>) -> Result<Arc<dyn ExecutionPlan>> {
    let replace = |operator: Arc<dyn ExecutionPlan>| -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
        let Some(projection) = operator.downcast_ref::<ProjectionExec>() else { return Ok(Transformed::no(operator)) };
        let input = projection.input();

        let mut items = projection.expr().to_vec();
        for item in &mut items {
            item.expr = make_shippable(Arc::clone(&item.expr), &input.schema())?;
        }
        if items.iter().zip(projection.expr()).all(|(new, old)| Arc::ptr_eq(&new.expr, &old.expr)) {
            return Ok(Transformed::no(operator));
        }
        Ok(Transformed::yes(Arc::new(ProjectionExec::try_new(items, Arc::clone(input))?)))
    };
    plan.transform_up(replace).data()
}

fn make_shippable(expr: Expression, schema: &Schema) -> Result<Expression> {
    let replace = |expr: Expression| {
        let replaced = expr.downcast_ref::<ScalarFunctionExpr>().and_then(|call| replacement(call, schema));
        Ok(replaced.map_or_else(|| Transformed::no(expr), Transformed::yes))
    };
    expr.transform_up(replace).data()
}

fn replacement(call: &ScalarFunctionExpr, schema: &Schema) -> Option<Expression> {
    let (function, arguments) = match call.return_type() {
        &DataType::Decimal128(precision, scale) if (precision, scale) != NUMERIC_UNLIMITED => {
            let value = find_converted(find_converted(call)?.downcast_ref()?)?;
            (Arc::clone(&FIT_NUMERIC), vec![Arc::clone(value), lit(ScalarValue::Decimal128(None, precision, scale))])
        }
        _ => return None,
    };
    let options = Arc::new(call.config_options().clone());
    // This rejects the cast of anything but a numeric without limits.
    Some(Arc::new(ScalarFunctionExpr::try_new(function, arguments, schema, options).ok()?))
}

/// The argument of a conversion to or from text.
fn find_converted(call: &ScalarFunctionExpr) -> Option<&Expression> {
    call.fun().inner().downcast_ref::<TextConversion>().and(call.args().first())
}

pub fn column(plan: &Arc<dyn ExecutionPlan>, position: usize) -> Expression {
    Arc::new(Column::new(plan.schema().field(position).name(), position))
}

/// A projection for shards. Columns beyond `names` are numbered.
pub fn project(
    input: &Arc<dyn ExecutionPlan>,
    values: Vec<Expression>,
    names: &[String],
) -> Result<Arc<dyn ExecutionPlan>> {
    let names = names.iter().cloned().chain((names.len()..).map(|position| format!("meridian.{position}")));
    let values = values.into_iter().map(|value| make_shippable(value, &input.schema())).collect::<Result<Vec<_>>>()?;
    Ok(Arc::new(ProjectionExec::try_new(values.into_iter().zip(names), Arc::clone(input))?))
}
