//! The chunks that a running backup has uploaded, saved for the next backup in case this one fails (R51).

use base64::prelude::{BASE64_STANDARD, Engine};
use meridian_proto::Rejection;
use meridian_proto::command::MetaCommand;
use meridian_proto::wire::{BackupContents, ChunkImage, StoredObject};
use meridian_store::{Backup, GarbageObjects, objects_of};
use prost::Message;
use tracing::warn;

use crate::runner::{deadline, set, unset};
use crate::writer::StoreWriter;

/// The setting that names the last checkpoint. A catalog that has it belongs to the timeline of its chunks.
const CHECKPOINT: &str = "backup.checkpoint";
/// The setting with the number of the last collector that has spared the checkpoint.
const SPARED_BY: &str = "backup.checkpoint_spared_by";
/// Bytes that a backup uploads for each byte of its checkpoints, which so add a tenth at most.
pub(crate) const UPLOAD_RATIO: u64 = 10;

impl StoreWriter<'_> {
    /// Saves the chunk backups that no complete backup has. Returns the checkpoint's size.
    pub async fn write_checkpoint(&self, mut chunk_backups: Vec<ChunkImage>, is_full: bool) -> Result<u64, Rejection> {
        let complete = self.listing.backups.last().map_or(0, Backup::number);
        chunk_backups.retain(|chunk_backup| objects_of(chunk_backup).any(|object| object.number > complete));
        let contents = BackupContents { images: chunk_backups, ..BackupContents::default() };
        let object = self.store.write(self.cluster, self.lease.number, contents.encode_to_vec().into()).await?;
        let value = Some(format!("{is_full} {}", BASE64_STANDARD.encode(object.encode_to_vec())));
        self.runner
            .cluster
            .meta
            .propose(MetaCommand::SetSetting { name: CHECKPOINT.to_owned(), value }, deadline())
            .await?;
        Ok(object.bytes)
    }

    /// The chunk backups of a failed backup, unless a collector has taken them since. It may still be deleting them.
    pub async fn read_checkpoint(&self, is_full: bool) -> Vec<ChunkImage> {
        let collected = self.listing.last_number();
        let is_spared = self.runner.cluster.catalog.current().setting(SPARED_BY) == Some(&collected.to_string());
        let object = self.last_checkpoint(is_full).filter(|object| object.number > collected || is_spared);
        let Some(object) = object else { return Vec::new() };
        let bytes = self.store.read(self.cluster, &object).await.unwrap_or_else(|error| {
            warn!(%error, "the interrupted backup is not resumed");
            Vec::new()
        });
        let mut chunk_backups = BackupContents::decode(bytes.as_slice()).unwrap_or_default().images;
        chunk_backups
            .retain(|chunk_backup| objects_of(chunk_backup).all(|object| self.ownership.is_exclusive(object.number)));
        chunk_backups
    }

    /// Takes the checkpoint out of the garbage, whose roll is written, so that the next backup resumes from it.
    pub async fn spare_checkpoint(&self, garbage: &mut GarbageObjects) -> Result<(), Rejection> {
        let chunk_backups = self.read_checkpoint(false).await;
        if chunk_backups.is_empty() {
            return Ok(());
        }

        let mut objects: Vec<StoredObject> = chunk_backups.iter().flat_map(objects_of).cloned().collect();
        objects.extend(self.last_checkpoint(false));
        garbage.spare(&objects);
        self.runner.change_catalog(vec![set(SPARED_BY, self.lease.number)]).await.map(drop)
    }

    /// Keeps the next backup from resuming. A collector without a roll has no other way to tell it.
    pub async fn forget_checkpoint(&self) -> Result<(), Rejection> {
        self.runner.change_catalog(vec![unset(CHECKPOINT)]).await.map(drop)
    }

    /// A full backup resumes only a full one, since any other shares objects with earlier backups.
    fn last_checkpoint(&self, is_full: bool) -> Option<StoredObject> {
        let view = self.runner.cluster.catalog.current();
        let (was_full, object) = view.setting(CHECKPOINT)?.split_once(' ')?;
        let object = StoredObject::decode(BASE64_STANDARD.decode(object).ok()?.as_slice()).ok()?;
        (was_full.parse::<bool>().ok()? || !is_full).then_some(object)
    }
}
