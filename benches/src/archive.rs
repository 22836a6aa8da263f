//! Measures the continuous archive: its cost for a load and for an idle cluster, a standby's replay beside COPY, and
//! what a standby has after its source was killed under load.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, SystemTime};

use tokio::time::sleep;
use tokio_postgres::Client;

use crate::backup::{CREATE_TABLE, check_count, load};
use crate::error::BenchError;
use crate::ingest::{self, CREATE_HYPERTABLE};
use crate::process::{self, BenchNode};
use crate::report::BenchFigure;

/// Steps over which the idle cost is averaged. The kernel counts processor time in steps of 10 ms.
const IDLE_STEPS: u32 = 25;
const IDLE_PERIOD: Duration = Duration::from_millis(200);
/// Chunks that one statement creates, well below its limit.
const CHUNKS_AT_ONCE: u64 = 200;
const POLL_PAUSE: Duration = Duration::from_millis(20);
const HEARTBEAT_PAUSE: Duration = Duration::from_millis(50);

pub struct ArchiveBench {
    pub binary: Option<PathBuf>,
    pub directory: PathBuf,
    pub rows: u64,
    pub chunks: u64,
    pub period: Duration,
}

struct Server {
    node: BenchNode,
    client: Client,
}

pub async fn run(bench: &ArchiveBench) -> Result<Vec<BenchFigure>, BenchError> {
    let binary = bench.binary.clone().map_or_else(process::sibling, Ok)?;
    let directory = tempfile::tempdir_in(bench.directory.canonicalize()?)?;
    let start = async |name: &str, store: &str| {
        Server::start(&binary, &directory.path().join(name), &directory.path().join(store)).await
    };
    let (plain_cpu, copy_seconds) = start("plain", "unused").await?.create_table().await?.load(bench.rows, "").await?;
    let (source, standby) = (start("source", "store").await?.create_table().await?, start("standby", "store").await?);
    source.start_archive(bench.period).await?;
    standby.client.batch_execute("CALL restore_cluster(standby => true)").await?;
    standby.client.batch_execute("SELECT pg_wal_replay_pause()").await?;
    let (archived_cpu, _) = source.load(bench.rows, "SELECT pg_switch_wal()").await?;
    let replay_seconds = standby.replay_all_of(&source).await?;
    check_count(&standby.client, bench.rows).await?;
    let mut figures = vec![
        BenchFigure::new("processor time of a load, with / without archive", archived_cpu / plain_cpu, "x"),
        BenchFigure::new("replay / COPY", copy_seconds / replay_seconds, "x"),
    ];
    figures.extend(fail_over(source, standby, bench).await?);
    let idle_ms = start("idle", "idle-store").await?.idle_step_ms(bench.chunks).await?;
    figures.push(BenchFigure::new("processor time of an idle step", idle_ms, "ms"));
    Ok(figures)
}

/// Kills the source under load, just before its next step is due. The standby is paused until then, since it would
/// take cores and disk from its source on this one machine.
async fn fail_over(source: Server, standby: Server, bench: &ArchiveBench) -> Result<[BenchFigure; 2], BenchError> {
    source.client.batch_execute("CREATE TABLE heartbeats (time timestamptz)").await?;
    source.client.batch_execute("SELECT pg_switch_wal()").await?;
    standby.client.batch_execute("SELECT pg_wal_replay_pause()").await?;
    let steps = async || {
        Ok::<i64, BenchError>(
            source.client.query_one("SELECT archived_count FROM pg_stat_archiver", &[]).await?.try_get(0)?,
        )
    };
    let heartbeats = async {
        let first = steps().await?;
        let (mut known, mut last_step, mut interval) = (first, Instant::now(), bench.period);
        loop {
            let time = SystemTime::now();
            source.client.execute("INSERT INTO heartbeats VALUES ($1)", &[&time]).await?;
            let count = steps().await?;
            // Under load, steps do not end one period apart.
            if count > known {
                (known, last_step, interval) = (count, Instant::now(), last_step.elapsed());
            }
            if known >= first + 2 && last_step.elapsed() >= interval.mul_f64(0.9) {
                return Ok::<_, BenchError>(time);
            }
            sleep(HEARTBEAT_PAUSE).await;
        }
    };
    let acknowledged = tokio::select! {
        time = heartbeats => time?,
        loaded = load(source.node.url(), bench.rows..u64::from(u32::MAX)) => return loaded.and(Err("the load has ended".into())),
    };
    drop(source);
    let started = Instant::now();
    standby.client.batch_execute("SELECT pg_promote(wait_seconds => 3600)").await?;
    standby.client.batch_execute("INSERT INTO heartbeats VALUES (NULL)").await?;
    let promotion_seconds = started.elapsed().as_secs_f64();
    let kept: SystemTime = standby.client.query_one("SELECT max(time) FROM heartbeats", &[]).await?.try_get(0)?;
    Ok([
        BenchFigure::new(
            "commits lost with the source",
            acknowledged.duration_since(kept).unwrap_or_default().as_secs_f64(),
            "s",
        ),
        BenchFigure::new("promotion, with the replay of that load", promotion_seconds, "s"),
    ])
}

