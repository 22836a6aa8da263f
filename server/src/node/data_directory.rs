//! The data directory: created, checked and locked. One process at a time uses it.
//!
//! ```text
//! <data_dir>/lock     held by the running process, names it
//! <data_dir>/meta/    an access node's log, vote and Raft snapshots
//! <data_dir>/meta.N/  the same of the group that recovery N has replaced, in a process with both roles
//! <data_dir>/data/    a data node's identity and shards
//! <data_dir>/join     the access nodes of a data node that `add_data_node` has added
//! <data_dir>/cluster-version  the version of the cluster, once the node has served in it
//! <data_dir>/sql/     what running statements of an access node do not hold in memory
//! ```

use std::fs::{File, OpenOptions, TryLockError};
use std::io::{Read, Write};
use std::path::{Path, PathBuf};

use meridian_datanode::identity as data_identity;
use meridian_meta::identity::{IdentityFile, JoinStage};
use meridian_meta::log::DiskSpace;

use crate::config::ProcessRole;
use crate::failure::CommandFailure;

/// Free space that a start requires. It writes far less.
const SPACE_BYTES_MIN: u64 = 4 << 20;

/// Temporary files may take 1 / this part of the space that is free at the start. The rest is left to the data.
const TEMPORARY_PART: u64 = 2;

/// The data directory, locked until the process ends.
pub struct LockedDataDirectory {
    path: PathBuf,
    _lock: File,
}

impl LockedDataDirectory {
    /// Creates the directory if it is missing, and locks it.
    pub fn open(path: &Path) -> Result<Self, CommandFailure> {
        std::fs::create_dir_all(path).map_err(|error| CommandFailure::path("create data directory", path, &error))?;
        let lock_path = path.join("lock");
        let mut lock = OpenOptions::new()
            .read(true)
            .write(true)
            .create(true)
            .truncate(false)
            .open(&lock_path)
            .map_err(|error| CommandFailure::path("write to data directory", path, &error))?;
        match lock.try_lock() {
            Ok(()) => {}
            Err(TryLockError::WouldBlock) => return Err(in_use(path, &mut lock)),
            Err(TryLockError::Error(error)) => return Err(CommandFailure::path("lock data directory", path, &error)),
        }
        // A full disk is rejected here, before the start has written anything.
        check_space(path)?;
        write_owner(&mut lock).map_err(|error| CommandFailure::path("write to data directory", path, &error))?;
        Ok(Self { path: path.to_owned(), _lock: lock })
    }

    /// Rejects a directory of another role or cluster before it writes anything. Otherwise the first half would already
    /// have counted this start when the second half is rejected.
    pub fn check(&self, role: ProcessRole) -> Result<(), CommandFailure> {
        let meta = IdentityFile::new(&self.path.join("meta")).read().map_err(CommandFailure::failed)?;
        let data = data_identity::read(&self.data()).map_err(CommandFailure::failed)?;
        let path = self.path.display();
        let other = match (&meta, &data) {
            (Some(meta), Some(data)) if meta.cluster != data.cluster => {
                return Err(CommandFailure::failed(format!(
                    "data directory {path} holds an access node of cluster {} and a data node of cluster {}",
                    meta.cluster, data.cluster
                )));
            }
            (Some(meta), _) if !role.has_access() => format!("access node {}", meta.node),
            (_, Some(data)) if !role.has_data() => format!("data node {}", data.node),
            _ => return Ok(()),
        };
        let role = role.name();
        Err(CommandFailure::failed(format!(
            "data directory {path} belongs to {other}, this process was started as role {role}"
        )))
    }

    /// Whether the directory has a member of a cluster.
    pub fn has_member(&self) -> Result<bool, CommandFailure> {
        let identity = IdentityFile::new(&self.path.join("meta")).read().map_err(CommandFailure::failed)?;
        Ok(identity.is_some_and(|identity| identity.stage == JoinStage::Joined))
    }

    /// Whether the directory has an access node, even one that has no log yet.
    pub fn has_access_node(&self) -> Result<bool, CommandFailure> {
        Ok(IdentityFile::new(&self.path.join("meta")).read().map_err(CommandFailure::failed)?.is_some())
    }

    pub fn has_data_node(&self) -> Result<bool, CommandFailure> {
        Ok(data_identity::read(&self.data()).map_err(CommandFailure::failed)?.is_some())
    }

    /// Moves the files of the access node out of the way, for the recovery with this number.
    pub fn set_member_aside(&self, generation: u64) -> Result<(), CommandFailure> {
        let (meta, aside) = (self.path.join("meta"), self.path.join(format!("meta.{generation}")));
        if self.has_access_node()? {
            std::fs::rename(&meta, &aside).map_err(|error| CommandFailure::path("set aside", &meta, &error))?;
            tracing::info!(directory = %aside.display(), "set aside the files of the former access node");
        }
        let synced = File::open(&self.path).and_then(|directory| directory.sync_all());
        synced.map_err(|error| CommandFailure::path("sync", &self.path, &error))
    }

