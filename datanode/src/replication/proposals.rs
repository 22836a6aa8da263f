//! Primaries' requests for other in-sync sets (R7). All that wait go to the meta group as one entry.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::replicas::InSyncProposal;
use meridian_proto::{ChunkId, Rejection};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use super::peers::ReplicationPeers;
use crate::watchdog::Watchdog;

/// Timeout of one attempt. A primary repeats its proposal at each tick.
const PROPOSE_WAIT: Duration = Duration::from_secs(2);
/// Pause after an entry, in which the proposals for the next one gather.
const PAUSE: Duration = Duration::from_millis(20);

pub struct InSyncProposals {
    watchdog: Arc<Watchdog>,
    waiting: Mutex<BTreeMap<ChunkId, InSyncProposal>>,
    noted: Notify,
}

impl InSyncProposals {
    pub fn new(watchdog: Arc<Watchdog>) -> Self {
        Self { watchdog, waiting: Mutex::default(), noted: Notify::new() }
    }

    pub fn note(&self, chunk: ChunkId, proposal: InSyncProposal) {
        self.waiting.lock().insert(chunk, proposal);
        self.noted.notify_one();
    }

    pub async fn send_for_ever(&self, peers: &ReplicationPeers) {
        loop {
            self.noted.notified().await;
            if let Err(error) = self.send(peers).await {
                warn!(%error, "could not change in-sync sets yet");
            }
            tokio::time::sleep(PAUSE).await;
        }
    }

    async fn send(&self, peers: &ReplicationPeers) -> Result<(), Rejection> {
        let view = peers.view();
        let mut waiting = std::mem::take(&mut *self.waiting.lock());
        waiting.retain(|id, proposal| {
            view.chunk(*id).or_else(|| view.dropping(*id)).is_some_and(|chunk| chunk.epoch == proposal.epoch)
        });
        if waiting.is_empty() {
            return Ok(());
        }
        // A node that sends but does not receive takes all its peers for lost. Without them no chunk could fail over.
        // So the node first proves that no hung shard or disk blocks its incoming streams, and that it hears meta.
        self.watchdog.check().await?;
        let deadline = Instant::now() + PROPOSE_WAIT;
        peers.cluster.meta.timestamp(deadline).await?;
        info!(chunks = waiting.len(), "proposing changes to in-sync sets");
        debug!(proposals = ?waiting);
        let version = peers.cluster.meta.propose_replicas(peers.node, waiting.into_iter().collect(), deadline).await?;
        peers.cluster.catalog.wait_for(version, deadline).await.map(drop)
    }
}
