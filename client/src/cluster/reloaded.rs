//! A value that is read from files, and read again when they change. Files with a mistake leave the old value in use.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use tracing::{info, warn};

/// Inode, size and change time of each file. Unlike the modification time, the change time also follows `chmod`.
type Stamps = Vec<Option<(u64, u64, i64, i64)>>;

pub struct Reloaded<T> {
    files: Vec<PathBuf>,
    read: Box<dyn Fn() -> Result<T, String> + Send + Sync>,
    loaded: Mutex<(Stamps, Arc<T>)>,
}

impl<T> Reloaded<T> {
    /// # Errors
    /// The error of the first `read`.
    pub fn open(
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let loaded = Mutex::new((stamps(&files), Arc::new(read()?)));
        Ok(Self { files, read: Box::new(read), loaded })
    }

    pub fn current(&self) -> Arc<T> {
        let mut loaded = self.loaded.lock().unwrap_or_else(PoisonError::into_inner);
        let now = stamps(&self.files);
        if now != loaded.0 {
            loaded.0 = now;
            match (self.read)() {
                Ok(new) => {
                    info!(files = ?self.files, "read changed files");
                    loaded.1 = Arc::new(new);
                }
                Err(error) => warn!(%error, "a changed file is not used"),
            }
        }
        Arc::clone(&loaded.1)
    }
}

impl<T> fmt::Debug for Reloaded<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloaded").field("files", &self.files).finish_non_exhaustive()
    }
}

fn stamps(files: &[PathBuf]) -> Stamps {
    let stamp = |file: std::fs::Metadata| (file.ino(), file.size(), file.ctime(), file.ctime_nsec());
    files.iter().map(|file| std::fs::metadata(file).ok().map(stamp)).collect()
}
