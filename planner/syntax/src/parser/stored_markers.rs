//! The quoted names by which releases up to 0.3.0 printed the forms that their parser lacked. Their stored definitions
//! and their dumps have these names, which are read as the forms that they stand for.

use sqlparser::ast::{Expr, Ident, OrderByExpr, TableFactor, TableWithJoins};

use crate::extra_nodes::FrameExclusion;

/// `t WITH ("meridian.only")`
pub(super) const ONLY: &str = "meridian.only";
/// `USING (a, "meridian.alias".j)`
pub(super) const USING_ALIAS: &str = "meridian.alias";
/// `GROUP BY "meridian.distinct", a`
pub(super) const DISTINCT_SETS: &str = "meridian.distinct";

/// The own name of the argument in `f("meridian.variadic" => a)`, which follows the marker; `None` without the marker.
pub(super) fn variadic_name(written: &Ident) -> Option<Option<Ident>> {
    let name = written.value.strip_prefix("meridian.variadic")?;
    Some(if name.is_empty() { None } else { Some(Ident::with_quote('"', name)) })
}

/// Reads the last key of `OVER (ORDER BY a, "meridian.exclude TIES" ROWS ...)`.
pub(super) fn restore_exclusion(order: &mut [OrderByExpr]) {
    if let Some(last) = order.last_mut()
        && let Expr::Identifier(name) = &last.expr
        && let Some(words) = name.value.strip_prefix("meridian.exclude ")
        && let Some(exclusion) = FrameExclusion::ALL.into_iter().find(|exclusion| exclusion.words() == words)
    {
        *last = exclusion.to_key();
    }
}

/// Whether a FROM is `(SELECT true AS "meridian.row") "meridian.row"`, which stands for none.
pub(super) fn is_single_row(from: &[TableWithJoins]) -> bool {
    let [TableWithJoins { relation, joins }] = from else { return false };
    let TableFactor::Derived { alias: Some(alias), lateral: _, subquery: _, sample: _ } = relation else {
        return false;
    };
    joins.is_empty() && alias.name.value == "meridian.row"
}
