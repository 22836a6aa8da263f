//! Files of records that are replaced as a whole. A new file is written beside the old one, synced and renamed, and the
//! directory is synced. After a power cut the file therefore has either its old or its new content.

use std::fs::{self, File};
use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use meridian_proto::frame;

use super::LogError;

/// Replaces the file's content by one record, durably.
///
/// # Errors
/// When a write or sync fails. The file then has its old or its new content; after an error for a full disk, the old
/// one.
pub fn write_whole(path: &Path, kind: u8, payload: &[u8]) -> Result<(), LogError> {
    write_records(path, kind, [payload])
}

/// Replaces the file's content by a record for each payload. Otherwise like [`write_whole`].
pub fn write_records(path: &Path, kind: u8, payloads: impl IntoIterator<Item: AsRef<[u8]>>) -> Result<(), LogError> {
    let beside = path.with_extension("new");
    let written = write_beside(&beside, kind, payloads);
    if written.as_ref().is_err_and(LogError::is_disk_full) {
        // Frees the space of the unfinished file. If it cannot be removed, the next attempt overwrites it.
        let _ = fs::remove_file(&beside);
    }
    written?;
    fs::rename(&beside, path).map_err(LogError::io("replace", path))?;
    sync_parent(path)
}

fn write_beside(beside: &Path, kind: u8, payloads: impl IntoIterator<Item: AsRef<[u8]>>) -> Result<(), LogError> {
    let mut file = File::create(beside).map_err(LogError::writing("create", beside))?;
    for payload in payloads {
        let payload = payload.as_ref();
        file.write_all(&frame::header(kind, &[payload])).map_err(LogError::writing("write", beside))?;
        file.write_all(payload).map_err(LogError::writing("write", beside))?;
    }
    // The new file is not in its place yet, so a sync that fails on a full disk can be retried, unlike one of the log:
    // the whole content is written again.
    file.sync_all().map_err(LogError::writing("sync", beside))
}

/// The type and payload of the file's only record; `None` when the file does not exist.
pub fn read_whole(path: &Path) -> Result<Option<(u8, Vec<u8>)>, LogError> {
    let Some(mut records) = RecordFileReader::open(path)? else { return Ok(None) };
    let only = records.read()?;
    records.finish().map(|()| Some(only))
}

/// Reads a file one record at a time.
pub struct RecordFileReader<'a> {
    path: &'a Path,
    file: File,
    position: u64,
}

impl<'a> RecordFileReader<'a> {
    /// `None` when the file does not exist.
    pub fn open(path: &'a Path) -> Result<Option<Self>, LogError> {
        match File::open(path) {
            Ok(file) => Ok(Some(Self { path, file, position: 0 })),
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            Err(error) => Err(LogError::io("read", path)(error)),
        }
    }

    /// Offset of the next record.
    pub fn position(&self) -> u64 {
        self.position
    }

    /// The type and payload of the next record. A file that ends before it is damaged.
    pub fn read(&mut self) -> Result<(u8, Vec<u8>), LogError> {
        let damaged = |error| LogError::damaged(self.path, self.position, error);
        let mut bytes = Vec::new();
        self.fill(&mut bytes, frame::FRAME_HEADER_BYTES)?;
        let (kind, length) = frame::decode_header(&bytes).map_err(damaged)?;
        self.fill(&mut bytes, length)?;
        frame::decode(&bytes).map_err(damaged)?;
        self.position += bytes.len() as u64;
        bytes.drain(..frame::FRAME_HEADER_BYTES);
        Ok((kind, bytes))
    }

    /// Checks that the file ends here.
    pub fn finish(self) -> Result<(), LogError> {
        match self.fill(&mut Vec::new(), 1)? {
            0 => Ok(()),
            _ => Err(LogError::damaged(self.path, self.position, "bytes follow the last record")),
        }
    }

    fn fill(&self, bytes: &mut Vec<u8>, count_max: usize) -> Result<usize, LogError> {
        (&self.file).take(count_max as u64).read_to_end(bytes).map_err(LogError::io("read", self.path))
    }
}

/// Makes the name of a file durable, by a sync of its directory.
pub fn sync_parent(path: &Path) -> Result<(), LogError> {
    path.parent().map_or(Ok(()), sync_directory)
}

pub fn sync_directory(path: &Path) -> Result<(), LogError> {
    let directory = File::open(path).map_err(LogError::io("open", path))?;
    directory.sync_all().map_err(LogError::io("sync", path))
}
