//! The points of a request of line protocol or remote write, for any number of tables. They have the privileges,
//! policies, defaults and constraints of one COPY for each batch, but share their snapshot, locks and commit.

use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::BoxFuture;
use meridian_cluster::CatalogView;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::panics::caught;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_files::import::import_points;
use meridian_planner_syntax::name::QualifiedName;
pub use meridian_planner_write::executors::WrittenPoints;
use meridian_planner_write::executors::{CompletedRequest, PointGrouping, PointLoad};
use meridian_planner_write::parts::rejections::is_about_row;
use meridian_planner_write::parts::rows::RowMaker;
use meridian_proto::catalog::Table;
use meridian_proto::sqlstate::INSUFFICIENT_PRIVILEGE;
use meridian_proto::table_lock::LockMode;
use tokio_util::sync::CancellationToken;
use tracing::Instrument;

use crate::dml::copy::CopyTarget;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;

/// Points of one table that have the same columns.
pub struct PointBatch<'a> {
    pub name: &'a QualifiedName,
    /// The definition that the rows were made for.
    pub table: &'a Table,
    /// Fields of type jsonb must have its normal form.
    pub rows: &'a RecordBatch,
    /// The number of the first columns, which tell points apart.
    pub identity_count: usize,
    /// Whether a bad row may be left out.
    pub may_skip_rows: bool,
}

/// Nothing is written unless the outcome is `Committed`.
pub enum PointsOutcome {
    /// With the result of each batch.
    Committed(Vec<WrittenPoints>),
    /// The batches do not fit their tables, or the catalog has changed.
    Outdated,
    /// Each batch needs a COPY of its own, which also finds the bad rows that caused this.
    NeedsLoads,
}

struct PointRequest<'a> {
    batches: &'a [PointBatch<'a>],
    unconfirmed: Option<&'a CatalogView>,
    cancel: &'a CancellationToken,
    /// Whether an attempt has found a key taken or locked.
    has_taken_keys: bool,
}

impl Session {
    /// Fails as a COPY of such rows would before its first row, if `view` is the newest. `sql` is that COPY.
    pub fn check_points(
        &mut self,
        view: &Arc<CatalogView>,
        name: &QualifiedName,
        rows: &RecordBatch,
        sql: &str,
    ) -> Result<(), SqlError> {
        self.check_may_write("COPY FROM")?;
        let catalog = self.catalog_without_snapshot(Arc::clone(view));

        // The import of no rows checks the types.
        let checked = find_target(&catalog, name, rows)
            .and_then(|target| import_points(&target.columns, &rows.slice(0, 0), &self.format()))
            .map(drop);
        if checked.as_ref().is_err_and(|error| error.sqlstate == INSUFFICIENT_PRIVILEGE) {
            self.begin_statement(Some(sql));
            self.audit_denial();
        }
        checked
    }

