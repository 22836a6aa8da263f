//! Uploads into a directory on the disk of the node's own log. A commit's sync waits for all bytes that the disk was
//! given before, so beside commits an upload gives it few at a time.

use std::collections::HashSet;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use futures::FutureExt;
use object_store::{MultipartUpload, PutPayload, PutResult, UploadPart};
use parking_lot::Mutex;

/// Bytes that the disk gets at once beside commits. An SSD takes less time for them than for a sync.
const PIECE_BYTES: usize = 64 << 10;
/// The pause after a piece, as a multiple of its time. Three commits in four then meet an idle disk.
const RESTS: u32 = 3;
/// The longest pause, so that one stall of the disk does not cost the upload four.
const REST_MAX: Duration = Duration::from_millis(50);

/// Tells whether the node is committing rows.
pub type BusyProbe = Arc<dyn Fn() -> bool + Send + Sync>;

pub(crate) struct SharedDisk {
    root: PathBuf,
    is_busy: BusyProbe,
    /// The lock that lets one upload write at a time beside commits.
    turn: Mutex<()>,
    /// The directories whose own entries are synced.
    directories: Mutex<HashSet<PathBuf>>,
}

/// An object under a name with `#`, which no listing shows and the collector sweeps.
pub(crate) struct StagedFile {
    file: Arc<StagedFileState>,
    bytes: u64,
}

struct StagedFileState {
    disk: Arc<SharedDisk>,
    file: File,
    path: PathBuf,
    target: PathBuf,
}

impl SharedDisk {
    /// `None` if the two directories lie on different devices.
    pub(crate) fn of(root: &Path, own: &Path, is_busy: BusyProbe) -> Option<Self> {
        let is_shared = root.metadata().ok()?.dev() == own.metadata().ok()?.dev();
        is_shared.then(|| Self {
            root: root.to_owned(),
            is_busy,
            turn: Mutex::default(),
            directories: Mutex::default(),
        })
    }

    pub(crate) async fn create(self: Arc<Self>, name: String) -> object_store::Result<StagedFile> {
        blocking(move || {
            let (target, path) = (self.root.join(&name), self.root.join(format!("{name}#1")));
            self.create_directory(target.parent().unwrap_or(&self.root))?;
            let file = File::create_new(&path)?;
            Ok(StagedFile { file: Arc::new(StagedFileState { disk: self, file, path, target }), bytes: 0 })
        })
        .await
    }

    /// Runs a step, which is told whether commits are coming. Then steps take turns, and each is followed by a pause.
    fn paced<T>(&self, step: impl FnOnce(bool) -> io::Result<T>) -> io::Result<T> {
        if !(self.is_busy)() {
            return step(false);
        }
        let (_guard, started) = (self.turn.lock(), Instant::now());
        let done = step(true)?;
        std::thread::sleep(REST_MAX.min(started.elapsed() * RESTS));
        Ok(done)
    }

    fn create_directory(&self, directory: &Path) -> io::Result<()> {
        let mut known = self.directories.lock();
        if !known.contains(directory) {
            std::fs::create_dir_all(directory)?;
            let mut above = directory.ancestors().skip(1).take_while(|above| above.starts_with(&self.root));
            above.try_for_each(|above| File::open(above)?.sync_all())?;
            known.insert(directory.to_owned());
        }
        Ok(())
    }
}

impl StagedFileState {
    fn write(&self, mut position: u64, mut bytes: &[u8]) -> io::Result<()> {
        while !bytes.is_empty() {
            let written = self.disk.paced(|is_busy| {
                let piece = &bytes[..if is_busy { bytes.len().min(PIECE_BYTES) } else { bytes.len() }];
                self.file.write_all_at(piece, position)?;
                self.write_out(position, piece.len(), is_busy).map(|()| piece.len())
            })?;
            (position, bytes) = (position + written as u64, &bytes[written..]);
        }
        Ok(())
    }

    /// Hands bytes to the disk now. They would otherwise all go at the file's sync.
    fn write_out(&self, position: u64, bytes: usize, waits: bool) -> io::Result<()> {
        let flags = libc::SYNC_FILE_RANGE_WRITE | if waits { libc::SYNC_FILE_RANGE_WAIT_AFTER } else { 0 };
        // SAFETY: the call touches no memory, and the file is open.
        match unsafe { libc::sync_file_range(self.file.as_raw_fd(), position as i64, bytes as i64, flags) } {
            0 => Ok(()),
            // A wait takes the file's error away from the later sync, so only a missing call is forgiven.
            _ => Some(io::Error::last_os_error())
                .filter(|error| error.kind() != io::ErrorKind::Unsupported)
                .map_or(Ok(()), Err),
        }
    }

    fn complete(&self) -> io::Result<()> {
        self.disk.paced(|_| self.file.sync_all())?;
        std::fs::rename(&self.path, &self.target)?;
        self.disk.paced(|_| File::open(self.target.parent().unwrap_or(&self.disk.root))?.sync_all())
    }
}

impl std::fmt::Debug for StagedFile {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.file.path.fmt(f)
    }
}

#[async_trait]
impl MultipartUpload for StagedFile {
    fn put_part(&mut self, part: PutPayload) -> UploadPart {
        let (file, mut position) = (Arc::clone(&self.file), self.bytes);
        self.bytes += part.content_length() as u64;
        let write = move || {
            for bytes in &part {
                file.write(position, bytes)?;
                position += bytes.len() as u64;
            }
            Ok(())
        };
        blocking(write).boxed()
    }

    async fn complete(&mut self) -> object_store::Result<PutResult> {
        let file = Arc::clone(&self.file);
        blocking(move || file.complete()).await?;
        Ok(PutResult { e_tag: None, version: None, extensions: Default::default() })
    }

    async fn abort(&mut self) -> object_store::Result<()> {
        let file = Arc::clone(&self.file);
        blocking(move || std::fs::remove_file(&file.path)).await
    }
}

async fn blocking<T: Send + 'static>(work: impl FnOnce() -> io::Result<T> + Send + 'static) -> object_store::Result<T> {
    let done = tokio::task::spawn_blocking(work).await?;
    done.map_err(|error| object_store::Error::Generic { store: "directory", source: Box::new(error) })
}
