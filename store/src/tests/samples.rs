//! Backups with as few fields as the store needs.

use meridian_proto::time_index::TimeIndexEntry;
use meridian_proto::wire::{BackupContents, BackupDescriptor, ChunkImage, ImageSegment, StoredObject};
use meridian_proto::{CatalogVersion, ClusterId, Rejection, TimeUs, Ts};
use prost::Message;

use crate::{Backup, BlobStore};

pub const CLUSTER: ClusterId = ClusterId(7);

/// A backup without contents.
pub fn backup_at(number: u64, time: i64) -> Backup {
    let cut = TimeIndexEntry { time: TimeUs(time), snapshot: Ts(number), version: CatalogVersion(1) };
    let descriptor = BackupDescriptor { number, cut: Some(cut.into()), ..Default::default() };
    Backup { cluster: CLUSTER, descriptor }
}

/// Writes the backup of a chunk that has these segments and a new one.
pub async fn write_chunk_backup(
    store: &BlobStore,
    number: u64,
    mut segments: Vec<ImageSegment>,
) -> Result<ChunkImage, Rejection> {
    let object = store.write(CLUSTER, number, "a segment".into()).await?;
    segments.push(ImageSegment { object: Some(object), ..Default::default() });
    let manifest = store.write(CLUSTER, number, "a manifest".into()).await?;
    Ok(ChunkImage { manifest: Some(manifest), segments, ..Default::default() })
}

pub async fn write_contents(
    store: &BlobStore,
    number: u64,
    chunk_backups: &[ChunkImage],
) -> Result<StoredObject, Rejection> {
    let contents = BackupContents { images: chunk_backups.to_vec(), ..Default::default() };
    store.write(CLUSTER, number, contents.encode_to_vec().into()).await
}
