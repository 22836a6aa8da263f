//! Has an empty cluster follow the archive, and compares its rows with the models.

use std::net::SocketAddr;
use std::time::Duration;

use tokio::time::{sleep, timeout};

use super::application::{FailoverConnection, LifeApplication};
use super::calls::{CallFailure, query, read_rows};
use super::model::nearest_differences;
use super::summary::STANDBY_CHECK;
use crate::lab::{LabSession, PATIENCE};

const CHECK_PAUSE: Duration = Duration::from_secs(3);
const POLL_PAUSE: Duration = Duration::from_millis(200);

impl LifeApplication {
    pub async fn compare_standby_on(&self, standby: SocketAddr) {
        let connection = &mut FailoverConnection::new(1);
        while !self.is_stopped.get() {
            sleep(CHECK_PAUSE).await;
            let versions: Vec<usize> = self.tenants.iter().map(|tenant| tenant.model.borrow().version()).collect();
            let switch = async |session: &LabSession| {
                query(session, "SELECT pg_switch_wal()").await?;
                Ok(query(session, "SELECT last_archived_time FROM pg_stat_archiver").await?.concat().concat())
            };
            let Ok(time) = self.call(connection, "step of the archive", switch).await else { continue };
            // No fault strikes the standby, so its silence is unexpected.
            let silence =
                |_| CallFailure::new("timeout", format!("the standby has not reached {time} in {PATIENCE:?}"));
            let checked = timeout(PATIENCE, self.check_standby(standby, &time, &versions)).await.map_err(silence);
            self.count(STANDBY_CHECK, checked.flatten().err().as_ref());
        }
    }

    /// Each tenant's rows must be a state that its model has had since its version in `versions`.
    async fn check_standby(&self, standby: SocketAddr, time: &str, versions: &[usize]) -> Result<(), CallFailure> {
        let session = &LabSession::open(standby).await.map_err(|error| CallFailure::new("08001", error.to_string()))?;
        if query(session, "SELECT pg_is_in_recovery()").await?.concat() != ["t"] {
            query(session, "CALL restore_cluster(standby => true)").await?;
        }
        while query(session, &format!("SELECT pg_last_xact_replay_timestamp() >= '{time}'")).await?.concat() != ["t"] {
            sleep(POLL_PAUSE).await;
        }
        for (tenant, version) in self.tenants.iter().zip(versions) {
            query(session, "BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
            let seen = read_rows(session, tenant.first_device).await?;
            query(session, "COMMIT").await?;
            let findings = nearest_differences(&tenant.model.borrow().states_since(*version), &seen, self.kept_from());
            self.report(findings.into_iter().map(|(anomaly, row)| (anomaly, format!("{row} on the standby"))));
        }
        Ok(())
    }
}
