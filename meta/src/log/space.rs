//! The free and used space of a disk.

use std::io;
use std::path::Path;

use nix::sys::statvfs::statvfs;
use nix::unistd::geteuid;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskSpace {
    /// Space that this process can use. For root it includes the blocks reserved for root.
    pub free_bytes: u64,
    /// Space that any user can use, as shown by `df`.
    pub available_bytes: u64,
    pub used_bytes: u64,
}

impl DiskSpace {
    /// The space of the disk that holds `path`.
    ///
    /// # Errors
    /// When the path does not exist.
    pub fn of(path: &Path) -> io::Result<Self> {
        let figures = statvfs(path)?;
        if figures.blocks() == 0 {
            // ramfs and some FUSE file systems report no size. Only a failed write shows that they are full.
            return Ok(Self { free_bytes: u64::MAX, ..Self::default() });
        }
        let free_blocks = if geteuid().is_root() { figures.blocks_free() } else { figures.blocks_available() };
        let used_blocks = figures.blocks().saturating_sub(figures.blocks_free());
        let block_bytes = figures.fragment_size();
        Ok(Self {
            free_bytes: free_blocks.saturating_mul(block_bytes),
            available_bytes: figures.blocks_available().saturating_mul(block_bytes),
            used_bytes: used_blocks.saturating_mul(block_bytes),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_space_is_reported() {
        let directory = tempfile::tempdir().unwrap();
        let space = DiskSpace::of(directory.path()).unwrap();
        assert!(space.free_bytes > 0 && space.free_bytes + space.used_bytes > 0);
        assert!(space.available_bytes <= space.free_bytes);
        assert!(DiskSpace::of(&directory.path().join("no such directory")).is_err());
    }
}
