//! The default rates of copies and of the scrub. They follow the disk, so that their work takes a bounded time.

use crate::disk_figures::DiskFigures;

/// Time in which one node can send or receive a whole disk. A repair is shared by all nodes, and so ends much sooner.
const COPY_DISK_S: u64 = 12 * 3600;
const COPY_RATE_MIN: u64 = 64 << 20;
/// Time of one pass of the scrub.
const SCRUB_PASS_S: u64 = 7 * 24 * 3600;
const SCRUB_RATE_MIN: u64 = 4 << 20;

pub fn copy_rate(disk: DiskFigures) -> u64 {
    COPY_RATE_MIN.max(disk.bytes() / COPY_DISK_S)
}

pub fn scrub_rate(disk: DiskFigures) -> u64 {
    SCRUB_RATE_MIN.max(disk.used_bytes / SCRUB_PASS_S)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_larger_disk_is_copied_and_scrubbed_faster() {
        let rates = |free_gb: u64, used_gb: u64| {
            let disk = DiskFigures { free_bytes: free_gb * 1_000_000_000, used_bytes: used_gb * 1_000_000_000 };
            (copy_rate(disk) >> 20, scrub_rate(disk) >> 20)
        };
        assert_eq!(
            [rates(0, 0), rates(500, 500), rates(9000, 1000), rates(0, 10_000)],
            [(64, 4), (64, 4), (220, 4), (220, 15)]
        );
    }
}
