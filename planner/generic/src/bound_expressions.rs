//! Binds the plan parameters of physical expressions to values.

use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::Operator;
use datafusion::logical_expr::expr::FieldMetadata;
use datafusion::physical_expr::expressions::{BinaryExpr, Column, InListExpr, Literal, in_list};
use datafusion::physical_expr::simplifier::PhysicalExprSimplifier;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use meridian_fragment::TreeWalk;
use meridian_planner_logical::functions::plan_parameter::number_of;

/// Binds the plan parameters of an expression over columns of `schema`. Parts that are constant then are evaluated.
pub(crate) fn bound(
    expr: &Arc<dyn PhysicalExpr>,
    values: &[ScalarValue],
    schema: &SchemaRef,
) -> Result<Arc<dyn PhysicalExpr>> {
    match with_literals(expr, values, schema)? {
        Some(bound) if is_simple(&bound) => Ok(bound),
        Some(bound) => PhysicalExprSimplifier::new(schema).simplify(bound),
        None => Ok(Arc::clone(expr)),
    }
}

/// Whether an expression is a literal, or a conjunction of operators between a column and a literal. Most are.
fn is_simple(expr: &Arc<dyn PhysicalExpr>) -> bool {
    fn is_on_columns(expr: &Arc<dyn PhysicalExpr>) -> bool {
        expr.downcast_ref::<BinaryExpr>().is_some_and(|binary| {
            binary.left().is::<Column>() && binary.right().is::<Literal>()
                || *binary.op() == Operator::And && is_on_columns(binary.left()) && is_on_columns(binary.right())
        })
    }
    expr.is::<Literal>() || is_on_columns(expr)
}

/// Replaces plan parameters by literals; `None` if the expression has no plan parameters.
fn with_literals(
    expr: &Arc<dyn PhysicalExpr>,
    values: &[ScalarValue],
    schema: &SchemaRef,
) -> Result<Option<Arc<dyn PhysicalExpr>>> {
    if let Some((number, function)) = plan_parameter_in(expr) {
        return literal(number, function, values, schema).map(Some);
    }
    let mut children: Vec<_> = expr.children().into_iter().cloned().collect();
    let mut has_changed = false;
    for child in &mut children {
        if let Some(bound) = with_literals(child, values, schema)? {
            *child = bound;
            has_changed = true;
        }
    }
    if !has_changed {
        return Ok(None);
    }
    if let Some(rest) = expr.downcast_ref::<BinaryExpr>().and_then(|binary| without_flag(*binary.op(), &children)) {
        return Ok(Some(rest));
    }
    if let Some(list) = expr.downcast_ref::<InListExpr>() {
        // Rebuilt, because a list of constants is looked up in a set.
        let items = children.split_off(1);
        return in_list(children.swap_remove(0), items, &list.negated(), schema).map(Some);
    }
    Arc::clone(expr).with_new_children(children).map(Some)
}

/// Decides an AND or OR with a constant side, so that `is_admin OR tenant = 7` prunes for everybody else.
fn without_flag(op: Operator, sides: &[Arc<dyn PhysicalExpr>]) -> Option<Arc<dyn PhysicalExpr>> {
    let (side, flag) =
        sides.iter().enumerate().find_map(|(side, expr)| match expr.downcast_ref::<Literal>()?.value() {
            ScalarValue::Boolean(Some(flag)) if matches!(op, Operator::And | Operator::Or) => Some((side, *flag)),
            _ => None,
        })?;
    Some(Arc::clone(&sides[if flag == (op == Operator::Or) { side } else { 1 - side }]))
}

/// Whether a part without columns is left, since its evaluation has failed.
pub(crate) fn has_unfolded_constant(expr: &Arc<dyn PhysicalExpr>) -> bool {
    let is_unfolded = |part: &Arc<dyn PhysicalExpr>| {
        let operands = part.children();
        Ok(!operands.is_empty() && operands.iter().all(|operand| operand.is::<Literal>()))
    };
    expr.exists(is_unfolded).unwrap_or(true)
}

fn literal(
    number: usize,
    function: &ScalarFunctionExpr,
    values: &[ScalarValue],
    schema: &SchemaRef,
) -> Result<Arc<dyn PhysicalExpr>> {
    let field = function.return_field(schema)?;
    match values.get(number) {
        Some(value) if value.data_type() == *field.data_type() => {
            let metadata = (!field.metadata().is_empty()).then(|| FieldMetadata::from(field.as_ref()));
            Ok(Arc::new(Literal::new_with_metadata(value.clone(), metadata)))
        }
        value => internal_err!("plan parameter {number} of {} is to be bound to {value:?}", field.data_type()),
    }
}

fn plan_parameter_in(expr: &Arc<dyn PhysicalExpr>) -> Option<(usize, &ScalarFunctionExpr)> {
    let function = expr.downcast_ref::<ScalarFunctionExpr>()?;
    number_of(function.fun()).map(|number| (number, function))
}

pub(crate) fn has_plan_parameter(expr: &Arc<dyn PhysicalExpr>) -> Result<bool> {
    expr.exists(|expr| Ok(plan_parameter_in(expr).is_some()))
}
