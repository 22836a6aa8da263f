//! Lets a running write find the plans of its statement in the gateway's cache, and bind that statement again.

use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::query_places::{QueryPlace, QueryVariant};
use meridian_planner_binder::statement::BoundStatement;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::generic_rows::GivenRows;
use meridian_planner_generic::template::{StatementQuery, shape_of};
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::{CacheLookup, CachedStatement, WriteContext};
use tracing::debug;

use crate::context::GatewayContext;
use crate::plan_cache::PlanRequest;
use crate::query::cache_keys::caches_plans;
use crate::query::{PlannedQuery, plan_cached};
use crate::session::Session;
use crate::stream::check;

pub(crate) struct CachedWrite<'a> {
    gateway: Arc<GatewayContext>,
    syntax: WriteSyntax<'a>,
    /// The binding of `syntax`, whose queries find their plans in the cache.
    bound: &'a BoundStatement,
    /// The form that the caller has given to the main query.
    main_variant: QueryVariant,
    takes_fast_path: bool,
    /// The cache's answer, if it was asked before the statement began.
    early_lookup: Mutex<Option<CacheLookup>>,
}

impl<'a> CachedWrite<'a> {
    pub(crate) fn new(
        session: &Session,
        syntax: WriteSyntax<'a>,
        bound: &'a BoundStatement,
        catalog: &StatementCatalog,
    ) -> Self {
        Self {
            gateway: Arc::clone(&session.gateway),
            syntax,
            bound,
            main_variant: QueryVariant::Whole,
            takes_fast_path: session.takes_fast_path(catalog),
            early_lookup: Mutex::default(),
        }
    }

    pub(super) fn with_early_lookup(self, lookup: Option<CacheLookup>) -> Self {
        Self { early_lookup: Mutex::new(lookup), ..self }
    }

    pub(super) fn with_main_variant(self, main_variant: QueryVariant) -> Self {
        Self { main_variant, ..self }
    }

    async fn look_up(
        &self,
        place: QueryPlace,
        context: &WriteContext<'_>,
        environment: Arc<StatementEnvironment>,
    ) -> Result<CacheLookup, SqlError> {
        let WriteContext { catalog, parameters, cancel, .. } = *context;
        let Some(statement) = CacheableStatement::of_write(self.syntax) else { return Ok(CacheLookup::Missing) };

        // A cached plan must not depend on tables that only this transaction has changed.
        if !caches_plans(&environment.settings(), &environment.evaluation) || !catalog.overlay.is_empty() {
            return Ok(CacheLookup::Missing);
        }
        if let Some(lookup) = self.early_lookup.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Ok(lookup);
        }

        let Some(rows) = GivenRows::of(&context.stored) else { return Ok(CacheLookup::Missing) };
        let request = PlanRequest {
            statement,
            query: Some(StatementQuery { place, rows }),
            parameters,
            environment: &environment,
            catalog,
            base: &self.gateway.base,
            takes_fast_path: self.takes_fast_path,
        };
        match plan_cached(&self.gateway, &request, cancel).await {
            Ok(Some(PlannedQuery { columns, plan, was_cached, .. })) => {
                Ok(CacheLookup::Found { columns, plan, was_cached })
            }
            Ok(None) => Ok(CacheLookup::Missing),
            Err(error) => {
                debug!(%error, "the cached plan of a write was not used");
                check(cancel)?;
                Ok(CacheLookup::Failed(place))
            }
        }
    }
}

impl CachedStatement for CachedWrite<'_> {
    fn place_of(&self, rows: &OutputQuery, variant: QueryVariant) -> Option<QueryPlace> {
        let mut place = self.bound.place_of(rows)?;
        place.variant =
            if place.is_main_query() && variant == QueryVariant::Whole { self.main_variant } else { variant };
        Some(place)
    }

    fn find_plan<'a>(
        &'a self,
        place: QueryPlace,
        context: &'a WriteContext<'a>,
        environment: Arc<StatementEnvironment>,
    ) -> BoxFuture<'a, Result<CacheLookup, SqlError>> {
        Box::pin(self.look_up(place, context, environment))
    }

    fn note_failure(&self, place: QueryPlace) {
        if let Some(statement) = CacheableStatement::of_write(self.syntax) {
            self.gateway.plans.note_failure(&shape_of(statement, place));
        }
    }

    fn bind_again(&self, planning: &StatementPlanner) -> Result<BoundStatement, SqlError> {
        planning.bind_write(self.syntax)
    }
}
