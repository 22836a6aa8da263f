//! The places in lock queues that data nodes keep for statements which have met a changed row (R21). A statement that
//! ends without returning to the row leaves the queue, so that later writers need not wait for its place to expire.

use std::sync::Arc;
use std::time::Duration;

use meridian_proto::{ChunkId, WIRE_VERSION, wire};
use parking_lot::Mutex;
use tokio::time::Instant;

use super::{TransactionClient, wire_transaction};

/// Time after which every node has expired a place in a lock queue by itself.
const FORGOTTEN_AFTER: Duration = Duration::from_secs(1);

/// The kept places. Each has its statement's priority, its chunk and its start.
#[derive(Default)]
pub(super) struct LockQueuePlaces(Mutex<Vec<(u64, ChunkId, Instant)>>);

impl LockQueuePlaces {
    pub fn note(&self, priority: u64, chunk: ChunkId, is_kept: bool) {
        let mut kept = self.0.lock();
        kept.retain(|(queued_priority, at, since)| {
            (*queued_priority, *at) != (priority, chunk) && since.elapsed() < FORGOTTEN_AFTER
        });

        if is_kept && priority > 0 {
            kept.push((priority, chunk, Instant::now()));
        }
    }
}

impl TransactionClient {
    /// Leaves the lock queues of a statement that has ended, in the background.
    pub fn leave_lock_queues(&self, priority: u64) {
        let mut kept = self.inner.queue_places.0.lock();
        for (_, chunk, _) in kept.extract_if(.., |(queued_priority, ..)| *queued_priority == priority) {
            let inner = Arc::clone(&self.inner);
            let asker = self.begin();
            let transaction = Some(wire_transaction(asker.id));
            // A request for no locks. If it fails, the place expires by itself.
            let request =
                wire::LockRequest { wire_version: WIRE_VERSION, transaction, ticket: priority, ..Default::default() };
            self.inner.cluster.cleanup.spawn(async move { drop((inner.ask_for_lock(chunk, request).await, asker)) });
        }
    }
}
