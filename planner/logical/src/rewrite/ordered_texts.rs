//! Several `string_agg` with different orders in one SELECT. DataFusion sorts the rows once for all of them, but
//! separately for each `array_agg`. So the texts are collected as arrays.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArguments, Ident,
    ObjectName, OrderByExpr, Query, Select, VisitorMut,
};
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::walk::WalkMut;

use super::call;

pub(super) fn gather_as_arrays(select: &mut Select) {
    let mut orders = Orders { found: Vec::new(), depth: 0, changes: false };
    // The visitor never breaks off.
    let _ = select.walk_mut(&mut orders);
    if orders.found.len() > 1 {
        orders.changes = true;
        let _ = select.walk_mut(&mut orders);
    }
}

struct Orders {
    /// Distinct orders of the calls in this SELECT.
    found: Vec<Vec<OrderByExpr>>,
    depth: usize,
    changes: bool,
}

impl VisitorMut for Orders {
    type Break = ();

    fn pre_visit_query(&mut self, _query: &mut Query) -> ControlFlow<()> {
        self.depth += 1;
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut Query) -> ControlFlow<()> {
        self.depth -= 1;
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let Expr::Function(function) = expr else { return ControlFlow::Continue(()) };
        let Some(order) = order_of(function).filter(|_| self.depth == 0) else { return ControlFlow::Continue(()) };
        if !self.found.contains(&order) {
            self.found.push(order);
        }
        if self.changes
            && let Some(joined) = joined_array(function)
        {
            *expr = joined;
        }
        ControlFlow::Continue(())
    }
}

/// The ORDER BY of a `string_agg`.
fn order_of(function: &Function) -> Option<Vec<OrderByExpr>> {
    let FunctionArguments::List(list) = &function.args else { return None };
    if function.over.is_some() || function_name(&function.name)? != "string_agg" {
        return None;
    }
    list.clauses.iter().find_map(|clause| match clause {
        FunctionArgumentClause::OrderBy(order) => Some(order.clone()),
        _ => None,
    })
}

/// Rewrites a `string_agg` as `array_to_string(array_agg(text ORDER BY ...) FILTER (WHERE text IS NOT NULL),
/// separator)`.
fn joined_array(function: &Function) -> Option<Expr> {
    let mut function = function.clone();
    let FunctionArguments::List(list) = &mut function.args else { return None };
    let [text, FunctionArg::Unnamed(FunctionArgExpr::Expr(separator))] = list.args.as_slice() else { return None };
    let FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) = text else { return None };
    if !matches!(separator, Expr::Value(_)) {
        // The separator may differ from row to row.
        return None;
    }
    let (is_text, separator) = (Expr::IsNotNull(Box::new(value.clone())), separator.clone());
    list.args.truncate(1);
    function.name = ObjectName::from(vec![Ident::new("array_agg")]);
    function.filter = Some(Box::new(match function.filter.take() {
        Some(filter) => {
            let filter = Box::new(Expr::Nested(filter));
            Expr::BinaryOp { left: Box::new(is_text), op: BinaryOperator::And, right: filter }
        }
        None => is_text,
    }));
    Some(call("array_to_string", vec![Expr::Function(function), separator]))
}
