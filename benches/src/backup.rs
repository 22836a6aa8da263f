//! Measures backups and restores in a directory beside `cp`: rates, the bytes of a second backup, the latency of single
//! INSERTs, and memory. The rows are narrow and their values random, so that many bytes are loaded quickly.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use bytes::{BufMut, Bytes, BytesMut};
use futures::future::try_join_all;
use rand::{RngExt, SeedableRng};
use rand_chacha::ChaCha8Rng;
use tokio::time::{sleep, sleep_until};
use tokio_postgres::Client;

use crate::compress;
use crate::error::BenchError;
use crate::ingest::{self, CREATE_HYPERTABLE};
use crate::process::{self, BenchNode};
use crate::report::{BenchFigure, percentile};
use crate::tsbs::STEP_SECONDS;

pub(crate) const CREATE_TABLE: &str =
    "CREATE TABLE cpu (time timestamptz NOT NULL, hostname int, usage float8, load float8)";
const HOSTS: u64 = 100;
const CONNECTIONS: u64 = 4;
/// Rows of one COPY, and of one of its messages: 1,400 x 46 bytes = 63 KiB.
const COPY_ROWS: u64 = 1_400_000;
const MESSAGE_ROWS: u64 = 1400;
/// Runs of `cp`, of the backup and of the restore. The median counts.
const RUNS: usize = 3;
/// Age at which rows are written to segments.
const FLUSH_AFTER: Duration = Duration::from_secs(3);
/// Time between two single INSERTs. They are due by the clock, so that a stall counts for all that it delays.
const INSERT_PAUSE: Duration = Duration::from_millis(25);

pub struct BackupBench {
    pub binary: Option<PathBuf>,
    /// The directory in which the nodes, the store and its copy get a temporary one.
    pub directory: PathBuf,
    pub rows: u64,
    /// Whether the rows are compressed before the first backup.
    pub compress: bool,
    /// Time for which INSERTs are measured, once quietly and once during backups.
    pub phase: Duration,
}

/// The cost of one statement.
struct Cost {
    seconds: f64,
    resident_before_bytes: f64,
    peak_bytes: f64,
}

pub async fn run(backups: &BackupBench) -> Result<Vec<BenchFigure>, BenchError> {
    let (binary, rows) = (backups.binary.clone().map_or_else(process::sibling, Ok)?, backups.rows);
    let directory = tempfile::tempdir_in(backups.directory.canonicalize()?)?;
    let store = directory.path().join("store");
    std::fs::create_dir(&store)?;
    let start = async |name: &str, key: &str| {
        // Rows that wait in memory are in no file that `cp` could copy.
        let settings =
            [format!("{key}=file://{}", store.display()), format!("data.flush_after={}s", FLUSH_AFTER.as_secs())];
        let node = BenchNode::start(&binary, &directory.path().join(name), &settings)?;
        node.wait_for_sql().await?;
        Ok::<_, BenchError>(node)
    };
    fill(start("source", "backup.url").await?, backups).await?;

    // A new process does not hide the backup's memory in that which the load has freed.
    let source = start("source", "backup.url").await?;
    let client = ingest::connect(&source.url()).await?;
    check_count(&client, rows).await?;
    let (mut taken, mut restored) = (Vec::new(), Vec::new());
    for run in 0..RUNS {
        if run > 0 {
            client.batch_execute("CALL drop_backup('first')").await?;
        }
        taken.push(measure(&source, &store, "CALL backup_cluster(name => 'first')").await?);
    }
    let (first_bytes, copy_seconds) = (bytes_sent(&client, "first").await?, copy_seconds(&store)?);
    for _ in 0..RUNS {
        let target = start("target", "restore.url").await?;
        restored.push(measure(&target, &store, "CALL restore_cluster(backup => 'first')").await?);
        check_count(&ingest::connect(&target.url()).await?, rows).await?;
        drop(target);
        std::fs::remove_dir_all(directory.path().join("target"))?;
    }
    let (backup, restore) = (median(taken), median(restored));

    let all_rows = rows + rows.div_ceil(100);
    load(source.url(), rows..all_rows).await?;
    let second = measure(&source, &store, "CALL backup_cluster(name => 'second')").await?;
    let second_bytes = bytes_sent(&client, "second").await?;

    let mut figures = vec![
        BenchFigure::new("rows", rows as f64, "rows"),
        BenchFigure::new("first backup", first_bytes / 1e6, "MB"),
        BenchFigure::new("cp and sync, rate", first_bytes / copy_seconds / 1e6, "MB/s"),
    ];
    for (name, cost) in [("backup", backup), ("restore", restore)] {
        figures.extend([
            BenchFigure::new(format!("{name}, rate"), first_bytes / cost.seconds / 1e6, "MB/s"),
            BenchFigure::new(format!("{name} / cp"), copy_seconds / cost.seconds, "x"),
            BenchFigure::new(format!("{name}, memory before"), cost.resident_before_bytes / 1e6, "MB"),
            BenchFigure::new(format!("{name}, peak memory"), cost.peak_bytes / 1e6, "MB"),
        ]);
    }
    figures.push(BenchFigure::new("after 1 % new rows, time", second.seconds, "s"));
    figures.push(BenchFigure::new("after 1 % new rows, sent / first", second_bytes / first_bytes * 100.0, "%"));
    figures.extend(latencies(&source.url(), all_rows, backups.phase).await?);
    Ok(figures)
}

