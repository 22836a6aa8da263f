//! Removes the directories of demos that were killed. Their nodes ended with them, but their files remain. A running
//! demo keeps a lock in its directory, so that the next demo recognizes abandoned directories.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use nix::unistd::geteuid;

/// Prefix of a demo directory's name.
pub const DIRECTORY_PREFIX: &str = "meridian-demo-";
const LOCK_FILE: &str = "demo.lock";
/// The lock file of a running node in its own directory.
const NODE_LOCK_FILE: &str = "lock";

/// Locks the directory. The lock ends when it is dropped or the process ends, in whatever way.
pub fn hold(directory: &Path) -> io::Result<File> {
    let lock = File::create(directory.join(LOCK_FILE))?;
    lock.try_lock().map_err(io::Error::from)?;
    Ok(lock)
}

/// Removes the directories of this user's ended demos in `temporary`, and returns their paths. A directory that cannot
/// be removed is left to the next demo.
pub fn remove(temporary: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(temporary) else { return Vec::new() };
    let directories =
        entries.flatten().filter(|entry| entry.file_name().to_string_lossy().starts_with(DIRECTORY_PREFIX));
    let mut removed = Vec::new();
    for path in directories.map(|entry| entry.path()) {
        // The lock is kept until the directory is removed. So two demos that start together do not remove the same one.
        if is_ours(&path) && take_lock(&path.join(LOCK_FILE)).is_some() && !has_live_node(&path) {
            match fs::remove_dir_all(&path) {
                Ok(()) => removed.push(path),
                Err(error) => tracing::debug!(path = %path.display(), %error, "could not remove demo directory"),
            }
        }
    }
    removed
}

/// Whether the path is a real directory, not a link, and belongs to this user.
fn is_ours(path: &Path) -> bool {
    let user = geteuid().as_raw();
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir() && metadata.uid() == user)
}

/// Takes the lock, if the file exists and is not locked. A directory without the file is just being created.
fn take_lock(path: &Path) -> Option<File> {
    let lock = OpenOptions::new().read(true).write(true).open(path).ok()?;
    lock.try_lock().is_ok().then_some(lock)
}

fn has_live_node(directory: &Path) -> bool {
    let Ok(entries) = fs::read_dir(directory) else { return false };
    let locks = entries.flatten().map(|entry| entry.path().join(NODE_LOCK_FILE)).filter(|lock| lock.exists());
    locks.into_iter().any(|lock| take_lock(&lock).is_none())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_abandoned_demo_directories_are_removed() {
        let temporary = tempfile::tempdir().unwrap();
        let make = |name: &str| {
            let path = temporary.path().join(name);
            fs::create_dir_all(path.join("an1")).unwrap();
            path
        };
        let alive = make("meridian-demo-alive");
        let _held = hold(&alive).unwrap();
        let dead = make("meridian-demo-dead");
        drop(hold(&dead).unwrap());
        let orphaned = make("meridian-demo-orphaned");
        drop(hold(&orphaned).unwrap());
        let node = hold(&orphaned.join("an1")).unwrap();
        fs::rename(orphaned.join("an1").join(LOCK_FILE), orphaned.join("an1").join(NODE_LOCK_FILE)).unwrap();
        let being_made = make("meridian-demo-being-made");
        let other = make("something-else");
        drop(hold(&other).unwrap());
        std::os::unix::fs::symlink(&other, temporary.path().join("meridian-demo-link")).unwrap();

        assert_eq!(remove(temporary.path()), std::slice::from_ref(&dead));
        for stays in [&alive, &orphaned, &being_made, &other] {
            assert!(stays.join("an1").exists(), "{}", stays.display());
        }
        drop(node);
        assert_eq!(remove(temporary.path()), [orphaned]);
    }
}