impl Server {
    async fn start(binary: &Path, directory: &Path, store: &Path) -> Result<Self, BenchError> {
        std::fs::create_dir_all(store)?;
        let keys = [format!("backup.url=file://{}", store.display()), "data.flush_after=3s".to_owned()];
        let node = BenchNode::start(binary, directory, &keys)?;
        node.wait_for_sql().await?;
        Ok(Self { client: ingest::connect(&node.url()).await?, node })
    }

    async fn create_table(self) -> Result<Self, BenchError> {
        self.client.batch_execute(CREATE_TABLE).await?;
        self.client.batch_execute(CREATE_HYPERTABLE).await?;
        Ok(self)
    }

    async fn start_archive(&self, period: Duration) -> Result<(), BenchError> {
        let policy = format!("SELECT add_backup_policy('1 day', archive_every => '{} ms')", period.as_millis());
        self.client.batch_execute(&policy).await?;
        Ok(self.client.batch_execute("SELECT pg_switch_wal()").await?)
    }

    /// The processor time until the rows are flushed, and the time of the COPY alone.
    async fn load(&self, rows: u64, afterwards: &str) -> Result<(f64, f64), BenchError> {
        let (cpu_before, started) = (self.node.cpu_seconds()?, Instant::now());
        load(self.node.url(), 0..rows).await?;
        let seconds = started.elapsed().as_secs_f64();
        self.client.batch_execute(afterwards).await?;
        sleep(Duration::from_secs(4)).await;
        self.node.wait_until_idle().await?;
        Ok((self.node.cpu_seconds()? - cpu_before, seconds))
    }

    async fn replay_all_of(&self, source: &Self) -> Result<f64, BenchError> {
        let last: SystemTime =
            source.client.query_one("SELECT last_archived_time FROM pg_stat_archiver", &[]).await?.try_get(0)?;
        let started = Instant::now();
        self.client.batch_execute("SELECT pg_wal_replay_resume()").await?;
        while !self.client.query_one("SELECT pg_last_xact_replay_timestamp() >= $1", &[&last]).await?.try_get(0)? {
            sleep(POLL_PAUSE).await;
        }
        Ok(started.elapsed().as_secs_f64())
    }

    /// The processor time that the archive adds to an idle cluster, for each of its periods.
    async fn idle_step_ms(&self, chunks: u64) -> Result<f64, BenchError> {
        self.client.batch_execute("CREATE TABLE t (time int NOT NULL)").await?;
        self.client.batch_execute("SELECT create_hypertable('t', 'time', chunk_time_interval => 1)").await?;
        for first in (0..chunks).step_by(CHUNKS_AT_ONCE as usize) {
            let last = chunks.min(first + CHUNKS_AT_ONCE) - 1;
            self.client.batch_execute(&format!("INSERT INTO t SELECT generate_series({first}, {last})")).await?;
        }
        self.start_archive(Duration::from_secs(86_400)).await?;
        self.node.wait_until_idle().await?;
        let without_steps = self.idle_cpu_seconds().await?;
        let period = format!(r#"config || '{{"archive_every": "{} ms"}}'"#, IDLE_PERIOD.as_millis());
        let change = format!(
            "SELECT alter_job(job_id, config => {period}) FROM timescaledb_information.jobs WHERE config ? 'archive_every'"
        );
        if self.client.query(&change, &[]).await?.len() != 1 {
            return Err("the backup policy was not found".into());
        }
        sleep(IDLE_PERIOD * 5).await;
        Ok((self.idle_cpu_seconds().await? - without_steps) * 1e3 / f64::from(IDLE_STEPS))
    }

    async fn idle_cpu_seconds(&self) -> Result<f64, BenchError> {
        let before = self.node.cpu_seconds()?;
        sleep(IDLE_PERIOD * IDLE_STEPS).await;
        Ok(self.node.cpu_seconds()? - before)
    }
}
