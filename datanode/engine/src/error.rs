//! Errors of the engine, by who acts: damage and foreign directories are for the operator, the rest is the disk's.

use std::path::{Path, PathBuf};

use arrow::error::ArrowError;
use meridian_proto::Rejection;
use meridian_proto::sqlstate::DATA_CORRUPTED;

use crate::disk::DiskError;
use crate::layout;

/// An error of the engine. An error that the caller can act on is a [`Rejection`] instead.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// Stored bytes differ from what was written.
    #[error("{} is damaged at byte {position}: {reason}", path.display())]
    Corruption { path: PathBuf, position: u64, reason: String },
    /// The directory belongs to another cluster, node or shard. Nothing in it was touched.
    #[error("{} belongs to {found}, not to {expected}", path.display())]
    Foreign { path: PathBuf, found: String, expected: String },
    /// Written by a newer release. Nothing was touched.
    #[error("{} has format version {found}; this release reads versions up to {known}", path.display())]
    NewerFormat { path: PathBuf, found: u32, known: u32 },
    #[error(transparent)]
    Disk(#[from] DiskError),
    /// Rows that cannot be stored in a segment: a bug of ours.
    #[error("rows cannot be stored: {0}")]
    Rows(String),
    /// A segment whose rows are not sorted as its manifest says. The rows can be read, but not merged without a sort.
    #[error("rows of {} are not in the order that its manifest names", path.display())]
    OutOfOrder { path: PathBuf },
    /// Background work that was cancelled because the shard closes or the chunk is removed.
    #[error("interrupted: {0}")]
    Interrupted(&'static str),
    /// The tier does not answer, or an object is damaged. Another replica would meet the same (R40).
    #[error(transparent)]
    Tier(Rejection),
}

impl EngineError {
    #[must_use]
    pub fn corruption(path: &Path, position: u64, reason: impl Into<String>) -> Self {
        let damage = Self::Corruption { path: path.to_owned(), position, reason: reason.into() };
        if !layout::is_object_path(path) {
            return damage;
        }
        Self::Tier(Rejection::Statement { sqlstate: DATA_CORRUPTED.to_owned(), message: damage.to_string() })
    }

    /// Whether only disk space is missing, so that a retry may succeed later.
    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Disk(DiskError::DiskFull { .. }))
    }
}

impl From<EngineError> for Rejection {
    fn from(error: EngineError) -> Self {
        match error {
            EngineError::Disk(disk) => disk.into(),
            EngineError::Tier(rejection) => rejection,
            EngineError::Rows(_) | EngineError::OutOfOrder { .. } => Self::Protocol(error.to_string()),
            EngineError::Interrupted(_) => Self::Unavailable(error.to_string()),
            EngineError::Corruption { .. } | EngineError::Foreign { .. } | EngineError::NewerFormat { .. } => {
                Self::Corruption(error.to_string())
            }
        }
    }
}

impl From<DiskError> for Rejection {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::DiskFull { .. } => Self::DiskFull(error.to_string()),
            // After a failed sync nobody knows what the disk holds; the process ends.
            DiskError::SyncFailed { .. } => Self::OutcomeUnknown(error.to_string()),
            DiskError::NotFound { .. } => Self::Corruption(error.to_string()),
            // A device that cannot read a sector answers EIO: a bad sector is damage, not absence.
            DiskError::Io { .. } => Self::Corruption(error.to_string()),
        }
    }
}

/// An Arrow kernel has rejected rows of ours.
pub(crate) fn flaw(error: ArrowError) -> EngineError {
    EngineError::Rows(error.to_string())
}
