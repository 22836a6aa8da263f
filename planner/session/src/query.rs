//! SELECT. A query is planned for one snapshot of the cluster, and its rows are returned as a stream.

pub(crate) mod cache_keys;
pub(crate) mod cached_plans;
mod spool;
mod sent_rows;
pub(crate) mod lazy;
mod binary_form;
pub(crate) mod cursors;

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::SessionState;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use futures::StreamExt;
use meridian_cluster::CatalogView;
use meridian_planner_base::command_tag::RowCommand;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::evaluation::EvaluationState;
use meridian_planner_base::outcome::{OutputColumn, StatementOutcome};
use meridian_planner_base::settings::search_path::schemas_of_path;
use meridian_planner_binder::types::{ExprType, OID, Typmod};
use meridian_planner_catalog::backups::BackupAccess;
use meridian_planner_catalog::origins::{traced_columns, traced_columns_by};
use meridian_planner_catalog::statement_catalog::{AsOfState, CatalogOverlay, PolicySubject, StatementCatalog};
use meridian_planner_catalog::system::is_system_name;
use meridian_planner_generic::generic_catalog::GenericCatalog;
use meridian_planner_generic::generic_scan::table_of_scan;
use meridian_planner_logical::functions::identifiers::keep_oids;
use meridian_planner_logical::functions::session::clock_us;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_logical::spool::StoredRows;
use meridian_planner_physical::analyze::StatisticsCollector;
use meridian_planner_physical::joins::{JoinStageOptions, prepare};
use meridian_planner_physical::keyed::KeyedExec;
use meridian_planner_physical::operators::StringLength;
use meridian_planner_physical::query_source::QuerySource;
use meridian_planner_physical::shuffle::await_statistics;
use meridian_planner_physical::source::{ClusterSource, FragmentSource, NoSnapshotSource, ReadStamp};
use meridian_planner_physical::table::analyze_tables;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{QueryStatement, Statement};
use meridian_planner_syntax::statements::writes::WriteSyntax;
use meridian_planner_syntax::trees::{columns_query, parse_query_text};
use meridian_planner_syntax::types::VARCHAR_LENGTH_MAX;
use meridian_proto::sqlstate::{INTERNAL_ERROR, INVALID_TEXT_REPRESENTATION};
use meridian_proto::{SqlType, TableId};
use parking_lot::Mutex;
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

pub(crate) use self::cached_plans::PlannedQuery;
use self::lazy::LazyStart;
use crate::plan_cache::{CacheAnswer, DescribedQuery, has_join};
use crate::results::{StatementDescription, default_to_text, done};
use crate::session::Session;
use crate::state::temporary::TemporaryTables;
use crate::statement_snapshot::{StatementSnapshot, meta_deadline};
use crate::stream::{cancellable, check, collect, start};

impl Session {
    pub(crate) fn environment(&self) -> Arc<StatementEnvironment> {
        let statement_us = self.routine_state.level.statement_us.unwrap_or_else(clock_us);
        let transaction_us = self.transaction.as_ref().map_or(statement_us, |open| open.started_us());
        let format = Arc::new(self.current_settings().format(Some(transaction_us)));
        let may_set_role = self.routine_state.check_may_set_role("role").is_ok();

        Arc::new(StatementEnvironment {
            settings: Arc::clone(&self.settings),
            notices: Arc::clone(&self.notices),
            notifications: Some(Arc::clone(&self.notifications)),
            read_only: self.is_read_only(),
            user: self.role_name(),
            session_user: self.settings().text("session_authorization").to_owned(),
            roles: if may_set_role { Some(self.role_switch()) } else { None },
            database: self.database.clone(),
            database_id: self.database_id(),
            pid: self.pid,
            locks: Arc::clone(&self.gateway.locks),
            table_locks: Some(Arc::clone(&self.gateway.table_locks)),
            sequences: Arc::clone(&self.gateway.sequences),
            format,
            transaction_us,
            statement_us,
            evaluation: self.evaluation.clone(),
            variables: self.routine_state.variables(),
        })
    }

    /// The catalog of a statement that reads at `snapshot`.
    pub(crate) fn statement_catalog(&self, snapshot: &StatementSnapshot) -> StatementCatalog {
        self.catalog_of(Arc::clone(&snapshot.view), self.read_stamp(snapshot))
    }

