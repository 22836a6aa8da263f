//! The continuous aggregates and policies of a follower. An aggregate gets its stored rows once, and is then computed
//! from the followed rows. When the source drops raw rows, their buckets are copied again: the target may not have
//! refreshed them in time. The finish copies the buckets that the source has refreshed, and that are stale again.

use indicatif::ProgressBar;
use meridian_proto::continuous::TimeSet;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time::{TimeRange, TimeUs};
use tokio_postgres::{Client, Error};

use super::chunks::ChunkMap;
use super::ends::FollowerEnds;
use super::records::{FILLED, history_key, key, read_chunk_facts};
use super::times::TimeKind;
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, first_row, literal};
use crate::import::ledger::{ImportLedger, LedgerKey};
use crate::import::plan::{ImportAggregate, ImportPlan};
use crate::import::rows::{ImportRange, RowCopier};
use crate::import::source::release;
use crate::import::steps::StepKind;
use crate::import::target::TargetFacts;
use crate::import::{aggregates, schema};

/// Whether [`fill_and_start`] has anything to do.
pub fn has_unfilled(ledger: &ImportLedger, plan: &ImportPlan) -> bool {
    !ledger.has(&key(FILLED))
        || plan.aggregates.iter().any(|aggregate| !is_filled(ledger, aggregate))
        || plan.aggregates.iter().any(|aggregate| history_end(ledger, aggregate) < aggregate.raw_start)
        || plan.jobs.iter().any(|step| step.kind == StepKind::HarmlessJob && !ledger.has_run(step))
}

/// Fills the new aggregates, compresses as the source has, and starts the harmless policies.
///
/// No row may be written meanwhile. An aggregate counts as current from its last step on, so it would miss a change
/// that reached the target between the source's snapshot and that step.
pub async fn fill_and_start(target: &Client, ends: &FollowerEnds) -> Result<(), CommandFailure> {
    let (mut plan, source, reader) = ends.read_plan(&TargetFacts::read(target).await?).await?;
    let ledger = ImportLedger::read(target).await?;
    let copier = RowCopier::open(&source, vec![reader], &ends.to, None).await?;
    copy_histories(&copier, &ledger, &plan).await?;

    let mut due = Vec::new();
    for aggregate in std::mem::take(&mut plan.aggregates) {
        if !is_filled(&ledger, &aggregate) && aggregates::exists(target, &aggregate).await? {
            let entry = history_key(&aggregate.name).replace(&aggregate.raw_start.to_string());
            target.batch_execute(&entry).await.tried("record the progress")?;
            due.push(aggregate);
        }
    }
    aggregates::fill(&copier, &ledger, &due).await?;

    if !ledger.has(&key(FILLED)) {
        schema::apply(target, &ledger, plan.after_rows.iter().filter(|step| step.kind == StepKind::Compression))
            .await?;
    }
    schema::apply(target, &ledger, plan.jobs.iter().filter(|step| step.kind == StepKind::HarmlessJob)).await?;
    target.batch_execute(&key(FILLED).replace("")).await.tried("record the progress")
}

/// Copies the buckets whose raw rows the source has dropped since the last call.
pub async fn copy_histories(
    copier: &RowCopier<'_>,
    ledger: &ImportLedger,
    plan: &ImportPlan,
) -> Result<(), CommandFailure> {
    for aggregate in plan.aggregates.iter().filter(|aggregate| is_filled(ledger, aggregate)) {
        let start = history_end(ledger, aggregate);
        if start < aggregate.raw_start {
            copy_history(copier, aggregate, start).await?;
        }
    }
    Ok(())
}

async fn copy_history(copier: &RowCopier<'_>, aggregate: &ImportAggregate, start: i64) -> Result<(), CommandFailure> {
    let lane = &copier.lanes[0];
    let what = format!("copy the old buckets of {}", aggregate.name);
    let first = first_bucket(&lane.source, aggregate, start).await.tried(&what)?;
    copy_buckets(copier, aggregate, first, aggregate.raw_start).await?;

    let entry = history_key(&aggregate.name).replace(&aggregate.raw_start.to_string());
    lane.target.batch_execute(&entry).await.tried(&what)
}

/// Gives each aggregate the source's buckets, whether a policy or a user has refreshed them there.
pub async fn catch_up(copier: &RowCopier<'_>, ledger: &ImportLedger, plan: &ImportPlan) -> Result<(), CommandFailure> {
    let lane = &copier.lanes[0];
    let mut chunks = ChunkMap::default();
    read_chunk_facts(ledger)?.into_iter().for_each(|fact| chunks.restore(fact));

    for aggregate in plan.aggregates.iter().filter(|aggregate| is_filled(ledger, aggregate)) {
        let what = format!("refresh {}", aggregate.name);
        let stale = aggregates::stale_times(&lane.source, aggregate).await.tried(&what)?;
        if aggregate.refreshed_before.is_some() {
            refresh_fresh(&lane.target, aggregate, &stale).await.tried(&what)?;
        }

        if aggregate.is_tracked && !aggregate.has_summaries {
            for (start, end) in chunks.written_times(aggregate.id.into()) {
                copy_stale(copier, aggregate, &stale, TimeRange { start: TimeUs(start), end: TimeUs(end) }).await?;
            }
            // The target's own policy may have stored later buckets, or the source may have truncated the aggregate.
            copy_buckets(copier, aggregate, aggregate.watermark, i64::MAX).await?;
            aggregates::restore_state(&lane.target, aggregate, &stale).await.tried(&what)?;
        }
    }
    Ok(())
}

