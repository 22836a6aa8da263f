//! The relations in the text of a view. The text is planned whenever the view is read, so it must follow their changes.

use std::ops::ControlFlow;
use std::sync::Arc;

use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use sqlparser::ast::{self, Ident, ObjectName, TableFactor, VisitorMut};

use crate::name::{Name, identifier, object_name};
use crate::printing::sql_text;
use crate::query_spellings::Exclusion;
use crate::spellings::is_only;
use crate::trees::parse_query_text;
use crate::walk::WalkMut;

/// The text of a query after `replace` has seen each of its relations. A replacement is the text of another relation or
/// a subquery, which takes the name of the original as its alias.
pub fn map_relations(text: &str, replace: &mut dyn FnMut(&Name) -> Option<String>) -> Result<String, SqlError> {
    let mut query = Arc::unwrap_or_clone(parse_query_text(text)?);
    let failed = query.walk_mut(&mut Mapping { replace, ctes: Vec::new() }).break_value();
    failed.map_or_else(|| Ok(sql_text(&query)), Err)
}

struct Mapping<'a> {
    replace: &'a mut dyn FnMut(&Name) -> Option<String>,
    /// Names of the common table expressions so far.
    ctes: Vec<String>,
}

impl VisitorMut for Mapping<'_> {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut ast::Query) -> ControlFlow<SqlError> {
        self.ctes.extend(query.with.iter().flat_map(|with| &with.cte_tables).map(|cte| identifier(&cte.alias.name)));
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<SqlError> {
        if let ast::Expr::Function(ast::Function { over: Some(ast::WindowType::WindowSpec(window)), .. }) = expr {
            Exclusion::spell_out(window);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        let was_only = is_only(factor);
        self.map(factor).map_or_else(ControlFlow::Break, ControlFlow::Continue)?;
        if was_only {
            spell_out(factor);
        }
        ControlFlow::Continue(())
    }
}

impl Mapping<'_> {
    fn map(&mut self, factor: &mut TableFactor) -> Result<(), SqlError> {
        let TableFactor::Table { name, alias, args: None, .. } = factor else { return Ok(()) };
        let name = object_name(name)?;
        if name.schema.is_none() && self.ctes.contains(&name.name) {
            return Ok(());
        }
        let Some(replacement) = (self.replace)(&name) else { return Ok(()) };
        let alias = alias.as_ref().map_or_else(|| quote_identifier(&name.name), sql_text);
        let text = format!("SELECT 1 FROM {replacement} {alias}");
        if let Some(select) = parse_query_text(&text)?.body.as_select() {
            factor.clone_from(&select.from[0].relation);
        }
        Ok(())
    }
}

/// Puts ONLY before all tables of a tree that is about to be printed.
fn spell_out(factor: &mut TableFactor) {
    let _ = factor.walk_mut(&mut Spelling);
}

struct Spelling;

impl VisitorMut for Spelling {
    type Break = ();

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, with_hints, .. } = factor {
            // A name without quotes is printed as it is.
            *name = ObjectName::from(vec![Ident::new(format!("ONLY {}", sql_text(&*name)))]);
            with_hints.clear();
        }
        ControlFlow::Continue(())
    }
}
