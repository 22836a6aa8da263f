//! The index of a cluster's backups: their descriptors, and which of them name each object (R36).
//!
//! It only caches files that never change. So an old, lost or damaged index costs requests and nothing else.

use std::collections::{BTreeMap, BTreeSet};

use meridian_proto::wire::{BackupIndex, IndexedBackup, IndexedObject, StoredObject};
use meridian_proto::{ClusterId, Rejection};
use object_store::path::Path;

use crate::backups::{Backup, BackupListing, objects_of, path_in};
use crate::objects::{path_of, stored_bytes};
use crate::store::BlobStore;

const INDEXES: &str = "indexes";

#[derive(Debug, Default)]
pub(crate) struct CollectorIndex {
    pub backups: BTreeMap<u64, IndexedBackup>,
    pub objects: BTreeMap<Path, IndexedObject>,
    /// Collections since the last one that listed all objects.
    pub unlisted_collections: u64,
    /// The numbers of the store's indexes.
    files: BTreeSet<u64>,
}

impl BlobStore {
    /// Like [`Self::backups`], but reads only the descriptors that are new or changed since the last collection.
    pub async fn indexed_backups(&self, cluster: ClusterId) -> Result<BackupListing, Rejection> {
        self.backups_below(cluster, 0, &self.read_index(cluster).await?.backups).await
    }

    /// Like [`Self::indexed_backups`], for a caller that deletes what no backup needs (R83).
    pub async fn confirmed_backups(&self, cluster: ClusterId) -> Result<BackupListing, Rejection> {
        self.confirmed_backups_below(cluster, 0, &self.read_index(cluster).await?.backups).await
    }

    pub(crate) async fn read_index(&self, cluster: ClusterId) -> Result<CollectorIndex, Rejection> {
        let files = self.numbers_in(cluster, INDEXES).await?;
        let Some(newest) = files.last() else { return Ok(CollectorIndex::default()) };
        let stored: BackupIndex = self.read_framed(&path_in(cluster, INDEXES, *newest)).await.unwrap_or_default();
        let backups =
            stored.backups.into_iter().filter_map(|backup| Some((backup.descriptor.as_ref()?.number, backup)));
        let objects = stored.objects.into_iter().map(|object| {
            let named = StoredObject { number: object.number, name: object.name.clone(), ..StoredObject::default() };
            (path_of(cluster, &named), object)
        });
        let unlisted_collections = stored.unlisted_collections;
        Ok(CollectorIndex { backups: backups.collect(), objects: objects.collect(), unlisted_collections, files })
    }

    /// Makes the index cover exactly `backups`, which are in order and from `listing`.
    pub(crate) async fn update_index(
        &self,
        index: &mut CollectorIndex,
        backups: &[&Backup],
        listing: &BackupListing,
    ) -> Result<(), Rejection> {
        let known_count = backups.iter().take_while(|backup| index.has(backup)).count();
        // Runs only grow at their ends, so a backup below an indexed one starts the index anew.
        let is_in_order =
            backups.get(known_count).is_none_or(|new| index.backups.range(new.number()..).next().is_none());
        let known_count = if is_in_order { known_count } else { 0 };
        index.keep_only(&backups[..known_count].iter().map(|backup| backup.number()).collect());
        for (at, backup) in backups.iter().enumerate() {
            if at >= known_count {
                let contents = self.contents(backup).await?;
                for object in contents.images.iter().flat_map(objects_of).chain(&backup.descriptor.contents) {
                    index.add_object(backup, object);
                }
            }
            let file_version = listing.file_versions.get(&backup.number()).cloned().unwrap_or_default();
            let indexed = IndexedBackup { descriptor: Some(backup.descriptor.clone()), file_version };
            index.backups.insert(backup.number(), indexed);
        }
        Ok(())
    }

    /// Writes the index `number`, and deletes the earlier ones that the caller owns.
    pub(crate) async fn write_index(
        &self,
        cluster: ClusterId,
        number: u64,
        index: CollectorIndex,
        is_own: impl Fn(u64) -> bool,
    ) -> Result<(), Rejection> {
        let CollectorIndex { backups, objects, unlisted_collections, files } = index;
        let (backups, objects) = (backups.into_values().collect(), objects.into_values().collect());
        let stored = BackupIndex { backups, objects, unlisted_collections };
        if !stored.backups.is_empty() {
            self.write_framed(&path_in(cluster, INDEXES, number), &stored).await?;
        }
        for earlier in files {
            if earlier < number && is_own(earlier) {
                self.delete(&path_in(cluster, INDEXES, earlier)).await?;
            }
        }
        Ok(())
    }
}

impl CollectorIndex {
    fn has(&self, backup: &Backup) -> bool {
        self.backups.get(&backup.number()).is_some_and(|known| known.descriptor.as_ref() == Some(&backup.descriptor))
    }

    /// Forgets all other backups, and the objects that only they name. Each run then begins and ends with a kept one.
    fn keep_only(&mut self, numbers: &BTreeSet<u64>) {
        let narrowed = |[first, last]: &[u64; 2]| {
            let run = [*numbers.range(*first..).next()?, *numbers.range(..=*last).next_back()?];
            (run[0] <= run[1]).then_some(run)
        };
        self.backups.retain(|number, _| numbers.contains(number));
        self.objects.retain(|_, object| {
            object.runs = object.runs.as_chunks::<2>().0.iter().filter_map(narrowed).flatten().collect();
            !object.runs.is_empty()
        });
    }

    /// The backup is newer than all indexed ones.
    fn add_object(&mut self, backup: &Backup, object: &StoredObject) {
        let previous = self.backups.keys().next_back().copied().unwrap_or(0);
        let indexed = self.objects.entry(path_of(backup.cluster, object)).or_insert_with(|| IndexedObject {
            number: object.number,
            name: object.name.clone(),
            stored_bytes: stored_bytes(object),
            runs: Vec::new(),
        });
        match indexed.runs.last_mut() {
            Some(last) if *last >= previous => *last = backup.number(),
            _ => indexed.runs.extend([backup.number(); 2]),
        }
    }
}
