//! Lets a running write find the plans of its statement in the gateway's cache, and bind that statement again.

use std::sync::{Arc, Mutex, PoisonError};

use futures::future::BoxFuture;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::BoundStatement;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_write::executors::{CacheLookup, CachedStatement, WriteContext};
use tracing::debug;

use crate::context::GatewayContext;
use crate::plan_cache::PlanRequest;
use crate::query::cache_keys::caches_plans;
use crate::query::plan_cached;
use crate::session::Session;
use crate::stream::check;

pub(crate) struct CachedWrite<'a> {
    gateway: Arc<GatewayContext>,
    syntax: WriteSyntax<'a>,
    /// The whole statement, and the query whose plan it finds in the cache.
    cacheable: Option<(CacheableStatement<'a>, &'a OutputQuery)>,
    takes_fast_path: bool,
    /// The cache's answer, if it was asked before the statement began.
    early_lookup: Mutex<Option<CacheLookup>>,
}

impl<'a> CachedWrite<'a> {
    pub(crate) fn new(
        session: &Session,
        syntax: WriteSyntax<'a>,
        query: Option<&'a OutputQuery>,
        catalog: &StatementCatalog,
    ) -> Self {
        Self {
            gateway: Arc::clone(&session.gateway),
            syntax,
            cacheable: CacheableStatement::of_write(syntax).zip(query),
            takes_fast_path: session.takes_fast_path(catalog),
            early_lookup: Mutex::default(),
        }
    }

    pub(super) fn with_early_lookup(self, lookup: Option<CacheLookup>) -> Self {
        Self { early_lookup: Mutex::new(lookup), ..self }
    }

    async fn look_up(
        &self,
        context: &WriteContext<'_>,
        environment: Arc<StatementEnvironment>,
    ) -> Result<CacheLookup, SqlError> {
        let WriteContext { catalog, parameters, cancel, .. } = *context;
        let Some((statement, _)) = self.cacheable else { return Ok(CacheLookup::Missing) };

        // A cached plan must not depend on tables that only this transaction has changed.
        if !caches_plans(&environment.settings(), &environment.evaluation) || !catalog.overlay.is_empty() {
            return Ok(CacheLookup::Missing);
        }
        if let Some(lookup) = self.early_lookup.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Ok(lookup);
        }

        let request = PlanRequest {
            statement,
            parameters,
            environment: &environment,
            catalog,
            base: &self.gateway.base,
            takes_fast_path: self.takes_fast_path,
        };
        match plan_cached(&self.gateway, &request, cancel).await {
            Ok(Some(planned)) => Ok(CacheLookup::Found { plan: planned.plan, was_cached: planned.was_cached }),
            Ok(None) => Ok(CacheLookup::Missing),
            Err(error) => {
                debug!(%error, "the cached plan of a write was not used");
                check(cancel)?;
                Ok(CacheLookup::Failed)
            }
        }
    }
}

impl CachedStatement for CachedWrite<'_> {
    fn caches(&self, rows: &OutputQuery) -> bool {
        self.cacheable.is_some_and(|(_, query)| std::ptr::eq(query, rows))
    }

    fn find_plan<'a>(
        &'a self,
        context: &'a WriteContext<'a>,
        environment: Arc<StatementEnvironment>,
    ) -> BoxFuture<'a, Result<CacheLookup, SqlError>> {
        Box::pin(self.look_up(context, environment))
    }

    fn note_failure(&self) {
        if let Some((statement, _)) = self.cacheable {
            self.gateway.plans.note_failure(statement.fingerprint());
        }
    }

    fn bind_again(&self, planning: &StatementPlanner) -> Result<BoundStatement, SqlError> {
        planning.bind_write(self.syntax)
    }
}
