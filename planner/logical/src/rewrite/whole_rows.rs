//! Whole rows as arguments. In `row_to_json(t)` and `jsonb_agg(t)`, where `t` is a table in FROM, `t` stands for all
//! its columns.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, FunctionArg, FunctionArgExpr, FunctionArguments, Ident, ObjectName, Select, TableFactor, VisitorMut,
};
use meridian_planner_syntax::calls::function_name;
use meridian_planner_syntax::walk::WalkMut;

use super::call;

/// Functions that convert a row to a jsonb.
const OF_ROWS: [&str; 5] = ["json_agg", "jsonb_agg", "row_to_json", "to_json", "to_jsonb"];

/// Replaces a table's name by its columns, `t.*`.
pub(super) fn name_columns(select: &mut Select) {
    let tables = select
        .from
        .iter()
        .flat_map(|from| std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation)));
    let names: Vec<Ident> = tables.filter_map(name_of).collect();
    // The visitor never breaks off.
    let _ = select.walk_mut(&mut Rows(names));
}

fn name_of(table: &TableFactor) -> Option<Ident> {
    match table {
        TableFactor::Derived { alias, .. } => alias.as_ref().map(|alias| alias.name.clone()),
        TableFactor::Table { alias: Some(alias), args: None, .. } => Some(alias.name.clone()),
        TableFactor::Table { name, args: None, .. } => name.0.last().and_then(|part| part.as_ident()).cloned(),
        _ => None,
    }
}

struct Rows(Vec<Ident>);

impl VisitorMut for Rows {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        let Expr::Function(function) = expr else { return ControlFlow::Continue(()) };
        let is_of_rows = function_name(&function.name).is_some_and(|name| OF_ROWS.contains(&name.as_str()));
        if let FunctionArguments::List(list) = &mut function.args
            && let [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] = list.args.as_mut_slice()
            && let Expr::Identifier(name) = &*argument
            && is_of_rows
            && self.0.iter().any(|table| table.value.eq_ignore_ascii_case(&name.value))
        {
            let columns = FunctionArgExpr::QualifiedWildcard(ObjectName::from(vec![name.clone()]));
            let mut row = call("to_jsonb", vec![]);
            if let Expr::Function(function) = &mut row
                && let FunctionArguments::List(list) = &mut function.args
            {
                list.args = vec![FunctionArg::Unnamed(columns)];
            }
            *argument = row;
        }
        ControlFlow::Continue(())
    }
}

#[cfg(test)]
mod tests {
    use crate::rewrite::rewrite_query;
    use meridian_planner_syntax::trees::parse_query_text;

    #[test]
    fn a_table_as_an_argument_is_its_columns() {
        let check = |sql: &str, expected: &str| {
            let text = rewrite_query(&parse_query_text(sql).unwrap()).unwrap().to_string();
            assert_eq!(text, expected, "{sql}");
        };
        check("SELECT row_to_json(t) AS r FROM a.t", "SELECT to_jsonb(to_jsonb(t.*)) AS \"r\" FROM a.t");
        check(
            "SELECT json_agg(x) AS r FROM (SELECT b FROM t) x",
            "SELECT to_jsonb(array_agg(to_jsonb(x.*))) AS \"r\" FROM (SELECT b FROM t) x",
        );
        check("SELECT to_jsonb(b) AS r FROM t", "SELECT to_jsonb(b) AS \"r\" FROM t");
    }
}
