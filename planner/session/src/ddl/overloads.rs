//! Keeps the meaning of stored calls when their name gets a further routine. A call that would choose the new one is
//! stored again, with the types of its arguments.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::binder::Clause;
use meridian_planner_binder::print::print_value;
use meridian_planner_binder::tree::Query;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::Assignment;
use meridian_planner_syntax::routines::calls::calls_in;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::command::Command;
use meridian_proto::object::{Object, ObjectKind, View};

use super::DdlExecutor;
use super::definitions::{height, within_view};

impl DdlExecutor<'_> {
    /// `before` is the catalog without the routine that has just got this name.
    pub(crate) async fn keep_calls(&mut self, name: &str, before: &StatementCatalog) -> Result<(), SqlError> {
        // Looking for the letters first saves splitting every stored text into tokens.
        let letters = name.to_ascii_lowercase().replace('"', "\"\"");
        let calls = |text: &str| {
            text.to_ascii_lowercase().contains(&letters) && calls_in(text).iter().any(|(_, called)| called.name == name)
        };
        self.keep_calls_of_views(name, &calls, before)?;
        let after = self.session.current_catalog();
        for code in self.code_expressions().iter().filter(|code| calls(&code.text)) {
            let typed = |text: &str, catalog| self.bound_code(text, &code.scope, catalog).as_ref().map(print_value);
            let Some(meant) = typed(&code.text, before) else { continue };
            if typed(&code.text, &after).as_ref() != Some(&meant) {
                if typed(&meant, &after).is_none() || typed(&meant, &after) != typed(&meant, before) {
                    return Err(would_change(name, &code.owner_name()));
                }
                self.replace_code(code, meant)?;
            }
        }
        let keep = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            let typed = |text: &str, catalog| ddl.bound_value(text, table, catalog).as_ref().map(print_value);
            match calls(text).then(|| typed(text, before)).flatten() {
                Some(meant) if typed(text, &after).as_ref() != Some(&meant) => typed(&meant, &after)
                    .filter(|found| *found == meant)
                    .ok_or_else(|| would_change(name, &format!("table {}", table.name))),
                _ => Ok(text.to_owned()),
            }
        };
        self.rewrite_expressions(&keep).await
    }

    fn keep_calls_of_views(
        &mut self,
        name: &str,
        calls: &dyn Fn(&str) -> bool,
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let bound = |object: Arc<Object>| match object.kind.clone() {
            ObjectKind::View(view) if calls(&view.query) => Some((self.bound_view(&view.query, before)?, view, object)),
            _ => None,
        };
        let mut callers: Vec<_> = before.objects().into_iter().filter_map(bound).collect();
        // A view can only be bound once the views below it have their new texts.
        callers.sort_by_cached_key(|(query, ..)| height(query));
        for (meant, view, object) in callers {
            let after = within_view(&self.session.current_catalog());
            let planning = self.session.planning(&after);
            if uninterrupted(|| planning.means(&view.query, &meant, None)) {
                continue;
            }
            // A refresh reads the text of a continuous aggregate as its user wrote it.
            let printed = uninterrupted(|| planning.printed(&meant, None)).filter(|_| view.continuous.is_none());
            let query = printed.ok_or_else(|| would_change(name, &format!("view {}", object.name)))?;
            let kind = ObjectKind::View(View { query, ..view });
            self.session.keep(Command::AlterObject(Object { kind, ..Object::clone(&object) }))?;
        }
        Ok(())
    }

    /// `None` if an expression of a table is not valid in this catalog.
    pub(super) fn bound_value(&self, text: &str, table: &Table, catalog: &StatementCatalog) -> Option<Query> {
        let to = Assignment::to(Clause::Where, &[]);
        uninterrupted(|| {
            self.session.planning(&within_view(catalog)).bind_value(&parse_expression(text).ok()?, table, to).ok()
        })
    }
}

pub(super) fn would_change(name: &str, caller: &str) -> SqlError {
    SqlError::unsupported(format!("this overload of {name} would change the meaning of {caller}"))
        .with_hint("Give the routine another name, or other parameters.")
}
