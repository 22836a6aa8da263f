//! Disk space that is reserved for the time when the disk is full. The reserve is a file, which is shortened piece by
//! piece. The freed space takes the group's own small entries (windows of timestamps, votes, states of nodes) when
//! nothing else can be written. The file grows back when there is space.

use std::fs::{File, OpenOptions};
use std::io::{Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};

use super::{DiskSpace, LogError};

/// Size of the reserve. While the disk is full, an entry has about 100 bytes and mostly fits into a block that exists
/// already, so this lasts for weeks.
const RESERVE_BYTES: u64 = 2 << 20;
/// Size of the pieces in which the reserve is given back. It is less than the free space with which a data node's shard
/// starts to write again (4 MiB), so no shard takes it.
const PIECE_BYTES: u64 = 64 << 10;

/// Disk space that the log leaves free for others.
pub const FREE_BYTES_MIN: u64 = 4 << 20;

#[derive(Debug)]
pub struct LogReserve {
    path: PathBuf,
    /// Current size of the reserve file.
    bytes: u64,
}

impl LogReserve {
    /// Opens the reserve that an earlier process left.
    #[must_use]
    pub fn open(directory: &Path) -> Self {
        let path = directory.join("reserve");
        let bytes = std::fs::metadata(&path).map_or(0, |metadata| metadata.len());
        Self { path, bytes }
    }

    #[must_use]
    pub fn is_whole(&self) -> bool {
        self.bytes >= RESERVE_BYTES
    }

    /// Gives a piece of the reserve back to the disk. `false` when none is left.
    pub fn give(&mut self) -> Result<bool, LogError> {
        if self.bytes == 0 {
            return Ok(false);
        }
        let file = OpenOptions::new().write(true).open(&self.path).map_err(LogError::io("open", &self.path))?;
        let left = self.bytes.saturating_sub(PIECE_BYTES);
        file.set_len(left).map_err(LogError::io("shorten", &self.path))?;
        self.bytes = left;
        // Some file systems free the blocks only at a sync.
        file.sync_all().map_err(LogError::io("sync", &self.path))?;
        Ok(true)
    }

    /// Fills the reserve to its full size, or not at all. Never takes the last free space of the disk.
    pub fn fill(&mut self) -> Result<(), LogError> {
        if self.is_whole() {
            return Ok(());
        }
        let wanted = RESERVE_BYTES - self.bytes + FREE_BYTES_MIN;
        let directory = self.path.parent().unwrap_or(&self.path);
        // If the file system does not tell its free space, the write is attempted.
        if DiskSpace::of(directory).is_ok_and(|space| space.free_bytes < wanted) {
            return Err(LogError::Full { what: "put by", path: self.path.clone() });
        }
        let open = OpenOptions::new().write(true).create(true).truncate(false).open(&self.path);
        let mut file = open.map_err(LogError::writing("create", &self.path))?;
        let filled = self.append(&mut file);
        match &filled {
            Ok(()) => self.bytes = RESERVE_BYTES,
            Err(_) => file.set_len(self.bytes).map_err(LogError::io("shorten", &self.path))?,
        }
        filled
    }

    fn append(&self, file: &mut File) -> Result<(), LogError> {
        let piece = vec![0; PIECE_BYTES as usize];
        file.seek(SeekFrom::Start(self.bytes)).map_err(LogError::io("open", &self.path))?;
        let mut missing = RESERVE_BYTES - self.bytes;
        while missing > 0 {
            let part = &piece[..missing.min(PIECE_BYTES) as usize];
            file.write_all(part).map_err(LogError::writing("write", &self.path))?;
            missing -= part.len() as u64;
        }
        file.sync_all().map_err(LogError::writing("sync", &self.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_reserve_is_released_in_steps_and_refilled() {
        let directory = tempfile::tempdir().unwrap();
        let mut reserve = LogReserve::open(directory.path());
        assert!(!reserve.is_whole() && !reserve.give().unwrap(), "nothing is put by yet");
        reserve.fill().unwrap();
        assert!(reserve.is_whole() && reserve.give().unwrap() && !reserve.is_whole());
        let length = || std::fs::metadata(directory.path().join("reserve")).unwrap().len();
        assert_eq!(length(), RESERVE_BYTES - PIECE_BYTES);
        let mut again = LogReserve::open(directory.path());
        let pieces = (0..).take_while(|_| again.give().unwrap()).count() as u64;
        assert_eq!((pieces, length()), (RESERVE_BYTES / PIECE_BYTES - 1, 0));
        again.fill().unwrap();
        assert_eq!(length(), RESERVE_BYTES);
    }
}
