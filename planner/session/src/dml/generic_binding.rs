//! Binds a write by the generic write of its shape, which the plan cache keeps. Each statement still checks its
//! privileges and takes its locks.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_fragment::thread_bytes;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use meridian_planner_catalog::statement_catalog::{StatementCatalog, has_hidden};
use meridian_planner_logical::generic_plan::GenericPlanBuilder;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::statements::insert::InsertSource;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::GenericWrite;

use crate::plan_cache::CacheAnswer;
use crate::session::Session;

pub(super) struct WriteBinding {
    pub bound: BoundStatement,
    /// The origin of `bound`, if that is the cache.
    pub generic: Option<Arc<GenericWrite>>,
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
        let cache = &self.gateway.plans;
        // A routine's statement without variables has the shape of a client's, but may have another grammar.
        let is_in_routine = environment.variables.is_some();
        let has_own_shape = !is_in_routine || !parameters.is_empty();
        let key = if has_own_shape { self.make_write_key(syntax, catalog, environment) } else { None };
        let answer = key.as_ref().map_or(CacheAnswer::New, |key| cache.find_binding(key, catalog));
        let recurs = matches!(answer, CacheAnswer::Recurring);

        if let CacheAnswer::Hit(Some(generic)) = answer
            && let Some(bound) = bind_generic(&generic, syntax)
            // The lookup notes the table as used, as the binder's does.
            && catalog.table(generic.table.id).is_some()
        {
            if syntax.was_parsed() && !is_in_routine {
                cache.insert_syntax(syntax, &self.database);
            }
            return Ok(WriteBinding { bound, generic: Some(generic) });
        }

        let planning = || StatementPlanner::new(&self.gateway.base, Arc::clone(environment), catalog);
        let first_planning = planning().with_parameters(parameters);
        let bound = first_planning.bind_write(syntax)?;

        if recurs && let Some(key) = key {
            let start_bytes = thread_bytes();
            let builder = GenericPlanBuilder::for_write();
            let generic = if has_values_of_variables(&bound, &first_planning) {
                None
            } else {
                generalize(syntax, &bound, catalog, &planning().with_plan_parameters(&builder), &builder).map(Arc::new)
            };
            let bytes = usize::try_from(thread_bytes().wrapping_sub(start_bytes)).unwrap_or(0);

            cache.insert_binding(key, catalog, generic, bytes);
            if !is_in_routine {
                cache.insert_syntax(syntax, &self.database);
            }
        }
        Ok(bound.into())
    }
}

/// Whether the values of a routine's variables have become a part of what a generic write keeps.
fn has_values_of_variables(bound: &BoundStatement, planning: &StatementPlanner) -> bool {
    let Some(inlined) = planning.inlined_variables() else { return false };
    match &bound.main {
        // The query is not kept.
        BoundOperation::Change(change) => change.cursor.is_some(),
        _ => !inlined.is_empty(),
    }
}

/// `None` if the statement must be bound each time. `planning` must put its plan parameters into `builder`.
fn generalize(
    syntax: WriteSyntax<'_>,
    bound: &BoundStatement,
    catalog: &StatementCatalog,
    planning: &StatementPlanner,
    builder: &GenericPlanBuilder<'_>,
) -> Option<GenericWrite> {
    // A trigger may change the settings in the middle of its statement.
    let is_direct = bound.table_uses().all(|used| used.access.views.is_empty() && !catalog.has_triggers(used.table.id));
    let has_filler = bound.table_uses().any(|used| has_hidden(used.table));
    if !is_direct || has_filler || !bound.parts.is_empty() {
        return None;
    }

    match (syntax, &bound.main) {
        (WriteSyntax::Insert(insert), _) => {
            let model = insert.without_constants()?;
            let values = model.simple_values()?;
            let BoundOperation::Insert(insert) = planning.bind_insert(&model).ok()?.main else { return None };
            GenericWrite::for_insert(insert, values, planning, builder)
        }
        (_, BoundOperation::Change(change)) if bound.place_of(&change.rows).is_some() => {
            GenericWrite::for_change(change, planning, builder)
        }
        _ => None,
    }
}

/// The bound form of a statement with the write's shape; `None` if a constant needs a cast.
fn bind_generic(generic: &GenericWrite, syntax: WriteSyntax<'_>) -> Option<BoundStatement> {
    let WriteSyntax::Insert(insert) = syntax else { return generic.bind_change() };
    let InsertSource::Values(values, None) = &insert.source else { return None };
    generic.bind_insert(values)
}
