//! Starts a node, and measures it when it is idle: time until it answers SQL, CPU usage, resident memory.

use std::io::BufRead as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tokio_postgres::NoTls;

use crate::error::BenchError;
use crate::report::BenchFigure;

const ANY_PORT: &str = "127.0.0.1:0";
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Time after a start until the node counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// A node has no work left when it takes less than this share of a core for this long.
const IDLE_SHARE: f64 = 0.1;
const IDLE_SPAN: Duration = Duration::from_secs(1);
const IDLE_TIMEOUT: Duration = Duration::from_secs(600);

/// Starts a node in a new directory, and measures it for `idle`.
pub async fn run(binary: Option<PathBuf>, idle: Duration) -> Result<Vec<BenchFigure>, BenchError> {
    let binary = binary.map_or_else(sibling, Ok)?;
    let directory = tempfile::tempdir()?;
    let first = Instant::now();
    let node = BenchNode::start(&binary, directory.path(), &[])?;
    node.wait_for_sql().await?;
    let first_start = first.elapsed();
    tokio::time::sleep(IDLE_AFTER).await;
    let (cpu_before, since) = (cpu_seconds(node.child.id())?, Instant::now());
    tokio::time::sleep(idle).await;
    let cpu = (cpu_seconds(node.child.id())? - cpu_before) / since.elapsed().as_secs_f64();
    let memory = memory_bytes(node.child.id(), "VmRSS:")?;
    drop(node);
    let second = Instant::now();
    let node = BenchNode::start(&binary, directory.path(), &[])?;
    node.wait_for_sql().await?;
    Ok(vec![
        BenchFigure::new("first start until SQL answers", first_start.as_secs_f64(), "s"),
        BenchFigure::new("second start until SQL answers", second.elapsed().as_secs_f64(), "s"),
        BenchFigure::new("idle CPU", cpu * 100.0, "% of a core"),
        BenchFigure::new("idle resident memory", memory as f64 / 1e6, "MB"),
    ])
}

pub(crate) struct BenchNode {
    child: Child,
    sql: String,
    pub cluster_address: String,
    /// Absent in releases before the SDK.
    grpc: Option<String>,
}

/// A node with its own directory, for smoke tests of the other measurements.
pub struct TestNode {
    node: BenchNode,
    _directory: tempfile::TempDir,
}

impl TestNode {
    /// Returns when the node answers SQL.
    pub fn start(binary: &Path) -> Result<Self, BenchError> {
        let directory = tempfile::tempdir()?;
        let node = BenchNode::start(binary, directory.path(), &["data.wal_file=1MiB".to_owned()])?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        runtime.block_on(node.wait_for_sql())?;
        Ok(Self { node, _directory: directory })
    }

    #[must_use]
    pub fn url(&self) -> String {
        self.node.url()
    }

    #[must_use]
    pub fn grpc_url(&self) -> Option<String> {
        self.node.grpc.as_ref().map(|address| format!("http://{address}"))
    }
}

impl BenchNode {
    /// `keys` are configuration keys, as KEY=VALUE.
    pub fn start(binary: &Path, directory: &Path, keys: &[String]) -> Result<Self, BenchError> {
        let sets = keys.iter().map(|pair| format!("--set={pair}"));
        Self::spawn(binary, &directory.join("node"), sets.chain([format!("--sql-listen={ANY_PORT}")]))
    }

    /// A data node with one shard, in the cluster of `first`.
    pub fn join(binary: &Path, directory: &Path, name: &str, first: &Self) -> Result<Self, BenchError> {
        let flags = ["--role=data", "--shards=1", "--name", name, "--join", &first.cluster_address];
        Self::spawn(binary, &directory.join(name), flags.map(str::to_owned))
    }

