//! Keeps the meaning of stored calls when a routine is renamed, or their name gets a further one. A call that would
//! choose another routine is stored again, with the types of its arguments.

use std::sync::Arc;

use meridian_planner_base::error::{SourceLocation, SqlError};
use meridian_planner_base::supervision::uninterrupted;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_binder::print::print_value;
use meridian_planner_binder::registry::{FunctionImpl, FunctionOverload};
use meridian_planner_binder::tree::{BoundQuery, ExprKind};
use meridian_planner_catalog::routines::callee::ResolvedRoutine;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::AssignmentContext;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::routines::calls::calls_in;
use meridian_planner_syntax::routines::expressions::with_calls_renamed;
use meridian_planner_syntax::trees::parse_expression;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::{ObjectKind, SchemaObject, View};

use super::DdlExecutor;
use super::definitions::height;

#[derive(Clone, Copy)]
pub(crate) struct RoutineRename<'a> {
    pub oid: u32,
    pub from: &'a QualifiedName,
    pub to: &'a QualifiedName,
}

impl RoutineRename<'_> {
    /// A text with the new name in each call of the old one. Only the binder can tell whether that keeps its meaning.
    fn respelled(&self, text: &str) -> String {
        let mut respelled = text.to_owned();
        for (range, _) in calls_in(text).into_iter().rev().filter(|(_, called)| called == self.from) {
            respelled.replace_range(range, &self.to.to_tree().to_string());
        }
        respelled
    }
}

impl DdlExecutor<'_> {
    /// `before` is the catalog without the routine that has just got this name.
    pub(crate) async fn keep_calls(
        &mut self,
        name: &str,
        rename: Option<RoutineRename<'_>>,
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let calls = |text: &str| may_call(text, name) || rename.is_some_and(|rename| may_call(text, &rename.from.name));
        self.keep_calls_of_views(name, rename, &calls, before)?;
        let after = self.session.current_catalog();
        for code in self.routine_expressions().iter().filter(|code| calls(&code.text)) {
            let Some(meant) = self.bound_routine_expression(&code.text, &code.scope, before) else { continue };
            let text = spelling_of(meant, &code.text, rename, &|text| {
                self.bound_routine_expression(text, &code.scope, &after)
            });
            self.replace_routine_expression(code, text.ok_or_else(|| would_change(name, &code.owner_name()))?)?;
        }
        let keep = |ddl: &DdlExecutor<'_>, text: &str, table: &Table| {
            let kept = match calls(text).then(|| ddl.bound_value(text, table, before)) {
                Some(Some(meant)) => spelling_of(meant, text, rename, &|text| ddl.bound_value(text, table, &after)),
                Some(None) if rename.is_some_and(|rename| rename.respelled(text) != text) => None,
                _ => Some(text.to_owned()),
            };
            kept.ok_or_else(|| would_change(name, &format!("table {}", table.name)))
        };
        self.rewrite_expressions(&keep).await
    }

    fn keep_calls_of_views(
        &mut self,
        name: &str,
        rename: Option<RoutineRename<'_>>,
        calls: &dyn Fn(&str) -> bool,
        before: &StatementCatalog,
    ) -> Result<(), SqlError> {
        let bound = |object: Arc<SchemaObject>| match object.kind.clone() {
            ObjectKind::View(view) if calls(&view.query) => Some((self.bound_view(&view.query, before)?, view, object)),
            _ => None,
        };
        let mut callers: Vec<_> = before.objects().into_iter().filter_map(bound).collect();
        // A view can only be bound once the views below it have their new SQL.
        callers.sort_by_cached_key(|(query, ..)| height(query));
        for (mut meant, view, object) in callers {
            if let Some(RoutineRename { oid, to, .. }) = rename {
                meant.rename_calls(&|function| is_routine(function, oid), to);
            }
            let binder = self.view_binder(&self.session.current_catalog());
            if uninterrupted(|| binder.means(&view.query, &meant, None)) {
                continue;
            }
            // A refresh reads the text of a continuous aggregate as its user wrote it.
            let printed = uninterrupted(|| {
                let printed = binder.printed(&meant, None).filter(|_| view.continuous.is_none());
                printed.or_else(|| Some(rename?.respelled(&view.query)).filter(|text| binder.means(text, &meant, None)))
            });
            let query = printed.ok_or_else(|| would_change(name, &format!("view {}", object.name)))?;
            let kind = ObjectKind::View(View { query, ..view });
            self.session.queue_ddl(MetaCommand::AlterObject(SchemaObject { kind, ..SchemaObject::clone(&object) }))?;
        }
        Ok(())
    }

    /// `None` if an expression of a table is not valid in this catalog.
    pub(super) fn bound_value(&self, text: &str, table: &Table, catalog: &StatementCatalog) -> Option<BoundQuery> {
        let to = AssignmentContext::to(ClauseKind::Where, &[]);
        uninterrupted(|| self.view_binder(catalog).bind_value(&parse_expression(text).ok()?, table, to).ok())
    }
}

/// A text that `bind` reads as the value of `meant`, as close to the written one as possible.
fn spelling_of(
    mut meant: BoundQuery,
    written: &str,
    rename: Option<RoutineRename<'_>>,
    bind: &dyn Fn(&str) -> Option<BoundQuery>,
) -> Option<String> {
    let mut texts = vec![written.to_owned()];
    if let Some(rename) = rename {
        let places: Vec<_> = call_places(Some(meant.clone()), rename.oid).into_iter().flatten().collect();
        texts.extend(with_calls_renamed(written, &places, rename.to));
        texts.push(rename.respelled(written));
        meant.rename_calls(&|function| is_routine(function, rename.oid), rename.to);
    }
    let typed = print_value(&meant);
    texts.push(typed.clone());
    texts.into_iter().find(|text| bind(text).is_some_and(|found| is_spelled(found, &typed)))
}

/// The default of a parameter gets one more cast to its type each time that it is bound.
fn is_spelled(mut found: BoundQuery, typed: &str) -> bool {
    if print_value(&found) == typed {
        return true;
    }
    match found.targets.pop().map(|value| (value.node, value.value_type)) {
        Some((ExprKind::Cast(value, _), cast_type)) if value.value_type == cast_type => found.targets.push(*value),
        _ => return false,
    }
    print_value(&found) == typed
}

/// The places of a routine's calls, where they are known.
pub(super) fn call_places(query: Option<BoundQuery>, oid: u32) -> Vec<Option<SourceLocation>> {
    let mut places = Vec::new();
    query.unwrap_or_default().any(&mut |part, _| {
        if let ExprKind::Call(call) = &part.node
            && is_routine(&call.function, oid)
        {
            places.push(part.place);
        }
        false
    });
    places
}

fn is_routine(function: &FunctionOverload, oid: u32) -> bool {
    let FunctionImpl::Routine(routine) = &function.implementation else { return false };
    routine.downcast_ref::<ResolvedRoutine>().is_some_and(|callee| callee.oid == oid)
}

/// Looking for the letters first saves splitting every stored text into tokens.
fn may_call(text: &str, name: &str) -> bool {
    let letters = name.to_ascii_lowercase().replace('"', "\"\"");
    text.to_ascii_lowercase().contains(&letters) && calls_in(text).iter().any(|(_, called)| called.name == name)
}

pub(super) fn would_change(name: &str, caller: &str) -> SqlError {
    SqlError::unsupported(format!("this overload of {name} would change the meaning of {caller}"))
        .with_hint("Give the routine another name, or other parameters.")
}
