//! Creates the tables and loads them through COPY, as any client would. A data node is killed in the middle.

use std::io::{IsTerminal, Read};
use std::time::Instant;

use bytes::Bytes;
use futures::SinkExt;
use indicatif::{ProgressBar, ProgressDrawTarget, ProgressStyle};
use tokio_postgres::Client;

use super::data::{DATASETS, DemoDataset};
use super::processes::DemoCluster;
use super::{count, sql_error};
use crate::failure::CommandFailure;
use crate::output::print_line;

/// Size of one CopyData message.
const MESSAGE_BYTES: usize = 64 << 10;
/// A data node is killed when half of this table is sent.
const DISTURBED_TABLE: &str = "flights";

pub async fn load(client: &Client, cluster: &mut DemoCluster) -> Result<(), CommandFailure> {
    for dataset in DATASETS {
        for statement in dataset.statements {
            client.simple_query(statement).await.map_err(|error| {
                CommandFailure::failed(format!("could not create {}: {}", dataset.table, sql_error(&error)))
            })?;
        }
    }
    print_line("Loading nycflights13 (all flights from New York City in 2013) through COPY:")?;
    for dataset in DATASETS {
        let started = Instant::now();
        let rows = copy(client, dataset, cluster)
            .await
            .map_err(|reason| CommandFailure::failed(format!("could not load {}: {reason}", dataset.table)))?;
        let seconds = started.elapsed().as_secs_f64();
        print_line(&format!("  {:<9} {rows:>7} rows in {seconds:.2} s", dataset.table))?;
    }
    for DemoDataset { table, rows, .. } in DATASETS {
        let counted = count(client, table).await?;
        if counted != *rows {
            return Err(CommandFailure::failed(format!("{table} has {counted} rows instead of {rows}")));
        }
    }
    print_line("With one data node down, count(*) finds every row of every table.")?;
    Ok(())
}

/// Runs one COPY and returns the number of rows that the server counted.
async fn copy(client: &Client, dataset: &DemoDataset, cluster: &mut DemoCluster) -> Result<u64, String> {
    let statement = format!("COPY {} FROM STDIN WITH (FORMAT csv, HEADER true, NULL 'NA')", dataset.table);
    let sink = client.copy_in::<_, Bytes>(&statement).await.map_err(|error| sql_error(&error))?;
    let mut sink = std::pin::pin!(sink);
    let bar = progress_bar(dataset);
    let mut reader = dataset.reader().map_err(|error| error.to_string())?;
    let mut is_kill_due = dataset.table == DISTURBED_TABLE;
    loop {
        let mut piece = Vec::with_capacity(MESSAGE_BYTES);
        (&mut reader).take(MESSAGE_BYTES as u64).read_to_end(&mut piece).map_err(|error| error.to_string())?;
        if piece.is_empty() {
            break;
        }
        bar.inc(piece.len() as u64);
        sink.send(Bytes::from(piece)).await.map_err(|error| sql_error(&error))?;
        if is_kill_due && bar.position() >= dataset.bytes / 2 {
            is_kill_due = false;
            let name = cluster.kill_data_node().await.map_err(|failure| failure.to_string())?;
            bar.suspend(|| print_line(&format!("  kill -9 {name}, in the middle of the COPY of {DISTURBED_TABLE}")))
                .map_err(|failure| failure.to_string())?;
        }
    }
    let rows = sink.finish().await.map_err(|error| sql_error(&error));
    bar.finish_and_clear();
    rows
}

/// A progress bar on a terminal. Elsewhere it is hidden, so that logs stay readable.
fn progress_bar(dataset: &DemoDataset) -> ProgressBar {
    let target =
        if std::io::stderr().is_terminal() { ProgressDrawTarget::stderr() } else { ProgressDrawTarget::hidden() };
    let bar = ProgressBar::with_draw_target(Some(dataset.bytes), target);
    let style = ProgressStyle::with_template("  {msg:<9} [{bar:40}] {bytes} of {total_bytes}, {bytes_per_sec}");
    bar.set_style(style.unwrap_or_else(|_| ProgressStyle::default_bar()));
    bar.set_message(dataset.table);
    bar
}