    fn spawn(binary: &Path, directory: &Path, flags: impl IntoIterator<Item = String>) -> Result<Self, BenchError> {
        let mut child = Command::new(binary)
            .args(["start", "--json", "--cluster-listen", ANY_PORT, "--admin-listen", ANY_PORT])
            .arg("--data-dir")
            .arg(directory)
            .args(flags)
            .stdin(Stdio::null())
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()?;
        let mut line = String::new();
        let stdout = child.stdout.take().ok_or("no standard output")?;
        std::io::BufReader::new(stdout).read_line(&mut line)?;
        let announced: serde_json::Value = serde_json::from_str(&line)?;
        let sql = announced["sql"].as_str().unwrap_or_default().to_owned();
        let cluster_address = announced["cluster"].as_str().unwrap_or_default().to_owned();
        Ok(Self { child, sql, cluster_address, grpc: announced["grpc"].as_str().map(str::to_owned) })
    }

    pub fn url(&self) -> String {
        format!("postgresql://meridian@{}/meridian", self.sql)
    }

    pub fn cpu_seconds(&self) -> Result<f64, BenchError> {
        cpu_seconds(self.child.id())
    }

    /// Waits until flushes and compactions have ended.
    pub async fn wait_until_idle(&self) -> Result<(), BenchError> {
        let deadline = Instant::now() + IDLE_TIMEOUT;
        while Instant::now() < deadline {
            let before = cpu_seconds(self.child.id())?;
            tokio::time::sleep(IDLE_SPAN).await;
            if cpu_seconds(self.child.id())? - before < IDLE_SHARE * IDLE_SPAN.as_secs_f64() {
                return Ok(());
            }
        }
        Err("the node does not become idle".into())
    }

    /// Sets the peak of the resident memory to the present bytes, and returns them (proc(5), `clear_refs`).
    pub fn reset_peak(&self) -> Result<u64, BenchError> {
        std::fs::write(format!("/proc/{}/clear_refs", self.child.id()), "5")?;
        self.peak_bytes()
    }

    pub fn peak_bytes(&self) -> Result<u64, BenchError> {
        memory_bytes(self.child.id(), "VmHWM:")
    }

    pub async fn wait_for_sql(&self) -> Result<(), BenchError> {
        let url = self.url();
        let deadline = Instant::now() + START_TIMEOUT;
        loop {
            if let Ok((client, connection)) = tokio_postgres::connect(&url, NoTls).await {
                let connection = tokio::spawn(connection);
                let answered = client.simple_query("SELECT 1").await.is_ok();
                connection.abort();
                if answered {
                    return Ok(());
                }
            }
            if Instant::now() > deadline {
                return Err("the node does not answer SQL".into());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    }
}

impl Drop for BenchNode {
    fn drop(&mut self) {
        // An error means that the process has already ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// The binary beside this one.
pub(crate) fn sibling() -> Result<PathBuf, BenchError> {
    let own = std::env::current_exe()?;
    let found = own.ancestors().skip(1).take(2).map(|directory| directory.join("meridian")).find(|path| path.exists());
    found.ok_or_else(|| "no meridian binary beside this one; name it with --binary".into())
}

/// User and system time of a process (proc(5), `/proc/pid/stat`, fields 14 and 15), in seconds.
fn cpu_seconds(pid: u32) -> Result<f64, BenchError> {
    // Linux reports these in ticks of 1/100 s on every architecture that we run on (USER_HZ).
    const TICKS_PER_SECOND: f64 = 100.0;
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat"))?;
    let fields = stat.rsplit_once(") ").ok_or("an unknown form of /proc/pid/stat")?.1;
    let ticks = fields.split(' ').skip(11).take(2).map(str::parse::<f64>).sum::<Result<f64, _>>()?;
    Ok(ticks / TICKS_PER_SECOND)
}

/// A field of `/proc/pid/status`.
fn memory_bytes(pid: u32, field: &str) -> Result<u64, BenchError> {
    let status = std::fs::read_to_string(format!("/proc/{pid}/status"))?;
    let line = status.lines().find(|line| line.starts_with(field)).ok_or("the process has no memory")?;
    let kib: u64 = line.split_whitespace().nth(1).ok_or("an empty field of memory")?.parse()?;
    Ok(kib * 1024)
}
