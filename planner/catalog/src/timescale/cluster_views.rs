//! Views of the nodes, of the replicas of chunks, and of their moves and damage. Also the layouts of hypertables, and
//! the experimental view of policies.

use std::sync::Arc;
use std::time::Duration;

use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::types::row_schema;
use meridian_proto::SqlType::{self, Bool, Int2, Int8, Text, Timestamptz};
use meridian_proto::archive::{
    ARCHIVE_FAILURES, ArchiveFailures, STANDBY_ERROR, STANDBY_SOURCE, StandbySource, last_replayed,
};
use meridian_proto::catalog::{Chunk, Node, NodeState, Table};
use meridian_proto::series::SeriesReason;
use meridian_proto::transfer::LAST_BACKUP;
use meridian_proto::{ChunkId, NodeId, Rejection, wire};
use tokio::time::Instant;

use super::backup_views::{backup_columns, backup_rows, progress_columns, progress_rows};
use super::catalog_functions::{policy_columns, policy_rows};
use super::chunk_rows::{data_nodes_of, node_name};
use super::load_views;
use super::watermarks::{watermark_columns, watermark_rows};
use crate::relation::{INTERNAL, chunk_name};
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{ReadRows, VirtualRow, VirtualTable, count, optional_time, string_list, text};

pub(crate) const TIMESCALEDB_EXPERIMENTAL: &str = "timescaledb_experimental";
pub(crate) const MERIDIAN_INFORMATION: &str = "meridian_information";
/// Longest wait for the meta leader, which alone knows heartbeats and progress.
const STATUS_WAIT: Duration = Duration::from_secs(10);

