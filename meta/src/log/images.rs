//! Saves images. One that this member made and one that the leader sent may be written at the same time. The newer one
//! is kept, and the log is told which entries the image includes.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use super::{CatalogImage, ImageFile, LogError, LogStore};

/// The image file of a folder, shared by all tasks that replace it. Cheap to clone.
#[derive(Clone)]
pub struct Images {
    file: ImageFile,
    store: LogStore,
    /// Index of the last entry in the saved image. Locked while an image is written.
    saved: Arc<Mutex<Option<u64>>>,
}

impl Images {
    #[must_use]
    pub fn new(file: ImageFile, store: LogStore, current: Option<&CatalogImage>) -> Self {
        Self { file, store, saved: Arc::new(Mutex::new(index_of(current))) }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// Saves the image. Returns once it, or a newer one, is durable.
    pub fn save(&self, image: &CatalogImage) -> Result<(), LogError> {
        let index = index_of(Some(image));
        let mut saved = self.saved.lock().unwrap_or_else(PoisonError::into_inner);
        if index < *saved {
            return Ok(());
        }
        self.file.save(image)?;
        *saved = index;
        drop(saved);
        if let Some(index) = index {
            self.store.note_image(index);
        }
        Ok(())
    }

    pub fn read(&self) -> Result<Option<CatalogImage>, LogError> {
        self.file.read()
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
    async fn an_older_image_does_not_replace_a_newer_one() {
        let folder = tempfile::tempdir().unwrap();
        let opened = LogStore::open(folder.path()).unwrap();
        let image = |index| {
            let last = Some(EntryId { term: 1, node: 1, index });
            CatalogImage { last, ..CatalogImage::default() }
        };
        opened.images.save(&image(20)).unwrap();
        opened.images.clone().save(&image(10)).unwrap();
        assert_eq!(opened.images.read().unwrap(), Some(image(20)));
        opened.images.save(&image(30)).unwrap();
        opened.store.close().await;
        let opened = LogStore::open(folder.path()).unwrap();
        opened.images.save(&image(25)).unwrap();
        assert_eq!(opened.images.read().unwrap(), Some(image(30)));
        opened.store.close().await;
    }
}