/// Loads the rows, and ends the node when it has nothing left to do.
async fn fill(node: BenchNode, backups: &BackupBench) -> Result<(), BenchError> {
    let client = ingest::connect(&node.url()).await?;
    client.batch_execute(CREATE_TABLE).await?;
    client.batch_execute(CREATE_HYPERTABLE).await?;
    let share = |number: u64| backups.rows * number / CONNECTIONS;
    let loads = (0..CONNECTIONS).map(|number| tokio::spawn(load(node.url(), share(number)..share(number + 1))));
    try_join_all(loads).await?.into_iter().collect::<Result<(), BenchError>>()?;
    if backups.compress {
        compress::run(&client).await?;
    }
    drop(client);
    sleep(FLUSH_AFTER * 2).await;
    node.wait_until_idle().await
}

pub(crate) async fn load(url: String, rows: Range<u64>) -> Result<(), BenchError> {
    let (client, mut random) = (ingest::connect(&url).await?, ChaCha8Rng::seed_from_u64(rows.start));
    for rows in split_range(rows, COPY_ROWS) {
        let header = Bytes::from_static(b"PGCOPY\n\xff\r\n\0\0\0\0\0\0\0\0\0");
        let messages = split_range(rows, MESSAGE_ROWS).map(|rows| binary_rows(rows, &mut random));
        let trailer = Bytes::from_static(&[0xff; 2]);
        ingest::copy(&client, "binary", [header].into_iter().chain(messages).chain([trailer])).await?;
    }
    Ok(())
}

/// Runs a statement on an idle node, with nothing else waiting to be written to the disk.
async fn measure(node: &BenchNode, disk: &Path, statement: &str) -> Result<Cost, BenchError> {
    let client = ingest::connect(&node.url()).await?;
    node.wait_until_idle().await?;
    sync(disk)?;
    let (resident_before_bytes, started) = (node.reset_peak()? as f64, Instant::now());
    client.batch_execute(statement).await?;
    Ok(Cost { seconds: started.elapsed().as_secs_f64(), resident_before_bytes, peak_bytes: node.peak_bytes()? as f64 })
}

/// The median time, with the highest peak of memory.
fn median(mut costs: Vec<Cost>) -> Cost {
    costs.sort_by(|one, other| one.seconds.total_cmp(&other.seconds));
    let peak_bytes = costs.iter().map(|cost| cost.peak_bytes).fold(0.0, f64::max);
    Cost { peak_bytes, ..costs.swap_remove(costs.len() / 2) }
}

fn copy_seconds(store: &Path) -> Result<f64, BenchError> {
    let (copy, mut times) = (store.with_file_name("copy"), Vec::new());
    for _ in 0..RUNS {
        sync(store)?;
        let started = Instant::now();
        execute(Command::new("cp").args(["--recursive", "--reflink=never"]).args([store, &copy]))?;
        sync(store)?;
        times.push(started.elapsed().as_secs_f64());
        std::fs::remove_dir_all(&copy)?;
    }
    times.sort_by(f64::total_cmp);
    Ok(percentile(&times, 0.5))
}

