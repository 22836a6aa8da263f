//! Keeps names of tables apart from names of columns. In a subquery with a column `device`, DataFusion takes
//! `device.id` for a field of that column, although it names a table of the outer query.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    Expr, Ident, Query, Select, SelectItem, SelectItemQualifiedWildcardKind, TableAlias, TableFactor, VisitorMut,
};
use meridian_planner_syntax::name::identifier;
use meridian_planner_syntax::output_names::HIDDEN;
use meridian_planner_syntax::walk::WalkMut;

/// Renames every table of a query, and every use of its name, to a name that no column has.
pub(crate) fn set_apart(query: &mut Query) {
    let _ = query.walk_mut(&mut Renaming);
}

struct Renaming;

impl VisitorMut for Renaming {
    type Break = ();

    fn pre_visit_table_factor(&mut self, table: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, alias: alias @ None, .. } = table {
            let name = name.0.last().and_then(|part| part.as_ident()).cloned();
            *alias = name.map(|name| TableAlias { explicit: true, name, columns: vec![], at: None });
        }
        if let TableFactor::Table { alias: Some(alias), .. }
        | TableFactor::Derived { alias: Some(alias), .. }
        | TableFactor::Function { alias: Some(alias), .. }
        | TableFactor::UNNEST { alias: Some(alias), .. } = table
        {
            alias.name = renamed(&alias.name);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        for item in &mut select.projection {
            if let SelectItem::QualifiedWildcard(SelectItemQualifiedWildcardKind::ObjectName(name), _) = item
                && let Some(table) = name.0.last().and_then(|part| part.as_ident()).map(renamed)
            {
                *name = vec![table].into();
            }
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::CompoundIdentifier(parts) = expr
            && let [table, _] = parts.as_mut_slice()
        {
            *table = renamed(table);
        }
        ControlFlow::Continue(())
    }
}

fn renamed(name: &Ident) -> Ident {
    Ident::with_quote('"', format!("{}{HIDDEN}table", identifier(name)))
}
