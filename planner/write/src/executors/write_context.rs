//! The state that the plans of one writing statement share, and the planning of its bound queries.

use std::sync::{Arc, OnceLock};

use arrow::datatypes::SchemaRef;
use datafusion::catalog::TableProvider;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::OutputColumn;
use meridian_planner_binder::output::OutputQuery;
use meridian_planner_binder::query_places::{QueryPlace, QueryVariant};
use meridian_planner_binder::statement::{BoundStatement, WritePolicies};
use meridian_planner_catalog::origins::traced_columns;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::spool::{MemoryRows, StoredRows};
use meridian_planner_logical::variants::make_variant;
use meridian_proto::catalog::Table;
use tokio_util::sync::CancellationToken;

use super::executor::WriteExecutor;
use super::generic_write::GenericWrite;
use crate::parts::policies::PolicyChecker;

pub struct WriteContext<'a> {
    pub catalog: &'a StatementCatalog,
    pub parameters: &'a [ScalarValue],
    pub cancel: &'a CancellationToken,
    pub stored: StoredRows,
    /// The environment in which the statement began; filled by its first use, unless the statement was bound in one.
    pub environment: OnceLock<Arc<StatementEnvironment>>,
    /// The cached write from which the statement was bound.
    pub generic: Option<&'a GenericWrite>,
    /// `None` if no cache knows the statement.
    pub cache: Option<&'a dyn CachedStatement>,
}

/// A statement as the host's caches know it.
pub trait CachedStatement: Sync {
    /// `None` unless this is a query of the statement whose plan may be cached.
    fn place_of(&self, rows: &OutputQuery, variant: QueryVariant) -> Option<QueryPlace>;

    /// Looks for the plan of a query. Each call gives a plan of its own, since no plan can run twice.
    fn find_plan<'a>(
        &'a self,
        place: QueryPlace,
        context: &'a WriteContext<'a>,
        environment: Arc<StatementEnvironment>,
    ) -> BoxFuture<'a, Result<CacheLookup, SqlError>>;

    /// Notes that the query could be planned without the cache, after [`CacheLookup::Failed`].
    fn note_failure(&self, place: QueryPlace);

    /// Binds the statement as it was written. A generic change has no query of its own.
    fn bind_again(&self, planning: &StatementPlanner) -> Result<BoundStatement, SqlError>;
}

/// A query that is ready to run.
pub(super) struct PlannedRows {
    pub columns: Vec<OutputColumn>,
    pub plan: Arc<dyn ExecutionPlan>,
}

pub enum CacheLookup {
    Found {
        columns: Vec<OutputColumn>,
        plan: Arc<dyn ExecutionPlan>,
        /// Whether an earlier statement has made the generic plan.
        was_cached: bool,
    },
    Missing,
    /// The cache has failed. That counts against this shape only if the statement itself can be planned.
    Failed(QueryPlace),
}

impl<'a> WriteContext<'a> {
    pub fn new(catalog: &'a StatementCatalog, parameters: &'a [ScalarValue], cancel: &'a CancellationToken) -> Self {
        Self {
            catalog,
            parameters,
            cancel,
            stored: StoredRows::default(),
            environment: OnceLock::new(),
            generic: None,
            cache: None,
        }
    }

    /// The Arrow schema of the statement's target.
    pub(super) fn schema_of(&self, target: &Table) -> SchemaRef {
        self.generic.map_or_else(|| target.schema.arrow(), |generic| Arc::clone(&generic.schema))
    }

    /// The context of the queries that read these rows in place of FROM.
    pub(super) fn with_input(&self, input: Arc<dyn TableProvider>) -> Self {
        Self { stored: self.stored.with_input(input), environment: self.environment.clone(), ..*self }
    }

    /// Whether the queries read at most one row in place of FROM.
    pub(super) fn has_single_input(&self) -> bool {
        let input = self.stored.input.as_ref().and_then(|input| input.downcast_ref::<MemoryRows>());
        input.is_some_and(|input| input.0.num_rows() <= 1)
    }

    /// Tells the cache of its failure, once the query has been planned without it.
    pub(super) fn note_planned_without(&self, lookup: &CacheLookup) {
        if let (CacheLookup::Failed(place), Some(cache)) = (lookup, self.cache) {
            cache.note_failure(*place);
        }
    }
}

impl WriteExecutor<'_> {
    pub(super) fn planning_in<'a>(&'a self, context: &WriteContext<'a>) -> StatementPlanner<'a> {
        StatementPlanner::new(self.host.node().base_state(), self.environment_in(context), context.catalog)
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
        let first = context.environment.get_or_init(|| self.host.environment());
        if !self.host.routine_context().has_run_routine {
            return Arc::clone(first);
        }
        let now = Arc::unwrap_or_clone(self.host.environment());
        Arc::new(StatementEnvironment { statement_us: first.statement_us, ..now })
    }

    pub(super) async fn plan_output(
        &self,
        rows: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<PlannedRows, SqlError> {
        let (plan, columns) = {
            let planning = self.planning_in(context);
            let planned = planning.output(rows, &context.stored)?;
            let columns = traced_columns(&planned.plan, planned.columns.clone());
            (planning.optimize(planned)?, columns)
        };

        let plan = self.plan_physically(&plan, context.cancel).await?;
        Ok(PlannedRows { columns, plan })
    }

    /// Plans a query of the statement for EXPLAIN.
    pub fn explain_query<'a>(
        &'a self,
        rows: &'a OutputQuery,
        context: &'a WriteContext<'a>,
    ) -> BoxFuture<'a, Result<Arc<dyn ExecutionPlan>, SqlError>> {
        Box::pin(async move {
            // The plan then shows the CTEs themselves, where a cached one would read their stored rows.
            if context.stored.is_explained {
                return Ok(self.plan_output(rows, context).await?.plan);
            }
            self.plan_source(rows, context).await
        })
    }

    /// Like [`Self::plan_output`], with a cached plan if there is one.
    pub(super) async fn plan_variant(
        &self,
        rows: &OutputQuery,
        variant: QueryVariant,
        context: &WriteContext<'_>,
    ) -> Result<PlannedRows, SqlError> {
        let lookup = self.find_cached_plan(rows, variant, context).await?;
        if let CacheLookup::Found { columns, plan, .. } = lookup {
            return Ok(PlannedRows { columns, plan });
        }

        let query = make_variant(rows, variant, &context.stored).ok_or_else(SqlError::changed_rows)?;
        let planned = Box::pin(self.plan_output(&query, context)).await?;
        context.note_planned_without(&lookup);
        Ok(planned)
    }

    /// The plan of a query whose rows are written.
    pub(super) async fn plan_source(
        &self,
        rows: &OutputQuery,
        context: &WriteContext<'_>,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        Ok(self.plan_variant(rows, QueryVariant::Whole, context).await?.plan)
    }

    pub(super) async fn find_cached_plan(
        &self,
        rows: &OutputQuery,
        variant: QueryVariant,
        context: &WriteContext<'_>,
    ) -> Result<CacheLookup, SqlError> {
        let Some(cache) = context.cache else { return Ok(CacheLookup::Missing) };
        let Some(place) = cache.place_of(rows, variant) else { return Ok(CacheLookup::Missing) };
        cache.find_plan(place, context, self.environment_in(context)).await
    }
}
