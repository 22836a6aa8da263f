//! Replaces the stored rows of some buckets by the computed ones. Equal rows stay untouched, so late data costs few
//! writes, and aggregates on top see only real changes.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::logical_expr::LogicalPlan;
use futures::{StreamExt, TryStreamExt};
use meridian_cluster::transaction::{StatementStamp, Transaction};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_binder::binder::ClauseKind;
use meridian_planner_catalog::continuous::ResolvedAggregate;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_logical::plan::AssignmentContext;
use meridian_planner_physical::joins::{prepare, prepare_with_sink};
use meridian_planner_physical::shuffle::{RowSink, next_portions, reads_many_rows};
use meridian_planner_syntax::trees::parse_query_text;
use meridian_proto::catalog::Table;
use meridian_proto::continuous::TimeSet;
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use crate::ddl::DdlExecutor;
use crate::query::uncut_plan_in;
use crate::stream::start;
use meridian_planner_write::parts::row_identity::{hashes_of_rows, whole_rows};

/// Numbers of rows.
#[derive(Default)]
pub(super) struct RefreshCounts {
    pub computed: usize,
    pub deleted: usize,
    pub inserted: usize,
}

type StoredHashes = HashMap<u128, DuplicateCounts>;

/// The stored rows with one hash. There are several if the select list leaves out a key.
#[derive(Default)]
struct DuplicateCounts {
    outdated: u32,
    confirmed: u32,
}

