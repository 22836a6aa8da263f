//! The files of a member under `meta/`: the log of entries, its vote, and the newest snapshot of the catalog. All
//! records are framed and checksummed, so that damage is never taken for absence. A torn end of the log is cut off. Any
//! other damage is an error that names the file and the position.
//!
//! ```text
//! meta/vote                          one record, replaced by rename
//! meta/image                         a record for each part, replaced by rename
//! meta/log/00000000000000000001.log  records: head, entry, entry ...; the name is the index of the first entry
//! meta/reserve                       zeros: space for entries when the disk is full
//! ```

mod encoding;
mod files;
mod snapshot;
mod snapshot_file;
mod snapshot_store;
mod purge;
mod reserve;
mod segment;
mod space;
mod vote;
mod writer;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};

pub use encoding::{COMMAND_BYTES_MAX, decode_entry, encode_entry};
pub use files::{read_whole, write_whole};
pub use segment::LogFiles;
pub use snapshot::{RaftSnapshot, SnapshotDecoder};
pub use snapshot_file::SnapshotFile;
pub use snapshot_store::SnapshotStore;
pub use space::DiskSpace;
pub use vote::VoteFile;
pub use writer::{LogStore, OpenedLog};

/// Position of an entry in the log, with the term and the leader that proposed it. Ordered as Raft compares logs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryId {
    pub term: u64,
    /// The node that led in this term.
    pub node: u64,
    pub index: u64,
}

/// Members of the group, as set by an entry: one set of voters, or two during a change, and the addresses of all
/// members.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberConfig {
    pub voters: Vec<BTreeSet<u64>>,
    pub addresses: BTreeMap<u64, String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RaftPayload {
    /// The entry with which a new leader begins its term.
    Blank,
    /// An encoded proposal.
    Command(Vec<u8>),
    Members(MemberConfig),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MetaLogEntry {
    pub id: EntryId,
    pub payload: RaftPayload,
}

/// A vote: a promise not to follow a leader of an earlier term.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredVote {
    pub term: u64,
    pub node: u64,
    /// Whether a quorum has made the node leader.
    pub committed: bool,
}

/// Why a directory's files cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum LogError {
    #[error("could not {what} {}: {source}", path.display())]
    Io { what: &'static str, path: PathBuf, source: io::Error },
    /// The disk is full. Nothing was written, so the write can be retried when there is space.
    #[error("could not {what} {}: the disk is full; free some space", path.display())]
    Full { what: &'static str, path: PathBuf },
    /// The bytes on disk are not those that were written.
    #[error("{} is damaged at byte {position}: {what}", path.display())]
    Damaged { path: PathBuf, position: u64, what: String },
    #[error("{} has format version {found}, this program reads up to {known}", path.display())]
    Newer { path: PathBuf, found: u32, known: u32 },
}

impl LogError {
    fn io(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what, path: path.to_owned(), source }
    }

    /// The error of a failed write. A write that fails on a full disk leaves nothing behind and may be retried. A
    /// failed sync never counts as such: the content of the disk is then unknown.
    fn writing(what: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self {
        move |source| match source.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => Self::Full { what, path: path.to_owned() },
            _ => Self::io(what, path)(source),
        }
    }

    #[must_use]
    pub fn is_disk_full(&self) -> bool {
        matches!(self, Self::Full { .. })
    }

    fn damaged(path: &Path, position: u64, what: impl ToString) -> Self {
        Self::Damaged { path: path.to_owned(), position, what: what.to_string() }
    }
}
