//! Runs real processes under faults, and checks what their clients saw. docs/internals/faults.md is the manual.
//!
//! A `run` starts a `lab`, in which the clients of a `workload` record a `history` while a `nemesis` causes faults.
//! The `checker` then tells whether the history keeps the promises, and `report` and `plot` show it.
//! The workload `life` is too long for a history, and checks as it goes. It can run beside a rolling `upgrade`.
//!
//! Modules in order; each uses only those before it.

mod settings;
mod history;
mod checker;
mod lab;
mod life;
mod workload;
mod nemesis;
mod upgrade;
mod plot;
mod report;
mod run;

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::{Args, Parser};

use history::History;
use lab::PrivateNamespace;
use life::LifeSummary;
use report::RunReport;
use settings::{Nemesis, RunSettings};

/// A failure of the lab or the cluster that ends a run.
type Error = Box<dyn std::error::Error + Send + Sync>;

/// Fault runs of Meridian: 3 access nodes and by default 5 data nodes as real processes on this machine
#[derive(Parser)]
#[command(
    args_override_self = true,
    after_help = "\
Exit codes: 0 valid, 1 a promise is broken or too little happened, 2 the run could not be made.

Example: jepsen run --workload append --nemesis partition,kill --minutes 5 --seed 7"
)]
enum Command {
    /// Run workloads under faults, check the history and write a report
    Run(RunArgs),
    /// Make one run for each nemesis and one with all of them, and print a table
    Table(RunArgs),
    /// Check the history in a run's directory again
    Check { directory: PathBuf },
}

#[derive(Args)]
struct RunArgs {
    #[command(flatten)]
    settings: RunSettings,
    /// Run `life` without any nemesis
    #[arg(long, conflicts_with = "nemeses")]
    no_faults: bool,
    /// The binary under test [default: `meridian` beside this program]
    #[arg(long, env = "MERIDIAN_BIN", value_name = "FILE")]
    binary: Option<PathBuf>,
    /// Where each run gets a directory for its report, its history and the nodes' logs
    #[arg(long, value_name = "DIR", default_value = "target/jepsen")]
    out: PathBuf,
}

fn main() -> ExitCode {
    let is_valid = match Command::parse() {
        Command::Run(args) => args.run(args.settings(), PrivateNamespace::enter()).map(|report| report.is_valid()),
        Command::Table(args) => table(&args),
        Command::Check { directory } => check(&directory),
    };
    match is_valid {
        Ok(is_valid) => ExitCode::from(u8::from(!is_valid)),
        Err(error) => {
            eprintln!("jepsen: {}", describe(&error));
            ExitCode::from(2)
        }
    }
}

fn table(args: &RunArgs) -> Result<bool, Error> {
    let (isolation, all) = (PrivateNamespace::enter(), args.settings().nemeses);
    let alone = args.settings().active_nemeses().into_iter().map(|nemesis| vec![nemesis]);
    let runs: Vec<Vec<Nemesis>> =
        alone.chain((all.len() != 1 || args.settings().active_nemeses().is_empty()).then(|| all.clone())).collect();
    let mut reports = Vec::new();
    for nemeses in runs {
        reports.push(args.run(RunSettings { nemeses, ..args.settings.clone() }, isolation)?);
        std::fs::write(args.out.join("table.md"), report::table(&reports))?;
    }
    print!("{}", report::table(&reports));
    Ok(reports.iter().all(RunReport::is_valid))
}

fn check(directory: &Path) -> Result<bool, Error> {
    let history = History::read(directory)?;
    let life = history.settings.is_life().then(|| LifeSummary::read(directory)).transpose()?;
    let report = RunReport::new(history, life);
    print!("{report}");
    Ok(report.is_valid())
}

impl RunArgs {
    fn settings(&self) -> RunSettings {
        let nemeses = if self.no_faults { Vec::new() } else { self.settings.nemeses.clone() };
        RunSettings { nemeses, ..self.settings.clone() }
    }

    fn run(&self, settings: RunSettings, isolation: Option<PrivateNamespace>) -> Result<RunReport, Error> {
        let binary = self.binary.clone().unwrap_or(std::env::current_exe()?.with_file_name("meridian"));
        if !binary.is_file() {
            return Err(format!("{} is missing; run `cargo build --release` or use --binary", binary.display()).into());
        }
        let seconds = std::time::UNIX_EPOCH.elapsed()?.as_secs();
        let directory = self.out.join(format!("{seconds}-{}", settings::names(&settings.nemeses)));
        let (history, life) = run::run(settings, isolation, &binary.canonicalize()?, &directory)?;
        history.write(&directory)?;
        let mut figure = "";
        if let Some(life) = &life {
            life.write(&directory)?;
        } else {
            std::fs::write(directory.join("latency.svg"), plot::latencies(&history))?;
            figure = "\n![Latencies and faults](latency.svg)\n";
        }
        let report = RunReport::new(history, life);
        std::fs::write(directory.join("report.md"), format!("{report}{figure}"))?;
        println!("\n{report}\nReport, history and logs: {}\n", directory.display());
        Ok(report)
    }
}

/// An error with its cause, in which the SQL driver keeps the server's message.
fn describe(error: &Error) -> String {
    error.source().map_or_else(|| error.to_string(), |cause| format!("{error}: {cause}"))
}