type Columns = Vec<(&'static str, SqlType)>;

pub(crate) struct ClusterView {
    pub oid: u32,
    pub schema: &'static str,
    pub name: &'static str,
    columns: fn() -> Columns,
    rows: fn(StatementCatalog) -> ReadRows,
}

pub(crate) const CLUSTER_VIEWS: [ClusterView; 19] = [
    ClusterView {
        oid: 15_969,
        schema: TIMESCALEDB_EXPERIMENTAL,
        name: "policies",
        columns: policy_columns,
        rows: |catalog| async move { Ok(policy_rows(&catalog)) }.boxed(),
    },
    ClusterView {
        oid: 15_961,
        schema: TIMESCALEDB_EXPERIMENTAL,
        name: "chunk_replication_status",
        columns: replication_columns,
        rows: |catalog| async move { Ok(rows_of_chunks(&catalog, replication_row)) }.boxed(),
    },
    ClusterView {
        oid: 15_962,
        schema: MERIDIAN_INFORMATION,
        name: "placement",
        columns: placement_columns,
        rows: |catalog| async move { Ok(rows_of_chunks(&catalog, placement_row)) }.boxed(),
    },
    ClusterView {
        oid: 15_963,
        schema: MERIDIAN_INFORMATION,
        name: "nodes",
        columns: node_columns,
        rows: |catalog| node_rows(catalog).boxed(),
    },
    ClusterView {
        oid: 15_964,
        schema: MERIDIAN_INFORMATION,
        name: "moves",
        columns: move_columns,
        rows: |catalog| move_rows(catalog).boxed(),
    },
    ClusterView {
        oid: 15_965,
        schema: MERIDIAN_INFORMATION,
        name: "damage",
        columns: damage_columns,
        rows: |catalog| damage_rows(catalog).boxed(),
    },
    ClusterView {
        oid: 15_966,
        schema: MERIDIAN_INFORMATION,
        name: "backups",
        columns: backup_columns,
        rows: |catalog| backup_rows(catalog).boxed(),
    },
    ClusterView {
        oid: 15_967,
        schema: MERIDIAN_INFORMATION,
        name: "backup_progress",
        columns: progress_columns,
        rows: |catalog| async move { progress_rows(&catalog) }.boxed(),
    },
    ClusterView {
        oid: 15_960,
        schema: MERIDIAN_INFORMATION,
        name: "archive",
        columns: archive_columns,
        rows: |catalog| async move { Ok(archive_rows(&catalog)) }.boxed(),
    },
    ClusterView {
        oid: 15_981,
        schema: MERIDIAN_INFORMATION,
        name: "safety",
        columns: safety_columns,
        rows: |catalog| safety_rows(catalog).boxed(),
    },
    ClusterView {
        oid: 15_982,
        schema: MERIDIAN_INFORMATION,
        name: "node_load",
        columns: load_views::node_load_columns,
        rows: |catalog| load_views::node_load_rows(catalog).map(Ok).boxed(),
    },
    ClusterView {
        oid: 15_983,
        schema: MERIDIAN_INFORMATION,
        name: "table_load",
        columns: load_views::table_load_columns,
        rows: |catalog| load_views::table_load_rows(catalog).map(Ok).boxed(),
    },
    ClusterView {
        oid: 15_984,
        schema: MERIDIAN_INFORMATION,
        name: "load_history",
        columns: load_views::history_columns,
        rows: |catalog| load_views::history_rows(catalog).map(Ok).boxed(),
    },
    ClusterView {
        oid: 15_985,
        schema: MERIDIAN_INFORMATION,
        name: "statements",
        columns: load_views::statement_columns,
        rows: |catalog| load_views::statement_rows(catalog).map(Ok).boxed(),
    },
    ClusterView {
        oid: 15_986,
        schema: MERIDIAN_INFORMATION,
        name: "tiered_chunks",
        columns: tiered_columns,
        rows: |catalog| tiered_rows(catalog).boxed(),
    },
    ClusterView {
        oid: 15_987,
        schema: MERIDIAN_INFORMATION,
        name: "layouts",
        columns: layout_columns,
        rows: |catalog| {
            async move { Ok(catalog.tables().iter().filter_map(|table| layout_row(table)).collect()) }.boxed()
        },
    },
    ClusterView {
        oid: 15_968,
        schema: MERIDIAN_INFORMATION,
        name: "hidden_keys",
        columns: hidden_key_columns,
        rows: |catalog| {
            async move { Ok(catalog.tables().iter().filter_map(|table| hidden_key_row(table)).collect()) }.boxed()
        },
    },
    ClusterView {
        oid: 15_988,
        schema: MERIDIAN_INFORMATION,
        name: "space_key_advice",
        columns: advice_columns,
        rows: |catalog| advice_rows(catalog).boxed(),
    },
    ClusterView {
        oid: 15_989,
        schema: MERIDIAN_INFORMATION,
        name: "watermarks",
        columns: watermark_columns,
        rows: |catalog| async move { Ok(watermark_rows(&catalog)) }.boxed(),
    },
];

pub(crate) fn cluster_view(
    catalog: &StatementCatalog,
    schema: Option<&str>,
    name: &str,
) -> Option<Arc<dyn TableProvider>> {
    let view = CLUSTER_VIEWS.into_iter().find(|view| Some(view.schema) == schema && view.name == name)?;
    let catalog = catalog.clone();
    Some(VirtualTable::provider(row_schema(&(view.columns)()), move |_| (view.rows)(catalog.clone())))
}

fn rows_of_chunks(
    catalog: &StatementCatalog,
    row: fn(&StatementCatalog, &Table, &Chunk) -> Option<VirtualRow>,
) -> Vec<VirtualRow> {
    let mut rows = Vec::new();
    for table in catalog.tables() {
        rows.extend(catalog.chunks_of(&table).iter().filter_map(|chunk| row(catalog, &table, chunk)));
    }
    rows
}

fn replication_columns() -> Columns {
    vec![
        ("hypertable_schema", Text),
        ("hypertable_name", Text),
        ("chunk_schema", Text),
        ("chunk_name", Text),
        ("desired_num_replicas", Int2),
        ("num_replicas", Int8),
        ("replica_nodes", list()),
        ("non_replica_nodes", list()),
    ]
}

fn replication_row(catalog: &StatementCatalog, table: &Table, chunk: &Chunk) -> Option<VirtualRow> {
    let mut replicas: Vec<String> =
        live_replicas(catalog, chunk).into_iter().map(|node| node_name(catalog, node)).collect();
    replicas.sort();
    let others: Vec<String> =
        data_nodes_of(catalog, table).into_iter().filter(|node| !replicas.contains(node)).collect();
    // TimescaleDB aggregates the names, and so has NULL for none.
    let aggregated = |names: Vec<String>| {
        if names.is_empty() { ScalarValue::new_null_list(Text.arrow(), true, 1) } else { string_list(names) }
    };
    Some(vec![
        text(&table.namespace),
        text(&table.name),
        text(INTERNAL),
        text(chunk_name(table.hypertable()?, chunk.id)),
        table.replication_factor.cast_signed().into(),
        count(replicas.len() as u64),
        aggregated(replicas),
        aggregated(others),
    ])
}

/// The first columns of our views about chunks.
const OF_CHUNK: [(&str, SqlType); 4] =
    [("table_schema", Text), ("table_name", Text), ("chunk_id", Int8), ("chunk_name", Text)];

fn of_chunk(table: &Table, chunk: &Chunk) -> VirtualRow {
    let name = table.hypertable().map(|hypertable| chunk_name(hypertable, chunk.id));
    vec![text(&table.namespace), text(&table.name), count(chunk.id.0), ScalarValue::Utf8(name)]
}

fn placement_columns() -> Columns {
    let own = [
        ("slot", Int8),
        ("epoch", Int8),
        ("primary_node", Text),
        ("in_sync", list()),
        ("followers", list()),
        ("wanted", list()),
        ("live_copies", Int8),
        ("replication_factor", Int8),
    ];
    OF_CHUNK.into_iter().chain(own).collect()
}

fn placement_row(catalog: &StatementCatalog, table: &Table, chunk: &Chunk) -> Option<VirtualRow> {
    let mut row = of_chunk(table, chunk);
    row.extend([
        count(chunk.slot.0.into()),
        count(chunk.epoch.0),
        text(node_name(catalog, chunk.primary)),
        names(catalog, &chunk.in_sync),
        names(catalog, &chunk.lagging),
        names(catalog, &chunk.wanted),
        count(live_replicas(catalog, chunk).len() as u64),
        count(catalog.view.group(table.group)?.replication_factor.into()),
    ]);
    Some(row)
}

fn tiered_columns() -> Columns {
    let own = [("tiered_rows", Int8), ("tiered_bytes", Int8), ("local_rows", Int8), ("local_bytes", Int8)];
    OF_CHUNK.into_iter().chain(own).collect()
}

async fn tiered_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    let mut rows = Vec::new();
    for table in catalog.tables().into_iter().filter(|table| table.hypertable().is_some()) {
        for (id, sizes) in catalog.sizes_of(&table).await?.into_iter().filter(|(_, sizes)| sizes.tiered_bytes > 0) {
            let Some(chunk) = catalog.view.chunk(id) else { continue };
            let counts = [sizes.tiered_rows, sizes.tiered_bytes, sizes.rows - sizes.tiered_rows, sizes.bytes];
            rows.push(of_chunk(&table, chunk).into_iter().chain(counts.map(count)).collect());
        }
    }
    Ok(rows)
}

