//! A PostgreSQL 15 of the test's own: the oracle for what queries mean.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::ports::Port;
use super::sql::Sql;

const PROGRAMS: &str = "/usr/lib/postgresql/15/bin";
/// PostgreSQL refuses to run as root; `nobody` owns its files then.
const NOBODY: u32 = 65_534;

pub struct Postgres {
    port: Port,
    child: Child,
    /// Removed last.
    _folder: tempfile::TempDir,
}

impl Postgres {
    /// Starts a server with a superuser `meridian`, texts ordered by their bytes.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        if is_root() {
            chown(folder.path(), Some(NOBODY), Some(NOBODY)).expect("root may give files away");
        }
        let data = folder.path().join("data");
        let mut initdb = program("initdb", folder.path());
        initdb.args(["--username=meridian", "--auth=trust", "--locale=C", "--encoding=UTF8", "--no-sync", "--pgdata"]);
        initdb.arg(&data);
        let output = super::run(initdb);
        assert_eq!(output.code, Some(0), "initdb: {}", output.stderr);
        let port = Port::take();
        let mut server = program("postgres", folder.path());
        server.arg("-D").arg(&data).arg("-k").arg(folder.path());
        server.args(["-p", &port.number().to_string(), "-c", "listen_addresses=127.0.0.1", "-c", "fsync=off"]);
        // SAFETY: one system call between fork and exec. A test that is killed leaves no server behind.
        unsafe {
            server.pre_exec(|| {
                libc::prctl(libc::PR_SET_PDEATHSIG, libc::SIGQUIT);
                Ok(())
            });
        }
        let child = server.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("PostgreSQL 15 (.ci/setup)");
        Self { port, child, _folder: folder }
    }

    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// Connects to its database `postgres`, which every new server has.
    pub async fn connect(&self) -> Sql {
        Sql::connect_to(self.port.number(), "postgres").await
    }
}

fn is_root() -> bool {
    // SAFETY: reads a number of this process.
    unsafe { libc::geteuid() == 0 }
}

fn program(name: &str, folder: &Path) -> Command {
    unprivileged(&format!("{PROGRAMS}/{name}"), folder)
}

/// A command for a program that refuses to run as root.
pub fn unprivileged(path: &str, folder: &Path) -> Command {
    let mut command = Command::new(path);
    command.stdin(Stdio::null()).current_dir(folder).env_remove("PGDATA").env("TZ", "UTC");
    if is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

impl Drop for Postgres {
    fn drop(&mut self) {
        // SAFETY: touches no memory. The child is not waited for yet, so the id is still its own.
        unsafe { libc::kill(self.child.id() as libc::pid_t, libc::SIGQUIT) };
        let _ = self.child.wait();
    }
}
