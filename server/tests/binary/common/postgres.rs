//! A PostgreSQL 15 of the test's own: the oracle for what queries mean.

use std::os::unix::fs::chown;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use nix::sys::signal::Signal;
use nix::unistd::geteuid;

use super::command::{signal_at_end, signal_child};
use super::ports::ReservedPort;
use super::sql::SqlClient;

/// PostgreSQL refuses to run as root; `nobody` owns its files then.
const NOBODY: u32 = 65_534;

pub struct PostgresServer {
    port: ReservedPort,
    child: Child,
    /// Removed last.
    _directory: tempfile::TempDir,
}

impl PostgresServer {
    /// Starts a server with a superuser `meridian`, strings ordered by their bytes.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    /// Each setting is `name=value`.
    pub fn start_with(settings: &[&str]) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        if geteuid().is_root() {
            chown(directory.path(), Some(NOBODY), Some(NOBODY)).expect("root may give files away");
        }
        let data = directory.path().join("data");
        let mut initdb = program("initdb", directory.path());
        initdb.args(["--username=meridian", "--auth=trust", "--locale=C", "--encoding=UTF8", "--no-sync", "--pgdata"]);
        initdb.arg(&data);
        let output = super::run(initdb);
        assert_eq!(output.code, Some(0), "initdb: {}", output.stderr);
        let port = ReservedPort::take();
        let mut server = program("postgres", directory.path());
        server.arg("-D").arg(&data).arg("-k").arg(directory.path());
        server.args(["-p", &port.number().to_string(), "-c", "listen_addresses=127.0.0.1", "-c", "fsync=off"]);
        server.args(settings.iter().flat_map(|setting| ["-c", *setting]));
        signal_at_end(&mut server, Signal::SIGQUIT);
        let child = server.stdout(Stdio::null()).stderr(Stdio::null()).spawn().expect("PostgreSQL 15 (.ci/setup)");
        Self { port, child, _directory: directory }
    }

    pub fn port(&self) -> u16 {
        self.port.number()
    }

    /// Connects to its database `postgres`, which every new server has.
    pub async fn connect(&self) -> SqlClient {
        SqlClient::connect_to(self.port.number(), "postgres").await
    }
}

fn program(name: &str, directory: &Path) -> Command {
    unprivileged(&postgres_program(name), directory)
}

/// The path of one of PostgreSQL's programs: in `TEST_POSTGRES_BIN`, or where Debian has them.
pub fn postgres_program(name: &str) -> String {
    let directory = std::env::var("TEST_POSTGRES_BIN");
    format!("{}/{name}", directory.as_deref().unwrap_or("/usr/lib/postgresql/15/bin"))
}

/// A command for a program that refuses to run as root.
pub fn unprivileged(path: &str, directory: &Path) -> Command {
    let mut command = Command::new(path);
    command.stdin(Stdio::null()).current_dir(directory).env_remove("PGDATA").env("TZ", "UTC");
    if geteuid().is_root() {
        command.uid(NOBODY).gid(NOBODY);
    }
    command
}

impl Drop for PostgresServer {
    fn drop(&mut self) {
        signal_child(self.child.id(), Signal::SIGQUIT);
        let _ = self.child.wait();
    }
}
