//! The real disk, on either event loop. One type serves both, so that the engine is compiled once.
//!
//! Names are changed by blocking calls on another thread, also with io_uring. The ring offers only fdatasync of a
//! directory, which does not promise to keep the names in it on ext4.

use std::fs;
use std::io;
use std::path::Path;
use std::rc::Rc;

use super::glommio::{GlommioFile, prepare_directory, run_blocking};
use super::portable::{PortableDisk, PortableFile};
use super::{AlignedBuffer, Disk, DiskError, DiskFile, ReadBuffer};
use crate::pace::executor;

/// The disk below one directory. Must be created and used inside one event loop.
#[derive(Clone)]
pub struct LocalDisk(DiskKind);

#[derive(Clone)]
enum DiskKind {
    Glommio,
    Portable(Rc<PortableDisk>),
}

/// An open file.
pub struct LocalFile(FileKind);

enum FileKind {
    Glommio(GlommioFile),
    Portable(PortableFile),
}

impl LocalDisk {
    /// Creates the directory if it is missing.
    pub async fn open(directory: &Path) -> Result<Self, DiskError> {
        if executor::is_portable() {
            return Ok(Self(DiskKind::Portable(Rc::new(PortableDisk::open(directory).await?))));
        }
        prepare_directory(directory).await?;
        Ok(Self(DiskKind::Glommio))
    }

    async fn open_file(&self, path: &Path, create: bool) -> io::Result<LocalFile> {
        Ok(LocalFile(match &self.0 {
            DiskKind::Glommio => FileKind::Glommio(GlommioFile::open(path, create).await?),
            DiskKind::Portable(disk) => FileKind::Portable(PortableFile::open(disk, path, create).await?),
        }))
    }

    async fn blocking<T: Send + 'static>(
        &self,
        operation: &'static str,
        path: &Path,
        call: impl FnOnce() -> io::Result<T> + Send + 'static,
    ) -> Result<T, DiskError> {
        let result = match &self.0 {
            DiskKind::Glommio => run_blocking(call).await,
            DiskKind::Portable(disk) => disk.names.run_change(call).await,
        };
        result.map_err(|error| DiskError::of(operation, path, error))
    }
}

impl Disk for LocalDisk {
    type File = LocalFile;

    async fn create(&self, path: &Path) -> Result<LocalFile, DiskError> {
        self.open_file(path, true).await.map_err(|error| DiskError::of("create", path, error))
    }

    async fn open(&self, path: &Path) -> Result<LocalFile, DiskError> {
        self.open_file(path, false).await.map_err(|error| DiskError::of("open", path, error))
    }

    async fn rename(&self, source: &Path, target: &Path) -> Result<(), DiskError> {
        let (from, to) = (source.to_owned(), target.to_owned());
        self.blocking("rename", source, move || fs::rename(from, to)).await
    }

    async fn remove(&self, path: &Path) -> Result<(), DiskError> {
        let owned = path.to_owned();
        self.blocking("remove", path, move || fs::remove_file(owned)).await
    }

    async fn create_directory(&self, path: &Path) -> Result<(), DiskError> {
        let owned = path.to_owned();
        self.blocking("make", path, move || fs::create_dir_all(owned)).await
    }

    async fn remove_directory(&self, path: &Path) -> Result<(), DiskError> {
        let owned = path.to_owned();
        self.blocking("remove", path, move || fs::remove_dir(owned)).await
    }

    async fn list(&self, path: &Path) -> Result<Vec<String>, DiskError> {
        let owned = path.to_owned();
        self.blocking("list", path, move || {
            let mut names = Vec::new();
            for entry in fs::read_dir(owned)? {
                // A name that is not UTF-8 is not one of ours.
                if let Ok(name) = entry?.file_name().into_string() {
                    names.push(name);
                }
            }
            names.sort();
            Ok(names)
        })
        .await
    }

    async fn sync_directory(&self, path: &Path) -> Result<(), DiskError> {
        let owned = path.to_owned();
        match self.blocking("sync", path, move || fs::File::open(owned)?.sync_all()).await {
            Err(DiskError::Io { path, source, .. }) => Err(DiskError::SyncFailed { path, source }),
            other => other,
        }
    }
}

impl DiskFile for LocalFile {
    fn path(&self) -> &Path {
        match &self.0 {
            FileKind::Glommio(file) => file.path(),
            FileKind::Portable(file) => file.path(),
        }
    }

    async fn size(&self) -> Result<u64, DiskError> {
        match &self.0 {
            FileKind::Glommio(file) => file.size().await,
            FileKind::Portable(file) => file.size().await,
        }
    }

    async fn write_at(&self, position: u64, buffer: AlignedBuffer) -> Result<AlignedBuffer, DiskError> {
        match &self.0 {
            FileKind::Glommio(file) => file.write_at(position, buffer).await,
            FileKind::Portable(file) => file.write_at(position, buffer).await,
        }
    }

    async fn read_at(&self, position: u64, length: usize) -> Result<ReadBuffer, DiskError> {
        match &self.0 {
            FileKind::Glommio(file) => file.read_at(position, length).await,
            FileKind::Portable(file) => file.read_at(position, length).await,
        }
    }

    async fn sync(&self) -> Result<(), DiskError> {
        match &self.0 {
            FileKind::Glommio(file) => file.sync().await,
            FileKind::Portable(file) => file.sync().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::BLOCK_BYTES;
    use crate::pace::event_loop::LoopChoice;
    use crate::testing::run_on;

    fn on_both_loops(test: impl AsyncFn(LocalDisk, &Path)) {
        for choice in [LoopChoice::from_environment(), LoopChoice::Portable] {
            let directory = tempfile::tempdir().unwrap();
            run_on(choice, async { test(LocalDisk::open(directory.path()).await.unwrap(), directory.path()).await });
        }
    }

    #[test]
    fn any_range_is_read_up_to_the_end_of_the_file() {
        on_both_loops(async |disk, directory| {
            for size in [0, 100, 2 * BLOCK_BYTES, 2 * BLOCK_BYTES + 77] {
                let (path, bytes) = (directory.join("file"), (0..size).map(|at| (at % 251) as u8).collect::<Vec<_>>());
                fs::write(&path, &bytes).unwrap();
                let file = disk.open(&path).await.unwrap();
                assert_eq!(file.size().await.unwrap(), size as u64);
                for start in [0, 1, 200, BLOCK_BYTES - 1, BLOCK_BYTES, size, 5 * BLOCK_BYTES + 1] {
                    for length in [0, 1, BLOCK_BYTES, 4 * BLOCK_BYTES] {
                        let read = file.read_at(start as u64, length).await.unwrap();
                        assert_eq!(
                            *read,
                            bytes[start.min(size)..(start + length).min(size)],
                            "{size} {start} {length}"
                        );
                    }
                }
            }
        });
    }

    #[test]
    fn files_are_written_in_place_and_emptied_by_create() {
        on_both_loops(async |disk, directory| {
            let path = directory.join("file");
            assert!(disk.open(&path).await.is_err_and(|error| error.is_not_found()));
            let file = disk.create(&path).await.unwrap();
            file.write_at(BLOCK_BYTES as u64, AlignedBuffer::of(&[7; BLOCK_BYTES])).await.unwrap();
            file.sync().await.unwrap();
            assert_eq!(fs::read(&path).unwrap(), [[0; BLOCK_BYTES], [7; BLOCK_BYTES]].concat());
            assert_eq!(disk.create(&path).await.unwrap().size().await.unwrap(), 0);
            assert_eq!(disk.list(directory).await.unwrap(), ["file"]);
        });
    }
}
