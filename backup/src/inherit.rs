//! Chooses the chunk backups of earlier backups that a new one can share: those that the store still gives out (R36).

use futures::{StreamExt, stream};
use meridian_proto::Rejection;
use meridian_proto::wire::{ChunkImage, StoredObject};
use meridian_store::objects_of;

use crate::writer::StoreWriter;

/// Objects that each backup probes in turn, beside the largest of the oldest ones.
const SAMPLES: usize = 2;
/// Chunk backups that are probed at a time.
const PROBES_AT_ONCE: usize = 16;

impl StoreWriter<'_> {
    /// Removes the chunk backups that have another key or a flaw. Returns one of the flaws.
    pub async fn keep_shareable(&self, chunk_backups: &mut Vec<ChunkImage>) -> Result<Option<String>, Rejection> {
        chunk_backups
            .retain(|chunk_backup| objects_of(chunk_backup).all(|object| object.key_id == self.store.key_id()));
        let objects: Vec<&StoredObject> = chunk_backups.iter().flat_map(objects_of).collect();
        let inventory = self.store.inventory_of(self.cluster, &objects).await?;
        let flaw = objects.iter().find_map(|object| inventory.flaw(object));
        chunk_backups.retain(|chunk_backup| objects_of(chunk_backup).all(|object| inventory.has(object)));
        let Err(unreadable) = self.probe(pick_samples(chunk_backups, self.lease.number)).await else { return Ok(flaw) };
        let mut probes = stream::iter(std::mem::take(chunk_backups))
            .map(|chunk_backup| self.if_readable(chunk_backup))
            .buffered(PROBES_AT_ONCE);
        while let Some(chunk_backup) = probes.next().await {
            chunk_backups.extend(chunk_backup?);
        }
        Ok(Some(unreadable.to_string()))
    }

    async fn if_readable(&self, chunk_backup: ChunkImage) -> Result<Option<ChunkImage>, Rejection> {
        let objects = objects_of(&chunk_backup).cloned().collect();
        match self.probe(objects).await {
            Ok(()) => Ok(Some(chunk_backup)),
            // A store that is down ends the backup here, and not after a timeout for each chunk.
            Err(_) => self.store.clusters().await.map(|_| None),
        }
    }

    async fn probe(&self, objects: Vec<StoredObject>) -> Result<(), Rejection> {
        for object in objects {
            self.store.probe(self.cluster, &object).await?;
        }
        Ok(())
    }
}

/// The lifecycle rules of S3 archive objects by age, and leave out small ones.
fn pick_samples(chunk_backups: &[ChunkImage], number: u64) -> Vec<StoredObject> {
    let objects: Vec<&StoredObject> = chunk_backups.iter().flat_map(objects_of).collect();
    let oldest = objects.iter().min_by_key(|object| (object.number, std::cmp::Reverse(object.bytes)));
    let in_turn = objects.iter().cycle().skip((number as usize).wrapping_mul(SAMPLES) % objects.len().max(1));
    oldest.into_iter().chain(in_turn.take(SAMPLES)).map(|object| (*object).clone()).collect()
}
