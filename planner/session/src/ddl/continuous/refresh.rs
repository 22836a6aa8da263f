//! Refreshes an aggregate. The source's changes and its rows are read at one snapshot. The new rows and the new
//! watermark are one commit, so a refresh that fails has done nothing.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_cluster::transaction::StatementStamp;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::continuous::{ResolvedAggregate, range_of, time_column, times_of};
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_catalog::timescale::catalog_functions::{batches_of, refresh_of_job, time_bound};
use meridian_planner_physical::latest_time::latest_time;
use meridian_planner_syntax::calls::{REFRESH, REFRESH_POLICY, called_procedure};
use meridian_planner_syntax::statements::continuous::{RefreshBatching, RefreshCall};
use meridian_proto::command::MetaCommand;
use meridian_proto::continuous::{RefreshState, TimeSet};
use meridian_proto::sqlstate::{INVALID_PARAMETER_VALUE, SUCCESSFUL_COMPLETION, UNDEFINED_TABLE};
use meridian_proto::time_cover::TimeCover;
use meridian_proto::{Rejection, SqlType, TimeRange, TimeUs, Ts};
use sqlparser::ast;
use tokio_util::sync::CancellationToken;

use super::difference::RefreshCounts;
use crate::ddl::DdlExecutor;
use crate::stream::cancellable;