    fn catalog_of(&self, view: Arc<CatalogView>, stamp: ReadStamp) -> StatementCatalog {
        let source = Arc::new(ClusterSource { cluster: self.gateway.cluster.clone(), stamp });
        let mut overlay = self.transaction.as_ref().map_or_else(CatalogOverlay::default, |open| open.overlay().clone());
        overlay.follow_intervals(&view);
        overlay.temporary = self.temporary.as_ref().map(TemporaryTables::namespace);
        if let Some(first_view) = self.transaction.as_ref().and_then(|open| open.first_view()) {
            overlay.keep_snapshot(first_view, &view);
        }
        overlay.past = self.past().map(|past| AsOfState { runs_as: self.role_name(), ..past.clone() });

        let role = self.role_name();
        let search_path = schemas_of_path(self.settings().text("search_path"), &role);

        let committed = if stamp.own.is_none() {
            Arc::clone(&source)
        } else {
            Arc::new(ClusterSource { cluster: source.cluster.clone(), stamp: ReadStamp { own: None, ..stamp } })
        };
        let collector = StatisticsCollector {
            view: Arc::clone(&view),
            source: Arc::clone(&committed) as Arc<dyn FragmentSource>,
            sizes: committed,
            context: self.gateway.tasks_for(StringLength::None),
            statistics: Arc::clone(&self.gateway.statistics),
            has_fresh_snapshot: stamp.snapshot.0 != 0
                && self.transaction.as_ref().is_none_or(|open| open.transaction_snapshot().is_none()),
        };

        let own_view = overlay.apply_to(Arc::clone(&view));
        self.with_routine_state(StatementCatalog {
            statistics_collector: Arc::new(collector),
            actor: self.actor(&own_view),
            view: own_view,
            source: self.source_of_rows(&source, view, overlay.first_view.clone()),
            overlay: Arc::new(overlay),
            is_system_name,
            maintenance: source,
            backups: Some(BackupAccess {
                runner: Arc::clone(&self.gateway.backups),
                notices: Arc::clone(&self.notices),
            }),
            database: self.database.clone(),
            search_path,
            is_in_view: false,
            view_owner: None,
            policy_subject: PolicySubject::Privileged,
            privileged_reads: Arc::clone(&self.privileged_reads),
            uses_scan_strategies: self.settings().is_on("meridian.enable_leaves"),
            settings: Arc::clone(&self.settings),
            activity: Arc::clone(&self.gateway.activity),
            named: self.named.clone(),
            deferred: self.transaction.as_ref().map(|open| open.deferred()),
            is_in_block: self.is_in_block(),
        })
    }

    /// A write in READ COMMITTED starts again when one of its tables changes. Any other statement reads on (R18).
    fn source_of_rows(
        &self,
        source: &Arc<ClusterSource>,
        view: Arc<CatalogView>,
        first_view: Option<Arc<CatalogView>>,
    ) -> Arc<dyn FragmentSource> {
        if self.routine_state.is_in_write() && first_view.is_none() {
            return Arc::clone(source) as Arc<dyn FragmentSource>;
        }
        Arc::new(QuerySource { source: ClusterSource::clone(source), view, first_view })
    }

    /// The newest catalog that this node has. No table can be read through it.
    pub(crate) fn current_catalog(&self) -> StatementCatalog {
        self.catalog_without_snapshot(self.gateway.cluster.catalog.current())
    }

    /// A function that reads a table through this catalog fails, instead of finding the table empty.
    pub(crate) fn catalog_without_snapshot(&self, view: Arc<CatalogView>) -> StatementCatalog {
        let stamp = ReadStamp { snapshot: 0.into(), version: view.version(), own: None, query: 0 };
        let mut catalog = self.catalog_of(view, stamp);
        // A reader has the snapshot of the statement that called its function.
        if !self.is_reader() {
            catalog.source = Arc::new(NoSnapshotSource);
        }
        catalog
    }

    /// A catalog for the analysis of a statement, not for its execution. It is the newest one that this node has, or
    /// with `confirmed` the newest one of the cluster.
    pub(crate) async fn describing_catalog(&mut self, confirmed: bool) -> Result<StatementCatalog, SqlError> {
        let cluster = self.gateway.cluster.clone();
        let mut view = cluster.catalog.current();
        if confirmed {
            let (_, version) = cluster.meta.timestamp(meta_deadline()).await?;
            view = cluster.catalog.wait_for(version, meta_deadline()).await?;
        }

        self.check_pending_ddl()?;
        Ok(self.catalog_without_snapshot(view))
    }

