//! Cuts the periods that this gateway's writers crowd, one after the other (R68).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::period_loads::TablePeriod;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::actor::role_name;
use meridian_planner_session::context::GatewayContext;
use meridian_planner_session::session::Session;
use meridian_proto::TimeUs;
use meridian_proto::role::BOOTSTRAP;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

/// Longest wait for a table's writers, during which new ones queue. It ends before they search for a deadlock.
const LOCK_TIMEOUT: &str = "800ms";
/// Pause after a period's first failure. It doubles, so that a long transaction seldom makes other writers queue.
const PAUSE_MIN: Duration = Duration::from_millis(500);
const PAUSE_MAX: Duration = Duration::from_secs(300);

/// The last attempt that left a period uncut.
struct FailedCut {
    at: Instant,
    pause: Duration,
}

/// Writers ask again while their period stays crowded, so a request within a pause is dropped.
pub(super) async fn cut_for_ever(context: &Arc<GatewayContext>) {
    let mut failures: BTreeMap<TablePeriod, FailedCut> = BTreeMap::new();
    loop {
        let period = context.transactions.next_period_to_cut().await;
        failures.retain(|_, failure| failure.at.elapsed() < 2 * PAUSE_MAX);
        if failures.get(&period).is_some_and(|failure| failure.at.elapsed() < failure.pause) {
            continue;
        }

        match cut(context, period).await {
            Ok(Some(time)) => {
                info!(table = %period.table, %time, "a hidden key spreads the table from this time on");
                continue;
            }
            Ok(None) => {}
            Err(error) => debug!(table = %period.table, %error, "could not cut a crowded period"),
        }

        let pause = failures.get(&period).map_or(PAUSE_MIN, |failure| PAUSE_MAX.min(2 * failure.pause));
        failures.insert(period, FailedCut { at: Instant::now(), pause });
    }
}

async fn cut(context: &Arc<GatewayContext>, period: TablePeriod) -> Result<Option<TimeUs>, SqlError> {
    let view = context.cluster.catalog.current();
    let database = view.table(period.table).and_then(|table| view.database(table.database));
    let (Some(database), Some(superuser)) = (database, role_name(&view, BOOTSTRAP)) else { return Ok(None) };

    let settings = [
        ("application_name", "Period Cut"),
        ("lock_timeout", LOCK_TIMEOUT),
        ("default_transaction_isolation", "read committed"),
        ("default_transaction_read_only", "off"),
    ];
    let settings = settings.map(|(name, value)| (name.to_owned(), value.to_owned())).to_vec();
    let mut session = Session::new(Arc::clone(context), superuser, database, settings)?;
    let cut = session.cut_period(period, &CancellationToken::new()).await;
    session.close().await;
    cut
}