impl DdlExecutor<'_> {
    /// The refresh that a CALL asks for; `None` for other procedures.
    pub(crate) async fn called_refresh(
        &mut self,
        call: &ast::Query,
        parameters: &[ScalarValue],
        cancel: &CancellationToken,
    ) -> Result<Option<(RefreshCall, Option<RefreshBatching>)>, SqlError> {
        let Some((name, arguments)) = called_procedure(call, &[REFRESH, REFRESH_POLICY]) else {
            return Ok(None);
        };
        let plan = self.session.plan_query(&arguments, parameters, cancel).await?.plan;
        let row = self.session.all_rows(plan, cancel).await?;
        if row.num_rows() != 1 {
            return Err(SqlError::unsupported("set-returning functions are not allowed in CALL arguments"));
        }
        let values = row.columns().iter().map(|column| ScalarValue::try_from_array(column, 0));
        let (values, catalog) = (values.collect::<Result<Vec<_>, _>>()?, self.session.catalog_now(cancel).await?);
        let refresh = match values.as_slice() {
            [view, start, end, force, options] if name == REFRESH => {
                (self.asked_refresh(view, [start, end], force, &catalog)?, batches_of(options)?)
            }
            _ => refresh_of_job(values, catalog, self.session.environment())?,
        };
        self.check_outside_block("refresh_continuous_aggregate()").map(|()| Some(refresh))
    }

    fn asked_refresh(
        &self,
        view: &ScalarValue,
        bounds: [&ScalarValue; 2],
        force: &ScalarValue,
        catalog: &StatementCatalog,
    ) -> Result<RefreshCall, SqlError> {
        if view.is_null() {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid continuous aggregate"));
        }
        let aggregate = catalog.owned_aggregate(&view.to_string())?;
        let (environment, time) = (self.session.environment(), &time_column(&aggregate.materialization)?.sql_type);
        let [start, end] = bounds.map(|bound| time_bound(bound, time, catalog, &environment));
        let requested =
            TimeRange { start: start?.unwrap_or(TimeUs::NEG_INFINITY), end: end?.unwrap_or(TimeUs::INFINITY) };
        if requested.start >= requested.end {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "invalid refresh window")
                .with_hint("The start must be before the end."));
        }
        let grid = aggregate.grid()?;
        if grid.is_too_small(requested) {
            return Err(SqlError::new(INVALID_PARAMETER_VALUE, "refresh window too small")
                .with_detail("It must cover a whole bucket."));
        }
        let is_forced = force.cast_to(&SqlType::Bool.arrow())? == ScalarValue::from(true);
        Ok(RefreshCall { view: aggregate.object.oid, window: grid.inside(requested), is_forced })
    }

    pub(super) async fn refresh(&mut self, refresh: RefreshCall, cancel: &CancellationToken) -> Result<(), SqlError> {
        self.await_other_refresh(refresh.view, cancel).await?;

        let catalog = self.session.describing_catalog(false).await?;
        let owner = catalog.view.access(find(&catalog, refresh.view)?.object.oid).owner;
        let mut scope = self.session.restrict_to(owner, &catalog.view)?;
        Box::pin(scope.ddl().refresh_as_owner(refresh, cancel)).await
    }

    async fn refresh_as_owner(&mut self, refresh: RefreshCall, cancel: &CancellationToken) -> Result<(), SqlError> {
        let snapshot = self.session.statement_snapshot(cancel).await?;
        let catalog = self.session.statement_catalog(&snapshot);
        let aggregate = find(&catalog, refresh.view)?;
        self.session.check_unfenced(&snapshot.view)?;
        // The owner may have lost a membership or BYPASSRLS.
        catalog.check_aggregate_owner(&aggregate)?;
        let (catalog, grid) = (aggregate.owners_catalog(&catalog), aggregate.grid()?);
        let (before, live) = (&aggregate.continuous.refresh_state, live_times(&aggregate, &catalog));
        let stale = self.stale_buckets(refresh, &aggregate, &catalog, snapshot.ts, cancel).await?;
        let due = stale.within(refresh.window);
        if due.is_empty() {
            let message = format!("continuous aggregate \"{}\" is already up-to-date", aggregate.object.name);
            self.session.notice("NOTICE", SUCCESSFUL_COMPLETION, message);
            return Ok(());
        }
        let stamp = snapshot.stamp();
        let portions = cancellable(cancel, self.portions(&due, &aggregate, &grid, &catalog)).await?;
        let last_stored = find_last_bucket(&aggregate, &catalog, cancel).await?;
        for buckets in &portions {
            let may_be_stored = buckets.ranges().any(|range| Some(range.start) <= last_stored);
            let written = if may_be_stored {
                self.replace_buckets(&aggregate, buckets, &catalog, stamp, cancel).await?
            } else {
                Box::pin(self.write_new_buckets(&aggregate, buckets, &catalog, stamp, cancel)).await?
            };
            let RefreshCounts { computed, deleted, inserted } = written;
            self.session.notice(
                "LOG",
                SUCCESSFUL_COMPLETION,
                format!("computed {computed}, deleted {deleted}, inserted {inserted} row(s)"),
            );
        }

        let with_writes = self.session.catalog_now(cancel).await?;
        self.session.check_unfenced(&with_writes.view)?;
        let last_bucket = find_last_bucket(&aggregate, &with_writes, cancel).await?;
        let refresh_state = RefreshState {
            revision: before.revision + 1,
            snapshot: snapshot.ts,
            watermark: last_bucket.map_or(TimeUs::NEG_INFINITY, |last| grid.after(last)),
            stale: times_of(&stale.without(refresh.window), &grid).with(live).bounded(),
        };
        let is_new = catalog.view.objects().all(|object| object.oid != refresh.view);
        let read_chunks =
            catalog.view.chunks_of(aggregate.source.id).take_while(|_| is_new).map(|chunk| chunk.id).collect();
        self.session.queue_ddl(MetaCommand::SetRefreshState { view: refresh.view, refresh_state, read_chunks })
    }

    async fn replace_buckets(
        &mut self,
        aggregate: &ResolvedAggregate,
        buckets: &TimeSet,
        catalog: &StatementCatalog,
        stamp: StatementStamp,
        cancel: &CancellationToken,
    ) -> Result<RefreshCounts, SqlError> {
        match Box::pin(self.write_shuffled_difference(aggregate, buckets, catalog, stamp, cancel)).await? {
            Some(written) => Ok(written),
            None => Box::pin(self.write_difference(aggregate, buckets, catalog, stamp, cancel)).await,
        }
    }

    /// The buckets that may differ from their source at the snapshot, also outside of the window.
    pub(super) async fn stale_buckets(
        &self,
        refresh: RefreshCall,
        aggregate: &ResolvedAggregate,
        catalog: &StatementCatalog,
        snapshot: Ts,
        cancel: &CancellationToken,
    ) -> Result<TimeSet, SqlError> {
        let (changed, grid) =
            (cancellable(cancel, self.changed_times(aggregate, catalog, snapshot)).await?, aggregate.grid()?);
        let times =
            aggregate.continuous.refresh_state.stale.with(changed.ranges().chain(live_times(aggregate, catalog)));
        Ok(times.ranges().map(|times| grid.around(times)).chain(refresh.is_forced.then_some(refresh.window)).collect())
    }

    /// Locks the aggregate's oldest chunk. This only saves work: the catalog rejects the second of two refreshes.
    async fn await_other_refresh(&mut self, view: u32, cancel: &CancellationToken) -> Result<(), SqlError> {
        let catalog = self.session.describing_catalog(false).await?;
        let oldest = catalog.view.chunks_of(find(&catalog, view)?.materialization.id).map(|chunk| chunk.id).min();
        let Some(oldest) = oldest else { return Ok(()) };
        let (gateway, wait) = (Arc::clone(&self.session.gateway), self.session.lock_wait());
        let writes = self.session.open_mut()?.writes_mut().get_or_insert_with(|| gateway.transactions.begin());
        cancellable(cancel, writes.lock_all(oldest, None, wait)).await
    }

    /// The times of the source's changes since the last refresh. A change of a joined table concerns all times.
    async fn changed_times(
        &self,
        aggregate: &ResolvedAggregate,
        catalog: &StatementCatalog,
        snapshot: Ts,
    ) -> Result<TimeSet, SqlError> {
        let (refresh_state, time) = (&aggregate.continuous.refresh_state, &time_column(&aggregate.source)?.sql_type);
        let mut chunks = Vec::new();
        for table in aggregate.relations()?.iter().filter_map(|name| catalog.storage(name)) {
            let fresh = catalog.view.chunks_of(table.id).filter(|chunk| !refresh_state.stale.covers(chunk.range));
            chunks.extend(fresh.map(|chunk| chunk.id));
        }
        let changes = self.session.gateway.cluster.changes_of(&chunks, refresh_state.snapshot, snapshot).await?;
        // Each range costs queries over all slots. So the chunks of one period share a bounded number of ranges.
        let mut periods = BTreeMap::<TimeRange, Vec<_>>::new();
        for change in changes {
            let chunk = catalog.view.chunk(change.chunk.into()).filter(|chunk| chunk.table == aggregate.source.id);
            let Some(chunk) = chunk else { return Ok(TimeSet::from_iter([TimeRange::ALL])) };
            periods.entry(chunk.range).or_default().push((change.min, change.max));
        }
        let mut ranges = Vec::new();
        for (period, changed) in periods {
            let cover = TimeCover::from_iter(changed);
            ranges.extend(cover.ranges().map(|(min, max)| range_of(min, max, time).within(period)));
        }
        Ok(ranges.into_iter().collect())
    }
}

/// The start of the last bucket that has a stored row.
async fn find_last_bucket(
    aggregate: &ResolvedAggregate,
    catalog: &StatementCatalog,
    cancel: &CancellationToken,
) -> Result<Option<TimeUs>, SqlError> {
    let table = &aggregate.materialization;
    let bucket_type = &time_column(table)?.sql_type;
    let last = cancellable(cancel, Box::pin(latest_time(&catalog.view, table, Arc::clone(&catalog.source)))).await?;
    Ok(last.map(|last| range_of(last, last, bucket_type).start))
}

/// The times of a real-time source's computed rows, which change without a write to its materialization.
fn live_times(aggregate: &ResolvedAggregate, catalog: &StatementCatalog) -> Option<TimeRange> {
    catalog.aggregate_in(aggregate.source.id).and_then(|below| below.live_range())
}

pub(super) fn find(catalog: &StatementCatalog, view: u32) -> Result<ResolvedAggregate, Rejection> {
    catalog
        .aggregate_by_oid(view)
        .ok_or_else(|| Rejection::catalog(UNDEFINED_TABLE, "the continuous aggregate was dropped"))
}
