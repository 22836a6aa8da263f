//! Finds the uses of parameters in a query's tree.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use meridian_planner_base::catalog_types::CatalogType;
use meridian_planner_syntax::statement::QueryStatement;
use meridian_planner_syntax::walk::visit_expressions;
use sqlparser::ast::{self, Expr, Value, ValueWithSpan};

/// The number of uses of each parameter in a query.
pub(crate) fn parameter_uses(query: &impl ast::Visit) -> BTreeMap<usize, usize> {
    let mut uses = BTreeMap::new();
    let _: ControlFlow<()> = visit_expressions(query, |expr| {
        if let Some(number) = parameter(expr) {
            *uses.entry(number).or_default() += 1;
        }
        ControlFlow::Continue(())
    });
    uses
}

fn parameter(expr: &Expr) -> Option<usize> {
    match expr {
        Expr::Value(ValueWithSpan { value: Value::Placeholder(name), span: _ }) => name.strip_prefix('$')?.parse().ok(),
        _ => None,
    }
}

/// Parameters whose only use is a cast to a catalog type, counted from 0, with that type. Clients are told exactly
/// these types: some have built-in support only for them, and would query the catalog for any other.
pub fn catalog_parameters(query: &QueryStatement) -> Vec<(usize, CatalogType)> {
    let Some(tree) = query.parsed() else { return Vec::new() };
    let mut found = Vec::new();
    let _: ControlFlow<()> = visit_expressions(tree.as_ref(), |expr| {
        if let Expr::Cast { expr, data_type, kind: _, format: _ } = expr
            && let (Some(number), Some(catalog_type)) = (parameter(expr), CatalogType::of_cast(data_type))
            && !catalog_type.is_named()
        {
            found.extend(number.checked_sub(1).map(|index| (index, catalog_type)));
        }
        ControlFlow::Continue(())
    });
    if !found.is_empty() {
        let uses = parameter_uses(tree.as_ref());
        found.retain(|(index, _)| uses.get(&(index + 1)) == Some(&1));
    }
    found
}
