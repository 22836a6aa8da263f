//! A PostgreSQL 15 of the test's own: the oracle for what queries mean.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;
use nix::unistd::geteuid;

use super::command::{signal_at_end, signal_child};
use super::ports::Port;
use super::sql::Sql;

/// PostgreSQL refuses to run as root; `nobody` owns its files then.
const NOBODY: u32 = 65_534;

pub struct Postgres {
    port: Port,
    child: Child,
    /// Removed last.
    _folder: tempfile::TempDir,
}

impl Postgres {
    /// Starts a server with a superuser `meridian`, strings ordered by their bytes.
    pub fn start() -> Self {
        let folder = tempfile::tempdir().expect("a folder");
        if geteuid().is_root() {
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
        signal_at_end(&mut server, Signal::SIGQUIT);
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

fn program(name: &str, folder: &Path) -> Command {
    unprivileged(&postgres_program(name), folder)
}

/// The path of one of PostgreSQL's programs: in `TEST_POSTGRES_BIN`, or where Debian has them.
pub fn postgres_program(name: &str) -> String {
    let directory = std::env::var("TEST_POSTGRES_BIN");
    format!("{}/{name}", directory.as_deref().unwrap_or("/usr/lib/postgresql/15/bin"))
}

/// A command for a program that refuses to run as root.
pub fn unprivileged(path: &str, folder: &Path) -> Command {
    let mut command = Command::new(path);
    command.stdin(Stdio::null()).current_dir(folder).env_remove("PGDATA").env("TZ", "UTC");
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

impl Drop for Postgres {
    fn drop(&mut self) {
        signal_child(self.child.id(), Signal::SIGQUIT);
        let _ = self.child.wait();
    }
}
