//! Files of the portable loop: `pread`, `pwrite` and `fdatasync` on I/O threads, with O_DIRECT if the file system has
//! it.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::sync::Arc;

use nix::fcntl::{PosixFadviseAdvice, posix_fadvise};

use super::io_threads::IoThreads;
use super::{AlignedBuffer, BLOCK_BYTES, DiskError, DiskFile, ReadBuffer, split};
use crate::pace::probe::has_direct_io;

/// Reads that a shard has in flight. 16 pages of 64 KiB at 1 ms each are 1 GiB/s, more than a core decodes.
const READ_THREADS_MAX: usize = 16;
/// Writes and syncs that a shard has in flight. The log, a flush, a rewrite and each incoming copy have one at a time,
/// so the log finds a free thread.
const WRITE_THREADS_MAX: usize = 64;

/// The I/O threads of a shard. Each kind of call has its own, so that no commit waits behind scans.
pub struct PortableDisk {
    reads: IoThreads,
    writes: IoThreads,
    /// One thread, which changes names in the order of the calls.
    pub names: IoThreads,
    is_direct: bool,
}

/// An open file. Running calls share its descriptor, so the number is never reused under them.
pub struct PortableFile {
    /// `None` only during the drop.
    file: Option<Arc<File>>,
    path: PathBuf,
    disk: Rc<PortableDisk>,
}

impl PortableDisk {
    /// Creates the directory if it is missing.
    pub async fn open(directory: &Path) -> Result<Self, DiskError> {
        let (names, owned) = (IoThreads::new("disk-names", 1), directory.to_owned());
        let probed = names.run_change(move || fs::create_dir_all(&owned).and_then(|()| has_direct_io(&owned))).await;
        Ok(Self {
            reads: IoThreads::new("disk-reads", READ_THREADS_MAX),
            writes: IoThreads::new("disk-writes", WRITE_THREADS_MAX),
            names,
            is_direct: probed.map_err(|error| DiskError::of("write a file in", directory, error))?,
        })
    }
}

impl PortableFile {
    pub async fn open(disk: &Rc<PortableDisk>, path: &Path, create: bool) -> io::Result<Self> {
        let (owned, is_direct) = (path.to_owned(), disk.is_direct);
        let open = move || open_file(&owned, create, is_direct);
        let file = if create { disk.writes.run_change(open).await } else { disk.reads.run(open).await }?;
        Ok(Self { file: Some(Arc::new(file)), path: path.to_owned(), disk: Rc::clone(disk) })
    }

    fn share(&self) -> Arc<File> {
        self.file.clone().expect("a file is open until it is dropped")
    }
}

impl DiskFile for PortableFile {
    fn path(&self) -> &Path {
        &self.path
    }

    async fn size(&self) -> Result<u64, DiskError> {
        let file = self.share();
        let size = self.disk.reads.run(move || Ok(file.metadata()?.len())).await;
        size.map_err(|error| DiskError::of("measure", &self.path, error))
    }

    async fn write_at(&self, position: u64, buffer: AlignedBuffer) -> Result<AlignedBuffer, DiskError> {
        let file = self.share();
        let written =
            self.disk.writes.run_change(move || write_blocks(&file, position, &buffer).map(|()| buffer)).await;
        written.map_err(|error| DiskError::of("write", &self.path, error))
    }

    async fn read_at(&self, position: u64, length: usize) -> Result<ReadBuffer, DiskError> {
        let (file, (block, skip)) = (self.share(), split(position));
        let mut blocks = AlignedBuffer::new(skip + length);
        let read = self.disk.reads.run(move || Ok((read_blocks(&file, block, &mut blocks)?, blocks))).await;
        let (filled, blocks) = read.map_err(|error| DiskError::of("read", &self.path, error))?;
        Ok(ReadBuffer::Blocks(blocks, skip.min(filled)..(skip + length).min(filled)))
    }

    async fn sync(&self) -> Result<(), DiskError> {
        let file = self.share();
        let synced = self.disk.writes.run(move || file.sync_data()).await;
        synced.map_err(|source| DiskError::SyncFailed { path: self.path.clone(), source })
    }
}

impl Drop for PortableFile {
    fn drop(&mut self) {
        // Closing a deleted file frees its blocks, which may take long.
        let file = self.file.take();
        self.disk.reads.run_detached(move || drop(file));
    }
}

fn open_file(path: &Path, create: bool, is_direct: bool) -> io::Result<File> {
    let flags = if is_direct { libc::O_DIRECT } else { 0 };
    let file = File::options().read(true).write(true).create(create).truncate(create).custom_flags(flags).open(path)?;
    if !is_direct {
        // Recovery and the scrub must read the disk: after a failed sync, cached pages may differ from it. A file
        // system that refuses the advice offers no other way.
        let _ = posix_fadvise(&file, 0, 0, PosixFadviseAdvice::POSIX_FADV_DONTNEED);
    }
    Ok(file)
}

fn write_blocks(file: &File, position: u64, blocks: &[u8]) -> io::Result<()> {
    let mut done = 0;
    while done < blocks.len() {
        match file.write_at(&blocks[done..], position + done as u64) {
            // A short write is the first sign of a full disk. Writing the rest gives the real reason.
            Ok(written @ BLOCK_BYTES..) => done += written - written % BLOCK_BYTES,
            Ok(_) => return Err(io::Error::from_raw_os_error(libc::ENOSPC)),
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(())
}

/// Fills the blocks as far as the file reaches, and returns the number of bytes.
fn read_blocks(file: &File, position: u64, blocks: &mut [u8]) -> io::Result<usize> {
    let mut filled = 0;
    while filled < blocks.len() {
        // A direct read begins at a block, also after a short one.
        let start = filled - filled % BLOCK_BYTES;
        match file.read_at(&mut blocks[start..], position + start as u64) {
            Ok(read) if start + read <= filled => break,
            Ok(read) => filled = start + read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    Ok(filled)
}
