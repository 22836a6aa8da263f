//! Saves Raft snapshots. One that this member made and one that the leader sent may be written at the same time. The
//! newer one is kept, and the log is told which entries it includes.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use super::{CatalogImage, ImageFile, LogError, LogStore};

/// The Raft snapshot file of a directory, shared by all tasks that replace it. Cheap to clone.
#[derive(Clone)]
pub struct Images {
    file: ImageFile,
    store: LogStore,
    /// Locked while a snapshot is written.
    writing: Arc<Mutex<()>>,
    /// The snapshot in the file. It shares all unchanged objects with the member's catalog.
    saved: Arc<Mutex<Option<Arc<CatalogImage>>>>,
}

impl Images {
    #[must_use]
    pub fn new(file: ImageFile, store: LogStore, saved: Option<CatalogImage>) -> Self {
        Self { file, store, writing: Arc::default(), saved: Arc::new(Mutex::new(saved.map(Arc::new))) }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// Saves the snapshot. Returns once it, or a newer one, is durable.
    pub fn save(&self, image: &CatalogImage) -> Result<(), LogError> {
        let index = index_of(Some(image));
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.saved();
        if index < index_of(before.as_deref()) {
            return Ok(());
        }
        self.file.save(image)?;
        *self.saved.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(image.clone()));
        if let Some(index) = index {
            self.store.note_image(index);
        }
        Ok(())
    }

    /// The newest durable snapshot.
    #[must_use]
    pub fn saved(&self) -> Option<Arc<CatalogImage>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn index_of(image: Option<&CatalogImage>) -> Option<u64> {
    image.and_then(|image| image.last).map(|last| last.index)
}

#[cfg(test)]
mod tests {
    use super::super::EntryId;
    use super::*;

    #[tokio::test]
    async fn an_older_snapshot_does_not_replace_a_newer_one() {
        let folder = tempfile::tempdir().unwrap();
        let opened = LogStore::open(folder.path()).unwrap();
        let image = |index| {
            let last = Some(EntryId { term: 1, node: 1, index });
            CatalogImage { last, ..CatalogImage::default() }
        };
        opened.images.save(&image(20)).unwrap();
        opened.images.clone().save(&image(10)).unwrap();
        assert_eq!(opened.images.file.read().unwrap(), Some(image(20)));
        assert_eq!(opened.images.saved().as_deref(), Some(&image(20)));
        opened.images.save(&image(30)).unwrap();
        opened.store.close().await;
        let opened = LogStore::open(folder.path()).unwrap();
        opened.images.save(&image(25)).unwrap();
        assert_eq!(opened.images.file.read().unwrap(), Some(image(30)));
        assert_eq!(opened.images.saved().as_deref(), Some(&image(30)));
        opened.store.close().await;
    }
}