    /// Types of a prepared query's parameters and columns, from the plan cache if they are there.
    pub(crate) async fn describe_prepared(
        &mut self,
        query: &QueryStatement,
        known: &[Option<SqlType>],
    ) -> Result<(Vec<SqlType>, Vec<OutputColumn>), SqlError> {
        let catalog = self.describing_catalog(false).await?;
        if self.may_use_cache(&catalog)
            && let Some(fingerprint) = query.fingerprint()
        {
            let environment = self.environment();
            let described =
                DescribedQuery { fingerprint, declared: known, environment: &environment, catalog: &catalog };
            match self.gateway.plans.find_query_description(&described) {
                CacheAnswer::Hit(cached) => return Ok((cached.0.clone(), cached.1.clone().unwrap_or_default())),
                CacheAnswer::Recurring => {
                    let generic = GenericCatalog::new(&catalog);
                    let planning = StatementPlanner::new(&self.gateway.base, Arc::clone(&environment), &generic);
                    let analysed = analyse(planning, query.tree()?.as_ref(), known);
                    let findings = generic.finish();
                    if let (Ok((parameters, columns)), None) = (analysed, findings.refusal) {
                        let description = (parameters.clone(), Some(columns.clone()));
                        self.gateway.plans.insert_query_description(&described, findings.lookups, description);
                        return Ok((parameters, columns));
                    }
                }
                CacheAnswer::New => {}
            }
        }

        self.describe_query(query.tree()?.as_ref(), known).await
    }

    pub(crate) async fn describe_query(
        &mut self,
        query: &ast::Query,
        known: &[Option<SqlType>],
    ) -> Result<(Vec<SqlType>, Vec<OutputColumn>), SqlError> {
        self.describing(|session, catalog| analyse(session.planning(catalog), query, known)).await
    }

    pub(crate) fn describe_write(
        &self,
        catalog: &StatementCatalog,
        statement: &Statement,
        known: &[Option<SqlType>],
    ) -> Result<StatementDescription, SqlError> {
        let planning = self.planning(catalog);
        let syntax = syntax_of(statement)?;
        let Some(key) = self.make_description_key(syntax, known, catalog, planning.environment()) else {
            return analyse_write(planning, syntax, known);
        };

        match self.gateway.plans.find_write_description(&key, catalog) {
            CacheAnswer::Hit(cached) => Ok(StatementDescription::clone(&cached)),
            CacheAnswer::New => analyse_write(planning, syntax, known),
            CacheAnswer::Recurring => {
                let described = analyse_write(planning, syntax, known)?;
                self.gateway.plans.insert_write_description(key, catalog, described.clone());
                Ok(described)
            }
        }
    }

    /// The parameters, counted from 0, that a query compares with OIDs. Drivers look up an unknown type by
    /// `WHERE oid = $1`, and some send the value only as an `oid`.
    pub fn oid_parameters(&self, query: &QueryStatement) -> Result<Vec<usize>, SqlError> {
        let catalog = self.current_catalog();
        let tree = query.tree()?;
        let planning = self.planning(&catalog).with_types(&[]);
        planning.bind(&tree)?;
        let types = planning.parameter_types();
        Ok((0..types.len()).filter(|index| types[*index] == Some(OID)).collect())
    }

    /// Analyses a statement. This node's catalog may lag behind another gateway's DDL, so errors are confirmed.
    pub(crate) async fn describing<T>(
        &mut self,
        analysis: impl Fn(&Self, &StatementCatalog) -> Result<T, SqlError>,
    ) -> Result<T, SqlError> {
        let catalog = self.describing_catalog(false).await?;
        match analysis(self, &catalog) {
            Err(error) if error.sqlstate.starts_with("42") || error.sqlstate == INVALID_TEXT_REPRESENTATION => {}
            result => return result,
        }

        let catalog = self.describing_catalog(true).await?;
        analysis(self, &catalog)
    }

    pub(crate) fn planning<'a>(&'a self, catalog: &'a StatementCatalog) -> StatementPlanner<'a> {
        StatementPlanner::new(&self.gateway.base, self.environment(), catalog)
    }

    /// The catalog at a new snapshot.
    pub(crate) async fn catalog_now(&mut self, cancel: &CancellationToken) -> Result<StatementCatalog, SqlError> {
        let snapshot = self.statement_snapshot(cancel).await?;
        Ok(self.statement_catalog(&snapshot))
    }

