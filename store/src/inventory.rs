//! Finds out by listings which objects a store has.

use std::collections::{BTreeSet, HashMap};

use futures::{StreamExt, TryStreamExt};
use meridian_proto::wire::StoredObject;
use meridian_proto::{ClusterId, Rejection};
use object_store::path::Path;

use crate::objects::{objects_path, path_of, stored_bytes};
use crate::store::BlobStore;

/// Objects that S3 lists in one request.
pub(crate) const PAGE_OBJECTS: usize = 1000;

/// The sizes of the objects that a store has.
pub struct ObjectInventory {
    cluster: ClusterId,
    pub(crate) sizes: HashMap<Path, u64>,
}

impl BlobStore {
    /// An inventory that is right about `objects`. It skips the pages that hold only objects of other backups.
    pub async fn inventory_of(
        &self,
        cluster: ClusterId,
        objects: &[&StoredObject],
    ) -> Result<ObjectInventory, Rejection> {
        if self.directory.is_some() {
            return self.inventory(cluster).await;
        }
        let mut wanted: BTreeSet<Path> = objects.iter().map(|object| path_of(cluster, object)).collect();
        let (directory, mut sizes) = (objects_path(cluster), HashMap::new());
        while let Some(next) = wanted.first().cloned() {
            let before = Path::from(&next.as_ref()[..next.as_ref().len() - 1]);
            let mut page = self.objects.list_with_offset(Some(&directory), &before).take(PAGE_OBJECTS);
            while let Some(object) = self.request("list", &directory, page.try_next()).await? {
                sizes.extend(wanted.take(&object.location).map(|path| (path, object.size)));
            }
            // The object is missing, or the server lists in no order.
            if wanted.contains(&next) {
                return self.inventory(cluster).await;
            }
        }
        Ok(ObjectInventory { cluster, sizes })
    }

    pub async fn inventory(&self, cluster: ClusterId) -> Result<ObjectInventory, Rejection> {
        let mut sizes = HashMap::new();
        self.list(&objects_path(cluster), |object| sizes.extend([(object.location, object.size)])).await?;
        Ok(ObjectInventory { cluster, sizes })
    }
}

impl ObjectInventory {
    #[must_use]
    pub fn has(&self, object: &StoredObject) -> bool {
        self.sizes.get(&path_of(self.cluster, object)) == Some(&stored_bytes(object))
    }

    /// Says what is wrong with an object, if it is missing or has another size.
    #[must_use]
    pub fn flaw(&self, object: &StoredObject) -> Option<String> {
        let path = path_of(self.cluster, object);
        match self.sizes.get(&path) {
            None => Some(format!("{path} is missing")),
            Some(size) if *size != stored_bytes(object) => {
                Some(format!("{path} has {size} bytes, not {}", stored_bytes(object)))
            }
            Some(_) => None,
        }
    }
}
