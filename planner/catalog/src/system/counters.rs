//! The views that count rows and transactions for tables and databases, and the archive's steps. They add up the
//! counts of all live nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use arrow::array::RecordBatch;
use datafusion::common::Result;
use futures::StreamExt;
use meridian_cluster::ChunkSizes;
use meridian_planner_base::errors::external;
use meridian_proto::TableId;
use meridian_proto::archive::{ARCHIVE_FAILURES, ARCHIVE_HEAD, ArchiveFailures, StepName};
use meridian_proto::database::Database;
use meridian_proto::wire::{DatabaseUsage, TableUsage, UsageResponse};
use tokio::time::{Instant, timeout_at};

use super::definitions::SystemRelation;
use super::relations::{RelationKind, built_in, of_statement};
use super::values::{CatalogValue, NamedRow, batch};
use super::views::counted;
use crate::statement_catalog::StatementCatalog;
use crate::usage::tables_of;

const DATABASES: &str = "pg_stat_database";
const ALL_TABLES: &str = "pg_stat_all_tables";
const ARCHIVER: &str = "pg_stat_archiver";
pub(super) const VIEWS: [&str; 4] = [ARCHIVER, DATABASES, ALL_TABLES, "pg_stat_user_tables"];
/// Longest wait for the sizes of all tables. A table with an unavailable chunk has no size.
const SIZES_WAIT: Duration = Duration::from_secs(3);
const TABLES_AT_A_TIME: usize = 32;

pub(super) async fn read(definition: &SystemRelation, catalog: StatementCatalog) -> Result<RecordBatch> {
    if definition.name == ARCHIVER {
        return batch(definition, &[archiver_row(&catalog)]);
    }
    let nodes: Vec<UsageResponse> = catalog.usage_of_all().await.into_iter().map(|(_, usage)| usage).collect();
    if definition.name != DATABASES {
        return batch(definition, &table_rows(&catalog, &nodes, definition.name == ALL_TABLES).await);
    }
    let sessions = match &catalog.activity.peers {
        Some(peers) => peers.sessions().await.map_err(external)?,
        None => Vec::new(),
    };
    let row = |database: &Database| {
        database_row(database, &nodes, sessions.iter().filter(|session| session.database == database.id.wire()).count())
    };
    batch(definition, &catalog.view.databases().map(|database| row(database)).collect::<Vec<_>>())
}

fn archiver_row(catalog: &StatementCatalog) -> NamedRow {
    let head = catalog.view.setting(ARCHIVE_HEAD).and_then(StepName::parse);
    let failures = catalog.view.setting(ARCHIVE_FAILURES).and_then(ArchiveFailures::parse);
    let mut row = numbers([
        ("archived_count", head.map_or(0, |head| head.number)),
        ("failed_count", failures.as_ref().map_or(0, |failures| failures.count)),
    ]);
    let head = meridian_backup::restorable_head(&catalog.view);
    row.extend([
        ("last_archived_wal", head.map(|head| head.to_string()).into()),
        ("last_archived_time", head.map(|head| CatalogValue::Time(head.time.0)).into()),
        ("last_failed_time", failures.map(|failures| CatalogValue::Time(failures.time.0)).into()),
    ]);
    row
}

fn database_row(database: &Database, nodes: &[UsageResponse], session_count: usize) -> NamedRow {
    let rows = TableUsage::sum(nodes.iter().flat_map(tables_of).filter(|counts| counts.database == database.id.0));
    let mut sum = DatabaseUsage::default();
    let counts = nodes.iter().flat_map(|node| &node.gateway).flat_map(|gateway| &gateway.databases);
    counts.filter(|counts| counts.database == database.id.0).for_each(|more| sum.add(more));
    let mut row = numbers([
        ("numbackends", session_count as u64),
        ("xact_commit", sum.commits),
        ("xact_rollback", sum.rollbacks),
        ("tup_returned", rows.rows_read),
        ("tup_fetched", sum.rows_sent),
        ("tup_inserted", rows.inserted),
        ("tup_updated", rows.updated),
        ("tup_deleted", rows.deleted),
        ("deadlocks", sum.deadlocks),
        ("sessions", sum.sessions),
    ]);
    row.extend([
        ("datid", database.id.0.into()),
        ("datname", database.name.as_str().into()),
        ("active_time", CatalogValue::Real(sum.active_us as f64 / 1e3)),
    ]);
    row
}

async fn table_rows(catalog: &StatementCatalog, nodes: &[UsageResponse], has_catalogs: bool) -> Vec<NamedRow> {
    let mut sums: BTreeMap<u32, TableUsage> = BTreeMap::new();
    nodes.iter().flat_map(tables_of).for_each(|more| sums.entry(more.table).or_default().add(more));
    let sizes = row_counts(catalog).await;
    let own = of_statement(catalog);
    let relations = built_in().iter().filter(|_| has_catalogs).chain(&own);
    let tables =
        relations.filter(|relation| matches!(relation.kind, RelationKind::Table | RelationKind::Materialized { .. }));
    let rows = tables.map(|table| {
        let sum = sums.get(&table.oid).copied().unwrap_or_default();
        let mut row = counted(table);
        row.extend(numbers([
            ("seq_scan", sum.scans),
            ("seq_tup_read", sum.rows_read),
            ("n_tup_ins", sum.inserted),
            ("n_tup_upd", sum.updated),
            ("n_tup_del", sum.deleted),
        ]));
        row.extend(numbers(sizes.get(&TableId(table.oid)).map(|rows| ("n_live_tup", *rows))));
        row
    });
    rows.collect()
}

async fn row_counts(catalog: &StatementCatalog) -> BTreeMap<TableId, u64> {
    let deadline = Instant::now() + SIZES_WAIT;
    let mut calls = Vec::new();
    for table in catalog.tables() {
        calls.push(async move {
            let sizes = timeout_at(deadline, catalog.sizes_of(&table)).await.ok()?.ok()?;
            Some((table.id, sizes.values().map(ChunkSizes::live_rows).sum()))
        });
    }
    let answers: Vec<_> = futures::stream::iter(calls).buffer_unordered(TABLES_AT_A_TIME).collect().await;
    answers.into_iter().flatten().collect()
}

fn numbers(counts: impl IntoIterator<Item = (&'static str, u64)>) -> NamedRow {
    counts.into_iter().map(|(name, count)| (name, count.cast_signed().into())).collect()
}