fn layout_columns() -> Columns {
    vec![("hypertable_schema", Text), ("hypertable_name", Text), ("series_columns", list()), ("reason", Text)]
}

fn layout_row(table: &Table) -> Option<VirtualRow> {
    let hypertable = table.hypertable()?;
    let columns = hypertable.series_columns().into_iter().filter_map(|id| table.schema.column(id));
    // Before cluster version 2, a table with a space key has its order without a layout.
    let by_space = (!hypertable.space.is_empty()).then_some(SeriesReason::SpaceKey);
    let reason = hypertable.series.as_ref().map(|series| series.reason).or(by_space);
    Some(vec![
        text(&table.namespace),
        text(&table.name),
        string_list(columns.map(|column| column.name.clone())),
        ScalarValue::Utf8(reason.map(|reason| reason.name().to_owned())),
    ])
}

fn hidden_key_columns() -> Columns {
    vec![("hypertable_schema", Text), ("hypertable_name", Text), ("key_columns", list()), ("number_partitions", Int8)]
}

fn hidden_key_row(table: &Table) -> Option<VirtualRow> {
    let key = table.hypertable()?.chosen.hidden_key.as_ref().filter(|key| key.divides())?;
    let columns = key.columns.iter().filter_map(|id| table.schema.column(*id));
    Some(vec![
        text(&table.namespace),
        text(&table.name),
        string_list(columns.map(|column| column.name.clone())),
        count(key.slots.into()),
    ])
}

