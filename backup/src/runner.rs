//! The means with which an access node runs backups and restores.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use meridian_cluster::{CatalogView, Cluster, TransactionClient};
use meridian_proto::catalog::{NodeRole, NodeState};
use meridian_proto::command::MetaCommand;
use meridian_proto::job::{Job, JobSchedule};
use meridian_proto::sqlstate::{DATA_CORRUPTED, UNDEFINED_FILE};
use meridian_proto::timeline::CatalogTimeline;
use meridian_proto::{CatalogVersion, ClusterId, NodeId, Rejection, TimeUs};
use meridian_store::StoreLocations;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::step::ArchivedStep;

/// Longest wait for the meta group. It is longer than an election.
const META_TIMEOUT: Duration = Duration::from_secs(15);

/// Cheap to clone.
#[derive(Clone)]
pub struct BackupRunner {
    pub cluster: Cluster,
    pub transactions: TransactionClient,
    pub node: NodeId,
    pub locations: StoreLocations,
    pub(crate) archive_period: ArchivePeriod,
    pub(crate) start_after: StartAfter,
    /// The last step that this node has written. The lock orders the node's own writers of steps.
    pub(crate) last_step: Arc<Mutex<Option<ArchivedStep>>>,
}

/// Reads the time between two steps from the backup policy; `None` without an archive. It takes a parser of intervals.
pub type ArchivePeriod = fn(&Job) -> Option<Duration>;

/// Computes the start of a job whose last run has ended at a time. It takes the rules of time zones.
pub type StartAfter = fn(&JobSchedule, TimeUs) -> TimeUs;

impl BackupRunner {
    #[must_use]
    pub fn new(
        cluster: Cluster,
        transactions: TransactionClient,
        node: NodeId,
        locations: StoreLocations,
        archive_period: ArchivePeriod,
        start_after: StartAfter,
    ) -> Self {
        Self { cluster, transactions, node, locations, archive_period, start_after, last_step: Arc::default() }
    }

    /// Whether this node runs the archiver or the replay. Both stay right if two nodes believe so (R54, R56).
    pub(crate) fn is_first_access_node(&self, view: &CatalogView) -> bool {
        let mut live = view.nodes().filter(|node| node.role == NodeRole::Access && node.state == NodeState::Live);
        live.next().is_some_and(|node| node.id == self.node)
    }

    /// Applies commands as one, and returns a view that shows them.
    pub(crate) async fn change_catalog(&self, commands: Vec<MetaCommand>) -> Result<Arc<CatalogView>, Rejection> {
        let (_, version) = self.cluster.meta.propose(MetaCommand::Batch(commands), deadline()).await?;
        self.cluster.catalog.wait_for(version, deadline()).await
    }

    pub async fn cluster_id(&self) -> Result<ClusterId, Rejection> {
        Ok(self.cluster.meta.lineage(CatalogVersion(0), deadline()).await?.cluster_id.parse()?)
    }

    /// The cluster's timeline, with every change that was acknowledged before the call.
    pub async fn timeline(&self) -> Result<CatalogTimeline, Rejection> {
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
pub fn format_time(time: TimeUs) -> String {
    let known = chrono::DateTime::from_timestamp_micros(time.0);
    known.map_or_else(|| "that time".to_owned(), |time| time.format("%Y-%m-%d %H:%M:%S%.6f+00").to_string())
}

/// Whether the store has said that a file is missing, or has given wrong bytes.
pub(crate) fn is_damage(rejection: &Rejection) -> bool {
    [UNDEFINED_FILE, DATA_CORRUPTED].contains(&rejection.sqlstate())
}

pub(crate) fn with_hint(sqlstate: &str, message: String, hint: String) -> Rejection {
    Rejection::Catalog { sqlstate: sqlstate.to_owned(), message, hint: Some(hint) }
}

pub(crate) fn set(name: &str, value: impl ToString) -> MetaCommand {
    MetaCommand::SetSetting { name: name.to_owned(), value: Some(value.to_string()) }
}

pub(crate) fn unset(name: &str) -> MetaCommand {
    MetaCommand::SetSetting { name: name.to_owned(), value: None }
}

/// Fails its batch if the setting is no longer as in the view.
pub(crate) fn if_same(view: &CatalogView, name: &str) -> MetaCommand {
    MetaCommand::ExpectSetting { name: name.to_owned(), value: view.setting(name).map(str::to_owned) }
}
