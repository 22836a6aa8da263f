//! The catalog of a large cluster, without processes: the state machine, the leader's plan, a view and a Raft snapshot.

use std::time::Instant;

use meridian_cluster::CatalogView;
use meridian_meta::catalog::plan::HeartbeatFacts;
use meridian_meta::catalog::{Catalog, CommandOutcome};
use meridian_meta::log::{RaftSnapshot, SnapshotFile};
use meridian_proto::catalog::{CatalogDelta, ChunkCell, NodeRole};
use meridian_proto::command::{CommandReply, CreateHypertable, CreateTable, JoinNode, MetaCommand};
use meridian_proto::placement::{NodeChange, PlacementCommand};
use meridian_proto::release::Release;
use meridian_proto::replicas::LogEnd;
use meridian_proto::schema::Column;
use meridian_proto::start::ProcessStart;
use meridian_proto::{ChunkId, ColumnId, Epoch, Incarnation, NodeId, Slot, SqlType, TableId, TimeUs};

use crate::error::BenchError;
use crate::report::BenchFigure;

const SLOTS: u32 = 4096;

pub fn run(nodes: u64, chunks: u32) -> Result<Vec<BenchFigure>, BenchError> {
    let mut catalog = cluster(nodes)?;
    let mut times = Times::default();
    let table = times.of("create a hypertable with two replicas", || create_hypertable(&mut catalog))?;
    let cells =
        (0..chunks).map(|n| ChunkCell { table, slot: Slot(n % SLOTS), start: TimeUs((n / SLOTS).into()) }).collect();
    apply(&mut catalog, MetaCommand::AllocateChunks { cells, takes_turns: true, at: None })?;
    catalog.take_changed();
    let mut view = CatalogView::default().apply(&catalog.whole())?;
    times.of("plan with nothing to do", || catalog.plan(&HeartbeatFacts::default(), true));

    let node = NodeId(nodes / 2);
    let lose = MetaCommand::Placement(PlacementCommand::LoseNodes { nodes: vec![node], doubtful: vec![] });
    for (name, command) in [
        ("one changed chunk", MetaCommand::ReopenChunk { chunk: ChunkId(1), epoch: Epoch(1) }),
        ("a node's loss", lose),
    ] {
        // A plan or a Raft snapshot may hold a clone meanwhile, which makes changes slower.
        let before = catalog.clone();
        times.of(&format!("{name}, catalog"), || apply(&mut catalog, command))?;
        let changed = catalog.take_changed().iter().filter_map(|key| catalog.catalog_object(key)).collect();
        let delta = CatalogDelta { from: before.version(), to: catalog.version(), changed, removed: vec![] };
        view = times.of(&format!("{name}, view"), || view.apply(&delta))?;
    }
    apply(&mut catalog, MetaCommand::Placement(PlacementCommand::AlterNode { node, change: NodeChange::Lost(true) }))?;
    let health = times.of("plan of the repair", || catalog.plan(&HeartbeatFacts::default(), true)).health;
    let directory = tempfile::tempdir()?;
    let (file, snapshot) = (SnapshotFile::new(directory.path()), RaftSnapshot { catalog, ..RaftSnapshot::default() });
    times.of("save a Raft snapshot", || file.save(&snapshot))?;
    times.of("read a Raft snapshot", || file.read())?;
    times.0.extend([
        BenchFigure::new("Raft snapshot", file.path().metadata()?.len() as f64 / 1e6, "MB"),
        BenchFigure::new("longest part", snapshot.parts().map(|part| part.len()).max().unwrap_or(0) as f64 / 1e3, "kB"),
        BenchFigure::new("lost a replica", health.under_replicated as f64, "chunks"),
        BenchFigure::new("without a primary after the entry", health.unavailable as f64, "chunks"),
    ]);
    Ok(times.0)
}

#[derive(Default)]
struct Times(Vec<BenchFigure>);

impl Times {
    fn of<T>(&mut self, name: &str, work: impl FnOnce() -> T) -> T {
        let started = Instant::now();
        let result = work();
        self.0.push(BenchFigure::new(name, started.elapsed().as_secs_f64() * 1e3, "ms"));
        result
    }
}

fn apply(catalog: &mut Catalog, command: MetaCommand) -> CommandOutcome {
    catalog.apply(catalog.version().0 + 1, command)
}

fn cluster(nodes: u64) -> Result<Catalog, BenchError> {
    let mut catalog = Catalog::default();
    for node in 1..=nodes {
        let (name, address) = (format!("dn{node}"), format!("dn{node}:5435"));
        let join = JoinNode { role: NodeRole::Data, name, address: address.clone(), sql_address: None, shards: 1 };
        apply(&mut catalog, MetaCommand::JoinNode(join))?;
        let start = ProcessStart::without_nonce(NodeId(node), Incarnation(1));
        apply(
            &mut catalog,
            MetaCommand::StartNode {
                start,
                address,
                sql_address: None,
                shards: 1,
                release: Release::own().clone(),
                log_end: LogEnd::Whole,
            },
        )?;
    }
    Ok(catalog)
}

fn create_hypertable(catalog: &mut Catalog) -> Result<TableId, BenchError> {
    let column = |name: &str| Column {
        id: ColumnId(0),
        name: name.into(),
        sql_type: SqlType::Int8,
        not_null: true,
        default: None,
        modifier: None,
        missing: None,
        collation: None,
    };
    let columns = vec![column("time"), column("host")];
    apply(
        catalog,
        MetaCommand::CreateTable(CreateTable {
            namespace: "public".into(),
            name: "cpu".into(),
            columns,
            ..Default::default()
        }),
    )?;
    let create = CreateHypertable {
        namespace: "public".into(),
        table: "cpu".into(),
        time_column: "time".into(),
        space: vec![("host".into(), Some(SLOTS))],
        chunk_interval_us: Some(1),
        replication_factor: Some(2),
        data_nodes: vec![],
        if_not_exists: false,
        sealed: vec![],
        indexes: vec![],
    };
    match apply(catalog, MetaCommand::CreateHypertable(create))? {
        CommandReply::Hypertable { table, .. } => Ok(table),
        reply => Err(format!("no hypertable: {reply:?}").into()),
    }
}
