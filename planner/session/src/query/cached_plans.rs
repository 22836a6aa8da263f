//! Plans a query through the plan cache.

use std::sync::Arc;

use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_generic::key::key_of_values;
use meridian_planner_generic::template::NewTemplate;
use meridian_planner_physical::joins::{JoinStageOptions, has_joins, prepare};
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::statement::QueryStatement;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::cache_keys::{NO_FINGERPRINT, refusal_of};
use crate::context::GatewayContext;
use crate::plan_cache::{CacheAnswer, PlanRequest, PlanTemplate};
use crate::session::Session;
use crate::state::observed_plans::CacheReport;
use crate::stream::{cancellable, check};

/// A query that is ready to be executed.
pub(crate) struct PlannedQuery {
    pub columns: Vec<OutputColumn>,
    pub plan: Arc<dyn ExecutionPlan>,
    /// Whether the plan came from the plan cache.
    pub was_cached: bool,
    /// Whether the query has row locks, as within a view. The plan would not take them, and must not run.
    pub locks_rows: bool,
}

impl Session {
    pub(super) async fn plan_through_cache(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        catalog: &StatementCatalog,
        environment: Arc<StatementEnvironment>,
        cancel: &CancellationToken,
    ) -> Result<PlannedQuery, SqlError> {
        let gateway = Arc::clone(&self.gateway);
        let mut failed = None;
        match self.make_request(&gateway, query, parameters, catalog, &environment) {
            Err(reason) => note_refusal(self.observed_plans.cache_report.as_deref(), reason),
            Ok(request) => match plan_cached(&gateway, &request, cancel).await {
                Ok(Some(planned)) => return Ok(planned),
                Ok(None) => {}
                Err(error) => {
                    debug!(%error, "a plan was not cached");
                    note_refusal(self.observed_plans.cache_report.as_deref(), &error.message);
                    failed = Some(request);
                }
            },
        }

        check(cancel)?;
        let tree = query.tree()?;
        let planned = Box::pin(self.plan_by(catalog, Arc::clone(&environment), &tree, parameters, cancel)).await?;
        if let Some(request) = failed {
            gateway.plans.note_failure(&request.shape(), &catalog.view);
        }
        Ok(planned)
    }

    /// `None` unless the query has a cached plan that looked nothing up in its catalog.
    pub(super) async fn plan_independently(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        catalog: &StatementCatalog,
        environment: &Arc<StatementEnvironment>,
        cancel: &CancellationToken,
    ) -> Option<PlannedQuery> {
        let gateway = Arc::clone(&self.gateway);
        let request = self.make_request(&gateway, query, parameters, catalog, environment).ok()?;
        let template = gateway.plans.find_independent_plan(&request)?;
        let plan = make_ready(template.plan(&request).await.ok()?, &request, cancel).ok()?;
        Some(PlannedQuery { columns: template.columns().to_vec(), plan, was_cached: true, locks_rows: false })
    }

    /// The error is the reason for which the query does not use the cache.
    fn make_request<'a>(
        &self,
        gateway: &'a GatewayContext,
        query: &'a QueryStatement,
        parameters: &'a [ScalarValue],
        catalog: &'a StatementCatalog,
        environment: &'a Arc<StatementEnvironment>,
    ) -> Result<PlanRequest<'a>, &'static str> {
        if let Some(reason) = refusal_of(environment, catalog) {
            return Err(reason);
        }
        Ok(PlanRequest {
            statement: CacheableStatement::of_query(query).ok_or(NO_FINGERPRINT)?,
            query: None,
            parameters,
            environment,
            catalog,
            base: &gateway.base,
            is_explained: self.observed_plans.is_explained,
        })
    }
}

pub(crate) fn note_refusal(report: Option<&CacheReport>, reason: &str) {
    if let Some(report) = report {
        report.refusal.get_or_init(|| reason.to_owned());
    }
}

/// Plans a query from the cache; `None` if the cache has no plan for it, or none for its values. An error tells why
/// its plan cannot be cached. The query may still be planned without the cache.
pub(crate) async fn plan_cached(
    gateway: &GatewayContext,
    request: &PlanRequest<'_>,
    cancel: &CancellationToken,
) -> Result<Option<PlannedQuery>, SqlError> {
    let template = match gateway.plans.find_plan(request) {
        CacheAnswer::Hit(template) => template,
        CacheAnswer::Recurring => return Box::pin(plan_for_cache(gateway, request, cancel)).await,
        // EXPLAIN tells at once whether a plan could be cached.
        CacheAnswer::New if request.is_explained => {
            return Box::pin(make_template(request, cancel)).await.map(|_| None);
        }
        CacheAnswer::New => return Ok(None),
    };

    // EXPLAIN must learn of the relations that only the owner of a view may read, as the lookups tell their catalog.
    if request.is_explained && !template.lookups().hold_in(request.catalog) {
        return Ok(None);
    }
    let plan = match cancellable(cancel, template.plan(request)).await {
        Ok(plan) => make_ready(plan, request, cancel)?,
        Err(error) => {
            debug!(%error, "a cached plan does not fit the values of its statement");
            return check(cancel).map(|()| None);
        }
    };
    Ok(Some(PlannedQuery { columns: template.columns().to_vec(), plan, was_cached: true, locks_rows: false }))
}

async fn plan_for_cache(
    gateway: &GatewayContext,
    request: &PlanRequest<'_>,
    cancel: &CancellationToken,
) -> Result<Option<PlannedQuery>, SqlError> {
    let NewTemplate { shape, template, plan } = make_template(request, cancel).await?;
    let Some(plan) = plan else { return Ok(None) };

    let plan = make_ready(plan, request, cancel)?;
    let columns = template.columns().to_vec();
    gateway.plans.insert_plan(request, shape, &Arc::new(template));
    Ok(Some(PlannedQuery { columns, plan, was_cached: false, locks_rows: false }))
}

async fn make_template(request: &PlanRequest<'_>, cancel: &CancellationToken) -> Result<NewTemplate, SqlError> {
    let made = cancellable(cancel, PlanTemplate::make_and_plan(request)).await?;
    if key_of_values(&made.shape, request).is_none() {
        return Err(SqlError::unsupported("the plan depends on values that are too long, or are records"));
    }
    Ok(made)
}

fn make_ready(
    plan: Arc<dyn ExecutionPlan>,
    request: &PlanRequest<'_>,
    cancel: &CancellationToken,
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    let options = JoinStageOptions::new(&request.environment.settings(), cancel);
    if !has_joins(&plan) {
        return Ok(options.finish(plan)?);
    }
    Ok(prepare(plan, options)?)
}
