//! VALUES that name columns of another table, as in `LATERAL (VALUES (a), (b))`. DataFusion requires the same field
//! metadata in all rows, which columns and constants do not have. The inputs of a UNION may differ, so the rows become
//! a UNION ALL.

use datafusion::sql::sqlparser::ast::{Expr, Query, SetExpr};
use std::ops::ControlFlow;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::trees::parse_query_text;
use meridian_planner_syntax::walk::visit_expressions;

/// Rewrites VALUES that name columns as one SELECT for each row.
pub(super) fn select_rows(query: &mut Query) -> Result<(), SqlError> {
    let SetExpr::Values(values) = query.body.as_ref() else { return Ok(()) };
    let names_column = |expr: &Expr| match expr {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    if !visit_expressions(values, names_column).is_break() {
        return Ok(());
    }
    let cell = |(place, cell): (usize, &Expr)| format!("{cell} AS column{}", place + 1);
    let row = |row: &[Expr]| format!("SELECT {}", row.iter().enumerate().map(cell).collect::<Vec<_>>().join(", "));
    let rows = values.rows.iter().map(|cells| row(cells)).collect::<Vec<_>>().join(" UNION ALL ");
    query.body = parse_query_text(&rows)?.body.clone();
    Ok(())
}
