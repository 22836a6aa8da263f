//! Binds a write through the gateway's cache. The key has the statement's shape, and the state of the session that the
//! binder reads. Each statement still checks its privileges and takes its locks.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_fragment::thread_bytes;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::key::{push_settings, push_text};
use meridian_planner_logical::generic_plan::GenericPlanBuilder;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::GenericWrite;
use meridian_proto::SqlType;

use super::generic_binding::{bind_generic, generalize_insert};
use crate::session::Session;

/// Estimated size of a syntax tree for each byte of its text.
const TREE_BYTES_PER_BYTE: usize = 64;
/// Room for the part of a key beside the shape.
const SETTINGS_BYTES: usize = 128;

pub(super) struct WriteBinding {
    pub bound: BoundStatement,
    /// The origin of `bound`, if that is the cache.
    pub generic: Option<Arc<GenericWrite>>,
}

enum CachedShape {
    /// The shape has occurred once. Most that occur once never recur.
    Seen,
    Uncacheable,
    Generic(Arc<GenericWrite>),
}

/// The first byte of a key.
enum EntryKind {
    Syntax,
    Binding,
    Description,
}

impl From<BoundStatement> for WriteBinding {
    fn from(bound: BoundStatement) -> Self {
        Self { bound, generic: None }
    }
}

impl Session {
    pub(super) fn bind_cached(
        &self,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        catalog: &StatementCatalog,
        environment: &Arc<StatementEnvironment>,
    ) -> Result<WriteBinding, SqlError> {
        let cache = &self.gateway.writes;
        let key = self.write_key(EntryKind::Binding, syntax, catalog, environment);
        let cached = key.as_ref().and_then(|key| cache.find::<CachedShape>(&catalog.view, key));
        if let Some(CachedShape::Generic(generic)) = cached.as_deref()
            && let Some(bound) = bind_generic(generic, syntax)
            // The lookup notes the table as used, as the binder's does.
            && catalog.table(generic.table.id).is_some()
        {
            if syntax.was_parsed() {
                self.cache_syntax(syntax, catalog);
            }
            return Ok(WriteBinding { bound, generic: Some(Arc::clone(generic)) });
        }
        let planning = StatementPlanner::new(&self.gateway.base, Arc::clone(environment), catalog);
        let bound = planning.with_parameters(parameters).bind_write(syntax)?;
        match (key, cached.as_deref()) {
            (Some(key), None) => cache.insert(&catalog.view, key, Arc::new(CachedShape::Seen), 0),
            (Some(key), Some(CachedShape::Seen)) => {
                let start_bytes = thread_bytes();
                let generic = self.generalize(syntax, &bound, catalog, environment);
                let bytes = usize::try_from(thread_bytes().wrapping_sub(start_bytes)).unwrap_or(0);
                let cached = generic.map_or(CachedShape::Uncacheable, CachedShape::Generic);
                cache.insert(&catalog.view, key, Arc::new(cached), bytes);
                self.cache_syntax(syntax, catalog);
            }
            _ => {}
        }
        Ok(bound.into())
    }

    fn generalize(
        &self,
        syntax: WriteSyntax<'_>,
        bound: &BoundStatement,
        catalog: &StatementCatalog,
        environment: &Arc<StatementEnvironment>,
    ) -> Option<Arc<GenericWrite>> {
        // A trigger may change the settings in the middle of its statement.
        let is_direct =
            bound.table_uses().all(|used| used.access.views.is_empty() && !catalog.has_triggers(used.table.id));
        let generic = GenericPlanBuilder::for_write();
        let planning =
            StatementPlanner::new(&self.gateway.base, Arc::clone(environment), catalog).with_plan_parameters(&generic);
        let write = match (syntax, &bound.main) {
            _ if !is_direct || !bound.parts.is_empty() => None,
            (WriteSyntax::Insert(insert), _) => generalize_insert(&insert.without_constants()?, &planning, &generic),
            (_, BoundOperation::Change(change)) if bound.cacheable_query().is_some() => {
                GenericWrite::for_change(change, &planning, &generic)
            }
            _ => None,
        };
        write.map(Arc::new)
    }

    /// An earlier statement of a shape, in place of the parser.
    pub(crate) fn cached_syntax(&self, shape: &str) -> Option<Arc<Statement>> {
        self.gateway.writes.find(&self.gateway.cluster.catalog.current(), &self.syntax_key(shape))
    }

    fn cache_syntax(&self, syntax: WriteSyntax<'_>, catalog: &StatementCatalog) {
        if let Some(shape) = syntax.shape().filter(|shape| self.cached_syntax(shape).is_none())
            && let Some(model) = syntax.model()
        {
            let bytes = shape.len() * TREE_BYTES_PER_BYTE + syntax.fingerprint().map_or(0, |whole| whole.text().len());
            self.gateway.writes.insert(&catalog.view, self.syntax_key(shape), Arc::new(model), bytes);
        }
    }

    /// The parser checks the names that begin with a database.
    fn syntax_key(&self, shape: &str) -> Vec<u8> {
        [&[EntryKind::Syntax as u8], self.database.as_bytes(), &[0], shape.as_bytes()].concat()
    }

    /// The key of the types of a statement's parameters and columns. Many drivers ask for those before each execution.
    pub(crate) fn description_key(
        &self,
        syntax: WriteSyntax<'_>,
        declared: &[Option<SqlType>],
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Option<Vec<u8>> {
        let mut key = self.write_key(EntryKind::Description, syntax, catalog, environment)?;
        match syntax {
            WriteSyntax::Insert(insert) => insert.simple_values()?.push_layout(&mut key)?,
            WriteSyntax::Other(_) => push_text(&mut key, syntax.fingerprint()?.text()),
        }
        key.extend(declared.iter().flat_map(|declared| format!("{declared:?}").into_bytes()));
        Some(key)
    }

    /// `None` if the binding may depend on pending DDL or on a routine's variables.
    fn write_key(
        &self,
        kind: EntryKind,
        syntax: WriteSyntax<'_>,
        catalog: &StatementCatalog,
        environment: &StatementEnvironment,
    ) -> Option<Vec<u8>> {
        let shape = syntax.shape()?;
        if !catalog.overlay.is_empty()
            || environment.variables.is_some()
            || self.observed_plans.is_explained
            || !self.caches_plans()
        {
            return None;
        }
        let mut key = Vec::with_capacity(shape.len() + SETTINGS_BYTES);
        key.push(kind as u8);
        for text in [shape, &environment.user, catalog.overlay.temporary.as_deref().unwrap_or_default()] {
            push_text(&mut key, text);
        }
        push_settings(&mut key, environment, catalog);
        Some(key)
    }
}