    pub(crate) async fn select(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        if self.may_need_no_snapshot(query)
            && let Some(outcome) = Box::pin(self.select_without_snapshot(query, parameters, cancel)).await?
        {
            return Ok(outcome);
        }

        let snapshot = self.statement_snapshot(cancel).await?;
        self.select_at(snapshot, query, parameters, cancel).await
    }

    /// The first query of a transaction that keeps its snapshot must take it, whatever it reads.
    fn may_need_no_snapshot(&self, query: &QueryStatement) -> bool {
        query.fingerprint().is_some_and(|fingerprint| self.gateway.plans.may_be_independent(fingerprint))
            && !self.keeps_snapshot()
            && self.transaction.as_ref().is_none_or(|open| open.pinned().is_none())
    }

    /// Runs a query that depends neither on rows nor on the catalog. On a cluster, a timestamp would cost it a round.
    async fn select_without_snapshot(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<StatementOutcome>, SqlError> {
        let catalog = self.current_catalog();
        let environment = self.environment();
        let Some(planned) = self.plan_independently(query, parameters, &catalog, &environment, cancel).await else {
            return Ok(None);
        };

        self.check_pending_ddl()?;
        if let Some(open) = &mut self.transaction {
            open.next_command();
        }

        let PlannedQuery { columns, plan, .. } = planned;
        let schema = plan.schema();
        let rows = self.start_plan(plan, None, cancel).await?;
        let rows = self.first_rows(rows, || self.lazy_start(query, parameters, catalog, &environment, cancel)).await?;
        Ok(Some(StatementOutcome::Rows { columns, schema, rows, tag: RowCommand::Select }))
    }

    pub(crate) async fn select_at(
        &mut self,
        snapshot: StatementSnapshot,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let mut catalog = self.statement_catalog(&snapshot);
        let level = &self.routine_state.level;
        if level.reads_as_firing
            && let Some(source) = &level.firing_source
        {
            catalog.source = Arc::clone(source);
        }

        let environment = self.environment();
        let PlannedQuery { columns, plan, locks_rows, .. } =
            self.plan_through_cache(query, parameters, &catalog, Arc::clone(&environment), cancel).await?;

        self.check_readable(&snapshot.view)?;
        if !plan.downcast_ref().is_some_and(KeyedExec::names_row) {
            self.dml().flush_changes().await?;
        }

        if locks_rows {
            return Box::pin(self.dml().run_query(query, parameters, cancel)).await;
        }

        let schema = plan.schema();
        let rows = self.start_plan(plan, None, cancel).await?;
        let rows = self.first_rows(rows, || self.lazy_start(query, parameters, catalog, &environment, cancel)).await?;
        Ok(StatementOutcome::Rows { columns, schema, rows, tag: RowCommand::Select })
    }

    /// Like [`Self::select_for_copy`], for some columns of a table. An empty list stands for all.
    pub(crate) async fn select_columns_for_copy(
        &mut self,
        table: &QualifiedName,
        columns: &[String],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let query = QueryStatement::of_tree(columns_query(table, columns)?);
        self.select_for_copy(&query, cancel).await
    }

    /// Like [`Self::select`], for COPY TO.
    pub(crate) async fn select_for_copy(
        &mut self,
        query: &QueryStatement,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let snapshot = self.statement_snapshot(cancel).await?;
        let catalog = self.statement_catalog(&snapshot);
        let environment = self.environment();
        let PlannedQuery { columns, plan, locks_rows, .. } =
            self.plan_by(&catalog, Arc::clone(&environment), &*query.tree()?, &[], cancel).await?;

        self.check_readable(&snapshot.view)?;
        if locks_rows {
            return Box::pin(self.dml().run_query(query, &[], cancel)).await;
        }

        let schema = plan.schema();
        let rows = self.start_plan(plan, None, cancel).await?;
        let rows = self.first_rows(rows, || self.lazy_start(query, &[], catalog, &environment, cancel)).await?;
        Ok(StatementOutcome::Rows { columns, schema, rows, tag: RowCommand::Select })
    }

    /// The session may run other statements by the time that this plan is made.
    fn lazy_start(
        &self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        catalog: StatementCatalog,
        environment: &StatementEnvironment,
        cancel: &CancellationToken,
    ) -> LazyStart {
        let evaluation = self.evaluation.nested();
        evaluation.set(EvaluationState {
            is_lazy: true,
            stops_early: self.routine_state.is_nested(),
            ..self.evaluation.get()
        });

        let settings = Arc::new(Mutex::new(self.settings().clone()));
        let environment = Arc::new(StatementEnvironment { evaluation, settings, ..environment.clone() });
        let binary_columns = if self.routine_state.is_nested() { Vec::new() } else { self.binary_columns.clone() };
        let query = query.clone();
        let parameters = parameters.to_vec();
        let gateway = Arc::clone(&self.gateway);
        let options = self.join_options(cancel);

        Box::pin(async move {
            let plan = {
                let planning = StatementPlanner::new(&gateway.base, environment, &catalog).with_parameters(&parameters);
                let mut planned = planning.query(&*query.tree()?)?;
                keep_oids(&mut planned.plan, &binary_columns);
                planning.optimize(planned)?
            };
            let cancel = options.cancel.clone();
            start(prepare(uncut_plan_in(&gateway.base, &plan, &cancel).await?, options)?, &gateway, &cancel)
        })
    }

    /// Executes CALL: runs the query that calls the procedure, and discards its rows.
    pub(crate) async fn call(
        &mut self,
        query: &ast::Query,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let PlannedQuery { plan, .. } = self.plan_query(query, parameters, cancel).await?;
        let mut rows = start(plan, &self.gateway, cancel)?;
        while let Some(batch) = rows.next().await {
            batch?;
        }
        Ok(done("CALL"))
    }

    pub(crate) async fn plan_query(
        &mut self,
        query: &ast::Query,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<PlannedQuery, SqlError> {
        let snapshot = self.statement_snapshot(cancel).await?;
        let catalog = self.statement_catalog(&snapshot);
        let planned = self.plan_by(&catalog, self.environment(), query, parameters, cancel).await?;
        self.check_readable(&snapshot.view)?;
        Ok(planned)
    }

    /// Runs a plan to its end.
    pub(crate) async fn all_rows(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        cancel: &CancellationToken,
    ) -> Result<RecordBatch, SqlError> {
        let schema = plan.schema();
        Ok(collect(start(plan, &self.gateway, cancel)?, &schema, &self.gateway).await?.0)
    }

    /// Plans a query, with a cached plan if there is one.
    pub(crate) async fn plan_or_reuse(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<PlannedQuery, SqlError> {
        let snapshot = self.statement_snapshot(cancel).await?;
        let catalog = self.statement_catalog(&snapshot);
        let planned = self.plan_through_cache(query, parameters, &catalog, self.environment(), cancel).await?;
        self.check_replayed(&snapshot.view)?;
        Ok(planned)
    }

    /// Fails if the statement names a table of a standby whose replay is stuck between a step's catalog and its rows.
    pub(crate) fn check_replayed(&self, view: &CatalogView) -> Result<(), SqlError> {
        if view.is_standby() && !self.named.ids().is_empty() {
            view.check_replayed()?;
            view.check_not_stale(&self.named.ids())?;
        }
        Ok(())
    }

    pub(crate) async fn plan_by(
        &self,
        catalog: &StatementCatalog,
        environment: Arc<StatementEnvironment>,
        query: &ast::Query,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<PlannedQuery, SqlError> {
        let (locks_rows, plan, columns) = {
            let planning = StatementPlanner::new(&self.gateway.base, environment, catalog).with_parameters(parameters);
            let mut planned = planning.query(query)?;
            if !self.routine_state.is_nested() {
                keep_oids(&mut planned.plan, &self.binary_columns);
            }
            let columns = traced_columns(&planned.plan, planned.columns.clone());
            check(cancel)?;
            (planned.locks_rows, planning.optimize(planned)?, columns)
        };

        check(cancel)?;
        let plan = self.physical(&plan, cancel).await?;
        Ok(PlannedQuery { columns, plan, was_cached: false, locks_rows })
    }

    pub(crate) async fn physical(
        &self,
        plan: &LogicalPlan,
        cancel: &CancellationToken,
    ) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
        let plan = uncut_plan_in(&self.gateway.base, plan, cancel).await?;
        Ok(prepare(plan, self.join_options(cancel))?)
    }

    pub(crate) fn join_options(&self, cancel: &CancellationToken) -> JoinStageOptions {
        JoinStageOptions::new(&self.settings(), cancel)
    }

    /// All rows of a query that the gateway asks for itself. No policy hides any.
    pub(crate) async fn rows_of(&mut self, text: &str, cancel: &CancellationToken) -> Result<RecordBatch, SqlError> {
        let catalog = self.catalog_now(cancel).await?;
        self.rows_of_guarded(text, catalog, None, cancel).await
    }

    /// Like [`Self::rows_of`], for a query whose functions must leave the rows of a table alone.
    pub(crate) async fn rows_of_guarded(
        &mut self,
        text: &str,
        catalog: StatementCatalog,
        guarded: Option<TableId>,
        cancel: &CancellationToken,
    ) -> Result<RecordBatch, SqlError> {
        let catalog = catalog.without_policies();
        let query = parse_query_text(text)?;
        let PlannedQuery { plan, .. } = self.plan_by(&catalog, self.environment(), &query, &[], cancel).await?;

        self.check_unfenced(&catalog.view)?;
        let schema = plan.schema();
        Ok(collect(self.start_plan(plan, guarded, cancel).await?, &schema, &self.gateway).await?.0)
    }
}

/// DataFusion's physical plan, with nothing pushed down.
pub(crate) async fn uncut_plan_in(
    state: &SessionState,
    plan: &LogicalPlan,
    cancel: &CancellationToken,
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    if has_join(plan)? {
        cancellable(cancel, analyze_tables(plan)).await?;
    }
    let plan = cancellable(cancel, state.query_planner().create_physical_plan(plan, state)).await?;
    await_statistics(&plan).await;
    Ok(plan)
}

/// The types of a query's parameters and columns.
pub(crate) fn analyse(
    planning: StatementPlanner,
    query: &ast::Query,
    known: &[Option<SqlType>],
) -> Result<(Vec<SqlType>, Vec<OutputColumn>), SqlError> {
    let planning = planning.with_types(known);
    let mut known = known.to_vec();
    let mut planned = planning.query(query)?;
    learn_of(&planning, &mut known);

    // The columns must be those of an execution. That also reports any error that only this binding has.
    if planning.retype_shared_parameters(query)
        && let Ok(as_executed) = planning.query(query)
    {
        planned = as_executed;
    }
    Ok((default_to_text(known), traced_columns_by(&planned.plan, planned.columns, table_of_scan)))
}

fn analyse_write(
    planning: StatementPlanner,
    syntax: WriteSyntax<'_>,
    known: &[Option<SqlType>],
) -> Result<StatementDescription, SqlError> {
    let planning = planning.with_types(known);
    let bound = planning.bind_write(syntax)?;
    let mut known = known.to_vec();
    for (index, sql_type) in &bound.cell_parameters {
        learn(&mut known, index + 1, sql_type);
    }
    learn_of(&planning, &mut known);

    let Some((rows, width)) = bound.main.result() else { return Ok((default_to_text(known), None)) };
    let planned = planning.output(rows, &StoredRows::default())?;
    let mut columns = traced_columns(&planned.plan, planned.columns);
    columns.truncate(width);
    Ok((default_to_text(known), Some(columns)))
}

/// Adds the types that the binder has given to parameters, as clients send them.
pub(crate) fn learn_of(planning: &StatementPlanner, known: &mut Vec<Option<SqlType>>) {
    let sent_as = |parameter_type: Option<ExprType>| match parameter_type {
        // Values of char(n) lose their padding when they are read. No length may reject one.
        Some(parameter_type) if *parameter_type.innermost() == ExprType::Char => {
            parameter_type.sql_type(Some(Typmod::Length(VARCHAR_LENGTH_MAX)))
        }
        parameter_type => parameter_type.map_or(SqlType::Text, |expr_type| expr_type.sql_type(None)),
    };

    let found = planning.parameter_types();
    known.resize(known.len().max(found.len()), None);
    for (known, found) in known.iter_mut().zip(found) {
        known.get_or_insert_with(|| sent_as(found));
    }
}

/// Gives a type to a parameter that has none. `number` counts from 1.
pub(crate) fn learn(known: &mut Vec<Option<SqlType>>, number: usize, sql_type: &SqlType) {
    known.resize(known.len().max(number), None);
    known[number - 1].get_or_insert_with(|| sql_type.clone());
}

pub(crate) fn syntax_of(statement: &Statement) -> Result<WriteSyntax<'_>, SqlError> {
    statement.as_write().ok_or_else(|| SqlError::new(INTERNAL_ERROR, "the statement writes no rows"))
}
