//! Aggregates whose stored rows were copied from another database instead of computed.

use std::time::Duration;

use meridian_planner_base::error::SqlError;
use meridian_proto::Ts;
use meridian_proto::command::MetaCommand;
use meridian_proto::continuous::{RefreshState, TimeSet};
use meridian_proto::sqlstate::INVALID_PARAMETER_VALUE;
use meridian_proto::time::{TimeRange, TimeUs};
use tokio::time::Instant;

use super::{Answer, CatalogCall, nothing};

/// Longest wait for the oracle.
const ORACLE_WAIT: Duration = Duration::from_secs(15);

/// `restore_continuous_aggregate(continuous_aggregate, watermark, stale, is_current)`. Unless the rows are current, all
/// times at which the source has ever had a row are stale, too.
pub(super) async fn set_refresh_state(mut call: CatalogCall) -> Answer {
    call.environment.check_may_write(call.name)?;
    let invalid = |message: &str| SqlError::new(INVALID_PARAMETER_VALUE, message);
    let (Some(name), Some(watermark), Some(stale), Some(is_current)) =
        (call.text()?, call.big_integer()?.map(TimeUs), call.json()?, call.flag()?)
    else {
        return Err(invalid("the arguments of restore_continuous_aggregate cannot be NULL"));
    };
    let aggregate = call.catalog.owned_aggregate(&name)?;
    let stale: Vec<(i64, i64)> =
        serde_json::from_str(&stale).map_err(|_| invalid("stale must be an array of pairs of integers"))?;
    let stale: TimeSet =
        stale.into_iter().map(|(start, end)| TimeRange { start: TimeUs(start), end: TimeUs(end) }).collect();
    let snapshot = match is_current {
        true => call.catalog.maintenance.cluster()?.meta.timestamp(Instant::now() + ORACLE_WAIT).await?.0,
        false => Ts(0),
    };
    // Real time splits the rows at the watermark, so that must not lie within a bucket.
    let watermark = aggregate.grid()?.ceil(watermark);
    let revision = aggregate.continuous.refresh_state.revision + 1;
    let refresh_state = RefreshState { revision, snapshot, watermark, stale: stale.bounded() };
    call.catalog
        .change(MetaCommand::SetRefreshState { view: aggregate.object.oid, refresh_state, read_chunks: Vec::new() })
        .await?;
    Ok(nothing())
}
