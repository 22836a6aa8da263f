//! One node: a process with a directory and four ports that it keeps over restarts.

use std::io::{BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::os::unix::process::ExitStatusExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;

use super::command::binary;
use super::command::{signal_at_end, signal_child};
use super::ports::ReservedPort;
use super::sql::SqlClient;
use super::{PATIENCE, ProgramOutput};

/// A flag for tests that wait for a step which data nodes log only for debugging.
pub const LOG_DATA_STEPS: &str = "--log-filter=info,meridian_datanode=debug";

/// The start options of a node.
#[derive(Clone, Debug)]
pub struct NodeSpec {
    pub role: &'static str,
    /// Empty for the names that a node gives itself.
    pub name: String,
    pub directory: PathBuf,
    pub join: Vec<String>,
    /// Further flags, such as `--set data.memtable=1MiB`.
    pub flags: Vec<String>,
}

pub struct ServerNode {
    spec: NodeSpec,
    ports: [ReservedPort; 4],
    /// The first line of the latest start.
    announced: serde_json::Value,
    child: Option<Child>,
    log: PathBuf,
    /// Whether the allocator returns free pages to the system at once.
    returns_free_pages: bool,
    /// Present when the node owns its directory.
    _directory: Option<tempfile::TempDir>,
}

impl ServerNode {
    /// A single node with both roles in a directory of its own, ready.
    pub fn start() -> Self {
        Self::start_with(&[])
    }

    pub fn start_with(flags: &[&str]) -> Self {
        Self::start_single(flags, false)
    }

    /// A node whose few rows cause many flushes. On busy cores, these may outlast the default wait of a write.
    pub fn start_with_tiny_memtables(shards: u32) -> Self {
        let shards = shards.to_string();
        Self::start_with(&["--shards", &shards, "--set", "data.memtable=1MiB", "--set", "data.memory_wait=30s"])
    }

    /// A node whose size is its memory in use. Others keep free pages for a second, and so more on a faster machine.
    pub fn start_without_free_pages(flags: &[&str]) -> Self {
        Self::start_single(flags, true)
    }

    fn start_single(flags: &[&str], returns_free_pages: bool) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        let mut node = Self::new(NodeSpec {
            role: "all",
            name: "n1".to_owned(),
            directory: directory.path().join("data"),
            join: Vec::new(),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
        });
        node._directory = Some(directory);
        node.returns_free_pages = returns_free_pages;
        // Plans and memory budgets follow the number of shards, which would otherwise be the machine's.
        if !flags.iter().any(|flag| flag.contains("shards")) {
            node.spec.flags.extend(["--shards", "2"].map(String::from));
        }
        node.run();
        node.wait_ready();
        node
    }

    /// Not yet started.
    pub fn new(spec: NodeSpec) -> Self {
        let log = spec.directory.with_extension("log");
        Self {
            spec,
            ports: std::array::from_fn(|_| ReservedPort::take()),
            announced: serde_json::Value::Null,
            child: None,
            log,
            returns_free_pages: false,
            _directory: None,
        }
    }

    pub fn spec_mut(&mut self) -> &mut NodeSpec {
        &mut self.spec
    }

    pub fn directory(&self) -> &Path {
        &self.spec.directory
    }

    pub fn name(&self) -> &str {
        &self.spec.name
    }

    pub fn sql_port(&self) -> u16 {
        self.ports[0].number()
    }

    pub fn cluster_address(&self) -> String {
        self.ports[1].address()
    }

    pub fn admin_address(&self) -> String {
        self.ports[2].address()
    }

    pub fn grpc_address(&self) -> String {
        self.announced["grpc"].as_str().expect("a started access node").to_owned()
    }

    pub fn process_id(&self) -> u32 {
        self.child.as_ref().map(Child::id).expect("a running node")
    }

    /// The command that starts this node.
    pub fn command(&self) -> Command {
        let mut command = binary();
        // PostgreSQL, whose answers are compared, reads these rules even if ours are newer.
        command.env("TZDIR", "/usr/share/zoneinfo");
        let [sql, cluster, admin, grpc] = &self.ports;
        command.args(["start", "--json", "--role", self.spec.role]);
        if !self.spec.name.is_empty() {
            command.args(["--name", &self.spec.name]);
        }
        command.arg("--data-dir").arg(&self.spec.directory);
        command.args(["--sql-listen", &sql.address(), "--cluster-listen", &cluster.address()]);
        command.args(["--admin-listen", &admin.address(), "--grpc-listen", &grpc.address()]);
        // Variables rank below flags, so a test can ask for other values. With the default size, each shard would fill
        // over 100 MiB with zeros at its start.
        command.env("MERIDIAN_LOG__FILTER", "info").env("MERIDIAN_DATA__WAL_FILE", "1MiB");
        if self.returns_free_pages {
            command.env("_RJEM_MALLOC_CONF", "dirty_decay_ms:0");
        }
        if !self.spec.join.is_empty() {
            command.args(["--join", &self.spec.join.join(",")]);
        }
        command.args(&self.spec.flags);
        let variable = meridian_datanode::LoopChoice::VARIABLE;
        command.envs(std::env::var_os(variable).map(|choice| (variable, choice)));
        command
    }

    /// Switches later starts from the environment's event loop to the portable one, or back.
    pub fn switch_event_loop(&mut self) {
        let (flags, portable) = (&mut self.spec.flags, "--set=data.event_loop=portable");
        match flags.iter().position(|flag| flag == portable) {
            Some(position) => drop(flags.remove(position)),
            None => flags.push(portable.to_owned()),
        }
    }

    /// Starts the process and waits until its ports are bound.
    pub fn run(&mut self) {
        self.run_command(self.command());
    }

    pub fn run_command(&mut self, mut command: Command) {
        assert!(self.child.is_none(), "{} runs already", self.name());
        let log = std::fs::File::options().create(true).append(true).open(&self.log).expect("a log file");
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(log);
        signal_at_end(&mut command, Signal::SIGKILL);
        let mut child = command.spawn().expect("the binary starts");
        let mut line = String::new();
        let stdout = child.stdout.take().expect("a pipe");
        BufReader::new(stdout).read_line(&mut line).expect("its first line");
        self.child = Some(child);
        self.announced = serde_json::from_str(&line).unwrap_or_default();
        assert!(line.starts_with('{'), "{} did not start:\n{}", self.name(), self.log());
    }

    /// Runs a start that is expected to fail by itself.
    #[track_caller]
    pub fn run_to_failure(&self) -> ProgramOutput {
        super::run(self.command())
    }

    #[track_caller]
    pub fn wait_ready(&mut self) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let answer = self.get("/health/ready?exclude=replicas");
            if answer.as_ref().is_ok_and(|(status, _)| *status == 200) {
                return;
            }
            assert!(self.is_running(), "{} ended:\n{}", self.name(), self.log());
            assert!(Instant::now() < deadline, "{} is not ready: {answer:?}\n{}", self.name(), self.log());
            std::thread::sleep(Duration::from_millis(20));
        }
    }

    /// GET on the admin port: status and body.
    pub fn get(&self, path: &str) -> std::io::Result<(u16, String)> {
        let address = self.admin_address();
        let mut stream = TcpStream::connect(&address)?;
        stream.set_read_timeout(Some(PATIENCE))?;
        write!(stream, "GET {path} HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n")?;
        let mut answer = String::new();
        stream.read_to_string(&mut answer)?;
        let status = answer.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
        let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body);
        Ok((status, body.to_owned()))
    }

    pub async fn connect(&self) -> SqlClient {
        SqlClient::connect(self.sql_port()).await
    }

    pub fn is_running(&mut self) -> bool {
        self.child.as_mut().is_some_and(|child| matches!(child.try_wait(), Ok(None)))
    }

    /// `kill -9`.
    pub fn kill(&mut self) {
        if let Some(mut child) = self.child.take() {
            // An error means that it has ended already.
            let _ = child.kill();
            let _ = child.wait();
        }
    }

    /// A figure of `/proc/PID/status`.
    pub fn memory_bytes(&self, name: &str) -> u64 {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process_id())).expect("a running node");
        let line = status.lines().find(|line| line.starts_with(name)).expect("the kernel counts memory");
        line.split_whitespace().nth(1).and_then(|kib| kib.parse::<u64>().ok()).expect("a number of KiB") * 1024
    }

    /// From here on `VmHWM` is a new peak.
    pub fn reset_peak(&self) {
        std::fs::write(format!("/proc/{}/clear_refs", self.process_id()), "5").expect("a process of ours");
    }

    pub fn signal(&self, signal: Signal) {
        signal_child(self.process_id(), signal);
    }

    /// SIGTERM; answers the exit code.
    #[track_caller]
    pub fn stop(&mut self) -> Option<i32> {
        self.signal(Signal::SIGTERM);
        self.wait_end().code()
    }

    /// Waits until the process ends by itself.
    #[track_caller]
    pub fn wait_end(&mut self) -> ExitStatus {
        let deadline = Instant::now() + PATIENCE;
        let mut child = self.child.take().expect("a running node");
        loop {
            if let Ok(Some(status)) = child.try_wait() {
                assert_ne!(status.signal(), Some(Signal::SIGABRT as i32), "it aborted:\n{}", self.log());
                return status;
            }
            if Instant::now() > deadline {
                let _ = child.kill();
                let _ = child.wait();
                panic!("{} does not end:\n{}", self.name(), self.log());
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    pub fn restart(&mut self) {
        self.kill();
        self.run();
        self.wait_ready();
    }

    /// Everything the node wrote to stderr, over all its starts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(&self.log).unwrap_or_default()
    }

    /// Asserts that the node has never panicked.
    #[track_caller]
    pub fn assert_no_panic(&self) {
        let log = self.log();
        assert!(!log.contains("panicked at"), "{} panicked:\n{log}", self.name());
    }
}

/// Names and contents of all files of a directory but the locks, which name the process that looked last.
pub fn snapshot(directory: &Path) -> Vec<(PathBuf, Vec<u8>)> {
    let mut files = Vec::new();
    let mut directories = vec![directory.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(directory).expect("a directory") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                directories.push(path);
            } else if path.file_name().is_none_or(|name| name != "lock") {
                files.push((path.clone(), std::fs::read(&path).expect("a file")));
            }
        }
    }
    files.sort();
    files
}

/// Files that are not the same in two snapshots.
pub fn changes(before: &[(PathBuf, Vec<u8>)], after: &[(PathBuf, Vec<u8>)]) -> Vec<PathBuf> {
    let not_in = |other: &[(PathBuf, Vec<u8>)], file: &(PathBuf, Vec<u8>)| !other.contains(file);
    let removed = before.iter().filter(|file| not_in(after, file));
    let new = after.iter().filter(|file| not_in(before, file));
    let mut paths: Vec<PathBuf> = removed.chain(new).map(|(path, _)| path.clone()).collect();
    paths.dedup();
    paths
}

impl Drop for ServerNode {
    fn drop(&mut self) {
        self.kill();
        if std::thread::panicking() {
            eprintln!("--- log of {}\n{}", self.name(), self.log());
        }
    }
}
