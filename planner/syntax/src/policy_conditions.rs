//! The stored conditions of policies. A condition may have subqueries, so its columns keep their relations' names. It
//! is printed and tracked as the WHERE of a query over its table.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::Table;
use sqlparser::ast::{self, Expr, Ident, TableFactor, VisitorMut};

use crate::name::{QualifiedName, ident, identifier};
use crate::printing::sql_text;
use crate::relation_names::{alias_mut, alias_of, rename_relation, visit_named_relations};
use crate::trees::{parse_expression, parse_query_text};
use crate::walk::AstWalkMut;

/// `SELECT 1 FROM table WHERE condition`
pub fn as_query(table: &Table, condition: Expr) -> Result<ast::Query, SqlError> {
    let mut query = Arc::unwrap_or_clone(parse_query_text("SELECT 1 FROM protected")?);
    if let ast::SetExpr::Select(select) = query.body.as_mut() {
        let name = QualifiedName { schema: Some(table.namespace.clone()), name: table.name.clone() };
        rename_relation(&mut select.from[0].relation, &name);
        select.selection = Some(condition);
    }
    Ok(query)
}

/// The reverse of [`as_query`], for a printed query. The printer adds an alias only if a column hides the whole row.
pub fn condition_of(query: &str) -> Result<String, SqlError> {
    let mut query = Arc::unwrap_or_clone(parse_query_text(query)?);
    if let ast::SetExpr::Select(select) = query.body.as_mut()
        && let Some(None) = select.from.first_mut().and_then(|from| alias_mut(&mut from.relation))
        && let Some(condition) = &select.selection
    {
        return Ok(sql_text(condition));
    }
    Err(hidden_row())
}

/// The relations that the subqueries of a stored expression read.
#[must_use]
pub fn relations_of(text: &str) -> Vec<QualifiedName> {
    let mut names = Vec::new();
    with_relations(text, &mut |name| {
        names.push(name.clone());
        None
    });
    names
}

/// A stored expression whose subqueries read other relations, under their former names.
pub fn with_relations(text: &str, replace: &mut dyn FnMut(&QualifiedName) -> Option<QualifiedName>) -> String {
    let Ok(mut tree) = parse_expression(text) else { return text.to_owned() };
    let mut has_changed = false;
    let visited = visit_named_relations(&mut tree, &mut |name, factor| {
        if let Some(new) = replace(name) {
            if new.name != name.name {
                ensure_alias(factor, &name.name);
            }
            rename_relation(factor, &new);
            has_changed = true;
        }
        Ok(())
    });
    if has_changed && visited.is_ok() { sql_text(&tree) } else { text.to_owned() }
}

/// Makes the policies of a table call its row by the table's name. `from` is the former one.
pub fn rename_row(table: &mut Table, from: &str) -> Result<(), SqlError> {
    if table.name == from {
        return Ok(());
    }
    let is_hidden = [from, &table.name].iter().any(|name| table.schema.position(name).is_some());
    let mut swap = NameSwap { names: [from, &table.name], is_hidden };
    for text in table.row_security.conditions_mut() {
        let mut tree = parse_expression(text)?;
        visit_named_relations(&mut tree, &mut |name, factor| {
            if swap.names.contains(&name.name.as_str()) {
                ensure_alias(factor, &name.name);
            }
            Ok(())
        })?;
        if tree.walk_mut(&mut swap).is_break() {
            return Err(hidden_row());
        }
        *text = sql_text(&tree);
    }
    Ok(())
}

/// Exchanges two aliases everywhere. Unlike a replacement, that lets no subquery capture a column.
struct NameSwap<'a> {
    names: [&'a str; 2],
    /// Whether a column has one of the names.
    is_hidden: bool,
}

impl NameSwap<'_> {
    fn swap(&self, name: &mut Ident) -> bool {
        let found = self.names.iter().position(|known| *known == identifier(name));
        found.inspect(|index| *name = ident(self.names[1 - index])).is_some()
    }
}

impl VisitorMut for NameSwap<'_> {
    type Break = ();

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let Some(Some(alias)) = alias_mut(factor) {
            self.swap(&mut alias.name);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::CompoundIdentifier(parts) = expr {
            self.swap(&mut parts[0]);
        } else if let Expr::Identifier(row) = expr
            && self.swap(row)
            && self.is_hidden
        {
            return ControlFlow::Break(());
        }
        ControlFlow::Continue(())
    }
}

fn ensure_alias(factor: &mut TableFactor, name: &str) {
    if let Some(alias) = alias_mut(factor) {
        alias.get_or_insert_with(|| alias_of(name, &[]));
    }
}

fn hidden_row() -> SqlError {
    SqlError::unsupported("a column would hide the whole row that a policy reads")
}