/// Single INSERTs, first alone and then during full backups, which are repeated until the phase is over.
async fn latencies(url: &str, first_row: u64, phase: Duration) -> Result<Vec<BenchFigure>, BenchError> {
    let (writer, operator, end) = (ingest::connect(url).await?, ingest::connect(url).await?, OnceLock::new());
    // These rows create the chunks that the measured ones need.
    load(url.to_owned(), first_row..first_row + HOSTS).await?;
    let phases = async {
        let started = Instant::now();
        sleep(phase).await;
        let (quiet, mut busy) = (vec![started..Instant::now()], Vec::<Range<Instant>>::new());
        while busy.iter().map(|span| span.end - span.start).sum::<Duration>() < phase {
            let started = Instant::now();
            operator.batch_execute("CALL backup_cluster(name => 'again', full => true)").await?;
            busy.push(started..Instant::now());
            operator.batch_execute("CALL drop_backup('again')").await?;
        }
        end.get_or_init(Instant::now);
        Ok([quiet, busy])
    };
    let (inserts, spans) = futures::try_join!(insert_until(&writer, first_row + HOSTS, &end), phases)?;
    let [quiet, busy] = spans.map(|spans| {
        let within = inserts.iter().filter(|(due, _)| spans.iter().any(|span| span.contains(due)));
        let mut times: Vec<f64> = within.map(|(_, milliseconds)| *milliseconds).collect();
        times.sort_by(f64::total_cmp);
        times
    });
    if quiet.is_empty() || busy.is_empty() {
        return Err("no INSERT was due in a phase".into());
    }
    let mut figures = Vec::new();
    for (name, times) in [("quiet", &quiet), ("during a backup", &busy)] {
        let figure = |(rank, share)| BenchFigure::new(format!("insert {rank}, {name}"), percentile(times, share), "ms");
        figures.extend([("p50", 0.5), ("p99", 0.99)].map(figure));
    }
    figures.push(BenchFigure::new(
        "insert p99, during a backup / quiet",
        percentile(&busy, 0.99) / percentile(&quiet, 0.99),
        "x",
    ));
    Ok(figures)
}

/// Returns when each INSERT was due, and the milliseconds from then until its answer.
async fn insert_until(
    client: &Client,
    first_row: u64,
    end: &OnceLock<Instant>,
) -> Result<Vec<(Instant, f64)>, BenchError> {
    let insert = client.prepare("INSERT INTO cpu VALUES ($1, $2, 0.5, 0.5)").await?;
    let year_2000 = std::time::UNIX_EPOCH + Duration::from_secs(946_684_800);
    let (mut inserts, mut due, mut row) = (Vec::new(), Instant::now(), first_row);
    while end.get().is_none_or(|end| due < *end) {
        // The timer's own delay, of up to a millisecond, is not the server's.
        let is_early = Instant::now() < due;
        sleep_until(due.into()).await;
        let since = if is_early { Instant::now() } else { due };
        client.execute(&insert, &[&(year_2000 + Duration::from_micros(time_us(row))), &host(row)]).await?;
        inserts.push((due, since.elapsed().as_secs_f64() * 1e3));
        (due, row) = (due + INSERT_PAUSE, row + 1);
    }
    Ok(inserts)
}

async fn bytes_sent(client: &Client, backup: &str) -> Result<f64, BenchError> {
    let query = format!("SELECT bytes_sent::float8 FROM meridian_information.backups WHERE name = '{backup}'");
    Ok(client.query_one(&query, &[]).await?.try_get(0)?)
}

pub(crate) async fn check_count(client: &Client, rows: u64) -> Result<(), BenchError> {
    let count: i64 = client.query_one("SELECT count(*) FROM cpu", &[]).await?.try_get(0)?;
    if count == rows as i64 { Ok(()) } else { Err(format!("sent {rows} rows, the table has {count}").into()) }
}

fn binary_rows(rows: Range<u64>, random: &mut ChaCha8Rng) -> Bytes {
    let mut message = BytesMut::with_capacity(64 << 10);
    for row in rows {
        let [usage, load] = random.random::<[f64; 2]>().map(f64::to_be_bytes);
        message.put_u16(4);
        for value in [&time_us(row).to_be_bytes()[..], &host(row).to_be_bytes(), &usage, &load] {
            message.put_u32(value.len() as u32);
            message.put_slice(value);
        }
    }
    message.freeze()
}

/// Microseconds since the year 2000, from which binary timestamps count.
fn time_us(row: u64) -> u64 {
    row / HOSTS * STEP_SECONDS * 1_000_000
}

fn host(row: u64) -> i32 {
    (row % HOSTS) as i32
}

fn split_range(rows: Range<u64>, length: u64) -> impl Iterator<Item = Range<u64>> {
    let end = rows.end;
    rows.step_by(length as usize).map(move |start| start..end.min(start + length))
}

/// Waits until everything is written to the file system of a path.
fn sync(path: &Path) -> Result<(), BenchError> {
    execute(Command::new("sync").arg("--file-system").arg(path))
}

fn execute(command: &mut Command) -> Result<(), BenchError> {
    if command.status()?.success() { Ok(()) } else { Err(format!("{command:?} failed").into()) }
}
