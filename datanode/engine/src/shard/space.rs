//! A full disk makes the shard read-only. The shard accepts writes again by itself when there is space.
//!
//! Reads continue. So do decisions and removals, which are small and free space later, as long as the active log file
//! has room. Rows are rejected at once (53100) instead of failing on the disk one after another.

use std::rc::Rc;

use meridian_proto::Rejection;
use tracing::{info, warn};

use super::Inner;
use crate::disk::{self, Disk, DiskError, DiskFile};
use crate::error::EngineError;
use crate::layout;

/// Space that must be free before rows are accepted again. A flush needs more than the log's next batch, and a shard
/// that changes its state with every freed block helps nobody.
const FREE_BYTES_MIN: u64 = 4 << 20;
/// Has the suffix of temporary files: the next start deletes a file that is left behind.
const TRIAL_NAME: &str = "space.tmp";

impl<D: Disk> Inner<D> {
    /// Whether a full disk has made the shard read-only. A read-only shard looks for free space at every tick.
    pub fn is_read_only(&self) -> bool {
        self.is_disk_full.get()
    }

    /// Makes the shard read-only if the error says that the disk is full.
    pub fn note_space(&self, error: &EngineError) {
        if error.is_disk_full() && !self.is_disk_full.replace(true) {
            warn!(shard = %self.options.shard, %error, "the shard is read-only until there is space again");
            self.memory.freed.raise();
            self.flushes.wanted.raise();
        }
    }

    /// Makes the shard writable when there is space for the log and for a small file.
    pub async fn look_for_space(self: &Rc<Self>) {
        match self.try_space().await {
            Ok(()) => {
                info!(shard = %self.options.shard, "the disk has space again; the shard accepts writes");
                self.is_disk_full.set(false);
                self.memory.freed.raise();
                self.rewrites.due.raise();
            }
            Err(error) if error.is_disk_full() => {}
            Err(error) => self.note_background(error, "could not check for free disk space"),
        }
    }

    async fn try_space(&self) -> Result<(), EngineError> {
        if self.wal.wants_ready() {
            self.wal.make_ready().await?;
        }
        let path = layout::wal_directory(&self.options.directory).join(TRIAL_NAME);
        let tried = self.try_file(&path).await;
        // Frees the space. The removal fails if the file could not be created.
        let _ = self.disk.remove(&path).await;
        Ok(tried?)
    }

    async fn try_file(&self, path: &std::path::Path) -> Result<(), DiskError> {
        let file = self.disk.create(path).await?;
        disk::fill_zero(&file, 0, FREE_BYTES_MIN).await?;
        // Synced only to test the space: some file systems notice a lack of it not before the sync.
        file.sync().await
    }
}

/// The rejection of writes while the disk is full.
pub(super) fn read_only() -> Rejection {
    Rejection::DiskFull("the shard is read-only until there is space on its disk; drop chunks or add space".to_owned())
}
