//! Proposes series columns for the hypertables that have none, as their chunks grow. The first proposal wins.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::Cluster;
use meridian_engine::Shard;
use meridian_engine::series_choice::{SeriesCandidate, is_series_type};
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::constraint::{Constraint, ConstraintKind};
use meridian_proto::release::ClusterVersion;
use meridian_proto::series::SeriesReason;
use meridian_proto::{ChunkId, ColumnId, Rejection, TableId};
use tokio::time::Instant;
use tracing::{debug, info};

use crate::bridge::{ShardHandle, ShardLane};
use crate::replica_roles::ReplicaRoles;
use crate::request::ChunkRef;
use crate::write_clock::WriteClock;

/// Rows of a period at the first attempt. Fewer are scanned in milliseconds in any order.
const FIRST_ATTEMPT_ROWS: u64 = 100_000;
/// Slots among which these rows are shared at most. A chunk with fewer rows would be a poor sample.
const SLOTS_COUNTED_MAX: u32 = 32;

/// Interval of the looks at the chunks while rows are written.
const TICK: Duration = Duration::from_millis(500);
/// Least interval during a bulk load, since a look visits each chunk of the node.
const BULK_TICK: Duration = Duration::from_millis(50);
/// Ticks between two looks without writes, which find a choice that DDL has reopened.
const IDLE_TICKS: u32 = 10;
const PROPOSE_WAIT: Duration = Duration::from_secs(5);

type UndecidedTables = BTreeMap<TableId, (Arc<Table>, Attempts)>;

/// Rows of a table's largest chunk.
#[derive(Default)]
struct Attempts {
    at_last_look: u64,
    at_last_attempt: u64,
    has_failed: bool,
}

impl Attempts {
    /// A growing chunk must double, so that all attempts read its rows twice. One that rests may never do so.
    /// A period that a hidden key divides has its rows in many chunks.
    fn is_due(&self, rows: u64, slots: u32) -> bool {
        let growth = if rows == self.at_last_look { self.at_last_attempt / 4 } else { self.at_last_attempt };
        rows >= (FIRST_ATTEMPT_ROWS / u64::from(slots.min(SLOTS_COUNTED_MAX))).max(self.at_last_attempt + growth)
    }
}

pub async fn propose_for_ever(cluster: &Cluster, roles: &ReplicaRoles) {
    let mut undecided = UndecidedTables::new();
    for tick in (0..IDLE_TICKS).cycle() {
        wait_for_tick(&roles.writes).await;
        let view = cluster.catalog.current();
        if view.cluster_version() < ClusterVersion::SECOND || (tick > 0 && !roles.writes.is_busy()) {
            continue;
        }
        let attempt_of = |table: &Arc<Table>| {
            let known = undecided
                .remove(&table.id)
                .filter(|(known, _)| known.schema == table.schema && known.constraints == table.constraints);
            (table.id, (Arc::clone(table), known.map_or_default(|(_, attempts)| attempts)))
        };
        undecided = view.tables().filter(|table| is_undecided(table)).map(attempt_of).collect();
        for shard in roles.shards() {
            attempt_on(cluster, roles, shard, &mut undecided).await;
        }
    }
}

/// A bulk load can reach its first flush within one tick. That segment would stay in order of time until compression.
async fn wait_for_tick(writes: &WriteClock) {
    tokio::time::sleep(BULK_TICK).await;
    _ = tokio::time::timeout(TICK - BULK_TICK, writes.wait_for_bulk()).await;
}

fn is_undecided(table: &Table) -> bool {
    table.hypertable().is_some_and(|hypertable| hypertable.series.is_none() && hypertable.space.is_empty())
}

async fn attempt_on(
    cluster: &Cluster,
    roles: &ReplicaRoles,
    shard: &ShardHandle<Shard>,
    undecided: &mut UndecidedTables,
) {
    let tables: Vec<TableId> = undecided.keys().copied().collect();
    if tables.is_empty() {
        return;
    }
    let list =
        move |shard: Shard| async move { Ok(shard.largest_chunks(|table| tables.binary_search(&table).is_ok())) };
    for (id, (rows, chunk)) in shard.call(ShardLane::Control, list).await.unwrap_or_default() {
        let Some((table, attempts)) = undecided.get_mut(&id) else { continue };
        let start = cluster.catalog.current().chunk(chunk).map(|chunk| chunk.range.start);
        let key = start.and_then(|start| table.hidden_key_at(start)).filter(|key| key.divides());
        if attempts.is_due(rows, key.map_or(1, |key| key.slots)) {
            let failure = attempt(cluster, roles, table, chunk)
                .await
                .err()
                .inspect(|error| debug!(table = table.name, %error, "could not choose series columns"));
            // One retry suffices for a change of the schema. A failure that lasts must not keep the shard reading.
            attempts.has_failed = failure.is_some() && !attempts.has_failed;
            if !attempts.has_failed {
                attempts.at_last_attempt = rows;
            }
        }
        attempts.at_last_look = attempts.at_last_look.max(rows);
    }
}

async fn attempt(cluster: &Cluster, roles: &ReplicaRoles, table: &Table, chunk: ChunkId) -> Result<(), Rejection> {
    let view = cluster.catalog.current();
    let Some(epoch) = view.chunk(chunk).map(|chunk| chunk.epoch) else { return Ok(()) };
    // A chunk gets its table's new schema only when it is used.
    let shard = roles.local_chunk(&view, ChunkRef { chunk, epoch }).await?.shard;
    let (schema_version, declared) = (table.schema.version, declared_candidates(table));
    let choose = move |shard: Shard| async move { shard.choose_series(chunk, schema_version, declared).await };
    let Some(chosen) = shard.call(ShardLane::Scan, choose).await? else { return Ok(()) };
    let (columns, names): (Vec<_>, Vec<_>) =
        chosen.columns.iter().map(|at| &table.schema.columns[*at]).map(|column| (column.id, &column.name)).unzip();
    let command = MetaCommand::ChooseSeries { table: table.id, schema_version, columns, reason: chosen.reason };
    cluster.meta.of_database(table.database).propose(command, Instant::now() + PROPOSE_WAIT).await?;
    info!(table = table.name, columns = ?names, reason = chosen.reason.name(), "proposed series columns");
    Ok(())
}

/// The other columns of the unique keys, and then those before the time in each index.
fn declared_candidates(table: &Table) -> Vec<SeriesCandidate> {
    let position =
        |id: &ColumnId| table.schema.position_of(*id).filter(|at| is_series_type(&table.schema.columns[*at].sql_type));
    let candidate = |constraint: &Constraint| {
        let time = table.hypertable()?.time_column;
        let (before, from_time) = constraint.columns.split_at(constraint.columns.iter().position(|id| *id == time)?);
        let (after, reason) = match constraint.kind {
            ConstraintKind::Key(_) => (&from_time[1..], SeriesReason::UniqueKey),
            ConstraintKind::Index(_) => (&[][..], SeriesReason::Index),
            ConstraintKind::Check(_) | ConstraintKind::Foreign(_) => return None,
        };
        let mut columns = Vec::new();
        for id in before.iter().chain(after).filter(|id| **id != time) {
            let at = position(id)?;
            if !columns.contains(&at) {
                columns.push(at);
            }
        }
        (!columns.is_empty()).then(|| SeriesCandidate::new(columns, reason))
    };
    let mut candidates: Vec<_> = table.constraints.iter().filter_map(candidate).collect();
    candidates.sort_by_key(|candidate| candidate.reason != SeriesReason::UniqueKey);
    candidates
}
