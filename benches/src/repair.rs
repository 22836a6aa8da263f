//! A cluster of real processes on one machine: how evenly its shards fill, and who takes part in the repair of a node.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::{Duration, Instant};

use tokio_postgres::Client;

use crate::error::BenchError;
use crate::ingest::connect;
use crate::process::{BenchNode, sibling};
use crate::report::BenchFigure;

const PATIENCE: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Enough series that no slot stays without a chunk.
const ROWS_PER_SLOT: u32 = 50;

pub struct RepairBench {
    pub binary: Option<PathBuf>,
    /// Data nodes with one shard each. The first is the access node too.
    pub nodes: u32,
    pub slots: u32,
}

/// The nodes that have each chunk.
type Places = BTreeMap<i64, BTreeSet<String>>;

pub async fn run(repair: &RepairBench) -> Result<Vec<BenchFigure>, BenchError> {
    let (binary, directory) = (repair.binary.clone().map_or_else(sibling, Ok)?, tempfile::tempdir()?);
    let first =
        BenchNode::start(&binary, directory.path(), &["data.shards=1".into(), "cluster.repair_after=5s".into()])?;
    first.wait_for_sql().await?;
    let join = |number: u32| BenchNode::join(&binary, directory.path(), &format!("dn{number}"), &first);
    let mut others = (2..=repair.nodes).map(join).collect::<Result<Vec<_>, _>>()?;
    let (client, lost, slots) = (connect(&first.url()).await?, format!("dn{}", repair.nodes), repair.slots);
    let active = "SELECT count(*) FROM meridian_information.nodes WHERE role = 'data' AND state = 'active'";
    until(&client, &format!("SELECT ({active}) = {}", repair.nodes)).await?;
    let rows = slots * ROWS_PER_SLOT;
    for statement in [
        "CREATE TABLE m (time int NOT NULL, host int)".to_owned(),
        format!("SELECT create_hypertable('m', 'time', 'host', {slots}, replication_factor => 2)"),
        format!("INSERT INTO m SELECT 1, host FROM generate_series(1, {rows}) host"),
    ] {
        client.batch_execute(&statement).await?;
    }
    let before = places(&client).await?;
    let memory = others.iter().map(BenchNode::peak_bytes).sum::<Result<u64, _>>()? as f64 / others.len() as f64;

    drop(others.pop());
    let (killed, whole) = (Instant::now(), format!("bool_and(live_copies = 2 AND '{lost}' <> ALL (in_sync))"));
    until(&client, &format!("SELECT {whole} FROM meridian_information.placement")).await?;
    let (elapsed, after) = (killed.elapsed(), places(&client).await?);
    if client.query_one("SELECT count(DISTINCT host) FROM m", &[]).await?.get::<_, i64>(0) != i64::from(rows) {
        return Err("rows are missing after the repair".into());
    }
    let repaired = || before.iter().filter(|(_, nodes)| nodes.contains(&lost));
    let senders: BTreeSet<_> = repaired().flat_map(|(_, nodes)| nodes).filter(|node| **node != lost).collect();
    let receivers: BTreeSet<_> = repaired().flat_map(|(chunk, nodes)| after[chunk].difference(nodes)).collect();
    Ok(vec![
        BenchFigure::new("chunks of the fullest shard / mean", imbalance(&before), ""),
        BenchFigure::new("the same after the repair", imbalance(&after), ""),
        BenchFigure::new("nodes that sent", senders.len() as f64, "nodes"),
        BenchFigure::new("nodes that received", receivers.len() as f64, "nodes"),
        BenchFigure::new("from the kill until all replicas are back", elapsed.as_secs_f64(), "s"),
        BenchFigure::new("peak memory of a data node", memory / 1e6, "MB"),
    ])
}

async fn until(client: &Client, condition: &str) -> Result<(), BenchError> {
    let deadline = Instant::now() + PATIENCE;
    while !client.query_one(condition, &[]).await?.get::<_, bool>(0) {
        if Instant::now() > deadline {
            return Err(format!("still false: {condition}").into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    Ok(())
}

async fn places(client: &Client) -> Result<Places, BenchError> {
    let rows = client.query("SELECT chunk_id, in_sync FROM meridian_information.placement", &[]).await?;
    Ok(rows.iter().map(|row| (row.get(0), row.get::<_, Vec<String>>(1).into_iter().collect())).collect())
}

fn imbalance(places: &Places) -> f64 {
    let mut counts = BTreeMap::<&String, u32>::new();
    places.values().flatten().for_each(|node| *counts.entry(node).or_default() += 1);
    let mean = f64::from(counts.values().sum::<u32>()) / counts.len() as f64;
    f64::from(counts.into_values().max().unwrap_or(0)) / mean
}
