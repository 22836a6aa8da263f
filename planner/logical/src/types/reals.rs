//! Sums of reals. PostgreSQL returns a real. The sum is computed in double precision, and rounded once above the
//! aggregate or window.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::common::{Column, DFSchema, Result};
use datafusion::logical_expr::expr::Cast;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Aggregate, Expr, ExprSchemable, LogicalPlan, Projection, Window, lit};

pub(crate) fn of_plan(plan: LogicalPlan) -> Result<LogicalPlan> {
    match plan {
        LogicalPlan::Aggregate(mut aggregate) => {
            let places = widen(&mut aggregate.aggr_expr, aggregate.input.schema());
            if places.is_empty() {
                return Ok(LogicalPlan::Aggregate(aggregate));
            }
            let aggregate = Aggregate::try_new(aggregate.input, aggregate.group_expr, aggregate.aggr_expr)?;
            // Aggregates follow the group columns. Grouping sets add a column to the groups, so the position is counted
            // from the end.
            let first = aggregate.schema.fields().len() - aggregate.aggr_expr.len();
            rounded(LogicalPlan::Aggregate(aggregate), first, &places)
        }
        LogicalPlan::Window(mut window) => {
            let places = widen(&mut window.window_expr, window.input.schema());
            if places.is_empty() {
                return Ok(LogicalPlan::Window(window));
            }
            let first = window.input.schema().fields().len();
            let window = Window::try_new(window.window_expr, window.input)?;
            rounded(LogicalPlan::Window(window), first, &places)
        }
        plan => Ok(plan),
    }
}

/// Converts the arguments of sums of reals to doubles. Returns the positions of those sums.
fn widen(exprs: &mut [Expr], schema: &DFSchema) -> Vec<usize> {
    let names = NamePreserver::new_for_projection();
    let mut places = Vec::new();
    for (place, expr) in exprs.iter_mut().enumerate() {
        let name = names.save(expr);
        let mut widened = expr.clone();
        if widen_sum(&mut widened, schema) {
            *expr = name.restore(widened);
            places.push(place);
        }
    }
    places
}

fn widen_sum(expr: &mut Expr, schema: &DFSchema) -> bool {
    let arguments = match expr {
        Expr::Alias(alias) => return widen_sum(&mut alias.expr, schema),
        Expr::AggregateFunction(function) if function.func.name() == "sum" => &mut function.params.args,
        Expr::WindowFunction(function) if function.fun.name() == "sum" => &mut function.params.args,
        _ => return false,
    };
    let [argument] = arguments.as_mut_slice() else { return false };
    if !matches!(argument.get_type(schema), Ok(DataType::Float32)) {
        return false;
    }
    *argument = Expr::Cast(Cast::new(Box::new(std::mem::replace(argument, lit(0))), DataType::Float64));
    true
}

/// Projects the plan's columns, and converts those at `first` + `places` to real.
fn rounded(plan: LogicalPlan, first: usize, places: &[usize]) -> Result<LogicalPlan> {
    let is_sum = |index: usize| places.iter().any(|place| first + place == index);
    let rounded = |(index, column): (usize, Column)| {
        if !is_sum(index) {
            return Expr::Column(column);
        }
        let (relation, name) = (column.relation.clone(), column.name.clone());
        Expr::Cast(Cast::new(Box::new(Expr::Column(column)), DataType::Float32)).alias_qualified(relation, name)
    };
    let columns = plan.schema().columns().into_iter().enumerate().map(rounded).collect();
    Ok(LogicalPlan::Projection(Projection::try_new(columns, Arc::new(plan))?))
}