fn advice_columns() -> Columns {
    vec![("hypertable_schema", Text), ("hypertable_name", Text), ("column_name", Text), ("number_partitions", Int8)]
}

async fn advice_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    let (_, placement) = ask_leader(&catalog).await?;
    let database = catalog.view.database(catalog.view.current_database());
    let own = placement.unkeyed_tables.iter().filter(|table| database.is_some_and(|own| own.name == table.database));
    Ok(own
        .map(|table| {
            vec![text(&table.namespace), text(&table.name), text(&table.column), count(table.partitions.into())]
        })
        .collect())
}

fn node_columns() -> Columns {
    vec![
        ("node_id", Int8),
        ("node_name", Text),
        ("role", Text),
        ("state", Text),
        ("address", Text),
        ("zone", Text),
        ("shards", Int8),
        ("chunks", Int8),
        ("last_copies", Int8),
        ("disk_free_bytes", Int8),
        ("heartbeat_age_ms", Int8),
    ]
}

async fn node_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    let (wire::StatusResponse { nodes, .. }, placement) = ask_leader(&catalog).await?;
    let row = |status: wire::NodeStatus| {
        let node = Node::try_from(status.node?).ok()?;
        let known = |value: Option<u64>| value.map_or(ScalarValue::Int64(None), count);
        Some(vec![
            count(node.id.0),
            text(&node.name),
            text(node.role.name()),
            text(node.condition()),
            text(&node.address),
            ScalarValue::Utf8(Some(node.flags.zone).filter(|zone| !zone.is_empty())),
            count(node.shards.into()),
            count(status.chunks),
            count(placement.last_copies.get(&node.id.0).copied().unwrap_or(0)),
            known(status.heartbeat_age_ms.and(Some(status.disk_free_bytes))),
            known(status.heartbeat_age_ms),
        ])
    };
    Ok(nodes.into_iter().filter_map(row).collect())
}

fn move_columns() -> Columns {
    let own = [
        ("reason", Text),
        ("state", Text),
        ("from_nodes", list()),
        ("to_nodes", list()),
        ("bytes_done", Int8),
        ("bytes_total", Int8),
        ("operation_id", Text),
    ];
    OF_CHUNK.into_iter().chain(own).collect()
}

async fn move_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    let (_, placement) = ask_leader(&catalog).await?;
    let row = |moving: &wire::MoveStatus| {
        let chunk = catalog.view.chunk(ChunkId(moving.chunk))?;
        let mut row = of_chunk(catalog.view.table(chunk.table)?, chunk);
        row.extend([
            text(&moving.reason),
            text(moving.state().name()),
            names(&catalog, &moving.from),
            names(&catalog, &moving.to),
            count(moving.bytes_done),
            count(moving.bytes_total),
            ScalarValue::Utf8(chunk.operation.clone()),
        ]);
        Some(row)
    };
    Ok(placement.moves.iter().filter_map(row).collect())
}

fn damage_columns() -> Columns {
    OF_CHUNK.into_iter().chain([("node_name", Text), ("detail", Text)]).collect()
}

async fn damage_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    let (_, placement) = ask_leader(&catalog).await?;
    let row = |damaged: &wire::DamagedCopy| {
        let chunk = catalog.view.chunk(ChunkId(damaged.chunk))?;
        let mut row = of_chunk(catalog.view.table(chunk.table)?, chunk);
        row.extend([text(node_name(&catalog, NodeId(damaged.node))), text(&damaged.detail)]);
        Some(row)
    };
    Ok(placement.damaged.iter().filter_map(row).collect())
}

