//! A real access node whose data nodes are only entries of its catalog. They never answer and never count as dead. So
//! the catalog, placement and the planner run at a size that no single machine could store.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use meridian_cluster::{CatalogView, CatalogWatch, ChannelPool, MetaClient};
use meridian_proto::catalog::{ChunkCell, NodeRole};
use meridian_proto::command::{CommandReply, JoinNode, MetaCommand};
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::start::ProcessStart;
use meridian_proto::{Incarnation, NodeId, Slot, TableId, TimeUs};
use tokio::time::Instant;
use tokio_postgres::Client;

use crate::error::BenchError;
use crate::ingest::connect;
use crate::process::{BenchNode, sibling};
use crate::report::{BenchFigure, percentile};

const HOUR_US: i64 = 3_600_000_000;
const PATIENCE: Duration = Duration::from_secs(600);
/// Chunks of one entry of the meta group's log.
const CELLS_AT_ONCE: usize = 8192;
/// Slots of the two tables whose planning is compared.
const PLANNED_SLOTS: u32 = 16;
const PLANS: usize = 101;

pub struct LargeCluster {
    pub binary: Option<PathBuf>,
    pub nodes: u32,
    pub shards: u16,
    /// Chunks of the table that spans the cluster. The two others have a tenth and a thousandth of them.
    pub chunks: u32,
}

struct Lab {
    client: Client,
    meta: MetaClient,
    catalog: CatalogWatch,
    /// The data nodes, as an array of SQL.
    names: String,
}

pub async fn run(cluster: &LargeCluster) -> Result<Vec<BenchFigure>, BenchError> {
    let (binary, directory) = (cluster.binary.clone().map_or_else(sibling, Ok)?, tempfile::tempdir()?);
    let node = BenchNode::start(&binary, directory.path(), &["cluster.dead_after=1h".to_owned()])?;
    node.wait_for_sql().await?;
    let lab = Lab::join(&node, cluster).await?;
    lab.create("small", PLANNED_SLOTS, cluster.chunks / 1000).await?;
    lab.create("large", PLANNED_SLOTS, cluster.chunks / 10).await?;
    let [small, large] = lab.plan_ms([("small", ""), ("large", "")]).await?;
    let (memory, started) = (node.reset_peak()?, Instant::now());
    // A table that keeps the whole cluster busy grows to four slots for each shard.
    let slots = (4 * cluster.nodes * u32::from(cluster.shards)).next_power_of_two();
    let wide = lab.create("wide", slots, cluster.chunks).await?;
    let (allocation, growth) = (started.elapsed(), node.reset_peak()? as f64 - memory as f64);
    let [one_series, all_series] = lab.plan_ms([("wide", "AND host = 7"), ("wide", "")]).await?;
    let mut figures = vec![
        BenchFigure::new("planning an hour, few chunks", small, "ms"),
        BenchFigure::new("planning an hour, a hundred times as many", large, "ms"),
        BenchFigure::new("planning, many chunks / few", large / small, ""),
        BenchFigure::new("slots of the wide table", slots.into(), "slots"),
        BenchFigure::new("allocating its chunks", allocation.as_secs_f64(), "s"),
        BenchFigure::new("memory of the node for a chunk", growth / f64::from(cluster.chunks), "bytes"),
        BenchFigure::new("planning an hour of one series", one_series, "ms"),
        BenchFigure::new("planning an hour of all series", all_series, "ms"),
    ];
    figures.extend(balance(&lab.catalog.current(), wide, cluster));
    Ok(figures)
}

