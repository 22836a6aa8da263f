//! A value that is read from files, and read again when they change. Files with a mistake leave the old value in use.

use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use parking_lot::Mutex;
use tracing::{info, warn};

/// Inode, size and change time of a file. Unlike the modification time, the change time also follows `chmod`.
type FileStamp = Option<(u64, u64, i64, i64)>;
type Reader<T> = Box<dyn Fn(&mut WatchedFiles) -> Result<T, String> + Send + Sync>;

pub struct ReloadableValue<T> {
    read: Reader<T>,
    loaded: Mutex<(WatchedFiles, Arc<T>)>,
}

/// The files whose change makes a value be read again.
#[derive(Default)]
pub struct WatchedFiles(Vec<(PathBuf, FileStamp)>);

impl WatchedFiles {
    /// Must be called before the file is read, or a change in between would be missed.
    pub fn add(&mut self, file: &Path) {
        self.0.push((file.to_owned(), stamp(file)));
    }

    fn have_changed(&self) -> bool {
        self.0.iter().any(|(file, known)| stamp(file) != *known)
    }
}

impl<T> ReloadableValue<T> {
    /// # Errors
    /// The error of the first `read`.
    pub fn open(
        files: Vec<PathBuf>,
        read: impl Fn() -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        Self::watching(move |watched| {
            files.iter().for_each(|file| watched.add(file));
            read()
        })
    }

    /// Like [`Self::open`], for files that name further files.
    pub fn watching(
        read: impl Fn(&mut WatchedFiles) -> Result<T, String> + Send + Sync + 'static,
    ) -> Result<Self, String> {
        let mut watched = WatchedFiles::default();
        let value = Arc::new(read(&mut watched)?);
        Ok(Self { read: Box::new(read), loaded: Mutex::new((watched, value)) })
    }

    pub fn current(&self) -> Arc<T> {
        let mut loaded = self.loaded.lock();
        let (watched, value) = &mut *loaded;
        if watched.have_changed() {
            *watched = WatchedFiles::default();
            match (self.read)(watched) {
                Ok(new) => {
                    info!(files = ?watched, "reloaded changed files");
                    *value = Arc::new(new);
                }
                Err(error) => warn!(%error, "could not reload a changed file"),
            }
        }
        Arc::clone(value)
    }
}

impl fmt::Debug for WatchedFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.0.iter().map(|(file, _)| file)).finish()
    }
}

impl<T> fmt::Debug for ReloadableValue<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Reloaded").finish_non_exhaustive()
    }
}

fn stamp(file: &Path) -> FileStamp {
    file.metadata().ok().map(|file| (file.ino(), file.size(), file.ctime(), file.ctime_nsec()))
}