fn archive_columns() -> Columns {
    vec![
        ("last_archived", Timestamptz),
        ("archive_error", Text),
        ("standby_of", Text),
        ("last_replayed", Timestamptz),
        ("replay_error", Text),
    ]
}

/// Errors name the store, so only superusers see them.
fn archive_rows(catalog: &StatementCatalog) -> Vec<VirtualRow> {
    let setting = |name: &str| catalog.view.setting(name);
    let archived = meridian_backup::restorable_head(&catalog.view).map(|head| head.time);
    let failure = setting(ARCHIVE_FAILURES).and_then(ArchiveFailures::parse).filter(|last| Some(last.time) > archived);
    let hold = meridian_backup::archive_hold(&catalog.view).map(|hold| hold.to_string());
    let hole = meridian_backup::archive_hole(&catalog.view).map(str::to_owned);
    // A hole sets `archived` back, so the failure may be long past.
    let flaw = match (hole, failure) {
        (Some(hole), Some(failure)) => Some(format!("{hole}; the last failure was: {}", failure.error)),
        (hole, failure) => hole.or(failure.map(|failure| failure.error)),
    };
    let error = |error: Option<String>| ScalarValue::Utf8(error.filter(|_| catalog.actor.is_superuser));
    vec![vec![
        optional_time(archived.map(|time| time.0)),
        error(hold.or(flaw)),
        ScalarValue::Utf8(
            setting(STANDBY_SOURCE).and_then(StandbySource::parse).map(|source| source.cluster.to_string()),
        ),
        optional_time(last_replayed(setting).map(|time| time.0)),
        error(setting(STANDBY_ERROR).map(str::to_owned)),
    ]]
}

fn safety_columns() -> Columns {
    vec![
        ("may_lose_data_node", Bool),
        ("may_lose_access_node", Bool),
        ("live_voters", Int8),
        ("voters", Int8),
        ("chunks", Int8),
        ("under_replicated", Int8),
        ("unavailable", Int8),
        ("damaged_copies", Int8),
        ("moves", Int8),
        ("last_backup", Timestamptz),
    ]
}

async fn safety_rows(catalog: StatementCatalog) -> Result<Vec<VirtualRow>, SqlError> {
    let (status, placement) = ask_leader(&catalog).await?;
    let ((live, all), damaged) = (status.voters(), placement.damaged.len() as u64);
    let wire::PlacementStatus { chunks, under_replicated, unavailable, move_count, .. } = placement;
    let mut row = vec![placement.may_lose_data_node().into(), status.may_lose_access_node().into()];
    row.extend([live as u64, all as u64, chunks, under_replicated, unavailable, damaged, move_count].map(count));
    row.push(optional_time(catalog.view.setting(LAST_BACKUP).and_then(|us| us.parse().ok())));
    Ok(vec![row])
}

async fn ask_leader(catalog: &StatementCatalog) -> Result<(wire::StatusResponse, wire::PlacementStatus), Rejection> {
    let mut status = catalog.maintenance.cluster()?.meta.placement_status(Instant::now() + STATUS_WAIT).await?;
    let placement = status.placement.take();
    Ok((status, placement.ok_or_else(|| Rejection::Unavailable("the meta group has no leader".to_owned()))?))
}

/// The live nodes that surely have all acknowledged rows of a chunk.
fn live_replicas(catalog: &StatementCatalog, chunk: &Chunk) -> Vec<NodeId> {
    let lives = |id: NodeId| catalog.view.node(id).is_some_and(|node| node.state == NodeState::Live);
    chunk.in_sync.iter().copied().filter(|node| lives(*node) && !chunk.suspects.contains(node)).collect()
}

fn names(catalog: &StatementCatalog, nodes: &[impl Into<NodeId> + Copy]) -> ScalarValue {
    string_list(nodes.iter().map(|node| node_name(catalog, (*node).into())))
}

fn list() -> SqlType {
    SqlType::Array(Box::new(Text))
}
