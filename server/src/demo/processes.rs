//! The demo's nodes: child processes of this binary. The kernel kills them when this process ends, in whatever way.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getppid};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::process::{Child, Command};

use crate::failure::CommandFailure;
use crate::output::print_line;

const ACCESS_NODES: usize = 3;
const DATA_NODES: usize = 3;
/// Longest wait for a node to listen, and for the whole cluster to be ready.
const START_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_PAUSE: Duration = Duration::from_millis(50);
/// Time that a node has for its shutdown before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// Number of lines that are shown from a dead node's log.
const LOG_LINES_SHOWN: usize = 5;

/// The running nodes, access nodes first.
pub struct DemoCluster {
    directory: PathBuf,
    nodes: Vec<Node>,
}

struct Node {
    name: String,
    child: Child,
    log: PathBuf,
    sql: String,
    cluster: String,
    admin: String,
    console: String,
}

impl DemoCluster {
    pub fn new(directory: PathBuf) -> Self {
        Self { directory, nodes: Vec::new() }
    }

    pub fn directory(&self) -> &Path {
        &self.directory
    }

    /// SQL address of the first access node.
    pub fn sql_address(&self) -> String {
        self.nodes.first().map_or_default(|node| node.sql.clone())
    }

    /// URL of the first access node's console.
    pub fn console_url(&self) -> &str {
        self.nodes.first().map_or("", |node| &node.console)
    }

    /// Starts all nodes, creates the cluster and waits until every node is ready.
    pub async fn start(&mut self) -> Result<(), CommandFailure> {
        let started = Instant::now();
        self.start_node("access", "an1".to_owned(), &[]).await?;
        let first = self.nodes[0].cluster.clone();
        self.create_cluster(&first).await?;
        for number in 2..=ACCESS_NODES {
            self.start_node("access", format!("an{number}"), std::slice::from_ref(&first)).await?;
        }
        let access: Vec<String> = self.nodes.iter().map(|node| node.cluster.clone()).collect();
        for number in 1..=DATA_NODES {
            self.start_node("data", format!("dn{number}"), &access).await?;
        }
        for position in 0..self.nodes.len() {
            self.wait_ready(position).await?;
            let node = &self.nodes[position];
            let seconds = started.elapsed().as_secs_f64();
            let sql = if node.sql.is_empty() { String::new() } else { format!(", SQL on {}", node.sql) };
            print_line(&format!(
                "  {} ready after {seconds:.1} s (process {}{sql})",
                node.name,
                node.child.id().unwrap_or(0)
            ))?;
        }
        Ok(())
    }

    /// Kills the last data node with SIGKILL, and returns its name.
    pub async fn kill_data_node(&mut self) -> Result<String, CommandFailure> {
        let mut node = self.nodes.pop().ok_or_else(|| CommandFailure::failed("no node is running"))?;
        node.child
            .kill()
            .await
            .map_err(|error| CommandFailure::failed(format!("could not kill {}: {error}", node.name)))?;
        Ok(node.name)
    }

    /// Starts the killed data node again, with its directory.
    pub async fn restart_data_node(&mut self) -> Result<(), CommandFailure> {
        let access: Vec<String> = self.nodes[..ACCESS_NODES].iter().map(|node| node.cluster.clone()).collect();
        self.start_node("data", format!("dn{DATA_NODES}"), &access).await?;
        self.wait_ready(self.nodes.len() - 1).await
    }

    async fn start_node(&mut self, role: &str, name: String, join: &[String]) -> Result<(), CommandFailure> {
        let log = self.directory.join(format!("{name}.log"));
        let mut command = node_command(role, &name, join, &self.directory.join(&name), &log)
            .map_err(|error| CommandFailure::failed(format!("could not prepare {name}: {error}")))?;
        let mut child =
            command.spawn().map_err(|error| CommandFailure::failed(format!("could not start {name}: {error}")))?;
        let stdout = child.stdout.take();
        self.nodes.push(Node {
            name: name.clone(),
            child,
            log,
            sql: String::new(),
            cluster: String::new(),
            admin: String::new(),
            console: String::new(),
        });
        let mut line = String::new();
        if let Some(stdout) = stdout {
            let mut lines = BufReader::new(stdout);
            // An end of the stream without a line means that the node has ended. `explain` then shows the end of its
            // log.
            let read = tokio::time::timeout(START_TIMEOUT, lines.read_line(&mut line)).await;
            read.map_err(|_| CommandFailure::failed(format!("{name} does not come up")))?
                .map_err(|error| CommandFailure::failed(format!("{name}: {error}")))?;
            // Further output is discarded. Otherwise it would fill the pipe and block the node.
            tokio::spawn(async move { tokio::io::copy(&mut lines, &mut tokio::io::sink()).await });
        }
        let announced: Value =
            serde_json::from_str(&line).map_err(|_| CommandFailure::failed(format!("{name} did not start")))?;
        let address = |key: &str| announced[key].as_str().unwrap_or_default().to_owned();
        if let Some(node) = self.nodes.last_mut() {
            (node.sql, node.cluster, node.admin) = (address("sql"), address("cluster"), address("admin"));
            node.console = address("console");
        }
        Ok(())
    }

