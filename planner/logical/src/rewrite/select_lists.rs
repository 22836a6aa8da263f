//! Select lists whose names DataFusion cannot resolve. That depends on the columns of the tables, so a rewritten query
//! gets these changes only after a first attempt to plan it.

use std::ops::ControlFlow;

use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast::{
    ExcludeSelectItem, Expr, Ident, OrderByExpr, OrderByKind, Query, Select, SelectItem, SetExpr, TableFactor,
    VisitorMut,
};
use meridian_fragment::PlanWalk;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::output_names::{HIDDEN, column_name};
use meridian_planner_syntax::statements::update_delete::{any_expression, select};
use meridian_planner_syntax::walk::WalkMut;

/// The column that keeps the elements of a set in their order.
const PLACE: &str = "meridian.place";

/// Adds hidden suffixes to the result's names beside a `*`, which may repeat them. Returns whether there are any.
pub(crate) fn hide_repeated_names(query: &mut Query) -> bool {
    let sorted: Vec<String> = sort_keys(query).into_iter().flatten().filter_map(|key| bare_name(&key.expr)).collect();
    hide_names(&mut query.body, &sorted)
}

fn hide_names(body: &mut SetExpr, sorted: &[String]) -> bool {
    let is_wildcard = |item: &SelectItem| matches!(item, SelectItem::Wildcard(_) | SelectItem::QualifiedWildcard(..));
    match body {
        SetExpr::SetOperation { left, right, .. } => [hide_names(left, sorted), hide_names(right, &[])].contains(&true),
        SetExpr::Select(select) if select.projection.iter().any(is_wildcard) => {
            for (place, item) in select.projection.iter_mut().enumerate() {
                if let SelectItem::ExprWithAlias { alias, .. } = item
                    && !sorted.contains(&identifier(alias))
                {
                    *alias = Ident::with_quote('"', format!("{}{HIDDEN}{place}", identifier(alias)));
                }
            }
            select.projection.len() > 1
        }
        _ => false,
    }
}

/// Whether a sort reads a column that its input does not have.
pub(crate) fn lacks_sort_keys(plan: &LogicalPlan) -> Result<bool, SqlError> {
    let end = plan.apply_nested(|node| {
        let LogicalPlan::Sort(sort) = node else { return Ok(TreeNodeRecursion::Continue) };
        let mut read = sort.expr.iter().flat_map(|key| key.expr.column_refs());
        let has_all = read.all(|column| sort.input.schema().has_column(column));
        Ok(if has_all { TreeNodeRecursion::Continue } else { TreeNodeRecursion::Stop })
    })?;
    Ok(end == TreeNodeRecursion::Stop)
}

/// Selects the sort keys beside `unnest`, which drops all other columns.
pub(crate) fn carry_sort_keys(query: &mut Query) -> Result<(), SqlError> {
    query.walk_mut(&mut Carrier).break_value().map_or(Ok(()), Err)
}

struct Carrier;

impl VisitorMut for Carrier {
    type Break = SqlError;

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let added = select_keys(query);
        if added.is_empty() {
            return ControlFlow::Continue(());
        }
        sort_outside(query, added).map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

/// Moves the missing sort keys into a select list with `unnest`, and returns their names.
fn select_keys(query: &mut Query) -> Vec<Ident> {
    let is_unnest =
        |expr: &Expr| matches!(expr, Expr::Function(call) if function_name(&call.name).as_deref() == Some("unnest"));
    let mut added = Vec::new();
    if let SetExpr::Select(select) = query.body.as_mut()
        && let Some(OrderByKind::Expressions(keys)) = query.order_by.as_mut().map(|order| &mut order.kind)
        && select.distinct.is_none()
        && any_expression(&select.projection, is_unnest)
    {
        for key in keys {
            if !is_output(&key.expr, select) {
                let alias = Ident::with_quote('"', format!("{HIDDEN}sort{}", added.len()));
                let expr = std::mem::replace(&mut key.expr, Expr::Identifier(alias.clone()));
                added.push(alias.clone());
                select.projection.push(SelectItem::ExprWithAlias { expr, alias });
            }
        }
    }
    added
}

/// Whether a sort key is the position or the name of an output column.
fn is_output(key: &Expr, select: &Select) -> bool {
    let name = bare_name(key);
    let is_named = |item: &SelectItem| match item {
        SelectItem::ExprWithAlias { alias, .. } => Some(identifier(alias)) == name,
        SelectItem::UnnamedExpr(expr) => Some(column_name(expr)) == name,
        _ => false,
    };
    matches!(key, Expr::Value(_)) || select.projection.iter().any(is_named)
}

/// Moves ORDER BY and LIMIT to a query around this one, which leaves out the `added` columns.
fn sort_outside(query: &mut Query, mut added: Vec<Ident>) -> Result<(), SqlError> {
    let (order_by, limit_clause) = (query.order_by.take(), query.limit_clause.take());
    let numbering = format!("SELECT *, row_number() OVER () AS \"{PLACE}\" FROM (SELECT 1) _set");
    let numbered = select(&numbering, None, |select| read_from(select, query.clone()))?;
    added.push(Ident::with_quote('"', PLACE));
    let mut outer = select(&format!("SELECT * FROM (SELECT 1) _numbered ORDER BY \"{PLACE}\""), None, |select| {
        read_from(select, numbered);
        if let SelectItem::Wildcard(options) = &mut select.projection[0] {
            options.opt_exclude = Some(ExcludeSelectItem::Multiple(added.into_iter().map(Into::into).collect()));
        }
    })?;
    if let (Some(keys), Some(OrderByKind::Expressions(first))) =
        (sort_keys(&mut outer), order_by.map(|order| order.kind))
    {
        keys.splice(..0, first);
    }
    *query = Query { limit_clause, ..outer };
    Ok(())
}

fn read_from(select: &mut Select, query: Query) {
    if let TableFactor::Derived { subquery, .. } = &mut select.from[0].relation {
        **subquery = query;
    }
}

fn sort_keys(query: &mut Query) -> Option<&mut Vec<OrderByExpr>> {
    let OrderByKind::Expressions(keys) = &mut query.order_by.as_mut()?.kind else { return None };
    Some(keys)
}

fn bare_name(expr: &Expr) -> Option<String> {
    let Expr::Identifier(name) = expr else { return None };
    Some(identifier(name))
}
