//! The state that the plans of one writing statement share, and the planning of its bound queries.

use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::statement::{BoundStatement, WritePolicies};
use meridian_planner_catalog::origins::traced_columns;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::spool::StoredRows;
use meridian_planner_syntax::cacheable::CacheableStatement;
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_proto::catalog::Table;
use tokio_util::sync::CancellationToken;
use tracing::debug;

use super::executor::WriteExecutor;
use super::generic_write::GenericWrite;
use super::routine_host::RoutineHost;
use crate::plan_cache::PlanRequest;
use crate::query::PlannedQuery;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::check;
use crate::write::policies::PolicyChecker;

pub(crate) struct WriteContext<'a> {
    pub catalog: &'a StatementCatalog,
    pub parameters: &'a [ScalarValue],
    pub cancel: &'a CancellationToken,
    pub stored: StoredRows,
    /// The whole statement, and the query whose plan it finds in the cache.
    pub cacheable: Option<(CacheableStatement<'a>, &'a OutputQuery)>,
    pub(super) environment: OnceLock<Arc<StatementEnvironment>>,
    /// The cached write from which the statement was bound.
    pub(super) generic: Option<&'a GenericWrite>,
    /// The statement as it was written. A cached change has no query, and is bound from this if it needs one.
    pub(super) syntax: Option<WriteSyntax<'a>>,
    /// The plan cache's answer for the cacheable query, if it was asked before the statement began.
    pub(super) early_lookup: Mutex<Option<CacheLookup>>,
}

/// A statement that has its table locks and privileges, with the snapshot at which it was bound.
pub(crate) struct LockedWrite {
    pub bound: BoundStatement,
    pub generic: Option<Arc<GenericWrite>>,
    pub snapshot: StatementSnapshot,
    pub catalog: StatementCatalog,
    pub environment: Arc<StatementEnvironment>,
}

pub(super) enum CacheLookup {
    Found(PlannedQuery),
    Missing,
    /// The cache has failed. That counts against this shape only if the statement itself can be planned.
    Failed,
}

impl<'a> WriteContext<'a> {
    pub(crate) fn new(
        catalog: &'a StatementCatalog,
        parameters: &'a [ScalarValue],
        cancel: &'a CancellationToken,
    ) -> Self {
        Self {
            catalog,
            parameters,
            cancel,
            stored: StoredRows::default(),
            cacheable: None,
            environment: OnceLock::new(),
            generic: None,
            syntax: None,
            early_lookup: Mutex::default(),
        }
    }

    /// The Arrow schema of the statement's target.
    pub(super) fn schema_of(&self, target: &Table) -> SchemaRef {
        self.generic.map_or_else(|| target.schema.arrow(), |generic| Arc::clone(&generic.schema))
    }

    /// The context of the queries that read these rows in place of FROM.
    pub(super) fn with_input(&self, input: Arc<dyn TableProvider>) -> Self {
        Self {
            stored: self.stored.with_input(input),
            environment: self.environment.clone(),
            early_lookup: Mutex::default(),
            ..*self
        }
    }
}

impl WriteExecutor<'_> {
    pub(crate) fn planning_in<'a>(&'a self, context: &WriteContext<'a>) -> StatementPlanner<'a> {
        StatementPlanner::new(&self.session.gateway.base, self.environment_in(context), context.catalog)
    }

    pub(super) fn policies_in(
        &self,
        policies: &WritePolicies,
        table: &Table,
        context: &WriteContext<'_>,
    ) -> Result<PolicyChecker, SqlError> {
        if policies.is_empty() {
            return Ok(PolicyChecker::default());
        }
        self.policy_checker(policies, table, &self.planning_in(context), context.catalog, context.cancel)
    }

    /// All plans get the same clocks. A trigger may have opened a transaction or changed settings, though.
    pub(super) fn environment_in(&self, context: &WriteContext<'_>) -> Arc<StatementEnvironment> {
        let first = context.environment.get_or_init(|| self.session.environment());
        if !self.session.code_context().has_run_routine {
            return Arc::clone(first);
        }
        let now = Arc::unwrap_or_clone(self.session.environment());
        Arc::new(StatementEnvironment { statement_us: first.statement_us.max(now.transaction_us), ..now })
    }

    pub(crate) async fn plan_output(
        &self,
        rows: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<PlannedQuery, SqlError> {
        let (plan, columns) = {
            let planning = self.planning_in(context);
            let planned = planning.output(rows, &context.stored)?;
            let columns = traced_columns(&planned.plan, planned.columns.clone());
            (planning.optimize(planned)?, columns)
        };
        Ok(PlannedQuery {
            columns,
            plan: self.session.physical(&plan, context.cancel).await?,
            was_cached: false,
            locks_rows: false,
        })
    }

    /// Like [`Self::plan_output`], with a cached plan if there is one.
    pub(super) async fn plan_source(
        &self,
        rows: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        let lookup = Box::pin(self.cached_plan(rows, context)).await?;
        if let CacheLookup::Found(planned) = lookup {
            return Ok(planned.plan);
        }
        let planned = self.plan_output(rows, context).await?;
        if let (CacheLookup::Failed, Some((statement, _))) = (lookup, context.cacheable) {
            self.session.gateway.plans.note_failure(statement.fingerprint());
        }
        Ok(planned.plan)
    }

    pub(super) async fn cached_plan(
        &self,
        rows: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<CacheLookup, SqlError> {
        let WriteContext { catalog, parameters, cancel, .. } = *context;
        // A cached plan must not depend on tables that only this transaction has changed.
        let may_be_cached = self.session.caches_plans() && catalog.overlay.is_empty();
        let cacheable = context.cacheable.filter(|(_, query)| may_be_cached && std::ptr::eq(*query, rows));
        let Some((statement, _)) = cacheable else { return Ok(CacheLookup::Missing) };
        if let Some(lookup) = context.early_lookup.lock().unwrap_or_else(PoisonError::into_inner).take() {
            return Ok(lookup);
        }
        let request = PlanRequest {
            statement,
            parameters,
            environment: &self.environment_in(context),
            catalog,
            base: &self.session.gateway.base,
            takes_fast_path: self.session.takes_fast_path(catalog),
        };
        match self.session.plan_cached(&request, cancel).await {
            Ok(planned) => Ok(planned.map_or(CacheLookup::Missing, CacheLookup::Found)),
            Err(error) => {
                debug!(%error, "the cached plan of a write was not used");
                check(cancel).map(|()| CacheLookup::Failed)
            }
        }
    }
}
