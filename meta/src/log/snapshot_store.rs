//! Saves Raft snapshots. One that this member made and one that the leader sent may be written at the same time. The
//! newer one is kept, and the log is told which entries it includes.

use std::path::Path;
use std::sync::Arc;

use parking_lot::Mutex;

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
    pub fn save(&self, snapshot: &RaftSnapshot) -> Result<(), LogError> {
        let index = index_of(Some(snapshot));
        let _writing = self.writing.lock();
        let before = self.saved();
        if index < index_of(before.as_deref()) {
            return Ok(());
        }
        self.file.save(snapshot)?;
        *self.saved.lock() = Some(Arc::new(snapshot.clone()));
        if let Some(index) = index {
            self.store.note_snapshot(index);
        }
        Ok(())
    }

    /// The newest durable snapshot.
    #[must_use]
    pub fn saved(&self) -> Option<Arc<RaftSnapshot>> {
        self.saved.lock().clone()
    }
}

fn index_of(snapshot: Option<&RaftSnapshot>) -> Option<u64> {
    snapshot.and_then(|snapshot| snapshot.last).map(|last| last.index)
}

#[cfg(test)]
mod tests {
    use super::super::EntryId;
    use super::*;

    #[tokio::test]
    async fn an_older_snapshot_does_not_replace_a_newer_one() {
        let directory = tempfile::tempdir().unwrap();
        let opened = LogStore::open(directory.path()).unwrap();
        let snapshot = |index| {
            let last = Some(EntryId { term: 1, node: 1, index });
            RaftSnapshot { last, ..RaftSnapshot::default() }
        };
        opened.snapshots.save(&snapshot(20)).unwrap();
        opened.snapshots.clone().save(&snapshot(10)).unwrap();
        assert_eq!(opened.snapshots.file.read().unwrap(), Some(snapshot(20)));
        assert_eq!(opened.snapshots.saved().as_deref(), Some(&snapshot(20)));
        opened.snapshots.save(&snapshot(30)).unwrap();
        opened.store.close().await;
        let opened = LogStore::open(directory.path()).unwrap();
        opened.snapshots.save(&snapshot(25)).unwrap();
        assert_eq!(opened.snapshots.file.read().unwrap(), Some(snapshot(30)));
        assert_eq!(opened.snapshots.saved().as_deref(), Some(&snapshot(30)));
        opened.store.close().await;
    }
}