impl DdlExecutor<'_> {
    pub(super) async fn write_difference(
        &mut self,
        aggregate: &ResolvedAggregate,
        buckets: &TimeSet,
        catalog: &StatementCatalog,
        stamp: StatementStamp,
        cancel: &CancellationToken,
    ) -> Result<RefreshCounts, SqlError> {
        let table = &aggregate.materialization;
        let stored_query = parse_query_text(&aggregate.stored_rows(buckets)?)?;
        let stored_rows = self.plan_for(table, &stored_query, catalog)?;

        let memory = MemoryConsumer::new("refresh").register(&self.session.gateway.runtime.memory_pool);
        let mut stored = StoredHashes::new();
        let mut rows = self.rows_for(table, &stored_rows, cancel).await?;
        while let Some(batch) = rows.try_next().await? {
            hashes_of_rows(table, &batch)?.into_iter().for_each(|hash| stored.entry(hash).or_default().outdated += 1);
            memory.try_resize(stored.capacity() * size_of::<(u128, DuplicateCounts)>())?;
        }

        let computed = self.plan_for(table, &aggregate.computed_rows(buckets, catalog)?, catalog)?;
        let mut written = self.insert_missing(table, &computed, &mut stored, stamp, cancel).await?;

        stored.retain(|_, copies| copies.outdated > 0);
        if stored.is_empty() {
            return Ok(written);
        }
        let mut rows = self.rows_for(table, &stored_rows, cancel).await?;
        while let Some(batch) = rows.try_next().await? {
            let deleted = chosen(table, &batch, |hash| stored.contains_key(&hash))?;
            // A tombstone hides all equal rows (R19), so the confirmed ones are written again.
            let inserted = chosen(table, &deleted, |hash| {
                stored.get_mut(&hash).is_some_and(|entry| take_one(&mut entry.confirmed))
            })?;
            self.write_rows(table, [deleted, inserted], stamp, &mut written).await?;
        }
        Ok(written)
    }

    /// Like [`Self::write_difference`], for buckets that are known to have no stored rows.
    pub(super) async fn write_new_buckets(
        &mut self,
        aggregate: &ResolvedAggregate,
        buckets: &TimeSet,
        catalog: &StatementCatalog,
        stamp: StatementStamp,
        cancel: &CancellationToken,
    ) -> Result<RefreshCounts, SqlError> {
        let table = &aggregate.materialization;
        let computed = self.plan_for(table, &aggregate.computed_rows(buckets, catalog)?, catalog)?;
        self.insert_missing(table, &computed, &mut StoredHashes::new(), stamp, cancel).await
    }

    /// Inserts the computed rows that are not stored, and confirms the others.
    async fn insert_missing(
        &mut self,
        table: &Arc<Table>,
        computed: &LogicalPlan,
        stored: &mut StoredHashes,
        stamp: StatementStamp,
        cancel: &CancellationToken,
    ) -> Result<RefreshCounts, SqlError> {
        let mut written = RefreshCounts::default();
        let mut rows = self.start_computing(table, computed, stored.is_empty(), cancel).await?.fuse();
        loop {
            let next = self.open_writes()?.unless_failed(next_portions(&mut rows, table.schema.columns.len())).await?;
            let Some((batch, portions)) = next? else { break };

            if !portions.is_empty() {
                let row_count = self.open_writes()?.send_held(table, portions, stamp).await?;
                written.computed += row_count as usize;
                written.inserted += row_count as usize;
                self.session.gateway.activity.usage.note_rows(table, row_count, 0, 0);
            }
            if batch.num_rows() == 0 {
                continue;
            }

            let batch = whole_rows(table, batch.columns().to_vec(), batch.num_rows())?;
            let inserted = chosen(table, &batch, |hash| !stored.get_mut(&hash).is_some_and(DuplicateCounts::confirm))?;
            written.computed += batch.num_rows();
            self.write_rows(table, [batch.slice(0, 0), inserted], stamp, &mut written).await?;
        }
        self.open_writes()?.wait_for_answers().await?;
        Ok(written)
    }

    /// The plan of a query, with the types of a table's columns.
    fn plan_for(&self, table: &Table, query: &ast::Query, catalog: &StatementCatalog) -> Result<LogicalPlan, SqlError> {
        let planning = self.session.planning(catalog);
        let all = Vec::from_iter(&table.schema.columns);
        let plan = planning.optimize(planning.assigned(query, AssignmentContext::to(ClauseKind::Select, &all))?)?;
        Ok(plan)
    }

    /// Starts the aggregate's query. If no stored row can match, data nodes may hold the rows that they compute (R75).
    async fn start_computing(
        &self,
        table: &Arc<Table>,
        plan: &LogicalPlan,
        is_all_new: bool,
        cancel: &CancellationToken,
    ) -> Result<RowStream, SqlError> {
        let plan = uncut_plan_in(&self.session.gateway.base, plan, cancel).await?;
        let options = self.session.join_options(cancel);

        let plan = if is_all_new
            && let Some(threshold) = options.shuffle_threshold
            && reads_many_rows(&plan, threshold).await
        {
            let sink = RowSink::of_whole_rows(Arc::clone(table), plan.schema())?;
            prepare_with_sink(plan, options, sink)
        } else {
            prepare(plan, options)?
        };
        start(plan, &self.session.gateway, cancel)
    }

    /// The rows of a plan from [`Self::plan_for`].
    async fn rows_for(
        &self,
        table: &Arc<Table>,
        plan: &LogicalPlan,
        cancel: &CancellationToken,
    ) -> Result<RowStream, SqlError> {
        let (rows, table) =
            (start(self.session.physical(plan, cancel).await?, &self.session.gateway, cancel)?, Arc::clone(table));
        Ok(rows
            .map(move |batch| batch.and_then(|batch| whole_rows(&table, batch.columns().to_vec(), batch.num_rows())))
            .boxed())
    }

    pub(super) async fn write_rows(
        &mut self,
        table: &Arc<Table>,
        [deleted, inserted]: [RecordBatch; 2],
        stamp: StatementStamp,
        written: &mut RefreshCounts,
    ) -> Result<(), SqlError> {
        written.deleted += deleted.num_rows();
        written.inserted += inserted.num_rows();
        self.session.gateway.activity.usage.note_rows(table, inserted.num_rows() as u64, 0, deleted.num_rows() as u64);
        Ok(self.open_writes()?.change(table, &deleted, &inserted, stamp, false).await?)
    }

    fn open_writes(&mut self) -> Result<&mut Transaction, SqlError> {
        let transactions = self.session.gateway.transactions.clone();
        Ok(self.session.open_mut()?.writes_mut().get_or_insert_with(|| transactions.begin()))
    }
}

impl DuplicateCounts {
    /// Matches a computed row with a stored one, if one is left.
    fn confirm(&mut self) -> bool {
        let is_matched = take_one(&mut self.outdated);
        self.confirmed += u32::from(is_matched);
        is_matched
    }
}

fn take_one(count: &mut u32) -> bool {
    std::mem::replace(count, count.saturating_sub(1)) > 0
}

fn chosen(table: &Table, rows: &RecordBatch, by_hash: impl FnMut(u128) -> bool) -> Result<RecordBatch, SqlError> {
    let wanted: Vec<bool> = hashes_of_rows(table, rows)?.into_iter().map(by_hash).collect();
    Ok(filter_record_batch(rows, &BooleanArray::from(wanted))?)
}
