//! `bench`: loads and queries any server that speaks the PostgreSQL protocol, and prints what it measured.

use std::io::Write as _;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use benches::archive::{self, ArchiveBench};
use benches::backup::{self, BackupBench};
#[cfg(feature = "engine")]
use benches::engine;
use benches::error::BenchError;
use benches::ingest::{IngestBench, IngestMethod};
use benches::mixed::MixedBench;
use benches::repair::{self, RepairBench};
use benches::scale::{self, ScaleBench};
use benches::tier::{self, TierBench};
use benches::tsbs::{TsbsGenerator, TsbsWorkload};
use benches::{
    changes, compress, contention, growth, hypertables, ingest, keys, mixed, planning, points, process, queries,
    report, sdk,
};
use clap::{Args, Parser, Subcommand};
use meridian_client::WriterOptions;
use tokio::runtime::{Builder, Runtime};

#[derive(Parser)]
#[command(about, after_help = "Example: bench ingest --url postgresql://meridian@127.0.0.1:5433/meridian --hours 72")]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Loads the workload into a new table `cpu`.
    Ingest {
        #[command(flatten)]
        server: Server,
        #[command(flatten)]
        shape: Shape,
        #[arg(long, value_enum, default_value = "copy")]
        method: IngestMethod,
        #[arg(long, default_value_t = 1)]
        connections: usize,
        /// Rows of one transaction; 0: what is usual for the method, for COPY all.
        #[arg(long, default_value_t = 0)]
        batch_rows: usize,
        /// Make a plain table, for servers without hypertables.
        #[arg(long)]
        plain: bool,
        /// Give the table a primary key.
        #[arg(long)]
        key: bool,
    },
    /// Loads the workload by one COPY, compresses it, deletes 1 % of it, and inserts single rows.
    Changes {
        #[command(flatten)]
        server: Server,
        #[command(flatten)]
        shape: Shape,
        /// A process of the server, whose peak memory after the COPY is printed. May be repeated.
        #[arg(long)]
        pid: Vec<u32>,
    },
    /// Updates all rows of a table, alone and beside 20 and 500 updates of single rows a second.
    Contention {
        #[command(flatten)]
        server: Server,
        #[arg(long, default_value_t = 100_000)]
        rows: u32,
    },
    /// Reads and changes single rows by a text key, in a table and in one with a hundredth of its rows.
    Keys {
        #[command(flatten)]
        server: Server,
        #[arg(long, default_value_t = 1_000_000)]
        rows: u32,
    },
    /// Runs `pgbench -S` and pgbench's built-in script with four clients.
    Pgbench {
        #[command(flatten)]
        server: Server,
        #[arg(long, default_value_t = 10)]
        scale: u32,
        /// Length of each run.
        #[arg(long, default_value_t = 20)]
        seconds: u32,
        /// URL of a PostgreSQL server, which is measured too.
        #[arg(long)]
        peer: Option<String>,
    },
    /// Measures retention, the refresh of a continuous aggregate after late rows, and gap filling.
    Hypertables {
        #[command(flatten)]
        server: Server,
        /// Chunks to drop.
        #[arg(long, default_value_t = 10_000)]
        chunks: u32,
        /// Hosts of the aggregate.
        #[arg(long, default_value_t = 4000)]
        hosts: u32,
        /// Groups whose 1440 buckets are filled.
        #[arg(long, default_value_t = 1000)]
        groups: u32,
    },
    /// Runs the query set on what `ingest` loaded (same hosts, hours and seed).
    Queries {
        #[command(flatten)]
        server: Server,
        #[command(flatten)]
        shape: Shape,
        #[arg(long, default_value_t = 20)]
        runs: usize,
        /// Only the query of this name.
        #[arg(long)]
        only: Option<String>,
    },
    /// Compresses the table that `ingest` loaded: rate, and bytes a row.
    Compress {
        #[command(flatten)]
        server: Server,
    },
    /// Loads the workload, then measures the latency of a steady ingest alone and beside full scans.
    Mixed {
        #[command(flatten)]
        server: Server,
        #[command(flatten)]
        shape: Shape,
        /// INSERTs a second, due by the clock.
        #[arg(long, default_value_t = 100)]
        rate: u32,
        /// Rows of one INSERT.
        #[arg(long, default_value_t = 10)]
        batch_rows: usize,
        /// Connections that insert.
        #[arg(long, default_value_t = 8)]
        connections: usize,
        /// Connections that scan.
        #[arg(long, default_value_t = 1)]
        scanners: usize,
        /// Duration of each phase.
        #[arg(long, default_value_t = 20)]
        seconds: u64,
        /// Compress the loaded rows first.
        #[arg(long)]
        compress: bool,
    },
    /// Grows each kind of expression, and compares the time of each size with that of the size before.
    Growth {
        #[command(flatten)]
        server: Server,
        #[arg(long, value_delimiter = ',', default_value = "10,100,1000")]
        sizes: Vec<usize>,
    },
    /// Takes a small SELECT apart into protocol, planning and execution, on what `ingest` loaded.
    Planning {
        #[command(flatten)]
        server: Server,
        #[command(flatten)]
        shape: Shape,
        #[arg(long, default_value_t = 500)]
        runs: usize,
    },
    /// Loses a node in the catalog of a large cluster, plans the repair, and saves a Raft snapshot.
    #[cfg(feature = "catalog")]
    Catalog {
        #[arg(long, default_value_t = 1000)]
        nodes: u64,
        #[arg(long, default_value_t = 1_000_000)]
        chunks: u32,
        /// Print the figures as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Bytes a value and GB/s of every encoding of the engine, beside zstd, Gorilla and pco.
    #[cfg(feature = "engine")]
    Codecs {
        #[command(flatten)]
        shape: Shape,
        #[arg(long, default_value_t = 5)]
        rounds: usize,
        /// Print the figures as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Appends to a shard's log by 1, 8 and 64 writers, beside a plain loop of fdatasync.
    #[cfg(feature = "engine")]
    Wal {
        #[command(flatten)]
        disk: Disk,
        /// Rows of one append.
        #[arg(long, default_value_t = 10)]
        batch_rows: usize,
        #[arg(long, default_value_t = 5000)]
        milliseconds: u64,
    },
    /// Writes, flushes, compresses and scans the workload in one shard, beside a memory copy.
    #[cfg(feature = "engine")]
    Shard {
        #[command(flatten)]
        disk: Disk,
        #[command(flatten)]
        shape: Shape,
    },
    /// Loads the workload into a new table `cpu` through the SDK's writer.
    SdkWrite {
        #[command(flatten)]
        server: GrpcServer,
        #[command(flatten)]
        shape: Shape,
        /// Write typed rows instead of Arrow batches.
        #[arg(long)]
        typed: bool,
        #[arg(long, default_value_t = WriterOptions::default().batch_rows)]
        batch_rows: usize,
        /// Batches in flight.
        #[arg(long, default_value_t = WriterOptions::default().concurrency)]
        concurrency: usize,
    },
    /// Reads the table `cpu` as Arrow batches, beside the scan alone.
    SdkRead {
        #[command(flatten)]
        server: GrpcServer,
        #[arg(long, default_value = "*")]
        columns: String,
        #[arg(long, default_value_t = 5)]
        runs: usize,
    },
    /// Loads the workload into a new table `cpu` as line protocol, and repeats every batch.
    Points {
        #[command(flatten)]
        server: GrpcServer,
        #[command(flatten)]
        shape: Shape,
        /// Lines of one request; the default is Telegraf's.
        #[arg(long, default_value_t = 1000)]
        batch_rows: usize,
    },
    /// Starts a node in a temporary directory: time until SQL, idle CPU, idle memory.
    Idle {
        /// The meridian binary; the one beside this by default.
        #[arg(long)]
        binary: Option<PathBuf>,
        #[arg(long, default_value_t = 20)]
        seconds: u64,
        /// Print the figures as JSON.
        #[arg(long)]
        json: bool,
    },
    /// Starts nodes in a temporary directory: backup and restore beside cp, a second backup, INSERTs meanwhile, memory.
    Backup {
        #[command(flatten)]
        disk: Disk,
        /// The meridian binary; the one beside this by default.
        #[arg(long)]
        binary: Option<PathBuf>,
        #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        rows: u64,
        /// Compress the loaded rows first.
        #[arg(long)]
        compress: bool,
        /// Duration of the INSERTs alone, and of those during backups.
        #[arg(long, default_value_t = 10)]
        seconds: u64,
    },
    /// Starts nodes in a temporary directory: the archive's cost, a standby's replay beside COPY, and a failover.
    Archive {
        #[command(flatten)]
        disk: Disk,
        /// The meridian binary; the one beside this by default.
        #[arg(long)]
        binary: Option<PathBuf>,
        #[arg(long, default_value_t = 10_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        rows: u64,
        /// Number of chunks in the cluster whose idle step is measured.
        #[arg(long, default_value_t = 10_000)]
        chunks: u64,
        /// Time between two steps.
        #[arg(long, default_value_t = 5000)]
        period_ms: u64,
    },
    /// Starts nodes in a temporary directory: an INSERT over many slots beside few, a start with tables beside chunks.
    Scale {
        #[command(flatten)]
        program: Program,
        #[arg(long, default_value_t = 10_000)]
        rows: u32,
        #[arg(long, default_value_t = 50)]
        inserts: u32,
        #[arg(long, default_value_t = 1024)]
        slots: u32,
        #[arg(long, default_value_t = 2000)]
        tables: u32,
    },
    /// Starts many data nodes in a temporary directory, and kills one: balance, and who takes part in the repair.
    Repair {
        #[command(flatten)]
        program: Program,
        #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u32).range(3..))]
        nodes: u32,
        #[arg(long, default_value_t = 1024, value_parser = clap::value_parser!(u32).range(1..=16384))]
        slots: u32,
    },
    /// Starts an access node with simulated data nodes: planning, memory and balance with many chunks.
    #[cfg(feature = "catalog")]
    LargeCluster {
        #[command(flatten)]
        program: Program,
        #[arg(long, default_value_t = 100)]
        nodes: u32,
        #[arg(long, default_value_t = 16)]
        shards: u16,
        #[arg(long, default_value_t = 1_000_000)]
        chunks: u32,
    },
    /// Starts a node in a temporary directory: scans of tiered chunks, warm and cold.
    Tier {
        #[command(flatten)]
        program: Program,
        #[arg(long, default_value_t = 20_000_000, value_parser = clap::value_parser!(u64).range(1..))]
        rows: u64,
        /// HOST:PORT of an S3 server without TLS. Its keys are MERIDIAN_S3__ACCESS_KEY_ID and the like.
        #[arg(long)]
        s3: Option<String>,
        #[arg(long, default_value = "bench")]
        bucket: String,
        /// Delay of each request to that server.
        #[arg(long, default_value_t = 30)]
        latency_ms: u64,
        /// Megabytes a second of the link to that server.
        #[arg(long, default_value_t = 125)]
        link_rate: u32,
    },
    /// Prints the SQL of the query set as JSON, for other programs.
    Sql {
        #[command(flatten)]
        shape: Shape,
        #[arg(long, default_value_t = 20)]
        runs: usize,
    },
    /// Runs the statements of a JSON array on standard input, one after the other, and prints their milliseconds as
    /// one.
    Time {
        #[command(flatten)]
        server: Server,
    },
    /// Prints the 22 templates of TPC-H's queries as JSON, for measure.py.
    TpchQueries,
    /// Prints the rows as CSV.
    Generate {
        #[command(flatten)]
        shape: Shape,
    },
}

#[derive(Args)]
struct Server {
    #[arg(long, default_value = "postgresql://meridian@127.0.0.1:5433/meridian")]
    url: String,
    /// Print the figures as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct GrpcServer {
    #[arg(long, default_value = "http://127.0.0.1:5434")]
    url: String,
    /// Print the figures as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct Program {
    /// The meridian binary; the one beside this by default.
    #[arg(long)]
    binary: Option<PathBuf>,
    /// Print the figures as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct Disk {
    /// Parent of the temporary directory, whose disk is measured.
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    folder: PathBuf,
    /// Print the figures as JSON.
    #[arg(long)]
    json: bool,
}

#[derive(Args)]
struct Shape {
    #[arg(long, default_value_t = 100)]
    hosts: u32,
    #[arg(long, default_value_t = 72)]
    hours: u64,
    /// Decimals of the metrics, 0 or 2.
    #[arg(long, default_value_t = 0)]
    decimals: u8,
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

impl Shape {
    fn workload(&self) -> TsbsWorkload {
        let steps = self.hours * 3600 / benches::tsbs::STEP_SECONDS;
        TsbsWorkload { hosts: self.hosts, steps, decimals: self.decimals, seed: self.seed }
    }
}

fn main() -> ExitCode {
    let command = Cli::parse().command;
    match runtime_for(&command).map_err(BenchError::from).and_then(|runtime| runtime.block_on(run(command))) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("bench: {}", with_causes(error.as_ref()));
            ExitCode::FAILURE
        }
    }
}

