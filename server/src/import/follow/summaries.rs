//! The continuous aggregates and policies of a follower. An aggregate gets its stored rows once, and is then computed
//! from the followed rows.

use meridian_proto::continuous::TimeSet;
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time::{TimeRange, TimeUs};
use tokio_postgres::Client;

use super::ends::FollowerEnds;
use super::records::{FILLED, key};
use super::times::TimeKind;
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, literal};
use crate::import::ledger::{ImportLedger, LedgerKey};
use crate::import::plan::{ImportAggregate, ImportPlan};
use crate::import::rows::{CopyLane, RowCopier};
use crate::import::steps::StepKind;
use crate::import::target::TargetFacts;
use crate::import::{aggregates, schema};

/// Whether [`fill_and_start`] has anything to do.
pub fn has_unfilled(ledger: &ImportLedger, plan: &ImportPlan) -> bool {
    !ledger.has(&key(FILLED))
        || plan.aggregates.iter().any(|aggregate| !ledger.has(&LedgerKey::Aggregate(aggregate.name.clone())))
        || plan.jobs.iter().any(|step| step.kind == StepKind::HarmlessJob && !ledger.has_run(step))
}

/// Fills the new aggregates, compresses as the source has, and starts the harmless policies.
///
/// No row may be written meanwhile. An aggregate counts as current from its last step on, so it would miss a change
/// that reached the target between the source's snapshot and that step.
pub async fn fill_and_start(target: &Client, ends: &FollowerEnds) -> Result<(), CommandFailure> {
    let (mut plan, source, reader) = ends.read_plan(&TargetFacts::read(target).await?).await?;
    let ledger = ImportLedger::read(target).await?;
    let mut due = Vec::new();
    for aggregate in std::mem::take(&mut plan.aggregates) {
        if !ledger.has(&LedgerKey::Aggregate(aggregate.name.clone())) && aggregates::exists(target, &aggregate).await? {
            due.push(aggregate);
        }
    }
    if !due.is_empty() {
        let copier = RowCopier::open(&source, vec![reader], &ends.to, None).await?;
        aggregates::fill(&copier, &ledger, &due).await?;
    }

    if !ledger.has(&key(FILLED)) {
        schema::apply(target, &ledger, plan.after_rows.iter().filter(|step| step.kind == StepKind::Compression))
            .await?;
    }
    schema::apply(target, &ledger, plan.jobs.iter().filter(|step| step.kind == StepKind::HarmlessJob)).await?;
    target.batch_execute(&key(FILLED).replace("")).await.tried("record the progress")
}

/// Refreshes the buckets that are fresh in the source, whether a policy or a user has refreshed them there.
pub async fn catch_up(lane: &CopyLane, ledger: &ImportLedger, plan: &ImportPlan) -> Result<(), CommandFailure> {
    let is_filled = |aggregate: &&ImportAggregate| ledger.has(&LedgerKey::Aggregate(aggregate.name.clone()));
    for aggregate in plan.aggregates.iter().filter(is_filled).filter(|aggregate| aggregate.refreshed_before.is_some()) {
        let Some(kind) = TimeKind::of_type(&aggregate.bucket_type) else { continue };
        let what = format!("refresh {}", aggregate.name);
        let stale = aggregates::stale_times(&lane.source, aggregate).await.tried(&what)?;
        let stored = TimeSet::from_iter([TimeRange { start: TimeUs::NEG_INFINITY, end: TimeUs(aggregate.watermark) }]);
        let fresh = stale.ranges().fold(stored, |fresh, stale| fresh.without(stale));

        for TimeRange { start, end } in fresh.ranges() {
            let Some(end) = kind.literal(kind.round_down(end.0)) else { continue };
            let start = kind.literal(kind.round_up(start.0)).unwrap_or_else(|| "NULL".to_owned());
            let call =
                format!("CALL pg_catalog.refresh_continuous_aggregate({}, {start}, {end})", literal(&aggregate.name));
            match lane.target.batch_execute(&call).await {
                // These times have no whole bucket.
                Err(error) if error.code().is_some_and(|code| code.code() == INVALID_PARAMETER_VALUE) => {}
                result => result.tried(&what)?,
            }
        }
    }
    Ok(())
}