impl Lab {
    async fn join(node: &BenchNode, cluster: &LargeCluster) -> Result<Self, BenchError> {
        let meta = MetaClient::new(ChannelPool::new(), vec![node.cluster_address.clone()]);
        let names: Vec<String> = (1..=cluster.nodes).map(|number| format!("sim{number}")).collect();
        for (number, name) in names.iter().enumerate() {
            // Nothing is read or written, so nobody calls this address of the loopback.
            let (address, shards) = (format!("127.1.{}.{}:1", number / 250, 1 + number % 250), cluster.shards);
            let join = JoinNode {
                role: NodeRole::Data,
                name: name.clone(),
                address: address.clone(),
                sql_address: None,
                shards,
            };
            let (CommandReply::Node(id), _) = meta.propose(MetaCommand::JoinNode(join), deadline()).await? else {
                return Err("a node got no id".into());
            };
            let start = ProcessStart::without_nonce(id, Incarnation(1));
            meta.propose(
                MetaCommand::StartNode {
                    start,
                    address,
                    sql_address: None,
                    shards,
                    release: Release::own().clone(),
                    log_end: LogEnd::Whole,
                },
                deadline(),
            )
            .await?;
        }
        let client = connect(&node.url()).await?;
        client.batch_execute("SET meridian.enable_plan_cache = off; SET timezone = 'UTC'").await?;
        let (catalog, names) = (CatalogWatch::start(meta.clone()), format!("'{{{}}}'", names.join(",")));
        Ok(Self { client, meta, catalog, names })
    }

    /// A table with hourly chunks from 1970 on.
    async fn create(&self, name: &str, slots: u32, chunks: u32) -> Result<TableId, BenchError> {
        let names = &self.names;
        self.client
            .batch_execute(&format!("CREATE TABLE {name} (time timestamptz NOT NULL, host int, v float8)"))
            .await?;
        let options =
            format!("chunk_time_interval => interval '1 hour', replication_factor => 2, data_nodes => {names}");
        self.client
            .batch_execute(&format!(
                "SELECT create_distributed_hypertable('{name}', 'time', 'host', {slots}, {options})"
            ))
            .await?;
        let view = self.catalog.wait_for(self.meta.timestamp(deadline()).await?.1, deadline()).await?;
        let table = view.table_by_name("public", name).ok_or("the table is not there")?.id;
        let cell = |n: u32| ChunkCell { table, slot: Slot(n % slots), start: TimeUs(i64::from(n / slots) * HOUR_US) };
        let cells: Vec<ChunkCell> = (0..chunks.next_multiple_of(slots)).map(cell).collect();
        for cells in cells.chunks(CELLS_AT_ONCE) {
            let command = MetaCommand::AllocateChunks { cells: cells.to_vec(), takes_turns: true, at: Some(TimeUs(0)) };
            self.catalog.wait_for(self.meta.propose(command, deadline()).await?.1, deadline()).await?;
        }
        Ok(table)
    }

    /// The median time of an EXPLAIN of the first hour, for each table and condition. They take turns.
    async fn plan_ms(&self, scans: [(&str, &str); 2]) -> Result<[f64; 2], BenchError> {
        let hour = "time >= '1970-01-01 00:00' AND time < '1970-01-01 01:00'";
        let mut times = [Vec::new(), Vec::new()];
        for _ in 0..PLANS {
            for ((table, condition), times) in scans.iter().zip(&mut times) {
                let (query, started) =
                    (format!("EXPLAIN SELECT max(v) FROM {table} WHERE {hour} {condition}"), Instant::now());
                self.client.simple_query(&query).await?;
                times.push(started.elapsed().as_secs_f64() * 1e3);
            }
        }
        Ok(times.map(|mut times| {
            times.sort_by(f64::total_cmp);
            percentile(&times, 0.5)
        }))
    }
}

fn balance(view: &CatalogView, table: TableId, cluster: &LargeCluster) -> [BenchFigure; 2] {
    let (mut by_shard, mut partners) = (BTreeMap::<_, u32>::new(), BTreeMap::<NodeId, BTreeSet<NodeId>>::new());
    for chunk in view.chunks_of(table) {
        for node in chunk.nodes() {
            *by_shard.entry((node, view.shard_on(chunk, node))).or_default() += 1;
            partners.entry(node).or_default().extend(chunk.nodes().filter(|other| *other != node));
        }
    }
    let mean = f64::from(by_shard.values().sum::<u32>()) / f64::from(cluster.nodes * u32::from(cluster.shards));
    [
        BenchFigure::new(
            "chunks of the fullest shard / mean",
            f64::from(by_shard.into_values().max().unwrap_or(0)) / mean,
            "",
        ),
        BenchFigure::new(
            "fewest sources of a node's repair",
            partners.values().map(BTreeSet::len).min().unwrap_or(0) as f64,
            "nodes",
        ),
    ]
}

fn deadline() -> Instant {
    Instant::now() + PATIENCE
}