    async fn create_cluster(&self, address: &str) -> Result<(), CommandFailure> {
        let output = own_binary()
            .map_err(|error| CommandFailure::failed(format!("could not find the current executable: {error}")))?
            .args(["cluster", "init", "--replication-factor", "2", "--cluster", address])
            .kill_on_drop(true)
            .output()
            .await
            .map_err(|error| CommandFailure::failed(format!("could not run cluster init: {error}")))?;
        if output.status.success() {
            return Ok(());
        }
        Err(CommandFailure::failed(format!("cluster init: {}", String::from_utf8_lossy(&output.stderr))))
    }

    async fn wait_ready(&mut self, position: usize) -> Result<(), CommandFailure> {
        let deadline = Instant::now() + START_TIMEOUT;
        let node = &mut self.nodes[position];
        loop {
            if let Ok(Some(status)) = node.child.try_wait() {
                return Err(CommandFailure::failed(format!("{} ended ({status})", node.name)));
            }
            let reason = match probe_ready(&node.admin).await {
                Ok(None) => return Ok(()),
                Ok(Some(reason)) => reason,
                Err(error) => error.to_string(),
            };
            if Instant::now() > deadline {
                return Err(CommandFailure::failed(format!("{} is not ready: {reason}", node.name)));
            }
            tokio::time::sleep(POLL_PAUSE).await;
        }
    }

    /// Waits until a node ends by itself, which should not happen.
    pub async fn first_to_die(&mut self) -> CommandFailure {
        let waits = self.nodes.iter_mut().map(|node| {
            Box::pin(async {
                let status = node.child.wait().await;
                let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
                CommandFailure::failed(format!("{} ended ({status})", node.name))
            })
        });
        futures::future::select_all(waits).await.0
    }

    /// Adds the end of the logs of dead nodes to a failure.
    pub fn explain(&mut self, failure: CommandFailure) -> CommandFailure {
        let mut line = failure.to_string();
        for node in &mut self.nodes {
            if let Ok(Some(_)) = node.child.try_wait() {
                let log = std::fs::read_to_string(&node.log).unwrap_or_default();
                let lines: Vec<&str> = log.lines().rev().take(LOG_LINES_SHOWN).collect();
                let words: Vec<&str> = lines.into_iter().rev().collect();
                line.push_str(&format!("; {} ended: {}", node.name, words.join(" / ")));
            }
        }
        CommandFailure::failed(line)
    }

    /// Ends all nodes: sends SIGTERM, waits, then kills those that remain.
    pub async fn stop(mut self) {
        for node in &self.nodes {
            node.signal(Signal::SIGTERM);
        }
        let deadline = tokio::time::Instant::now() + STOP_TIMEOUT;
        for node in &mut self.nodes {
            if tokio::time::timeout_at(deadline, node.child.wait()).await.is_err() {
                // `kill` uses the child's own id and reaps the process. An error means that it has already ended.
                let _ = node.child.kill().await;
            }
        }
    }
}

impl Node {
    fn signal(&self, signal: Signal) {
        // The id belongs to the child until somebody has waited for it, so it cannot be another process's.
        let Some(id) = self.child.id().and_then(|id| i32::try_from(id).ok()) else { return };
        // An error means that the node has ended.
        let _ = kill(Pid::from_raw(id), signal);
    }
}

fn own_binary() -> std::io::Result<Command> {
    let mut command = Command::new(std::env::current_exe()?);
    // The user's own configuration must not affect the demo's nodes, except for the event loop.
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("MERIDIAN_") && name != meridian_datanode::LoopChoice::VARIABLE {
            command.env_remove(name);
        }
    }
    command.stdin(Stdio::null());
    Ok(command)
}

fn node_command(role: &str, name: &str, join: &[String], directory: &Path, log: &Path) -> std::io::Result<Command> {
    let mut command = own_binary()?;
    command.args(["start", "--json", "--role", role, "--name", name, "--data-dir"]).arg(directory);
    for flag in ["--sql-listen", "--cluster-listen", "--admin-listen"] {
        command.args([flag, "127.0.0.1:0"]);
    }
    // Three data nodes share the cores of this machine.
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    command.args(["--shards", &(cores / DATA_NODES).clamp(1, 4).to_string()]);
    if !join.is_empty() {
        command.args(["--join", &join.join(",")]);
    }
    command.stdout(Stdio::piped()).stderr(std::fs::File::create(log)?).kill_on_drop(true);
    // With a process group of their own, the nodes do not receive Ctrl-C. The demo receives it and ends the nodes in
    // order.
    command.process_group(0);
    die_with_parent(&mut command);
    Ok(command)
}

/// Lets the kernel kill the child when the thread that started it ends, even after `kill -9` of the demo.
fn die_with_parent(command: &mut Command) {
    let parent = Pid::this();
    // SAFETY: between fork and exec only system calls that are safe there.
    unsafe {
        command.pre_exec(move || {
            set_pdeathsig(Signal::SIGKILL)?;
            if getppid() != parent {
                return Err(std::io::Error::other("the demo has ended"));
            }
            Ok(())
        });
    }
}

/// Asks `/health/ready`. `None` if the node is ready, otherwise its reason.
async fn probe_ready(address: &str) -> std::io::Result<Option<String>> {
    let mut stream = TcpStream::connect(address).await?;
    stream
        .write_all(format!("GET /health/ready HTTP/1.1\r\nHost: {address}\r\nConnection: close\r\n\r\n").as_bytes())
        .await?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).await?;
    if answer.starts_with("HTTP/1.1 200") {
        return Ok(None);
    }
    let body = answer.split_once("\r\n\r\n").map_or("", |(_, body)| body).trim();
    Ok(Some(body.to_owned()))
}
