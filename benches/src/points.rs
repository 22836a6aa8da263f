//! Sends the workload as line protocol, and each batch a second time, as a sender does after a timeout. The lines are
//! generated before the clock starts.

use std::fmt::Write as _;
use std::time::Instant;

use meridian_client::Client;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;

use crate::error::BenchError;
use crate::report::{BenchFigure, percentile};
use crate::tsbs::{HostRows, METRICS, TAGS, TsbsWorkload};

/// Lets ingest create the table `cpu` anew. Every batch is repeated at once, and again after all were written.
pub async fn run(url: &str, workload: TsbsWorkload, batch_rows: usize) -> Result<Vec<BenchFigure>, BenchError> {
    let client = Client::connect(url).await?;
    client.execute("DROP TABLE IF EXISTS cpu", &[]).await?;
    let address = url.strip_prefix("http://").ok_or("the URL must begin with http://")?;
    let requests: Vec<_> = lines(workload).chunks(batch_rows).map(|lines| request(address, &lines.concat())).collect();
    let mut connection = BufReader::new(TcpStream::connect(address).await?);
    let (mut new, mut known, mut old) = (Vec::new(), Vec::new(), Vec::new());
    for request in &requests {
        new.push(send(&mut connection, request).await?);
        known.push(send(&mut connection, request).await?);
    }
    for request in &requests {
        old.push(send(&mut connection, request).await?);
    }
    let (count, rows) = (client.execute("SELECT 1 FROM cpu", &[]).await?, workload.rows());
    if count != rows {
        return Err(format!("sent {rows} points, the table has {count}").into());
    }
    let rate = rows as f64 / new.iter().sum::<f64>() * 1e3;
    let [new, known, old] = [new, known, old].map(|mut latencies| {
        latencies.sort_by(f64::total_cmp);
        percentile(&latencies, 0.5)
    });
    Ok(vec![
        BenchFigure::new("rows", rows as f64, "rows"),
        BenchFigure::new("rate of new points", rate, "rows/s"),
        BenchFigure::new("new batch p50", new, "ms"),
        BenchFigure::new("known batch p50", known, "ms"),
        BenchFigure::new("known batch, sent later, p50", old, "ms"),
        BenchFigure::new("known over new", known.max(old) / new, "x"),
    ])
}

/// The lines by time, and at each time by host.
fn lines(workload: TsbsWorkload) -> Vec<String> {
    let hosts: Vec<_> = (0..workload.hosts).map(|number| HostRows::new(workload, number)).collect();
    let line = |host: &HostRows, step: usize| {
        let mut line = String::from("cpu");
        for (key, value) in TAGS.iter().zip(&host.tags) {
            let _ = write!(line, ",{key}={value}");
        }
        let fields: Vec<_> =
            METRICS.iter().zip(&host.metrics).map(|(key, values)| format!("{key}={}", values[step])).collect();
        format!("{line} {} {}\n", fields.join(","), host.times[step])
    };
    (0..workload.steps as usize).flat_map(|step| hosts.iter().map(move |host| line(host, step))).collect()
}

fn request(address: &str, body: &str) -> String {
    format!("POST /write?precision=us HTTP/1.1\r\nHost: {address}\r\nContent-Length: {}\r\n\r\n{body}", body.len())
}

/// Returns the milliseconds until the answer, which must be 204 and so has no body.
async fn send(connection: &mut BufReader<TcpStream>, request: &str) -> Result<f64, BenchError> {
    let (started, mut head) = (Instant::now(), String::new());
    connection.write_all(request.as_bytes()).await?;
    while connection.read_line(&mut head).await? > "\r\n".len() {}
    if !head.starts_with("HTTP/1.1 204") {
        return Err(format!("a batch was answered with \"{}\"", head.lines().next().unwrap_or_default()).into());
    }
    Ok(started.elapsed().as_secs_f64() * 1e3)
}
