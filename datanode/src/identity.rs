//! The identity of a data directory. The file `identity` names the cluster and the node that it belongs to, and counts
//! the node's starts. The file `lock` is locked while a process uses the directory.
//!
//! `identity` is one record of `meridian_proto::frame`, replaced as a whole.
//!
//! Layout: "Identity of a data directory" in `docs/internals/format/shard.md`.

use std::fs::{self, File, OpenOptions, TryLockError};
use std::io::{self, ErrorKind, Write};
use std::path::{Path, PathBuf};

use meridian_proto::frame::{self, FrameError};
use meridian_proto::{ClusterId, Incarnation, NodeId};

/// Version of the directory's layout. A newer one is rejected by name.
pub const FORMAT_VERSION: u32 = 1;

const IDENTITY_FILE: &str = "identity";
const IDENTITY_FILE_NEW: &str = "identity.new";
const LOCK_FILE: &str = "lock";
const RECORD_TYPE: u8 = 1;
const PAYLOAD_BYTES: usize = 38;
/// Advice for a damaged directory.
pub(crate) const REMEDY: &str = "; if other nodes have its rows or they are not needed, start with an empty directory";

/// The contents of the identity file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DataNodeIdentity {
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Incarnation of the process that uses the directory now.
    pub incarnation: Incarnation,
    /// Number of shards over which the directory's files are spread. It never changes: chunks do not move between
    /// shards when the number of cores does.
    pub shards: u16,
}

