//! Cuts a refresh into batches. Each batch is a refresh of a part of the window, and commits by itself. So the cuts
//! only decide how much a run does, never which rows are stored.

use meridian_hyperfunctions::{BucketGrid, quote_identifier};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_catalog::continuous::{ResolvedAggregate, range_of, time_column};
use meridian_planner_syntax::statement::Statement;
use meridian_planner_syntax::statements::continuous::{ContinuousStatement, RefreshBatching, RefreshCall};
use meridian_proto::continuous::TimeSet;
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::{SqlType, TimeRange, TimeUs};
use tokio_util::sync::CancellationToken;

use super::refresh::find;
use crate::ddl::DdlExecutor;
use crate::results::done;

/// Mean length of a month: 365.2425 days / 12.
const US_PER_MONTH: i64 = 2_629_746_000_000;

impl DdlExecutor<'_> {
    pub(crate) async fn refresh_in_batches(
        &mut self,
        refresh: RefreshCall,
        batches: Option<RefreshBatching>,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        let part =
            |window| Statement::Continuous(ContinuousStatement::Refresh(RefreshCall { window, ..refresh }).into());
        let Some(batches) = batches else {
            return Box::pin(self.session.run_statement(&part(refresh.window), &[], cancel)).await;
        };
        let mut rest = refresh.window;
        for number in 0..batches.count_max {
            let window =
                match Box::pin(self.next_batch(RefreshCall { window: rest, ..refresh }, batches, cancel)).await? {
                    None if number > 0 => break,
                    window => window.unwrap_or(rest),
                };
            Box::pin(self.session.run_statement(&part(window), &[], cancel)).await?;
            if window == rest {
                break;
            }
            if batches.is_newest_first {
                rest.end = window.start;
            } else {
                rest.start = window.end;
            }
        }
        Ok(done("CALL"))
    }

    /// The part of the window that comes first; `None` if nothing is stale. Buckets count from the first stale one that
    /// has rows, since a limited run would otherwise spend its batches on the empty times before that.
    async fn next_batch(
        &mut self,
        refresh: RefreshCall,
        batches: RefreshBatching,
        cancel: &CancellationToken,
    ) -> Result<Option<TimeRange>, SqlError> {
        let snapshot = self.session.statement_snapshot(cancel).await?;
        let catalog = self.session.statement_catalog(&snapshot);
        let aggregate = find(&catalog, refresh.view)?;
        let (catalog, grid) = (aggregate.owners_catalog(&catalog), aggregate.grid()?);
        let stale = self.stale_buckets(refresh, &aggregate, &catalog, snapshot.ts, cancel).await?;
        let mut due: Vec<TimeRange> = stale.within(refresh.window).ranges().collect();
        if batches.is_newest_first {
            due.reverse();
        }
        for range in &due {
            if let Some(first) = self.first_filled(&aggregate, *range, batches.is_newest_first, cancel).await? {
                return Ok(Some(batch_from(first, refresh.window, batches, &aggregate, &grid)));
            }
        }
        Ok((!due.is_empty()).then_some(refresh.window))
    }

    /// The newest or oldest time with a raw or a stored row in a range of buckets.
    async fn first_filled(
        &mut self,
        aggregate: &ResolvedAggregate,
        buckets: TimeRange,
        is_newest: bool,
        cancel: &CancellationToken,
    ) -> Result<Option<TimeUs>, SqlError> {
        let (function, mut found) = (if is_newest { "max" } else { "min" }, Vec::new());
        for (table, rows) in [
            (&aggregate.source, aggregate.source_rows(buckets)?),
            (&aggregate.materialization, aggregate.stored_rows(&TimeSet::from_iter([buckets]))?),
        ] {
            let time = time_column(table)?;
            let reader = if time.sql_type == SqlType::Uuid { "uuid_timestamp" } else { "" };
            let query = format!("SELECT {function}({reader}({})) FROM ({rows}) found", quote_identifier(&time.name));
            let number =
                numbers_of_times(self.session.rows_of(&query, cancel).await?.column(0))?.iter().flatten().next();
            found.extend(number.map(|number| range_of(number, number, &time.sql_type).start));
        }
        Ok(if is_newest { found.into_iter().max() } else { found.into_iter().min() })
    }
}

/// The window up to the last bucket of a batch whose first bucket has this time.
fn batch_from(
    first: TimeUs,
    window: TimeRange,
    batches: RefreshBatching,
    aggregate: &ResolvedAggregate,
    grid: &BucketGrid,
) -> TimeRange {
    let bucket_at = |time: i64| grid.around(TimeRange { start: TimeUs(time), end: TimeUs(time.saturating_add(1)) });
    let bucketing = &aggregate.continuous.bucketing;
    let width = bucketing.width.saturating_mul(if bucketing.is_monthly { US_PER_MONTH } else { 1 });
    let distance = width.saturating_mul(i64::from(batches.buckets) - 1);
    // Buckets differ in length, so steps begin in the middle of one.
    let middle = bucket_at(first.0).start.0.saturating_add(width / 2);
    let batch = if batches.is_newest_first {
        TimeRange { start: bucket_at(middle.saturating_sub(distance)).start, ..window }
    } else {
        TimeRange { end: bucket_at(middle.saturating_add(distance)).end, ..window }
    };
    Some(batch.within(window)).filter(|batch| batch.start < batch.end).unwrap_or(window)
}
