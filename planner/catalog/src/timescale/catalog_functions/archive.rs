//! PostgreSQL's functions that control the archive and a standby's replay.

use std::time::Duration;

use meridian_backup::{ESTIMATED_STARTS, HAS_ESTIMATED_STARTS};
use meridian_planner_base::error::SqlError;
use meridian_proto::archive::STANDBY_ERROR;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;

use super::backups::{invalid, log_position};
use super::{Answer, CatalogCall, nothing};

/// PostgreSQL's default of `wait_seconds`.
const PROMOTION_WAIT_S: i32 = 60;

/// `pg_switch_wal()`
pub(super) async fn switch_wal(call: CatalogCall) -> Answer {
    let runner = call.runner_in_any_transaction()?;
    if call.catalog.view.is_standby() {
        return Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, "recovery is in progress"));
    }
    Ok(log_position(runner.archive_now().await?.snapshot))
}

/// `pg_wal_replay_pause()` and `pg_wal_replay_resume()`
pub(super) async fn pause_replay(pauses: bool, call: CatalogCall) -> Answer {
    call.runner_in_any_transaction()?.pause_replay(pauses).await?;
    Ok(nothing())
}

/// `pg_promote(wait, wait_seconds, force)`
pub(super) async fn promote(mut call: CatalogCall) -> Answer {
    let runner = call.runner_in_any_transaction()?;
    let (waits, seconds) = (call.flag()? != Some(false), call.integer()?.unwrap_or(PROMOTION_WAIT_S));
    if seconds <= 0 {
        return Err(invalid("\"wait_seconds\" must not be negative or zero"));
    }
    let is_forced = call.flag()? == Some(true);
    runner.request_promotion(is_forced).await?;
    if !waits {
        return Ok(true.into());
    }
    let mut views = runner.cluster.catalog.subscribe();
    let promoted = async { views.wait_for(|view| !view.is_standby()).await.is_ok() };
    let is_promoted =
        tokio::time::timeout(Duration::from_secs(seconds.unsigned_abs().into()), promoted).await == Ok(true);
    let view = runner.cluster.catalog.current();
    let error = view.setting(STANDBY_ERROR).map(str::to_owned);
    if !is_promoted {
        call.environment.send_notice(
            "WARNING",
            format!("server did not promote within {seconds} seconds"),
            error.as_deref(),
        );
    } else if let Some(error) = error {
        call.environment.send_notice("WARNING", format!("the source's last commits may be missing: {error}"), None);
    }
    if view.setting(HAS_ESTIMATED_STARTS).is_some() {
        call.environment.send_notice("WARNING", ESTIMATED_STARTS.to_owned(), None);
    }
    Ok(is_promoted.into())
}
