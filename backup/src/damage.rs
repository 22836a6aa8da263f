//! The chunks of a backup that cannot be restored.

use meridian_proto::catalog::Chunk;
use meridian_proto::sqlstate::IO_ERROR;
use meridian_proto::wire::{ChunkImage, StoredObject};
use meridian_proto::{ChunkId, Rejection};
use meridian_store::objects_of;

use crate::choose::RestoreSource;
use crate::runner::is_damage;

/// A chunk of the backup, and what is wrong with it.
pub(crate) type DamagedChunks<'a> = std::collections::BTreeMap<ChunkId, (&'a Chunk, String)>;

impl RestoreSource {
    /// Finds missing objects before hours are spent on the others.
    pub async fn listed_flaws<'a>(&self, chunks: &[(&'a Chunk, &ChunkImage)]) -> Result<DamagedChunks<'a>, Rejection> {
        let objects: Vec<&StoredObject> =
            chunks.iter().flat_map(|(_, chunk_backup)| objects_of(chunk_backup)).collect();
        let inventory = self.store.inventory_of(self.backup.cluster, &objects).await?;
        let known = self.attempts.flaws().clone();
        let flaw_of = |object: &StoredObject| inventory.flaw(object).or_else(|| known.of_object(object).cloned());
        let flaws = chunks.iter().filter_map(|(chunk, chunk_backup)| {
            let flaw = match chunk.id.0 == chunk_backup.chunk {
                true => objects_of(chunk_backup).find_map(flaw_of)?,
                false => format!("chunk {} has no chunk backup", chunk.id),
            };
            Some((chunk.id, (*chunk, flaw)))
        });
        Ok(flaws.collect())
    }

    /// Reads a chunk backup on which a data node has failed. Neither an outage nor one node's configuration is damage.
    pub async fn confirm_flaw(&self, chunk_backup: &ChunkImage) -> Result<Option<String>, Rejection> {
        let (cluster, contents) = (self.backup.cluster, self.backup.descriptor.contents.clone().unwrap_or_default());
        self.store.probe(cluster, &contents).await?;
        let objects: Vec<&StoredObject> = objects_of(chunk_backup).collect();
        for object in objects {
            let Err(rejection) = self.store.download(cluster, object).verify().await else { continue };
            let is_flaw = match rejection.sqlstate() {
                IO_ERROR => self.store.is_unreadable_for_good(cluster, object).await,
                _ => is_damage(&rejection),
            };
            if !is_flaw {
                return Err(rejection);
            }

            // The store may have given wrong answers for a moment (R83).
            self.store.check_gives_out(&self.backup).await?;
            if self.store.download(cluster, object).verify().await.is_err() {
                self.store.probe(cluster, &contents).await?;
                self.attempts.flaws().note_object(object, &rejection.to_string());
                return Ok(Some(rejection.to_string()));
            }
        }
        Ok(None)
    }
}
