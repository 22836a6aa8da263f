//! How a node reaches the others: channels and their certificates, the meta group's client, the catalog view, the
//! calls of the data path, and the transaction coordinator.
//!
//! Modules in order; each uses only those above it.

pub mod reloaded;

pub mod subject;
pub mod watched;

pub mod credentials;

pub mod local;
pub mod addressee;
pub mod channel;
mod shared_scans;
pub mod coordinator;
pub mod rounds;
pub mod view;
pub mod data;
pub mod failover;
mod buffered_changes;
pub mod cleanup;
pub mod call_pacer;
pub mod meta;
mod open;
pub mod scan;
pub mod seal;
pub mod split;
pub mod chunk_limit;
mod key_choice;
pub mod period_loads;
mod wait_for_graph;
mod lock_wait;
pub mod row_locks;
pub mod transaction;
pub mod first_rows;
pub mod duplicates;
pub mod maintenance;
pub mod watch;

use std::sync::Arc;

use meridian_proto::{DatabaseId, Rejection};
use tokio::time::Instant;

pub use addressee::NodeChannel;
pub use channel::{ChannelPool, LocalListener};
pub use cleanup::CleanupTasks;
pub use data::SendError;
pub use local::{LocalDataNode, LocalMember, PlanObject, ScanPart, ScanParts, SendableFragment};
pub use lock_wait::{LockWait, WaitLimits};
pub use maintenance::{ChunkSizes, MaintenanceKind, MaintenanceOutcome};
pub use meta::MetaClient;
pub use row_locks::{RowLockMode, RowLocks};
pub use scan::ScanStream;
pub use seal::SealOutcome;
pub use shared_scans::SharedScans;
pub use transaction::{
    BlindBasis, ChunkLockSet, CommitError, HeldPortion, HeldRows, IncomingGuard, LockMark, PendingDdlGuard,
    PortionGuard, SingleChange, TableRows, Transaction, TransactionClient, names_successors, rows_to_lock,
};
pub use view::{CatalogView, DefinitionsVersion, sequence_reached};
pub use wait_for_graph::WaitForGraph;
pub use watch::CatalogWatch;

/// The cluster as one node sees it: channels to every node, the meta group, and the newest catalog view.
#[derive(Clone)]
pub struct Cluster {
    pub channels: ChannelPool,
    pub meta: MetaClient,
    pub catalog: CatalogWatch,
    pub cleanup: CleanupTasks,
    buffered_changes: Arc<buffered_changes::BufferedChanges>,
}

impl Cluster {
    /// Starts to follow the catalog through the access nodes at `addresses`. Must be called within a tokio runtime.
    #[must_use]
    pub fn start(channels: ChannelPool, addresses: Vec<String>) -> Self {
        let meta = MetaClient::new(channels.clone(), addresses);
        let catalog = CatalogWatch::start(meta.clone());
        Self { channels, meta, catalog, cleanup: CleanupTasks::default(), buffered_changes: Arc::default() }
    }

    /// The cluster as the sessions of one database see and change it.
    #[must_use]
    pub fn of_database(&self, id: DatabaseId) -> Self {
        let (meta, catalog) = (self.meta.of_database(id), self.catalog.of_database(id));
        Self {
            channels: self.channels.clone(),
            meta,
            catalog,
            cleanup: self.cleanup.clone(),
            buffered_changes: Arc::clone(&self.buffered_changes),
        }
    }

    /// A view with every change that was acknowledged before this call.
    pub async fn confirmed_view(&self, deadline: Instant) -> Result<Arc<CatalogView>, Rejection> {
        let (_, version) = self.meta.timestamp(deadline).await?;
        self.catalog.wait_for(version, deadline).await
    }
}
