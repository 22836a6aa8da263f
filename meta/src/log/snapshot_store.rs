//! Saves Raft snapshots. One that this member made and one that the leader sent may be written at the same time. The
//! newer one is kept, and the log is told which entries it includes.

use std::path::Path;
use std::sync::{Arc, Mutex, PoisonError};

use super::{LogError, LogStore, RaftSnapshot, SnapshotFile};

/// The Raft snapshot file of a directory, shared by all tasks that replace it. Cheap to clone.
#[derive(Clone)]
pub struct SnapshotStore {
    file: SnapshotFile,
    store: LogStore,
    /// Locked while a snapshot is written.
    writing: Arc<Mutex<()>>,
    /// The snapshot in the file. It shares all unchanged objects with the member's catalog.
    saved: Arc<Mutex<Option<Arc<RaftSnapshot>>>>,
}

impl SnapshotStore {
    #[must_use]
    pub fn new(file: SnapshotFile, store: LogStore, saved: Option<RaftSnapshot>) -> Self {
        Self { file, store, writing: Arc::default(), saved: Arc::new(Mutex::new(saved.map(Arc::new))) }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        self.file.path()
    }

    /// Saves the snapshot. Returns once it, or a newer one, is durable.
    pub fn save(&self, image: &RaftSnapshot) -> Result<(), LogError> {
        let index = index_of(Some(image));
        let _writing = self.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let before = self.saved();
        if index < index_of(before.as_deref()) {
            return Ok(());
        }
        self.file.save(image)?;
        *self.saved.lock().unwrap_or_else(PoisonError::into_inner) = Some(Arc::new(image.clone()));
        if let Some(index) = index {
            self.store.note_snapshot(index);
        }
        Ok(())
    }

    /// The newest durable snapshot.
    #[must_use]
    pub fn saved(&self) -> Option<Arc<RaftSnapshot>> {
        self.saved.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

fn index_of(image: Option<&RaftSnapshot>) -> Option<u64> {
    image.and_then(|image| image.last).map(|last| last.index)
}

#[cfg(test)]
mod tests {
    use super::super::EntryId;
    use super::*;

    #[tokio::test]
    async fn an_older_snapshot_does_not_replace_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let opened = LogStore::open(directory.path()).unwrap();
        let image = |index| {
            let last = Some(EntryId { term: 1, node: 1, index });
            RaftSnapshot { last, ..RaftSnapshot::default() }
        };
        opened.snapshots.save(&image(20)).unwrap();
        opened.snapshots.clone().save(&image(10)).unwrap();
        assert_eq!(opened.snapshots.file.read().unwrap(), Some(image(20)));
        assert_eq!(opened.snapshots.saved().as_deref(), Some(&image(20)));
        opened.snapshots.save(&image(30)).unwrap();
        opened.store.close().await;
        let opened = LogStore::open(directory.path()).unwrap();
        opened.snapshots.save(&image(25)).unwrap();
        assert_eq!(opened.snapshots.file.read().unwrap(), Some(image(30)));
        assert_eq!(opened.snapshots.saved().as_deref(), Some(&image(30)));
        opened.store.close().await;
    }
}
