//! Writes the points of a request together, as one transaction whose rounds do not grow with its tables. It first
//! guesses that all points are new, and lets the shards check that (R46). Otherwise it merges them under locks.

use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::future::BoxFuture;
use meridian_cluster::TableRows;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_proto::catalog::Table;
use meridian_proto::row_security::PolicyCommand::{Insert, Select, Update};
use tokio_util::sync::CancellationToken;

use super::constraint_checker::{MergingBatch, TablePoints};
use super::copy_points::{CompletedPoints, PointConversion, sift};
use super::executor::WriteExecutor;
use super::table_writer::commit_own;
use crate::parts::rejections::RejectedPoint;
use crate::parts::rows::RowMaker;
use crate::parts::upsert::PointMerge;
use crate::plan::CommitMode;
use crate::properties::RowSource;
use crate::state::TransactionState;
use crate::statement_snapshot::StatementSnapshot;

/// Points of one table with the same columns, as a COPY would take them.
pub struct PointLoad<'a> {
    pub maker: RowMaker,
    pub rows: &'a RecordBatch,
    pub convert: PointConversion<'a>,
    /// The number of the first columns, which tell points apart.
    pub identity_count: usize,
    /// Whether a bad row may be left out. Otherwise it keeps the loads from being written together.
    pub may_skip_rows: bool,
}

/// The way in which the loads of a request can be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PointGrouping {
    /// Together, and nothing depends on the snapshot as long as all points are new.
    Blind,
    /// Together, at a snapshot.
    Together,
    /// One after the other, since a trigger, a routine or a foreign key could tell the difference.
    Apart,
}

/// The loads of a request with their whole rows.
pub struct CompletedRequest<'a> {
    loads: Vec<CompletedLoad<'a>>,
    catalog: &'a StatementCatalog,
    cancel: &'a CancellationToken,
}

struct CompletedLoad<'a> {
    load: &'a PointLoad<'a>,
    rows: RecordBatch,
    /// The position of each row in the load.
    positions: Vec<usize>,
    rejected: Vec<RejectedPoint>,
    /// `None` for a table without a key, and until the points turn out to need a merge.
    merging: Option<PointMerge>,
}

/// The result of one load.
pub struct WrittenPoints {
    /// The number of points that no stored row had.
    pub new_count: u64,
    pub rejected: Vec<RejectedPoint>,
}

