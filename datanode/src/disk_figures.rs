//! The size of the disk under the data directory. Heartbeats report it, and the defaults of some limits follow it.

use std::io;
use std::path::Path;

use nix::sys::statvfs::statvfs;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskFigures {
    pub free_bytes: u64,
    pub used_bytes: u64,
}

impl DiskFigures {
    pub fn bytes(self) -> u64 {
        self.free_bytes.saturating_add(self.used_bytes)
    }
}

pub fn disk_figures(directory: &Path) -> io::Result<DiskFigures> {
    let figures = statvfs(directory)?;
    let block = figures.fragment_size();
    Ok(DiskFigures {
        // The space that a process without root rights can use.
        free_bytes: figures.blocks_available().saturating_mul(block),
        used_bytes: figures.blocks().saturating_sub(figures.blocks_free()).saturating_mul(block),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn disk_figures_are_read() {
        let figures = disk_figures(Path::new("/")).unwrap();
        assert!(figures.used_bytes > 0);
        assert!(disk_figures(Path::new("/no/such/directory")).is_err());
    }
}
