//! The means with which an access node runs backups and restores.

use std::time::{Duration, SystemTime};

use meridian_client::cluster::{Cluster, Transactions};
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::{CatalogVersion, ClusterId, NodeId, Refusal, TimeUs};
use meridian_store::Locations;
use tokio::time::Instant;

/// Longest wait for the meta group. It is longer than an election.
const META_TIMEOUT: Duration = Duration::from_secs(15);

/// Cheap to clone.
#[derive(Clone)]
pub struct Runner {
    pub cluster: Cluster,
    pub transactions: Transactions,
    pub node: NodeId,
    pub locations: Locations,
}

impl Runner {
    pub async fn cluster_id(&self) -> Result<ClusterId, Refusal> {
        Ok(self.cluster.meta.lineage(CatalogVersion(0), deadline()).await?.cluster_id.parse()?)
    }

    /// The cluster's timeline, with every change that was acknowledged before the call.
    pub async fn timeline(&self) -> Result<CatalogTimeline, Refusal> {
        Ok(self.cluster.confirmed_view(deadline()).await?.timeline())
    }
}

pub(crate) fn deadline() -> Instant {
    Instant::now() + META_TIMEOUT
}

pub(crate) fn now() -> TimeUs {
    TimeUs(i64::try_from(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_micros()).unwrap_or_default())
}

/// A time as users can type it again.
#[must_use]
pub fn tell_time(time: TimeUs) -> String {
    let known = chrono::DateTime::from_timestamp_micros(time.0);
    known.map_or_else(|| "that time".to_owned(), |time| time.format("%Y-%m-%d %H:%M:%S%.6f+00").to_string())
}

pub(crate) fn with_hint(sqlstate: &str, message: String, hint: String) -> Refusal {
    Refusal::Catalog { sqlstate: sqlstate.to_owned(), message, hint: Some(hint) }
}
