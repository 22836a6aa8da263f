//! `ONLY t`. The rows of a hypertable belong to its chunks, so ONLY finds none of them. Other tables have no children.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Ident, ObjectName, Query, TableFactor, VisitMut, VisitorMut};
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::{Name, identifier, object_name};
use meridian_planner_syntax::spellings::is_only;
use meridian_planner_syntax::statements::update_delete::select;
use meridian_planner_syntax::walk::WalkMut;

/// Replaces each hypertable after ONLY by a subquery without rows.
pub(crate) fn exclude_chunks(tree: &mut impl VisitMut, is_hypertable: &dyn Fn(&Name) -> bool) -> Result<(), SqlError> {
    tree.walk_mut(&mut Exclusion { is_hypertable, ctes: Vec::new() }).break_value().map_or(Ok(()), Err)
}

struct Exclusion<'a> {
    is_hypertable: &'a dyn Fn(&Name) -> bool,
    /// Names of the common table expressions of each surrounding query.
    ctes: Vec<Vec<String>>,
}

impl VisitorMut for Exclusion<'_> {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        let ctes = query.with.iter().flat_map(|with| &with.cte_tables);
        self.ctes.push(ctes.map(|cte| identifier(&cte.alias.name)).collect());
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _query: &mut Query) -> ControlFlow<SqlError> {
        self.ctes.pop();
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        let replaced = if is_only(factor) { self.replace(factor) } else { Ok(()) };
        replaced.map_or_else(ControlFlow::Break, ControlFlow::Continue)
    }
}

impl Exclusion<'_> {
    fn replace(&self, factor: &mut TableFactor) -> Result<(), SqlError> {
        let TableFactor::Table { name: written, alias, .. } = factor else { return Ok(()) };
        let name = object_name(written)?;
        if !(self.is_hypertable)(&name) {
            return Ok(());
        }
        if name.schema.is_none() && self.ctes.iter().any(|names| names.contains(&name.name)) {
            return Err(SqlError::unsupported(
                "ONLY is not supported for a name of both a hypertable and a WITH query",
            ));
        }
        let alias = alias.as_ref().map_or_else(|| quote_identifier(&name.name), ToString::to_string);
        let text = format!("SELECT 1 FROM (SELECT * FROM {written} WHERE false) {alias}");
        select(&text, None, |select| *factor = select.from.remove(0).relation).map(drop)
    }
}

/// Puts ONLY before all tables of a tree that is about to be printed.
pub(crate) fn spell_out(factor: &mut TableFactor) {
    let _ = factor.walk_mut(&mut Spelling);
}

struct Spelling;

impl VisitorMut for Spelling {
    type Break = ();

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        if let TableFactor::Table { name, with_hints, .. } = factor {
            // A name without quotes is printed as it is.
            *name = ObjectName::from(vec![Ident::new(format!("ONLY {name}"))]);
            with_hints.clear();
        }
        ControlFlow::Continue(())
    }
}
