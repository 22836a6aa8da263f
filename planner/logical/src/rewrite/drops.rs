//! Refuses `drop_chunks` where a plan would run it although the query rules the call out.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Query, Visit};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::routines::calls::calls_any;
use meridian_planner_syntax::walk::visit_expressions;

pub(super) fn check_query(query: &Query) -> Result<(), SqlError> {
    let Some(select) = query.body.as_select() else { return Ok(()) };
    let is_listed = drops(&select.projection);
    if is_listed && visit_expressions(&select.projection, find_conditional).is_break() {
        return Err(refusal("within CASE or COALESCE"));
    }
    let is_limited = query.limit_clause.is_some() || query.fetch.is_some();
    if is_limited && !select.from.is_empty() && is_listed {
        return Err(refusal("with FROM and LIMIT"));
    }
    if select.selection.as_ref().is_some_and(|condition| drops(&select.from) && has_subquery(condition)) {
        return Err(refusal("in FROM with a subquery in WHERE"));
    }
    Ok(())
}

/// Sets and subqueries are computed before the expression around them.
fn find_conditional(expr: &Expr) -> ControlFlow<()> {
    let is_conditional = match expr {
        Expr::Case { .. } => true,
        Expr::Function(call) => function_name(&call.name).is_some_and(|name| name == "coalesce"),
        _ => false,
    };
    if is_conditional && drops(expr) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
}

fn drops(tree: &impl Visit) -> bool {
    calls_any(tree, &|name| name == "drop_chunks")
}

fn has_subquery(condition: &Expr) -> bool {
    let find = |part: &Expr| match part {
        Expr::Subquery(_) | Expr::Exists { .. } | Expr::InSubquery { .. } => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    visit_expressions(condition, find).is_break()
}

fn refusal(place: &str) -> SqlError {
    SqlError::unsupported(format!("drop_chunks is not supported {place}"))
        .with_hint("Write SELECT drop_chunks(...) FROM (a subquery that chooses the rows) WHERE ...")
}
