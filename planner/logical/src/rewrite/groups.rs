//! Forms of GROUP BY and HAVING that DataFusion reads differently from PostgreSQL.

use datafusion::sql::sqlparser::ast::{self, Expr, GroupByExpr, Select, SelectItem, Value};
use meridian_planner_syntax::name::identifier;

use super::call;
use super::literals::value;

pub(super) fn prepare(select: &mut Select) {
    group_for_having(select);
    let GroupByExpr::Expressions(groups, _) = &mut select.group_by else { return };
    *groups = std::mem::take(groups).into_iter().flat_map(columns_of_row).collect();
    if groups.iter().any(|group| sets_of(group).is_some()) {
        separate_twins(&mut select.projection, groups);
    }
}

fn sets_of(group: &Expr) -> Option<&[Vec<Expr>]> {
    match group {
        Expr::Rollup(sets) | Expr::Cube(sets) | Expr::GroupingSets(sets) => Some(sets),
        _ => None,
    }
}

/// Two names of one expression are two keys of grouping sets. DataFusion merges equal expressions, so the later one is
/// spelled differently.
fn separate_twins(items: &mut [SelectItem], groups: &[Expr]) {
    let keys = groups.iter().chain(groups.iter().filter_map(sets_of).flatten().flatten());
    let mut seen = Vec::new();
    for item in items {
        let SelectItem::ExprWithAlias { expr, alias } = item else { continue };
        if keys.clone().any(|key| matches!(key, Expr::Identifier(name) if identifier(name) == identifier(alias))) {
            while seen.contains(expr) {
                *expr = call("greatest", vec![expr.clone()]);
            }
            seen.push(expr.clone());
        }
    }
}

/// HAVING without GROUP BY makes all rows one group, even if nothing is aggregated. So a condition on `count(true)`,
/// which is always true, is added.
fn group_for_having(select: &mut Select) {
    let has_groups = !matches!(&select.group_by, GroupByExpr::Expressions(exprs, _) if exprs.is_empty());
    let Some(having) = select.having.take_if(|_| !has_groups) else { return };
    let rows = Expr::IsNotNull(Box::new(call("count", vec![value(Value::Boolean(true))])));
    let having = Box::new(Expr::Nested(Box::new(having)));
    select.having = Some(Expr::BinaryOp { left: Box::new(rows), op: ast::BinaryOperator::And, right: having });
}

/// `GROUP BY (a, b)` is `GROUP BY a, b`.
fn columns_of_row(expr: Expr) -> Vec<Expr> {
    match expr {
        Expr::Tuple(columns) => columns,
        expr => vec![expr],
    }
}