/// An error with its causes. Client libraries say only "db error", and have the server's message in the cause.
fn with_causes(error: &dyn std::error::Error) -> String {
    let causes = std::iter::successors(error.source(), |cause| cause.source());
    causes.fold(error.to_string(), |text, cause| format!("{text}: {cause}"))
}

/// A runtime for the command. A single connection gets a single thread: passing each part of an answer between threads
/// costs more than reading it.
fn runtime_for(command: &Command) -> std::io::Result<Runtime> {
    let mut builder = match command {
        Command::Planning { .. } | Command::SdkRead { .. } => Builder::new_current_thread(),
        _ => Builder::new_multi_thread(),
    };
    builder.enable_all().build()
}

async fn run(command: Command) -> Result<(), BenchError> {
    match command {
        Command::Ingest { server, shape, method, connections, batch_rows, plain, key } => {
            let batch_rows = if batch_rows == 0 { method.batch_rows() } else { batch_rows };
            let workload = shape.workload();
            let connections = connections.max(1);
            let ingest = IngestBench { url: server.url, workload, method, connections, batch_rows, plain, key };
            report::print(&ingest::run(&ingest).await?, server.json);
        }
        Command::Queries { server, shape, runs, only } => {
            let figures = queries::run(&server.url, shape.workload(), runs.max(1), only.as_deref())?;
            report::print(&figures, server.json);
        }
        Command::Changes { server, shape, pid } => {
            report::print(&changes::run(&server.url, shape.workload(), &pid).await?, server.json);
        }
        Command::Contention { server, rows } => {
            report::print(&contention::run(&server.url, rows.max(1)).await?, server.json);
        }
        Command::Keys { server, rows } => report::print(&keys::look_ups(&server.url, rows).await?, server.json),
        Command::Pgbench { server, scale, seconds, peer } => {
            report::print(&keys::pgbench_beside(&server.url, peer.as_deref(), scale, seconds)?, server.json);
        }
        Command::Hypertables { server, chunks, hosts, groups } => {
            report::print(&hypertables::run(&server.url, chunks, hosts, groups).await?, server.json);
        }
        Command::Compress { server } => {
            let client = ingest::connect(&server.url).await?;
            report::print(&compress::run(&client).await?, server.json);
        }
        Command::Mixed { server, shape, rate, batch_rows, connections, scanners, seconds, compress } => {
            let (workload, phase) = (shape.workload(), Duration::from_secs(seconds.max(1)));
            let (url, rate) = (server.url, rate.max(1));
            let mixed = MixedBench { url, workload, rate, batch_rows, connections, scanners, phase, compress };
            report::print(&mixed::run(&mixed).await?, server.json);
        }
        Command::Growth { server, sizes } => report::print(&growth::run(&server.url, &sizes).await?, server.json),
        Command::Planning { server, shape, runs } => {
            report::print(&planning::run(&server.url, shape.workload(), runs.max(1)).await?, server.json);
        }
        #[cfg(feature = "engine")]
        Command::Codecs { shape, rounds, json } => {
            report::print(&engine::codecs::run(shape.workload(), rounds)?, json);
        }
        #[cfg(feature = "engine")]
        Command::Wal { disk, batch_rows, milliseconds } => {
            let time = Duration::from_millis(milliseconds.max(1));
            report::print(&engine::wal::run(&disk.folder, batch_rows, time)?, disk.json);
        }
        #[cfg(feature = "catalog")]
        Command::Catalog { nodes, chunks, json } => report::print(&benches::catalog::run(nodes, chunks)?, json),
        #[cfg(feature = "engine")]
        Command::Shard { disk, shape } => {
            report::print(&engine::shard::run(&disk.folder, shape.workload())?, disk.json);
        }
        Command::SdkWrite { server, shape, typed, batch_rows, concurrency } => {
            let options = WriterOptions { batch_rows, concurrency, ..WriterOptions::default() };
            report::print(&sdk::write(&server.url, shape.workload(), options, typed).await?, server.json);
        }
        Command::SdkRead { server, columns, runs } => {
            report::print(&sdk::read(&server.url, &columns, runs.max(1)).await?, server.json);
        }
        Command::Points { server, shape, batch_rows } => {
            report::print(&points::run(&server.url, shape.workload(), batch_rows.max(1)).await?, server.json);
        }
        Command::Idle { binary, seconds, json } => {
            report::print(&process::run(binary, Duration::from_secs(seconds)).await?, json);
        }
        Command::Backup { disk, binary, rows, compress, seconds } => {
            let phase = Duration::from_secs(seconds.max(1));
            let backups = BackupBench { binary, directory: disk.folder, rows, compress, phase };
            report::print(&backup::run(&backups).await?, disk.json);
        }
        Command::Archive { disk, binary, rows, chunks, period_ms } => {
            let bench =
                ArchiveBench { binary, directory: disk.folder, rows, chunks, period: Duration::from_millis(period_ms) };
            report::print(&archive::run(&bench).await?, disk.json);
        }
        Command::Scale { program: Program { binary, json }, rows, inserts, slots, tables } => {
            report::print(
                &scale::run(&ScaleBench {
                    binary,
                    rows: rows.max(1),
                    inserts: inserts.max(1),
                    slots,
                    tables: tables.max(1),
                })
                .await?,
                json,
            );
        }
        #[cfg(feature = "catalog")]
        Command::LargeCluster { program: Program { binary, json }, nodes, shards, chunks } => {
            let cluster = benches::large_cluster::LargeCluster { binary, nodes, shards, chunks };
            report::print(&benches::large_cluster::run(&cluster).await?, json);
        }
        Command::Repair { program: Program { binary, json }, nodes, slots } => {
            report::print(&repair::run(&RepairBench { binary, nodes, slots }).await?, json);
        }
        Command::Tier { program: Program { binary, json }, rows, s3, bucket, latency_ms, link_rate } => {
            let (latency, link_rate) = (Duration::from_millis(latency_ms), f64::from(link_rate.max(1)) * 1e6);
            let tiering = TierBench { binary, rows, s3: s3.map(|server| (server, bucket)), latency, link_rate };
            report::print(&tier::run(&tiering).await?, json);
        }
        Command::Sql { shape, runs } => println!("{}", queries::sql(shape.workload(), runs.max(1))),
        Command::Time { server } => {
            let statements: Vec<String> = serde_json::from_reader(std::io::stdin().lock())?;
            println!("{}", serde_json::to_string(&queries::times(&server.url, &statements)?)?);
        }
        Command::TpchQueries => {
            let templates: Vec<_> = (1..).map_while(tpchgen::q_and_a::queries::query).collect();
            println!("{}", serde_json::to_string(&templates)?);
        }
        Command::Generate { shape } => generate(shape.workload())?,
    }
    Ok(())
}

fn generate(workload: TsbsWorkload) -> Result<(), BenchError> {
    let mut generator = TsbsGenerator::new(workload);
    let mut out = std::io::stdout().lock();
    let mut csv = String::new();
    while generator.csv(1000, &mut csv) > 0 {
        out.write_all(csv.as_bytes())?;
        csv.clear();
    }
    Ok(())
}
