//! Small files of one or a few records, which are replaced as a whole. A new file is written beside the old one, synced
//! and renamed, and the folder is synced. After a power cut the file therefore has either its old or its new content.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};
use std::path::Path;

use meridian_proto::frame;

use super::LogError;

/// Replaces the file's content by one record, durably.
///
/// # Errors
/// When a write or sync fails. The file then has its old or its new content; after an error for a full disk, the old
/// one.
pub fn write_whole(path: &Path, kind: u8, payload: &[u8]) -> Result<(), LogError> {
    write_records(path, &[(kind, payload)])
}

/// Replaces the file's content by these records, given as type and payload. Otherwise like [`write_whole`].
pub fn write_records(path: &Path, records: &[(u8, &[u8])]) -> Result<(), LogError> {
    let beside = path.with_extension("new");
    let written = write_beside(&beside, records);
    if written.as_ref().is_err_and(LogError::is_disk_full) {
        // Frees the space of the unfinished file. If it cannot be removed, the next attempt overwrites it.
        let _ = fs::remove_file(&beside);
    }
    written?;
    fs::rename(&beside, path).map_err(LogError::io("replace", path))?;
    sync_parent(path)
}

fn write_beside(beside: &Path, records: &[(u8, &[u8])]) -> Result<(), LogError> {
    let mut file = File::create(beside).map_err(LogError::writing("create", beside))?;
    for (kind, payload) in records {
        file.write_all(&frame::header(*kind, &[payload])).map_err(LogError::writing("write", beside))?;
        file.write_all(payload).map_err(LogError::writing("write", beside))?;
    }
    // The new file is not in its place yet, so a sync that fails on a full disk can be retried, unlike one of the log:
    // the whole content is written again.
    file.sync_all().map_err(LogError::writing("sync", beside))
}

/// The type and payload of the file's only record; `None` when the file does not exist.
pub fn read_whole(path: &Path) -> Result<Option<(u8, Vec<u8>)>, LogError> {
    let Some(records) = read_records(path)? else { return Ok(None) };
    match <[_; 1]>::try_from(records) {
        Ok([only]) => Ok(Some(only)),
        Err(_) => Err(LogError::damaged(path, 0, "the file holds more than one record")),
    }
}

/// A record's type and payload.
pub type Record = (u8, Vec<u8>);

/// All records of the file, at least one; `None` when the file does not exist.
pub fn read_records(path: &Path) -> Result<Option<Vec<Record>>, LogError> {
    let bytes = match fs::read(path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(LogError::io("read", path)(error)),
    };
    let (mut records, mut position) = (Vec::new(), 0);
    while position < bytes.len() || records.is_empty() {
        let record = frame::decode(&bytes[position..]);
        let record = record.map_err(|error| LogError::damaged(path, position as u64, error))?;
        records.push((record.kind, record.payload.to_vec()));
        position += record.frame_bytes();
    }
    Ok(Some(records))
}

/// Makes the name of a file durable, by a sync of its folder.
pub fn sync_parent(path: &Path) -> Result<(), LogError> {
    path.parent().map_or(Ok(()), sync_folder)
}

pub fn sync_folder(path: &Path) -> Result<(), LogError> {
    let folder = File::open(path).map_err(LogError::io("open", path))?;
    folder.sync_all().map_err(LogError::io("sync", path))
}
