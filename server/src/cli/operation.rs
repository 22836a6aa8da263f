//! Has an access node run a backup or a restore, by CALL. Shows its notices and its progress; Ctrl-C cancels it.

use std::time::Duration;

use clap::Args;
use indicatif::{ProgressBar, ProgressFinish, ProgressStyle};
use meridian_proto::transfer::TransferKind;
use tokio_postgres::error::{DbError, Severity};

use super::print_line;
use crate::failure::CommandFailure;
use crate::import::connection::{FailureContext, SqlEndpoint, first_row, literal, reason};
use crate::signals::StopSignals;

/// Interval between two polls of the progress.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct AccessNodeArgs {
    /// The access node to connect to, as a superuser
    #[arg(
        long,
        value_name = "URL",
        env = "MERIDIAN_TO",
        hide_env_values = true,
        default_value = "postgresql://meridian@127.0.0.1:5433/meridian"
    )]
    to: String,
}

impl AccessNodeArgs {
    /// Calls a procedure with those of the named arguments that have a value.
    pub fn call(
        &self,
        kind: TransferKind,
        procedure: &str,
        given: &[(&str, Option<String>)],
    ) -> Result<(), CommandFailure> {
        let server = SqlEndpoint::parse("--to", &self.to)?.named(&format!("meridian {}", kind.name()));
        let arguments =
            given.iter().filter_map(|(name, value)| Some(format!("{name} => {}", literal(value.as_ref()?))));
        block_on(run(&server, kind, &format!("CALL pg_catalog.{procedure}({})", Vec::from_iter(arguments).join(", "))))
    }
}

pub fn block_on(command: impl Future<Output = Result<(), CommandFailure>>) -> Result<(), CommandFailure> {
    let runtime =
        tokio::runtime::Runtime::new().map_err(|error| CommandFailure::failed(format!("could not start: {error}")))?;
    let result = runtime.block_on(command);
    // A thread that hangs in a directory's mount must not keep the process.
    runtime.shutdown_background();
    result
}

/// A progress bar on stderr, shown only on a terminal.
pub fn bar(label: String, length: u64, amounts: &str) -> ProgressBar {
    let style = ProgressStyle::with_template(&format!("{{prefix}} [{{bar:30}}] {amounts}, {{elapsed}}"));
    let bar = ProgressBar::new(length).with_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar.with_prefix(label).with_finish(ProgressFinish::AndClear)
}

async fn run(server: &SqlEndpoint, kind: TransferKind, statement: &str) -> Result<(), CommandFailure> {
    let bar = bar(kind.name().to_owned(), 1, "{msg}").with_message("starting");
    let shown = bar.clone();
    let client = server.connect_with(move |notice| shown.suspend(|| print(&notice))).await;
    let client = client.tried("connect to the access node")?;
    client.batch_execute("SET client_min_messages = notice").await.tried("ask for notices")?;
    let mut stop = StopSignals::listen()?;
    let canceling = async {
        stop.next().await;
        stop.exit_on_next();
        // A request that overtakes the statement cancels nothing, so it is repeated.
        while server.cancel(&client).await.is_ok() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    let beside = async {
        tokio::join!(canceling, show_progress(server, kind, &bar));
        std::future::pending().await
    };
    let result = tokio::select! {
        result = client.batch_execute(statement) => result,
        never = beside => never,
    };
    bar.finish_and_clear();
    result.map_err(|error| {
        let hint = error.as_db_error().and_then(DbError::hint).map_or_default(|hint| format!(". {hint}"));
        CommandFailure::failed(format!("the {} failed: {}{hint}", kind.name(), reason(&error)))
    })
}

/// Ends silently at a failure, which the operation's own connection reports if it matters.
async fn show_progress(server: &SqlEndpoint, kind: TransferKind, bar: &ProgressBar) {
    if bar.is_hidden() {
        return;
    }
    let Ok(client) = server.connect().await else { return };
    let query = format!(
        "SELECT chunks_done, chunks, bytes_done, bytes FROM meridian_information.backup_progress WHERE operation = {}",
        literal(kind.name())
    );
    while let Ok(row) = first_row(&client, &query).await {
        let numbers: Vec<u64> = row.iter().filter_map(|cell| cell.parse().ok()).collect();
        if let [chunks_done, chunks @ (1..), bytes_done, bytes] = numbers[..] {
            let (position, length) = if bytes > 0 { (bytes_done, bytes) } else { (chunks_done, chunks) };
            bar.set_length(length);
            bar.set_position(position);
            bar.set_message(format!("{chunks_done} of {chunks} chunks, {}", indicatif::HumanBytes(bytes_done)));
        }
        bar.tick();
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn print(notice: &DbError) {
    let hint = notice.hint().map_or_default(|hint| format!(". {hint}"));
    if notice.parsed_severity() == Some(Severity::Warning) {
        eprintln!("warning: {}{hint}", notice.message());
    } else if let Err(failure) = print_line(&format!("{}{hint}", notice.message())) {
        eprintln!("warning: {failure}");
    }
}
