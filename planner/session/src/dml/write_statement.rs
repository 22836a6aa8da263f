//! The steps before a statement writes or locks rows: a snapshot, the binder, table locks and privileges.

use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_binder::query_places::QueryVariant;
use meridian_planner_binder::statement::{BoundOperation, BoundStatement, TableUse};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::StatementPlanner;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::statement::{QueryStatement, Statement};
use meridian_planner_syntax::statements::writes::{WriteStatement, WriteSyntax};
use meridian_planner_write::executors::{CacheLookup, CachedStatement, GenericWrite, WriteContext, limit_rows};
use meridian_planner_write::parts::insert_buffer::InsertOrigin;
use meridian_planner_write::parts::table_rewrite::TableRewrite;
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;
use meridian_proto::sqlstate::WITH_CHECK_OPTION_VIOLATION;
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;

use super::cached_statement::CachedWrite;
use super::executor::DmlExecutor;
use super::generic_binding::WriteBinding;
use crate::query::syntax_of;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;

/// A statement that has its table locks and privileges, with the snapshot at which it was bound.
pub(super) struct LockedWrite {
    pub bound: BoundStatement,
    pub generic: Option<Arc<GenericWrite>>,
    pub snapshot: StatementSnapshot,
    pub catalog: StatementCatalog,
    pub environment: Arc<StatementEnvironment>,
}

/// Binds a statement against a catalog. The statement's plans get the same environment.
pub(super) type Binding<'a> =
    &'a (dyn Fn(&Session, &StatementCatalog) -> (Result<WriteBinding, SqlError>, Arc<StatementEnvironment>) + Sync);

impl DmlExecutor<'_> {
    pub(crate) async fn write(
        &mut self,
        statement: &Statement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let syntax = syntax_of(statement)?;
        if let WriteSyntax::Insert(insert) = syntax
            && self.session.begin_blind_insert(insert)
        {
            let result = self.run(syntax, parameters, cancel).await;
            if let Some(outcome) = self.session.end_blind_insert(insert, result, cancel).await? {
                return Ok(outcome);
            }
        }
        self.run(syntax, parameters, cancel).await
    }

    /// Runs the write by which DDL changes or copies all rows of a table.
    pub(crate) async fn rewrite(
        &mut self,
        rewrite: TableRewrite,
        statement: &Statement,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.session.routine_state.running.writes.rewrite = Some(rewrite);
        let outcome = self.write(statement, &[], cancel).await;
        self.session.routine_state.running.writes.rewrite = None;
        outcome.map(drop)
    }

    /// Runs a query in which the binder has found row locks.
    pub(crate) async fn run_query(
        &mut self,
        query: &QueryStatement,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let statement = WriteStatement::of_query(&*query.tree()?);
        self.run(WriteSyntax::Other(&statement), parameters, cancel).await
    }

    pub(crate) async fn run(
        &mut self,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let bind = |session: &Session, catalog: &StatementCatalog| {
            let environment = session.environment();
            (session.bind_cached(syntax, parameters, catalog, &environment), environment)
        };
        let mut locked = self.lock_bound(&bind, cancel).await?;
        if acts_before_its_plan(&locked.bound, &locked.catalog) {
            self.session.stop_blind()?;
        }

        let early_lookup = self.find_query(&mut locked, syntax, parameters, cancel).await?;
        let LockedWrite { mut bound, generic, snapshot, catalog, environment } = locked;
        let rows_max = self.session.evaluation.get().rows_max;
        let main_variant = rows_max.map_or(QueryVariant::Whole, |count| limit_rows(&mut bound.main, count));

        let cache = CachedWrite::new(self.session, syntax, &bound, &catalog)
            .with_early_lookup(early_lookup)
            .with_main_variant(main_variant);
        let mut context = WriteContext::new(&catalog, parameters, cancel);
        context.environment = environment.into();
        context.generic = generic.as_deref();
        context.cache = Some(&cache);

        let origin = origin_of(syntax);
        let outcome = self.session.write_executor().run_statement(&bound, origin.as_ref(), context, snapshot).await;
        outcome.map_err(|error| without_hidden_values(error, &bound, &catalog))
    }

    /// A cached UPDATE or DELETE has no query. It needs a cached plan, or else the binder after all.
    async fn find_query(
        &self,
        locked: &mut LockedWrite,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<CacheLookup>, SqlError> {
        let (BoundOperation::Change(change), Some(_)) = (&locked.bound.main, &locked.generic) else { return Ok(None) };

        let lookup = {
            let cache = CachedWrite::new(self.session, syntax, &locked.bound, &locked.catalog);
            let context = WriteContext::new(&locked.catalog, parameters, cancel);
            match cache.place_of(&change.rows, QueryVariant::Whole) {
                Some(place) => cache.find_plan(place, &context, Arc::clone(&locked.environment)).await?,
                None => CacheLookup::Missing,
            }
        };
        if !matches!(lookup, CacheLookup::Found { .. }) {
            let planning =
                StatementPlanner::new(&self.session.gateway.base, Arc::clone(&locked.environment), &locked.catalog);
            let bound = planning.with_parameters(parameters).bind_write(syntax);
            locked.bound = self.authorized(bound, &mut locked.catalog)?;
            locked.generic = None;
        }
        Ok(Some(lookup))
    }

    /// Binds a statement, and locks the tables that it turns out to write. It is bound again if it has waited for DDL.
    pub(super) async fn bind_and_lock(
        &mut self,
        syntax: WriteSyntax<'_>,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<LockedWrite, SqlError> {
        let bind = |session: &Session, catalog: &StatementCatalog| {
            let planning = session.planning(catalog).with_parameters(parameters);
            (planning.bind_write(syntax).map(WriteBinding::from), Arc::clone(planning.environment()))
        };
        self.lock_bound(&bind, cancel).await
    }

    pub(super) async fn lock_bound(
        &mut self,
        bind: Binding<'_>,
        cancel: &CancellationToken,
    ) -> Result<LockedWrite, SqlError> {
        let bind = |session: &Session, catalog: &StatementCatalog| {
            let (bound, environment) = bind(session, catalog);
            let locks = match &bound {
                _ if environment.read_only => Vec::new(),
                Ok(binding) => binding.bound.table_uses().map(|used| (used.table.id, used.lock)).collect(),
                // The holder of a lock may be adding the very column that is missing.
                Err(_) => catalog.named.ids().into_iter().map(|table| (table, LockMode::RowShare)).collect(),
            };
            ((bound, environment), locks)
        };

        let (snapshot, mut catalog, (bound, environment)) = self.session.snapshot_with_locks(bind, cancel).await?;
        let generic = bound.as_ref().ok().and_then(|binding| binding.generic.clone());
        let bound = bound.map(|binding| binding.bound);
        if let Some(command) = bound.iter().flat_map(BoundStatement::operations).find_map(BoundOperation::command) {
            self.session.check_may_write(command)?;
        }

        let bound = self.authorized(bound, &mut catalog)?;
        Ok(LockedWrite { bound, generic, snapshot, catalog, environment })
    }

    /// Checks that the role may run all operations of a statement.
    pub(crate) fn authorized(
        &self,
        bound: Result<BoundStatement, SqlError>,
        catalog: &mut StatementCatalog,
    ) -> Result<BoundStatement, SqlError> {
        // The schema change that a write waits for may mend its error. FOR UPDATE does not wait.
        if !bound.as_ref().is_ok_and(|bound| matches!(bound.main, BoundOperation::Lock(_)) && bound.parts.is_empty()) {
            self.session.check_unfenced(&catalog.view)?;
        }

        let bound = bound?;
        for used in bound.table_uses() {
            catalog.check_use(&used)?;
            if used.privileges.has(Privileges::INSERT) {
                catalog.check_takes_rows(used.table)?;
                if !used.access.views.is_empty() {
                    Arc::make_mut(&mut catalog.overlay).inserted_through_views.push(used.table.id);
                }
            }
        }
        Ok(bound)
    }
}

