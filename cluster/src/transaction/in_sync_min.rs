//! Holds a two-phase commit to its tables' minimums of in-sync replicas (R26). A primary checks only writes, since it
//! must always be able to end a transaction.

use meridian_proto::{ChunkId, Rejection};

use super::{Inner, WRITE_TIMEOUT};
use crate::view::CatalogView;

impl Inner {
    /// Waits for as long as a write would until all of these chunks have their minimum.
    pub(super) async fn wait_for_replicas(&self, chunks: &[ChunkId]) -> Result<(), Rejection> {
        if check_replicas(&self.cluster.catalog.current(), chunks).is_ok() {
            return Ok(());
        }
        let mut views = self.cluster.catalog.subscribe();
        let recovered = async { views.wait_for(|view| check_replicas(view, chunks).is_ok()).await.is_ok() };
        // After a timeout the check names the chunk.
        let _ = tokio::time::timeout(WRITE_TIMEOUT, recovered).await;
        check_replicas(&self.cluster.catalog.current(), chunks)
    }
}

fn check_replicas(view: &CatalogView, chunks: &[ChunkId]) -> Result<(), Rejection> {
    for chunk in chunks.iter().filter_map(|id| view.chunk(*id)) {
        let (count, needed) = (chunk.in_sync.len(), view.table(chunk.table).map_or(1, |table| table.in_sync_min));
        if needed > 1 && count < usize::from(needed) {
            let id = chunk.id;
            return Err(Rejection::Unavailable(format!(
                "chunk {id} has {count} of the {needed} in-sync replicas that a write needs"
            )));
        }
    }
    Ok(())
}
