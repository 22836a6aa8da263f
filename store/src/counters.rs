//! Counts of the requests that this process has sent to each of its stores.

use std::sync::atomic::{AtomicU64, Ordering};

/// The purpose of a store, which is also its section of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorePurpose {
    Backup,
    Restore,
    Tier,
    Files,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RequestEvent {
    /// An HTTP request was sent, for the first time or again.
    Attempt,
    Retry,
    /// A request to S3 or a directory has failed for good.
    Failure,
}

static COUNTS: [[AtomicU64; 3]; 4] = [const { [const { AtomicU64::new(0) }; 3] }; 4];

impl StorePurpose {
    pub const ALL: [Self; 4] = [Self::Backup, Self::Restore, Self::Tier, Self::Files];

    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Backup => "backup",
            Self::Restore => "restore",
            Self::Tier => "tier",
            Self::Files => "files",
        }
    }

    #[must_use]
    pub fn count(self, event: RequestEvent) -> u64 {
        COUNTS[self as usize][event as usize].load(Ordering::Relaxed)
    }

    pub(crate) fn note(self, event: RequestEvent) {
        COUNTS[self as usize][event as usize].fetch_add(1, Ordering::Relaxed);
    }
}
