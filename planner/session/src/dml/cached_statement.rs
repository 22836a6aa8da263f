//! Lets a running write find the plans of its statement in the gateway's cache, and bind that statement again.

use std::sync::Arc;

use futures::future::BoxFuture;
use meridian_cluster::CatalogView;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::query_places::{QueryPlace, QueryVariant};
use meridian_planner_binder::statement::{BoundOperation, BoundStatement};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::generic_rows::GivenRows;
use meridian_planner_generic::template::{StatementQuery, shape_of};
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::{CacheLookup, CachedStatement, WriteContext};
use parking_lot::Mutex;
use tracing::debug;

use crate::context::GatewayContext;
use crate::plan_cache::PlanRequest;
use crate::query::cache_keys::{NO_FINGERPRINT, refusal_of};
use crate::query::cached_plans::{PlannedQuery, note_refusal, plan_cached};
use crate::session::Session;
use crate::state::observed_plans::CacheReport;
use crate::stream::check;

pub(crate) struct CachedWrite<'a> {
    gateway: Arc<GatewayContext>,
    syntax: WriteSyntax<'a>,
    /// The binding of `syntax`, whose queries find their plans in the cache.
    bound: &'a BoundStatement,
    /// The form that the caller has given to the main query.
    main_variant: QueryVariant,
    view: Arc<CatalogView>,
    /// `None` unless the statement is under EXPLAIN.
    report: Option<Arc<CacheReport>>,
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
            view: Arc::clone(&catalog.view),
            report: session.observed_plans.cache_report.clone(),
            early_lookup: Mutex::default(),
        }
    }

    pub(super) fn with_early_lookup(self, lookup: Option<CacheLookup>) -> Self {
        Self { early_lookup: Mutex::new(lookup), ..self }
    }

    pub(super) fn with_main_variant(self, main_variant: QueryVariant) -> Self {
        Self { main_variant, ..self }
    }

    fn refuse(&self, reason: &str) -> CacheLookup {
        note_refusal(self.report.as_deref(), reason);
        CacheLookup::Missing
    }

    async fn look_up(
        &self,
        place: QueryPlace,
        context: &WriteContext<'_>,
        environment: Arc<StatementEnvironment>,
    ) -> Result<CacheLookup, SqlError> {
        let WriteContext { catalog, parameters, cancel, .. } = *context;
        let Some(statement) = CacheableStatement::of_write(self.syntax) else { return Ok(self.refuse(NO_FINGERPRINT)) };
        if let Some(reason) = refusal_of(&environment, catalog) {
            return Ok(self.refuse(reason));
        }
        if let Some(lookup) = self.early_lookup.lock().take() {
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
            is_explained: self.report.is_some(),
        };
        match plan_cached(&self.gateway, &request, cancel).await {
            Ok(Some(PlannedQuery { columns, plan, was_cached, .. })) => {
                Ok(CacheLookup::Found { columns, plan, was_cached })
            }
            Ok(None) => Ok(CacheLookup::Missing),
            Err(error) => {
                debug!(%error, "the cached plan of a write was not used");
                note_refusal(self.report.as_deref(), &error.message);
                check(cancel)?;
                Ok(CacheLookup::Failed(place))
            }
        }
    }
}

impl CachedStatement for CachedWrite<'_> {
    fn place_of(&self, rows: &OutputQuery, variant: QueryVariant) -> Option<QueryPlace> {
        let Some(mut place) = self.bound.place_of(rows) else {
            match &self.bound.main {
                BoundOperation::Change(change) if std::ptr::eq(&change.rows, rows) => {
                    self.refuse("the rows to change are found by a join, a subquery or a cursor");
                }
                BoundOperation::Merge(merge) if std::ptr::eq(&merge.join, rows) => {
                    self.refuse("the rows of a MERGE are found by a join");
                }
                BoundOperation::Lock(lock) if std::ptr::eq(&lock.rows, rows) => {
                    self.refuse("the place of a row lock depends on the constants");
                }
                _ => {}
            }
            return None;
        };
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
        Box::pin(async move {
            let lookup = self.look_up(place, context, environment).await?;
            if let Some(report) = &self.report {
                report.note_lookup(matches!(lookup, CacheLookup::Found { was_cached: true, .. }));
            }
            Ok(lookup)
        })
    }

    fn note_failure(&self, place: QueryPlace) {
        if let Some(statement) = CacheableStatement::of_write(self.syntax) {
            self.gateway.plans.note_failure(&shape_of(statement, place), &self.view);
        }
    }

    fn bind_again(&self, planning: &StatementPlanner) -> Result<BoundStatement, SqlError> {
        planning.bind_write(self.syntax)
    }
}
