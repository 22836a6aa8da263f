//! Files of glommio: O_DIRECT over io_uring.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::rc::Rc;

use glommio::io::{DmaFile, OpenOptions, ReadResult};

use super::{AlignedBuffer, BLOCK_BYTES, DiskError, DiskFile, ReadBuffer, split};
use crate::pace::executor::ring::{note_leftover, on_ring};
use crate::pace::probe::PROBE_NAME;

/// Creates the directory if it is missing, and determines how the device is read.
///
/// glommio tests once per thread whether a device can be polled, by a read from the first file opened on it. If that
/// file is new and empty, the read succeeds with nothing. glommio then concludes that polling works, and every later
/// read fails with EOPNOTSUPP. So the first file must have contents.
pub async fn prepare_directory(directory: &Path) -> Result<(), DiskError> {
    let path = directory.join(PROBE_NAME);
    let (parent, probe) = (directory.to_owned(), path.clone());
    let created = run_blocking(move || fs::create_dir_all(parent).and_then(|()| fs::write(probe, [0; BLOCK_BYTES])));
    created.await.map_err(|error| DiskError::of("write a file in", directory, error))?;
    let file = on_ring(DmaFile::open(&path)).await.map_err(|error| DiskError::of("open", &path, os_error(error)))?;
    let read = on_ring(file.read_at_aligned(0, BLOCK_BYTES)).await;
    let _ = on_ring(file.close()).await;
    let removed = path.clone();
    run_blocking(move || fs::remove_file(removed)).await.map_err(|error| DiskError::of("remove", &path, error))?;
    read.map(drop).map_err(|error| DiskError::of("read", &path, os_error(error)))
}

/// Runs a call that may block on the executor's helper thread.
pub async fn run_blocking<T: Send + 'static>(call: impl FnOnce() -> T + Send + 'static) -> T {
    on_ring(glommio::executor().spawn_blocking(call)).await
}

/// The error of the operating system inside a glommio error, whose own conversion loses its number.
fn os_error(error: glommio::GlommioError<()>) -> io::Error {
    match error {
        glommio::GlommioError::IoError(source) | glommio::GlommioError::EnhancedIoError { source, .. } => source,
        other => other.into(),
    }
}

/// An open file.
pub struct GlommioFile {
    file: DmaFile,
    path: PathBuf,
}

impl GlommioFile {
    pub async fn open(path: &Path, create: bool) -> io::Result<Self> {
        let mut options = OpenOptions::new();
        options.read(true).write(true).create(create).truncate(create);
        let file = on_ring(options.dma_open(path)).await;
        Ok(Self { file: file.map_err(os_error)?, path: path.to_owned() })
    }

    fn error(&self, operation: &'static str, error: glommio::GlommioError<()>) -> DiskError {
        DiskError::of(operation, &self.path, os_error(error))
    }

    /// Reads whole blocks; fewer bytes only where the file ends or the kernel stopped early.
    async fn read_blocks(&self, position: u64, length: usize) -> Result<ReadResult, DiskError> {
        on_ring(self.file.read_at_aligned(position, length)).await.map_err(|error| self.error("read", error))
    }

    /// Reads in parts until the file ends, which is slower.
    async fn read_in_parts(&self, start: u64, end: u64) -> Result<ReadBuffer, DiskError> {
        let mut bytes = Vec::with_capacity((end - start) as usize);
        let mut position = start;
        while position < end {
            let (block, skip) = split(position);
            let length = (end - block).next_multiple_of(BLOCK_BYTES as u64) as usize;
            let read = self.read_blocks(block, length).await?;
            let Some(fresh) = read.get(skip..).filter(|fresh| !fresh.is_empty()) else { break };
            let fresh = &fresh[..fresh.len().min((end - position) as usize)];
            bytes.extend_from_slice(fresh);
            position += fresh.len() as u64;
        }
        Ok(ReadBuffer::Heap(bytes))
    }
}

impl Drop for GlommioFile {
    /// glommio queues the close. A removed file keeps its space until that is submitted.
    fn drop(&mut self) {
        note_leftover();
    }
}

impl DiskFile for GlommioFile {
    fn path(&self) -> &Path {
        &self.path
    }

    async fn size(&self) -> Result<u64, DiskError> {
        on_ring(self.file.file_size()).await.map_err(|error| self.error("measure", error))
    }

    async fn write_at(&self, position: u64, buffer: AlignedBuffer) -> Result<AlignedBuffer, DiskError> {
        let shared = Rc::new(buffer.0);
        let written = on_ring(self.file.write_rc_at(shared.clone(), position))
            .await
            .map_err(|error| self.error("write", error))?;
        if written < shared.len() {
            // A short write is the first sign of a full disk. Writing the rest gives the real reason.
            let done = written - written % BLOCK_BYTES;
            if written == 0 {
                return Err(DiskError::DiskFull { operation: "write", path: self.path.clone() });
            }
            let rest = AlignedBuffer::of(&shared.as_bytes()[done..]);
            Box::pin(self.write_at(position + done as u64, rest)).await?;
        }
        let bytes = shared.len();
        Ok(Rc::try_unwrap(shared).map_or_else(|_| AlignedBuffer::zeroed(bytes), AlignedBuffer))
    }

    async fn read_at(&self, position: u64, length: usize) -> Result<ReadBuffer, DiskError> {
        if length == 0 {
            return Ok(ReadBuffer::Heap(Vec::new()));
        }
        let (block, skip) = split(position);
        let read = self.read_blocks(block, (skip + length).next_multiple_of(BLOCK_BYTES)).await?;
        match ReadResult::slice(&read, skip, length) {
            Some(slice) => Ok(ReadBuffer::Direct(slice)),
            None => self.read_in_parts(position, position + length as u64).await,
        }
    }

    async fn sync(&self) -> Result<(), DiskError> {
        on_ring(self.file.fdatasync())
            .await
            .map_err(|error| DiskError::SyncFailed { path: self.path.clone(), source: os_error(error) })
    }
}
