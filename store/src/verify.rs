//! Checks that a backup is whole, without a cluster.

use futures::{StreamExt, TryStreamExt, stream};
use meridian_proto::sqlstate::DATA_CORRUPTED;
use meridian_proto::wire::StoredObject;
use meridian_proto::{ClusterId, Rejection};
use object_store::ObjectStoreExt;

use crate::backups::{Backup, objects_of};
use crate::objects::path_of;
use crate::store::BlobStore;

/// Objects that are read at a time, each with a part of 8 MiB in memory.
const READS_MAX: usize = 8;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VerifyDepth {
    /// Names and sizes.
    Listing,
    /// Every byte.
    Full,
}

impl BlobStore {
    /// Returns a sentence for each object that is missing or damaged. `advance` is told the sizes of checked objects.
    ///
    /// # Errors
    /// When the store or the backup's list of objects cannot be read.
    pub async fn verify(
        &self,
        backup: &Backup,
        depth: VerifyDepth,
        advance: &(dyn Fn(u64) + Sync),
    ) -> Result<Vec<String>, Rejection> {
        let contents = self.contents(backup).await?;
        let objects: Vec<&StoredObject> = contents.images.iter().flat_map(objects_of).collect();
        let inventory = &self.inventory_of(backup.cluster, &objects).await?;
        let checks = contents.images.iter().flat_map(objects_of).map(|object| async move {
            let flaw = match inventory.flaw(object) {
                None if depth == VerifyDepth::Full => self.damage_of(backup, object).await?,
                flaw => flaw,
            };
            advance(object.bytes);
            Ok::<_, Rejection>(Vec::from_iter(flaw))
        });
        stream::iter(checks).buffered(READS_MAX).try_concat().await
    }

    /// The first object of a backup that is missing or has another size.
    pub async fn listed_flaw(&self, backup: &Backup) -> Result<Option<String>, Rejection> {
        let contents = self.contents(backup).await?;
        let objects: Vec<&StoredObject> = contents.images.iter().flat_map(objects_of).collect();
        let inventory = self.inventory_of(backup.cluster, &objects).await?;
        Ok(objects.iter().find_map(|object| inventory.flaw(object)))
    }

    /// A failed read counts against the object only while the store gives the backup's contents.
    async fn damage_of(&self, backup: &Backup, object: &StoredObject) -> Result<Option<String>, Rejection> {
        let Err(rejection) = self.download(backup.cluster, object).verify().await else { return Ok(None) };
        if rejection.sqlstate() != DATA_CORRUPTED {
            self.probe(backup.cluster, &backup.descriptor.contents.clone().unwrap_or_default()).await?;
        }
        Ok(Some(rejection.to_string()))
    }

    /// Whether an object that could not be read will stay so. S3's other failures, such as throttling, pass.
    pub async fn is_unreadable_for_good(&self, cluster: ClusterId, object: &StoredObject) -> bool {
        let path = path_of(cluster, object);
        self.directory.is_some()
            || matches!(
                tokio::time::timeout(self.timeout, self.objects.get_range(&path, 0..1)).await,
                Ok(Err(object_store::Error::PermissionDenied { .. }))
            )
    }

    /// Reads the first byte of an object. A listing also shows objects that S3 has archived and no longer gives out.
    pub async fn probe(&self, cluster: ClusterId, object: &StoredObject) -> Result<(), Rejection> {
        self.download(cluster, object).unchecked(0..1).await.map(drop)
    }
}
