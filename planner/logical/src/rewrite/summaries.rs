//! Accessors of summaries that share their names with other functions: `sum`, `stddev`, `variance` and `unnest`.
//! DataFusion finds functions by name alone, so the syntax must tell which one is meant.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Function, FunctionArguments, GroupByExpr, Ident, ObjectName, Query, Select, SelectItem, SetExpr, TableAlias,
    TableFactor, VisitorMut,
};
use meridian_hyperfunctions::toolkit::{STATS_STDDEV, STATS_SUM, STATS_VARIANCE};
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::statements::hypertable::argument_expr;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::walk::{WalkMut, visit_expressions_mut};

use super::hidden;

/// The accessor that `stddev(stats_agg(v))` or `stddev(summary, 'population')` calls.
pub(super) fn accessor_of(function: &Function) -> Option<&'static str> {
    let (accessor, arguments) = ambiguous(function)?;
    let is_summary = arguments.first().is_some_and(|first| is_call_of(first, &["stats_agg", "rollup", "rolling"]));
    (is_summary || arguments.len() == 2 && accessor != STATS_SUM).then_some(accessor)
}

/// Takes the calls in queries without GROUP BY for accessors. It is tried after they have failed as aggregates of
/// `bytea`.
pub(crate) fn prefer_accessors(query: &mut Query) {
    struct Ungrouped;
    impl VisitorMut for Ungrouped {
        type Break = ();

        fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
            if matches!(&select.group_by, GroupByExpr::Expressions(keys, _) if keys.is_empty()) {
                meridian_planner_syntax::output_names::name_select(select);
                visit_expressions_mut(&mut select.projection, as_accessor)?;
            }
            visit_expressions_mut(&mut select.selection, as_accessor)
        }
    }
    let _ = query.walk_mut(&mut Ungrouped);
}

fn as_accessor(expr: &mut Expr) -> ControlFlow<()> {
    if let Expr::Function(function) = expr
        && let Some((accessor, _)) = ambiguous(function)
    {
        function.name = ObjectName::from(vec![Ident::new(hidden(accessor))]);
    }
    ControlFlow::Continue(())
}

fn ambiguous(function: &Function) -> Option<(&'static str, Vec<&Expr>)> {
    let accessor = match function_name(&function.name).filter(|_| function.over.is_none())?.as_str() {
        "stddev" => STATS_STDDEV,
        "sum" => STATS_SUM,
        "variance" => STATS_VARIANCE,
        _ => return None,
    };
    let FunctionArguments::List(list) = &function.args else { return None };
    Some((accessor, list.args.iter().filter_map(argument_expr).collect()))
}

/// Rewrites `FROM unnest((SELECT lttb(...) ...))`, which has the columns `time` and `value`.
pub(super) fn points_in_from(table: &mut TableFactor) -> Result<(), SqlError> {
    let TableFactor::UNNEST { alias, array_exprs, with_ordinality: false, .. } = table else { return Ok(()) };
    let [Expr::Subquery(points)] = array_exprs.as_slice() else { return Ok(()) };
    let SetExpr::Select(select) = points.body.as_ref() else { return Ok(()) };
    let [SelectItem::UnnamedExpr(expr) | SelectItem::ExprWithAlias { expr, .. }] = select.projection.as_slice() else {
        return Ok(());
    };
    if !is_call_of(expr, &["lttb"]) {
        return Ok(());
    }
    let text = format!(
        "SELECT unnest(timevector_times(points)) AS time, unnest(timevector_values(points)) AS value \
         FROM (SELECT ({points}) AS points) timevector"
    );
    let unnamed = TableAlias { explicit: true, name: Ident::new("unnest"), columns: vec![], at: None };
    let (subquery, alias) = (Box::new((*parse_query_text(&text)?).clone()), alias.take().or(Some(unnamed)));
    *table = TableFactor::Derived { lateral: true, subquery, alias, sample: None };
    Ok(())
}

fn is_call_of(expr: &Expr, names: &[&str]) -> bool {
    matches!(expr, Expr::Function(call) if function_name(&call.name).is_some_and(|name| names.contains(&name.as_str())))
}