/// Whether a statement may read or fire a trigger before its plan tells whether it is blind (R63).
fn acts_before_its_plan(statement: &BoundStatement, catalog: &StatementCatalog) -> bool {
    let BoundOperation::Insert(insert) = &statement.main else { return true };
    !statement.parts.is_empty()
        || statement.has_steps()
        || !insert.access.views.is_empty()
        || catalog.has_triggers(insert.table.id)
}

/// `None` for any other statement than an INSERT.
pub(crate) fn origin_of(syntax: WriteSyntax<'_>) -> Option<InsertOrigin> {
    let WriteSyntax::Insert(statement) = syntax else { return None };
    Some(InsertOrigin { statement: Arc::clone(statement) as _, has_plain_values: statement.simple_values().is_some() })
}

/// The detail of a violation quotes stored values, which the role may have no other way to read.
pub(super) fn without_hidden_values(
    mut error: SqlError,
    statement: &BoundStatement,
    catalog: &StatementCatalog,
) -> SqlError {
    let is_hidden = |used: TableUse<'_>| {
        let has_only_given_values = used.privileges == Privileges::INSERT
            && used.access.views.is_empty()
            && knows_new_rows(used.table, catalog);
        catalog.hides_rows(used.table)
            || !has_only_given_values && catalog.check_table(used.table, Privileges::SELECT).is_err()
    };

    // The action of a foreign key may fail on a row of another table.
    let about = error
        .about
        .as_ref()
        .map(|about| QualifiedName { schema: Some(about.schema.clone()), name: about.table.clone() });
    let is_protected = about.and_then(|name| catalog.resolve(&name)).is_some_and(|table| catalog.hides_rows(&table));
    let is_violation = error.about.is_some() || error.sqlstate == WITH_CHECK_OPTION_VIOLATION;
    if is_protected || is_violation && statement.table_uses().any(is_hidden) {
        error.detail = None;
    }
    error
}

/// Like [`without_hidden_values`], for a COPY into a table.
pub(super) fn without_hidden_row(mut error: SqlError, table: &Table, catalog: &StatementCatalog) -> SqlError {
    if error.about.is_some()
        && catalog.check_table(table, Privileges::SELECT).is_err()
        && !knows_new_rows(table, catalog)
    {
        error.detail = None;
    }
    error
}

/// Whether the role decides every value of a row that it inserts. A trigger may fill a column from any other table.
fn knows_new_rows(table: &Table, catalog: &StatementCatalog) -> bool {
    catalog.check_table(table, Privileges::INSERT).is_ok() && !catalog.has_triggers(table.id)
}
