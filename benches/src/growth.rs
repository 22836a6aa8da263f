//! Measures how the time of a statement grows with the length or the depth of its expressions. The table has one row,
//! so planning takes nearly all of that time. Ten times the size in ten times the time is linear.

use std::time::Instant;

use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use crate::error::BenchError;
use crate::ingest::connect;
use crate::report::BenchFigure;

/// Runs of a statement, of which the fastest counts.
const RUNS: usize = 3;

/// Measures each statement at each size, and compares it with the size before.
pub async fn run(url: &str, sizes: &[usize]) -> Result<Vec<BenchFigure>, BenchError> {
    let client = connect(url).await?;
    let mut statements = include_str!("growth.sql").lines().filter_map(|line| line.split_once(": "));
    client.batch_execute(statements.next().map_or("", |(_, setup)| setup)).await?;
    let mut figures = Vec::new();
    for (name, template) in statements {
        let mut before = None;
        for &size in sizes {
            let Some(time_ms) = fastest_ms(&client, &grown(template, size)).await? else {
                figures.push(BenchFigure::new(format!("{name}, rejected at"), size as f64, "parts"));
                break;
            };
            figures.push(BenchFigure::new(format!("{name}, {size}"), time_ms, "ms"));
            if let Some((smaller, smaller_ms)) = before.replace((size, time_ms)) {
                figures.push(BenchFigure::new(format!("{name}, {size} / {smaller}"), time_ms / smaller_ms, "times"));
            }
        }
    }
    Ok(figures)
}

/// `None` if the statement is rejected as too complex.
async fn fastest_ms(client: &Client, sql: &str) -> Result<Option<f64>, BenchError> {
    let mut fastest_ms = f64::INFINITY;
    for _ in 0..RUNS {
        let started = Instant::now();
        match client.batch_execute(sql).await {
            Err(error) if error.code() == Some(&SqlState::STATEMENT_TOO_COMPLEX) => return Ok(None),
            answer => answer?,
        }
        fastest_ms = fastest_ms.min(started.elapsed().as_secs_f64() * 1e3);
    }
    Ok(Some(fastest_ms))
}

fn grown(template: &str, size: usize) -> String {
    let copy = |part: &str, at: usize| part.replace('#', &(at + 1).to_string()).replace('@', &at.to_string());
    let template = template.replace('$', &size.to_string()).replace('?', "$");
    let parts = template.split(['{', '}']).zip([1, size].into_iter().cycle());
    parts.flat_map(|(part, count)| (0..count).map(move |at| copy(part, at))).collect()
}