/// Computes the buckets that are fresh in the source. That takes no time for those that are fresh in the target too.
async fn refresh_fresh(target: &Client, aggregate: &ImportAggregate, stale: &TimeSet) -> Result<(), Error> {
    let Some(kind) = TimeKind::of_type(&aggregate.bucket_type) else { return Ok(()) };
    // Without the source's list of stale times, buckets whose raw rows are gone would count as fresh, and be emptied.
    let first = if aggregate.is_tracked { TimeUs::NEG_INFINITY } else { TimeUs(aggregate.raw_start) };
    let stored = TimeSet::from_iter([TimeRange { start: first, end: TimeUs(aggregate.watermark) }]);
    let fresh = stale.ranges().fold(stored, |fresh, stale| fresh.without(stale));

    for TimeRange { start, end } in fresh.ranges() {
        let Some(end) = kind.literal(kind.round_down(end.0)) else { continue };
        let start = kind.literal(kind.round_up(start.0)).unwrap_or_else(|| "NULL".to_owned());
        let call =
            format!("CALL pg_catalog.refresh_continuous_aggregate({}, {start}, {end})", literal(&aggregate.name));
        match target.batch_execute(&call).await {
            // These times have no whole bucket.
            Err(error) if error.code().is_some_and(|code| code.code() == INVALID_PARAMETER_VALUE) => {}
            result => result?,
        }
    }
    Ok(())
}

/// Copies the stale buckets of a chunk of the source's store. No refresh could compute what the source has in them.
async fn copy_stale(
    copier: &RowCopier<'_>,
    aggregate: &ImportAggregate,
    stale: &TimeSet,
    chunk: TimeRange,
) -> Result<(), CommandFailure> {
    // Older buckets have been copied as history. The chunk's last bucket may reach beyond its end.
    let start = chunk.start.max(TimeUs(aggregate.raw_start));
    let later = stale.within(TimeRange { start, end: TimeUs(aggregate.watermark) });
    let (Some(first), Some(last)) = (later.ranges().next(), later.ranges().last()) else { return Ok(()) };

    let source = &copier.lanes[0].source;
    let first = first_bucket(source, aggregate, first.start.0).await.tried(&format!("read {}", aggregate.name))?;
    let end = last.end.min(chunk.end).0;
    if first < end { copy_buckets(copier, aggregate, first, end).await } else { Ok(()) }
}

/// The start of the last stored bucket that begins up to this time, and so may hold it.
async fn first_bucket(source: &Client, aggregate: &ImportAggregate, time: i64) -> Result<i64, Error> {
    let ImportAggregate { bucket, bucket_type, store, .. } = aggregate;
    let Some(kind) = TimeKind::of_type(bucket_type) else { return Ok(time) };
    let Some(bound) = kind.literal(kind.round_down(time)) else { return Ok(time) };
    let query = format!("SELECT coalesce(max({bucket}), {bound}) FROM {store} WHERE {bucket} <= {bound}");
    Ok(kind.parse(&first_row(source, &query).await?.concat()))
}

/// Replaces the target's buckets that begin from `start` on, and before `end`.
async fn copy_buckets(
    copier: &RowCopier<'_>,
    aggregate: &ImportAggregate,
    start: i64,
    end: i64,
) -> Result<(), CommandFailure> {
    let lane = &copier.lanes[0];
    let what = format!("copy buckets of {}", aggregate.name);
    let Some((table, bucket)) = aggregates::filled_table(&lane.target, aggregate).await? else { return Ok(()) };
    let Some(kind) = TimeKind::of_type(&aggregate.bucket_type) else { return Ok(()) };

    let mut bounds = Vec::new();
    bounds.extend(kind.literal(kind.round_up(start)).map(|start| format!("{bucket} >= {start}")));
    bounds.extend(kind.literal(kind.round_up(end)).map(|end| format!("{bucket} < {end}")));
    let condition = if bounds.is_empty() { "true".to_owned() } else { bounds.join(" AND ") };

    let layout = copier.source.layout(&lane.source, vec![table.origin.clone()]).await?;
    let rows = ImportRange::measure(&lane.source, &table, &condition).await.tried(&what)?;
    lane.target.batch_execute(&format!("BEGIN; DELETE FROM {}", rows.target_rows)).await.tried(&what)?;
    rows.pipe(lane, &ProgressBar::hidden()).await.tried(&what)?;
    layout.check_unchanged().await?;

    lane.target.batch_execute("COMMIT").await.tried(&what)?;
    release(&lane.source).await
}

fn is_filled(ledger: &ImportLedger, aggregate: &ImportAggregate) -> bool {
    ledger.has(&LedgerKey::Aggregate(aggregate.name.clone()))
}

fn history_end(ledger: &ImportLedger, aggregate: &ImportAggregate) -> i64 {
    ledger.value(&history_key(&aggregate.name)).and_then(|time| time.parse().ok()).unwrap_or(i64::MIN)
}