/// Why a directory cannot be used. Nothing in it was changed.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    #[error("data directory {} is in use by another process", .0.display())]
    InUse(PathBuf),
    #[error("data directory {} belongs to cluster {found}, not to {expected}", path.display())]
    OtherCluster { path: PathBuf, found: ClusterId, expected: ClusterId },
    #[error("data directory {} belongs to node {found}, not to node {expected}", path.display())]
    OtherNode { path: PathBuf, found: NodeId, expected: NodeId },
    #[error(
        "data directory {} has format version {found}; this release reads versions up to {FORMAT_VERSION}",
        path.display()
    )]
    NewerFormat { path: PathBuf, found: u32 },
    #[error("{} is damaged: {reason}{REMEDY}", path.display())]
    Damaged { path: PathBuf, reason: String },
    #[error("data directory {} holds data but no file `{IDENTITY_FILE}`{REMEDY}", .0.display())]
    Missing(PathBuf),
    #[error("could not {action} {}: {error}", path.display())]
    Io { action: &'static str, path: PathBuf, error: io::Error },
    #[error("could not {action} {}: the disk is full; free some space", path.display())]
    Full { action: &'static str, path: PathBuf },
}

/// A data directory that is locked by this process until it is dropped.
#[derive(Debug)]
pub struct DataDirectory {
    path: PathBuf,
    // The operating system releases the lock when the process ends, even after a crash.
    _lock: File,
}

impl DataDirectory {
    /// Creates the directory if it is missing, and locks it.
    pub fn lock(path: &Path) -> Result<Self, IdentityError> {
        fs::create_dir_all(path).map_err(io_error("create", path))?;
        let lock_path = path.join(LOCK_FILE);
        let options = OpenOptions::new().create(true).truncate(false).write(true).open(&lock_path);
        let lock = options.map_err(io_error("open", &lock_path))?;
        match lock.try_lock() {
            Ok(()) => Ok(Self { path: path.to_owned(), _lock: lock }),
            Err(TryLockError::WouldBlock) => Err(IdentityError::InUse(path.to_owned())),
            Err(TryLockError::Error(error)) => Err(io_error("lock", &lock_path)(error)),
        }
    }

    #[must_use]
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the identity; `None` for a new directory.
    pub fn read(&self) -> Result<Option<DataNodeIdentity>, IdentityError> {
        read(&self.path)
    }

    /// Like [`Self::read`], but rejects a directory of another cluster or node.
    pub fn check(&self, cluster: ClusterId, node: NodeId) -> Result<Option<DataNodeIdentity>, IdentityError> {
        let Some(found) = self.read()? else { return Ok(None) };
        let path = || self.path.clone();
        if found.cluster != cluster {
            return Err(IdentityError::OtherCluster { path: path(), found: found.cluster, expected: cluster });
        }
        if found.node != node {
            return Err(IdentityError::OtherNode { path: path(), found: found.node, expected: node });
        }
        Ok(Some(found))
    }

    /// Rejects a directory in which a shard has no log. That shard would start as a new one, with empty chunks.
    pub fn check_logs(&self, shards: u16) -> Result<(), IdentityError> {
        for path in (0..shards).map(|shard| self.path.join(format!("shard-{shard}/wal"))) {
            let is_missing = match fs::read_dir(&path) {
                Ok(mut files) => files.next().is_none(),
                Err(error) => error.kind() == ErrorKind::NotFound,
            };
            if is_missing {
                return Err(IdentityError::Damaged { path, reason: "the log is missing".to_owned() });
            }
        }
        Ok(())
    }

    /// Begins a new incarnation of `node`. Rejects a directory of another node; otherwise increments the incarnation
    /// durably (R3).
    ///
    /// `shards` is used for a new directory only.
    pub fn begin(&self, cluster: ClusterId, node: NodeId, shards: u16) -> Result<DataNodeIdentity, IdentityError> {
        let new = DataNodeIdentity { cluster, node, incarnation: Incarnation(0), shards };
        let found = self.check(cluster, node)?.unwrap_or(new);
        let next = DataNodeIdentity { incarnation: Incarnation(found.incarnation.0 + 1), ..found };
        replace(&self.path, IDENTITY_FILE, &encode(&next))?;
        Ok(next)
    }
}

/// Replaces a file of the directory as a whole, and returns once that is durable.
pub(crate) fn replace(directory: &Path, name: &str, bytes: &[u8]) -> Result<(), IdentityError> {
    let (new, path) = (directory.join(format!("{name}.new")), directory.join(name));
    let mut file = File::create(&new).map_err(io_error("create", &new))?;
    file.write_all(bytes).and_then(|()| file.sync_all()).map_err(io_error("write", &new))?;
    fs::rename(&new, &path).map_err(io_error("replace", &path))?;
    // Without this sync a power cut could bring the previous incarnation back, and two processes would use the same
    // number.
    File::open(directory).and_then(|directory| directory.sync_all()).map_err(io_error("sync", directory))
}

/// Reads the identity of a directory; `None` if the directory is new or missing. Changes nothing.
pub fn read(directory: &Path) -> Result<Option<DataNodeIdentity>, IdentityError> {
    let path = directory.join(IDENTITY_FILE);
    match fs::read(&path) {
        Ok(bytes) => decode(&path, directory, &bytes).map(Some),
        Err(error) if error.kind() == ErrorKind::NotFound => check_empty(directory).map(|()| None),
        Err(error) => Err(io_error("read", &path)(error)),
    }
}

/// Rejects a directory that has files of ours but no identity. Its identity file was lost.
fn check_empty(directory: &Path) -> Result<(), IdentityError> {
    let entries = match fs::read_dir(directory) {
        Ok(entries) => entries,
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(io_error("read", directory)(error)),
    };
    for entry in entries {
        let name = entry.map_err(io_error("read", directory))?.file_name();
        if name != LOCK_FILE && name != IDENTITY_FILE_NEW && name != "lost+found" {
            return Err(IdentityError::Missing(directory.to_owned()));
        }
    }
    Ok(())
}

fn encode(identity: &DataNodeIdentity) -> Vec<u8> {
    let mut payload = Vec::with_capacity(PAYLOAD_BYTES);
    payload.extend_from_slice(&FORMAT_VERSION.to_le_bytes());
    payload.extend_from_slice(&identity.cluster.0.to_le_bytes());
    payload.extend_from_slice(&identity.node.0.to_le_bytes());
    payload.extend_from_slice(&identity.incarnation.0.to_le_bytes());
    payload.extend_from_slice(&identity.shards.to_le_bytes());
    let mut bytes = Vec::new();
    frame::encode(RECORD_TYPE, &payload, &mut bytes);
    bytes
}

fn decode(path: &Path, directory: &Path, bytes: &[u8]) -> Result<DataNodeIdentity, IdentityError> {
    let damaged = |reason: String| IdentityError::Damaged { path: path.to_owned(), reason };
    let record = frame::decode(bytes).map_err(|error: FrameError| damaged(error.to_string()))?;
    if record.kind != RECORD_TYPE {
        return Err(damaged(format!("record type {}", record.kind)));
    }
    let Some((version, rest)) = record.payload.split_first_chunk::<4>() else {
        return Err(damaged("too short".to_owned()));
    };
    // The version comes first: a newer release may have another layout after it.
    let version = u32::from_le_bytes(*version);
    if version > FORMAT_VERSION {
        return Err(IdentityError::NewerFormat { path: directory.to_owned(), found: version });
    }
    let Ok(rest) = <[u8; PAYLOAD_BYTES - 4]>::try_from(rest) else {
        return Err(damaged(format!("{} bytes of payload", record.payload.len())));
    };
    let word = |at: usize| u64::from_le_bytes(std::array::from_fn(|index| rest[at + index]));
    let identity = DataNodeIdentity {
        cluster: ClusterId(u128::from(word(8)) << 64 | u128::from(word(0))),
        node: NodeId(word(16)),
        incarnation: Incarnation(word(24)),
        shards: u16::from_le_bytes([rest[32], rest[33]]),
    };
    if identity.shards == 0 {
        return Err(damaged("no shards".to_owned()));
    }
    Ok(identity)
}

pub(crate) fn io_error(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> IdentityError {
    let path = path.to_owned();
    move |error| match error.kind() {
        ErrorKind::StorageFull | ErrorKind::QuotaExceeded => IdentityError::Full { action, path },
        _ => IdentityError::Io { action, path, error },
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    const CLUSTER: ClusterId = ClusterId(0x0123_4567_89ab_cdef_0011_2233_4455_6677);
    const NODE: NodeId = NodeId(7);

    #[test]
    fn each_start_counts_a_new_incarnation_and_keeps_the_shards() {
        let directory = tempfile::tempdir().unwrap();
        let first = DataDirectory::lock(directory.path()).unwrap().begin(CLUSTER, NODE, 4).unwrap();
        assert_eq!(first, DataNodeIdentity { cluster: CLUSTER, node: NODE, incarnation: Incarnation(1), shards: 4 });
        let second = DataDirectory::lock(directory.path()).unwrap().begin(CLUSTER, NODE, 2).unwrap();
        assert_eq!(second, DataNodeIdentity { incarnation: Incarnation(2), ..first });
    }

    #[test]
    fn a_data_directory_is_locked_by_one_process() {
        let directory = tempfile::tempdir().unwrap();
        let held = DataDirectory::lock(directory.path()).unwrap();
        assert_matches!(DataDirectory::lock(directory.path()), Err(IdentityError::InUse(_)));
        drop(held);
        assert!(DataDirectory::lock(directory.path()).is_ok());
    }

    #[test]
    fn a_foreign_data_directory_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let held = DataDirectory::lock(directory.path()).unwrap();
        held.begin(CLUSTER, NODE, 4).unwrap();
        let rejection = held.begin(ClusterId(1), NODE, 4).unwrap_err().to_string();
        assert!(rejection.contains("belongs to cluster 0123456789abcdef0011223344556677"), "{rejection}");
        let rejection = held.begin(CLUSTER, NodeId(8), 4).unwrap_err().to_string();
        assert!(rejection.contains("belongs to node 7, not to node 8"), "{rejection}");
        assert!(held.check(CLUSTER, NodeId(8)).is_err() && held.check(CLUSTER, NODE).is_ok());
        assert_eq!(held.read().unwrap().unwrap().incarnation, Incarnation(1), "untouched");
    }

    #[test]
    fn a_newer_format_is_rejected_by_name() {
        let directory = tempfile::tempdir().unwrap();
        let held = DataDirectory::lock(directory.path()).unwrap();
        let mut bytes = Vec::new();
        frame::encode(RECORD_TYPE, &[9, 0, 0, 0, 1, 2, 3], &mut bytes);
        fs::write(directory.path().join(IDENTITY_FILE), bytes).unwrap();
        let rejection = held.read().unwrap_err().to_string();
        assert!(rejection.ends_with("has format version 9; this release reads versions up to 1"), "{rejection}");
    }

    #[test]
    fn every_flipped_bit_is_damage() {
        let directory = tempfile::tempdir().unwrap();
        let held = DataDirectory::lock(directory.path()).unwrap();
        held.begin(CLUSTER, NODE, 4).unwrap();
        let path = directory.path().join(IDENTITY_FILE);
        let bytes = fs::read(&path).unwrap();
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            fs::write(&path, damaged).unwrap();
            assert!(matches!(held.read(), Err(IdentityError::Damaged { .. })), "bit {bit}");
        }
        fs::write(&path, &bytes[..20]).unwrap();
        assert_matches!(held.read(), Err(IdentityError::Damaged { .. }));
    }

    #[test]
    fn a_lost_identity_differs_from_a_new_directory() {
        let directory = tempfile::tempdir().unwrap();
        let held = DataDirectory::lock(directory.path()).unwrap();
        assert_eq!(held.read().unwrap(), None);
        assert_eq!(read(&directory.path().join("not there")).unwrap(), None);
        fs::create_dir(directory.path().join("shard-0")).unwrap();
        assert_matches!(held.read(), Err(IdentityError::Missing(_)));
    }
}
