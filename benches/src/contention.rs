//! The time of an UPDATE of all rows of a table, alone and beside a steady stream of updates of single rows.

use std::cell::Cell;
use std::time::{Duration, Instant};

use futures::future::try_join_all;
use tokio_postgres::Client;

use crate::error::BenchError;
use crate::ingest::connect;
use crate::report::{BenchFigure, percentile};

/// Single updates a second, of all small writers together.
const RATES: [u32; 2] = [20, 500];
const SMALL_WRITERS: u32 = 8;
const RUNS: usize = 5;
/// Time before each large UPDATE, in which the small writers reach their rate.
const PAUSE: Duration = Duration::from_millis(500);
/// A prime that spreads the single updates over the table.
const STRIDE: u64 = 7919;

pub async fn run(url: &str, rows: u32) -> Result<Vec<BenchFigure>, BenchError> {
    let client = connect(url).await?;
    client.batch_execute("SET statement_timeout = '60s'; DROP TABLE IF EXISTS counters").await?;
    client.batch_execute("CREATE TABLE counters (id int PRIMARY KEY, small int, large int)").await?;
    client.batch_execute(&format!("INSERT INTO counters SELECT g, 0, 0 FROM generate_series(0, {rows} - 1) g")).await?;

    let alone = time_large_updates(&client).await?;
    let mut figures = vec![BenchFigure::new("UPDATE alone p50", alone, "s")];
    for rate in RATES {
        let is_done = Cell::new(false);
        let large = async {
            let seconds = time_large_updates(&client).await;
            is_done.set(true);
            seconds
        };
        let small = try_join_all((0..SMALL_WRITERS).map(|number| update_singly(url, number, rows, rate, &is_done)));
        let (seconds, _) = tokio::try_join!(large, small)?;

        figures.push(BenchFigure::new(format!("UPDATE beside {rate} updates a second p50"), seconds, "s"));
        figures.push(BenchFigure::new(format!("ratio at {rate} a second"), seconds / alone, "x"));
    }
    Ok(figures)
}

/// The median, in seconds.
async fn time_large_updates(client: &Client) -> Result<f64, BenchError> {
    let mut times = Vec::with_capacity(RUNS);
    for _ in 0..RUNS {
        tokio::time::sleep(PAUSE).await;
        let started = Instant::now();
        client.batch_execute("UPDATE counters SET large = large + 1").await?;
        times.push(started.elapsed().as_secs_f64());
    }

    times.sort_by(f64::total_cmp);
    Ok(percentile(&times, 0.5))
}

/// A writer that was held up makes up for it, so that the rate holds on average.
async fn update_singly(url: &str, number: u32, rows: u32, rate: u32, is_done: &Cell<bool>) -> Result<(), BenchError> {
    let client = connect(url).await?;
    let update = client.prepare("UPDATE counters SET small = small + 1 WHERE id = $1").await?;
    let started = tokio::time::Instant::now();

    for turn in (number..).step_by(SMALL_WRITERS as usize).take_while(|_| !is_done.get()) {
        tokio::time::sleep_until(started + Duration::from_secs(turn.into()) / rate).await;
        let id = (u64::from(turn) * STRIDE % u64::from(rows)) as i32;
        client.execute(&update, &[&id]).await?;
    }
    Ok(())
}
