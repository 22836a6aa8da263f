//! PERFORM. Some of TimescaleDB's functions take only constants here, while scripts compute their arguments, often for
//! each row of a catalog view. PERFORM computes those arguments first, and then makes one call for each row.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::statements::update_delete::parameter_number;
use meridian_planner_syntax::trees::{parse_client_query, parse_expression};
use meridian_planner_syntax::walk::visit_expressions_mut;
use sqlparser::ast::{self, Expr, SelectItem, SetExpr};

use super::frame::Rows;
use crate::session::Session;

const OF_CONSTANTS: [&str; 7] = [
    "create_hypertable",
    "create_distributed_hypertable",
    "add_dimension",
    "set_number_partitions",
    "drop_chunks",
    "by_range",
    "by_hash",
];

impl Session {
    pub(super) async fn perform(&mut self, text: &str) -> Result<Rows, SqlError> {
        let Some((call, query)) = call_and_arguments(text) else { return self.run_text(text).await };
        let (arguments, mut count) = (self.run_text(&query).await?, 0);
        for row in 0..arguments.count {
            let values = arguments.record(row).values;
            let values =
                values.iter().map(|value| parse_expression(&value.literal())).collect::<Result<Vec<_>, _>>()?;
            let mut call = call.clone();
            let _ = visit_expressions_mut(&mut call, |expr| {
                if let Some(value) = parameter_number(expr).and_then(|number| values.get(number - 1)) {
                    expr.clone_from(value);
                }
                ControlFlow::<()>::Continue(())
            });
            count += self.run_text(&format!("SELECT {call}")).await?.count;
        }
        Ok(Rows { count, ..Rows::default() })
    }
}

/// A call with parameters, and the query for their values; `None` for a query that can run as it is.
fn call_and_arguments(text: &str) -> Option<(Expr, String)> {
    takes_constants(text.split_once('(')?.0).then_some(())?;
    let mut query = Arc::unwrap_or_clone(parse_client_query(text).ok()?);
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    let [SelectItem::UnnamedExpr(mut call)] = <[_; 1]>::try_from(std::mem::take(&mut select.projection)).ok()? else {
        return None;
    };
    take_computed(&mut call, &mut select.projection);
    (!select.projection.is_empty()).then(|| (call, query.to_string()))
}

fn takes_constants(name: &str) -> bool {
    name.trim_end()
        .rsplit([' ', '.'])
        .next()
        .is_some_and(|name| OF_CONSTANTS.contains(&name.to_ascii_lowercase().as_str()))
}

/// Moves the computed arguments of a call to a select list.
fn take_computed(expr: &mut Expr, items: &mut Vec<SelectItem>) {
    use ast::FunctionArg::{ExprNamed, Named, Unnamed};
    match expr {
        Expr::Function(ast::Function { name, args: ast::FunctionArguments::List(list), .. })
            if takes_constants(&name.to_string()) =>
        {
            for Unnamed(arg) | Named { arg, .. } | ExprNamed { arg, .. } in &mut list.args {
                if let ast::FunctionArgExpr::Expr(argument) = arg {
                    take_computed(argument, items);
                }
            }
        }
        Expr::BinaryOp { op: ast::BinaryOperator::Assignment, right, .. } => take_computed(right, items),
        Expr::Value(_) | Expr::Array(_) | Expr::Interval(_) => {}
        _ => {
            let parameter = Expr::value(ast::Value::Placeholder(format!("${}", items.len() + 1)));
            items.push(SelectItem::UnnamedExpr(std::mem::replace(expr, parameter)));
        }
    }
}
