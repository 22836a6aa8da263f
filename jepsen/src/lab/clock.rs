//! A wall clock for each node, by libfaketime. The library is loaded into the nodes alone and adds an offset that it
//! reads from a file. Monotonic time and the machine's clock are never changed.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::UNIX_EPOCH;
use std::{fs, io};

use super::sql::LabSession;
use crate::Error;

const LIBRARY: &str = "faketime/libfaketimeMT.so.1";

pub struct FakeClocks {
    library: PathBuf,
    directory: PathBuf,
    /// The last process of each node.
    processes: BTreeMap<usize, SharedMemory>,
}

/// The files that libfaketime makes for the process with this id. A killed process leaves them behind.
struct SharedMemory(u32);

impl FakeClocks {
    pub fn new(directory: &Path) -> Result<Self, Error> {
        let debian = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH);
        let mut paths = [&debian, "/usr/lib64", "/usr/lib", "/usr/local/lib"].map(|it| Path::new(it).join(LIBRARY));
        let missing = "clock needs libfaketime; install it, or choose others with --nemesis";
        let library = std::mem::take(paths.iter_mut().find(|path| path.is_file()).ok_or(missing)?);
        Ok(Self { library, directory: directory.to_owned(), processes: BTreeMap::new() })
    }

    /// Gives a node's next process its clock, which starts with the right time.
    pub fn prepare(&self, node: usize, command: &mut Command) -> io::Result<()> {
        command.env("LD_PRELOAD", &self.library).env("FAKETIME_TIMESTAMP_FILE", self.path(node)).env_remove("FAKETIME");
        command.envs(["FAKETIME_NO_CACHE", "FAKETIME_DONT_FAKE_MONOTONIC", "NO_FAKE_STAT"].map(|name| (name, "1")));
        self.set(node, 0)
    }

    pub fn set_process_id(&mut self, node: usize, id: u32) {
        self.processes.insert(node, SharedMemory(id));
    }

    pub fn set(&self, node: usize, offset_seconds: i64) -> io::Result<()> {
        // A node reads the file at any moment, so the file is replaced as a whole.
        let draft = self.directory.join("clock");
        fs::write(&draft, format!("{offset_seconds:+}\n"))?;
        fs::rename(draft, self.path(node))
    }

    pub fn reset(&self) -> io::Result<()> {
        self.processes.keys().try_for_each(|node| self.set(*node, 0))
    }

    fn path(&self, node: usize) -> PathBuf {
        self.directory.join(format!("clock-{node}"))
    }
}

impl Drop for SharedMemory {
    fn drop(&mut self) {
        for name in ["faketime_shm", "sem.faketime_sem"] {
            // A process that ended by itself has removed its files.
            let _ = fs::remove_file(format!("/dev/shm/{name}_{}", self.0));
        }
    }
}

/// Fails unless `now()` of a session differs from the machine's time by an offset.
pub async fn check_offset(session: &LabSession, offset_seconds: i64) -> Result<(), Error> {
    let expected = || UNIX_EPOCH.elapsed().map(|time| time.as_secs().cast_signed() + offset_seconds);
    let before = expected()?;
    let row = session.client.query_one("SELECT floor(extract(epoch FROM now()))::bigint", &[]).await?;
    let shown: i64 = row.try_get(0)?;
    if (before..=expected()?).contains(&shown) { Ok(()) } else { Err(format!("it shows {shown} for {before}").into()) }
}