impl WriteExecutor<'_> {
    /// The slowest grouping that the plan of any load needs.
    pub fn plan_points(&self, loads: &[PointLoad<'_>], catalog: &StatementCatalog) -> Result<PointGrouping, SqlError> {
        let state = self.transaction_state(catalog);
        let mut grouping = PointGrouping::Blind;
        for PointLoad { maker, .. } in loads {
            let table = &maker.table;
            let completion = maker.completion();
            let state = TransactionState { fires_triggers: catalog.has_triggers(table.id), ..state };
            let plan = self.plan_copy(table, RowSource::Load, completion, catalog, &state);

            if !plan.is_one_round() || completion.is_tied_to_statement || self.policies_read(table, catalog)? {
                return Ok(PointGrouping::Apart);
            }
            if plan.commit != CommitMode::Blind {
                grouping = PointGrouping::Together;
            }
        }
        Ok(grouping)
    }

    /// Whether a policy has a subquery or calls a routine, which would see the rows of earlier loads.
    fn policies_read(&self, table: &Arc<Table>, catalog: &StatementCatalog) -> Result<bool, SqlError> {
        if !catalog.hides_rows(table) {
            return Ok(false);
        }
        let policies = self.planning(catalog).bind_policies(table, &[Select, Update], &[Insert, Update, Select])?;
        Ok(!policies.is_self_contained())
    }

    /// Makes whole rows, and checks each by itself. Fails with the error of a bad row that may not be left out.
    pub fn complete_points<'a>(
        &self,
        loads: &'a [PointLoad<'a>],
        catalog: &'a StatementCatalog,
        cancel: &'a CancellationToken,
    ) -> Result<CompletedRequest<'a>, SqlError> {
        let mut completed = Vec::with_capacity(loads.len());
        for load in loads {
            let table = &load.maker.table;
            let CompletedPoints { parts, positions, rejected } =
                sift(load.rows, |part| load.maker.complete(&(load.convert)(part)?, part.num_rows()))?;
            check_skippable(load, &rejected)?;

            let rows = match parts.as_slice() {
                [whole] => whole.clone(),
                parts => concat_batches(&table.schema.arrow(), parts)?,
            };
            self.copy_policies(table, catalog, cancel, &[], &[Insert])?.new_rows.check_scalars(&rows)?;
            completed.push(CompletedLoad { load, rows, positions, rejected, merging: None });
        }
        Ok(CompletedRequest { loads: completed, catalog, cancel })
    }

    /// Commits all rows as new ones. Returns false, with nothing written, if a key is taken or locked.
    pub fn commit_new_points<'a>(
        &'a mut self,
        request: &'a CompletedRequest<'_>,
        snapshot: &'a StatementSnapshot,
    ) -> BoxFuture<'a, Result<bool, SqlError>> {
        Box::pin(async move {
            let as_insert =
                |load: &CompletedLoad| TableRows { table: Arc::clone(load.table()), rows: load.rows.clone() };
            let inserts: Vec<_> = request.loads.iter().map(as_insert).collect();

            let is_committed = self.host.begin_writes().commit_inserts(&inserts, snapshot.stamp()).await?;
            if is_committed {
                self.count_new_points(request);
            }
            Ok(is_committed)
        })
    }

    /// Commits the new points, and merges the known ones into their rows. Returns false, with nothing written, if the
    /// loads must be written one after the other. A snapshot that `is_recent` serves the search for keys.
    pub fn commit_merged_points<'a>(
        &'a mut self,
        request: &'a mut CompletedRequest<'_>,
        snapshot: &'a StatementSnapshot,
        is_recent: bool,
    ) -> BoxFuture<'a, Result<bool, SqlError>> {
        Box::pin(async move {
            let catalog = request.catalog;
            for load in &mut request.loads {
                load.merging =
                    self.compile_merge(&load.load.maker, load.load.identity_count, catalog, request.cancel)?;
            }

            let mut checker = self.start_checker(None, catalog, snapshot.command, request.cancel);
            if is_recent {
                checker.recent_snapshot = Some(snapshot.clone());
            }
            let merged = checker.merge_points(&mut group_by_table(&mut request.loads)).await;
            let mut own = self.return_writes(checker).expect("the request is its own transaction");

            let merged = merged.map(|is_merged| is_merged && request.take_conflicts());
            if !matches!(merged, Ok(true)) {
                // The next attempt would wait for these locks.
                own.abort().await;
                return merged;
            }

            for load in &request.loads {
                own.send(load.table(), load.rows.clone(), snapshot.stamp()).await?;
            }
            commit_own(Some(own)).await?;
            self.count_new_points(request);
            Ok(true)
        })
    }

    fn count_new_points(&self, request: &CompletedRequest<'_>) {
        for load in &request.loads {
            self.host.node().usage().note_rows(load.table(), load.rows.num_rows() as u64, 0, 0);
        }
    }
}

impl CompletedRequest<'_> {
    #[must_use]
    pub fn has_rows(&self) -> bool {
        self.loads.iter().any(|load| load.rows.num_rows() > 0)
    }

    /// The result of each load, once the request is committed.
    #[must_use]
    pub fn into_written(self) -> Vec<WrittenPoints> {
        let written =
            |load: CompletedLoad| WrittenPoints { new_count: load.rows.num_rows() as u64, rejected: load.rejected };
        self.loads.into_iter().map(written).collect()
    }

    /// Adds the rows that the merge has rejected to those of their loads. Returns whether all may be left out.
    fn take_conflicts(&mut self) -> bool {
        for CompletedLoad { positions, rejected, merging, .. } in &mut self.loads {
            let conflicts = merging.take().into_iter().flat_map(|merging| merging.rejected);
            rejected.extend(conflicts.map(|(row, error)| (positions[row], error)));
        }
        self.loads.iter().all(|load| load.load.may_skip_rows || load.rejected.is_empty())
    }
}

impl<'a> CompletedLoad<'a> {
    fn table(&self) -> &'a Arc<Table> {
        &self.load.maker.table
    }
}

fn check_skippable(load: &PointLoad<'_>, rejected: &[RejectedPoint]) -> Result<(), SqlError> {
    match rejected.first() {
        Some((_, error)) if !load.may_skip_rows => Err(error.clone()),
        _ => Ok(()),
    }
}

/// The loads that have rows for a table with a key. A table occurs once: the request's locks would not keep its own
/// equal keys apart.
fn group_by_table<'a>(loads: &'a mut [CompletedLoad<'_>]) -> Vec<TablePoints<'a>> {
    let mut tables = Vec::<TablePoints>::new();
    for load in loads {
        let table = load.table();
        let Some(merging) = &mut load.merging else { continue };
        if load.rows.num_rows() == 0 {
            continue;
        }

        let batch = MergingBatch { rows: &mut load.rows, merging };
        match tables.iter_mut().rfind(|known| known.table.id == table.id) {
            Some(known) => known.batches.push(batch),
            None => tables.push(TablePoints { table, batches: vec![batch] }),
        }
    }
    tables
}