    /// The directory for temporary files of statements, and the bytes that they may take. Files of an earlier process
    /// are removed. The directory itself is kept: it may be a mount or a link to another disk.
    pub fn temporary_files(&self) -> Result<(PathBuf, u64), CommandFailure> {
        let path = self.path.join("sql");
        let failed = |error: std::io::Error| CommandFailure::path("empty directory", &path, &error);
        std::fs::create_dir_all(&path).map_err(failed)?;
        for entry in std::fs::read_dir(&path).map_err(failed)? {
            let entry = entry.map_err(failed)?;
            let is_directory = entry.file_type().map_err(failed)?.is_dir();
            let left = entry.path();
            let removed = if is_directory { std::fs::remove_dir_all(left) } else { std::fs::remove_file(left) };
            removed.map_err(failed)?;
        }
        let space = DiskSpace::of(&path).map_err(failed)?;
        Ok((path, space.free_bytes / TEMPORARY_PART))
    }

    /// The directory itself. The meta member creates its own directory in it.
    pub fn path(&self) -> &Path {
        &self.path
    }

    pub fn data(&self) -> PathBuf {
        self.path.join("data")
    }
}

/// Rejects a disk that is too full for a start, which must count itself, save votes and open logs.
fn check_space(path: &Path) -> Result<(), CommandFailure> {
    // If the file system does not tell its free space, the start is attempted.
    let Ok(space) = DiskSpace::of(path) else { return Ok(()) };
    if space.free_bytes >= SPACE_BYTES_MIN {
        return Ok(());
    }
    let (path, free, needed) = (path.display(), space.free_bytes >> 10, SPACE_BYTES_MIN >> 10);
    Err(CommandFailure::failed(format!(
        "could not start in data directory {path}: the disk is full; free some space and start again ({free} KiB are \
         free, {needed} KiB are needed)"
    )))
}

fn write_owner(lock: &mut File) -> std::io::Result<()> {
    lock.set_len(0)?;
    write!(lock, "{}", std::process::id())?;
    lock.sync_all()
}

fn in_use(path: &Path, lock: &mut File) -> CommandFailure {
    let mut owner = String::new();
    // Only needed for the message; the lock itself decides.
    let _ = lock.read_to_string(&mut owner);
    let owner = owner.trim();
    let by = if owner.is_empty() { String::new() } else { format!(" by process {owner}") };
    CommandFailure::failed(format!("data directory {} is in use{by}", path.display()))
}

#[cfg(test)]
mod tests {
    use meridian_meta::identity::MemberIdentity;
    use meridian_proto::{ClusterId, NodeId};

    use super::*;

    #[test]
    fn locked_directory_error_names_its_owner() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("a/b");
        let held = LockedDataDirectory::open(&path).unwrap();
        let rejected = LockedDataDirectory::open(&path).err().unwrap().to_string();
        assert_eq!(rejected, format!("data directory {} is in use by process {}", path.display(), std::process::id()));
        drop(held);
        assert!(LockedDataDirectory::open(&path).is_ok());
    }

    #[test]
    fn directory_of_other_role_or_cluster_is_rejected() {
        let directory = tempfile::tempdir().unwrap();
        let held = LockedDataDirectory::open(directory.path()).unwrap();
        for role in [ProcessRole::All, ProcessRole::Access, ProcessRole::Data] {
            assert_eq!(held.check(role), Ok(()), "new");
        }
        let (cluster, node) = (ClusterId(7), NodeId(3));
        data_identity::DataDirectory::lock(&held.data()).unwrap().begin(cluster, node, 1).unwrap();
        assert_eq!((held.check(ProcessRole::Data), held.check(ProcessRole::All)), (Ok(()), Ok(())));
        let rejected = held.check(ProcessRole::Access).unwrap_err().to_string();
        assert!(rejected.ends_with("belongs to data node 3, this process was started as role access"), "{rejected}");

        std::fs::create_dir(directory.path().join("meta")).unwrap();
        let mut identity = MemberIdentity::new(cluster, NodeId(1), JoinStage::Joined);
        let meta = IdentityFile::new(&directory.path().join("meta"));
        meta.save(&identity).unwrap();
        assert_eq!(held.check(ProcessRole::All), Ok(()));
        let rejected = held.check(ProcessRole::Data).unwrap_err().to_string();
        assert!(rejected.ends_with("belongs to access node 1, this process was started as role data"), "{rejected}");
        identity.cluster = ClusterId(8);
        meta.save(&identity).unwrap();
        let rejected = held.check(ProcessRole::All).unwrap_err().to_string();
        assert!(rejected.contains("of cluster 0000"), "{rejected}");
    }
}