    /// Commits all batches as a transaction of their own. `unconfirmed` is the view by which their tables were chosen,
    /// unless the meta group has confirmed it since the request arrived.
    pub fn commit_points<'a>(
        &'a mut self,
        batches: &'a [PointBatch<'a>],
        unconfirmed: Option<&'a CatalogView>,
        cancel: &'a CancellationToken,
    ) -> BoxFuture<'a, Result<PointsOutcome, SqlError>> {
        Box::pin(async move {
            assert!(self.transaction.is_none(), "R46: a wrong guess would abort earlier work");
            self.check_may_write("COPY FROM")?;
            self.begin_attempt(true, cancel);

            let span = self.statement_span();
            let mut request = PointRequest { batches, unconfirmed, cancel, has_taken_keys: false };
            let outcome = match caught(self.write_points(&mut request)).instrument(span).await {
                Err(error) if error.is_conflict() => Ok(PointsOutcome::Outdated),
                Err(error) => Err(self.blame_lost_write(error).await),
                outcome => outcome,
            };

            if !matches!(outcome, Ok(PointsOutcome::Committed(_))) {
                self.on_error().await;
                return outcome;
            }
            self.log_load();
            self.end_statement(outcome).await
        })
    }

    /// The first attempt is blind (R63). A second one takes a snapshot, if the points or their tables need one.
    async fn write_points(&mut self, request: &mut PointRequest<'_>) -> Result<PointsOutcome, SqlError> {
        self.begin_blind(true);
        let outcome = self.attempt_points(request).await.or_else(leave_to_caller);
        if let Some(outcome) = self.end_blind(outcome, request.cancel).await? {
            return Ok(outcome);
        }
        self.attempt_points(request).await.or_else(leave_to_caller)
    }

    async fn attempt_points(&mut self, request: &mut PointRequest<'_>) -> Result<PointsOutcome, SqlError> {
        let PointRequest { batches, unconfirmed, cancel, .. } = *request;
        let locks = || batches.iter().map(|batch| (batch.table.id, LockMode::RowExclusive)).collect();
        let (snapshot, catalog, ()) = self.snapshot_with_locks(|_, _| ((), locks()), cancel).await?;
        let is_current =
            |view: &CatalogView| view.has_definitions_of(&snapshot.view) && view.has_settings_of(&snapshot.view);
        if !unconfirmed.is_none_or(is_current) {
            return Ok(PointsOutcome::Outdated);
        }

        let Some(targets) = find_targets(&catalog, batches)? else {
            return Ok(PointsOutcome::Outdated);
        };
        self.check_unfenced(&snapshot.view)?;

        let format = &self.format();
        let converters: Vec<_> = targets
            .iter()
            .map(|target| move |rows: &RecordBatch| import_points(&target.columns, rows, format))
            .collect();
        let mut loads = Vec::with_capacity(batches.len());
        for ((batch, target), convert) in batches.iter().zip(&targets).zip(&converters) {
            let maker = RowMaker::new(Arc::clone(&target.table), target.given.clone(), &self.planning(&catalog))?;
            let PointBatch { rows, identity_count, may_skip_rows, .. } = *batch;
            loads.push(PointLoad { maker, rows, convert, identity_count, may_skip_rows });
        }

        match self.write_executor().plan_points(&loads, &catalog)? {
            PointGrouping::Blind => {}
            PointGrouping::Together => self.stop_blind()?,
            PointGrouping::Apart => return Ok(PointsOutcome::NeedsLoads),
        }

        let mut completed = self.write_executor().complete_points(&loads, &catalog, cancel)?;
        if !self.commit_completed(&mut completed, &snapshot, request).await? {
            return Ok(PointsOutcome::NeedsLoads);
        }
        Ok(PointsOutcome::Committed(completed.into_written()))
    }

    /// Returns false, with nothing written, if the batches must be written one after the other.
    async fn commit_completed(
        &mut self,
        completed: &mut CompletedRequest<'_>,
        snapshot: &StatementSnapshot,
        request: &mut PointRequest<'_>,
    ) -> Result<bool, SqlError> {
        if !completed.has_rows() {
            // No commit would confirm the view by which all rows are bad.
            self.stop_blind()?;
            return Ok(true);
        }

        // A snapshot from before a key was found taken may lack its row.
        let is_recent = request.has_taken_keys;
        if !request.has_taken_keys {
            if self.write_executor().commit_new_points(completed, snapshot).await? {
                return Ok(true);
            }
            request.has_taken_keys = true;
        }

        self.stop_blind()?;
        self.write_executor().commit_merged_points(completed, snapshot, is_recent).await
    }
}

/// The caller's checks and loads find the batch or the row that an error is about, and skip it if they may.
fn leave_to_caller(error: SqlError) -> Result<PointsOutcome, SqlError> {
    if error.sqlstate.starts_with("42") {
        return Ok(PointsOutcome::Outdated);
    }
    if is_about_row(&error) { Ok(PointsOutcome::NeedsLoads) } else { Err(error) }
}

/// `None` if a name means another definition than the one that its rows were made for.
fn find_targets(catalog: &StatementCatalog, batches: &[PointBatch<'_>]) -> Result<Option<Vec<CopyTarget>>, SqlError> {
    let mut targets = Vec::with_capacity(batches.len());
    for PointBatch { name, table, rows, .. } in batches {
        let target = find_target(catalog, name, rows)?;
        if target.table.id != table.id || target.table.schema.version != table.schema.version {
            return Ok(None);
        }
        targets.push(target);
    }
    Ok(Some(targets))
}

fn find_target(catalog: &StatementCatalog, name: &QualifiedName, rows: &RecordBatch) -> Result<CopyTarget, SqlError> {
    let names: Vec<_> = rows.schema_ref().fields().iter().map(|field| field.name().clone()).collect();
    CopyTarget::try_new(catalog, catalog.target_of_rows(name)?, &names)
}
