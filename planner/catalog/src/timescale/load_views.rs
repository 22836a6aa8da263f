//! The views of the load of nodes and tables, of the cluster's last hour, and of the costs of statements.

use std::collections::BTreeMap;

use datafusion::scalar::ScalarValue;
use meridian_planner_base::usage::INTERVAL_US;
use meridian_proto::SqlType::{self, Float8, Int8, Text, Timestamptz};
use meridian_proto::catalog::Node;
use meridian_proto::durations::DurationHistogram;
use meridian_proto::wire::{StatementUsage, TableUsage, UsageRequest, UsageResponse};
use meridian_proto::{DatabaseId, RoleId, TableId, TimeUs};

use crate::actor::role_name;
use crate::statement_catalog::StatementCatalog;
use crate::usage::tables_of;
use crate::virtual_table::{VirtualRow, count, optional_time, text, time};

type Columns = Vec<(&'static str, SqlType)>;

pub(super) fn node_load_columns() -> Columns {
    vec![
        ("node_id", Int8),
        ("node_name", Text),
        ("version", Text),
        ("started", Timestamptz),
        ("cores", Int8),
        ("cpu_seconds", Float8),
        ("memory_bytes", Int8),
        ("disk_free_bytes", Int8),
        ("disk_bytes", Int8),
        ("statements", Int8),
        ("rows_written", Int8),
        ("rows_read", Int8),
        ("lag_records", Int8),
        ("certificate_expires", Timestamptz),
    ]
}

pub(super) async fn node_load_rows(catalog: StatementCatalog) -> Vec<VirtualRow> {
    catalog.usage_of_all().await.iter().filter_map(|(node, usage)| node_load_row(node, usage)).collect()
}

fn node_load_row(node: &Node, usage: &UsageResponse) -> Option<VirtualRow> {
    let (process, rows) = (usage.process.as_ref()?, TableUsage::sum(tables_of(usage)));
    let known = |value: Option<u64>| value.map_or(ScalarValue::Int64(None), count);
    Some(vec![
        count(node.id.0),
        text(&node.name),
        text(&process.version),
        time(TimeUs(process.started_us)),
        count(process.cores.into()),
        (process.cpu_us as f64 / 1e6).into(),
        count(process.resident_bytes),
        count(process.disk_free_bytes),
        count(process.disk_bytes),
        known(usage.gateway.as_ref().map(|gateway| DurationHistogram::from(gateway.durations.as_ref()).count())),
        known(usage.data.as_ref().map(|_| rows.rows_written)),
        known(usage.data.as_ref().map(|_| rows.rows_read)),
        known(usage.data.as_ref().map(|data| data.lag_records)),
        optional_time(process.certificate_ends_us.values().min().copied()),
    ])
}

pub(super) fn table_load_columns() -> Columns {
    vec![
        ("table_schema", Text),
        ("table_name", Text),
        ("node_name", Text),
        ("rows_written", Int8),
        ("rows_read", Int8),
        ("scans", Int8),
    ]
}

pub(super) async fn table_load_rows(catalog: StatementCatalog) -> Vec<VirtualRow> {
    let mut rows = Vec::new();
    for (node, usage) in catalog.usage_of_all().await {
        for counts in usage.data.iter().flat_map(|data| &data.tables) {
            let Some(table) = catalog.view.table(TableId(counts.table)).and_then(|table| catalog.overlay.table(table))
            else {
                continue;
            };
            let names = [&table.namespace, &table.name, &node.name].map(text);
            rows.push(
                names.into_iter().chain([counts.rows_written, counts.rows_read, counts.scans].map(count)).collect(),
            );
        }
    }
    rows
}

pub(super) fn history_columns() -> Columns {
    vec![
        ("time", Timestamptz),
        ("rows_inserted_per_second", Float8),
        ("statements_per_second", Float8),
        ("errors_per_second", Float8),
        ("p50_ms", Float8),
        ("p95_ms", Float8),
        ("p99_ms", Float8),
    ]
}

pub(super) async fn history_rows(catalog: StatementCatalog) -> Vec<VirtualRow> {
    let gateways = catalog.usage_of_gateways(UsageRequest { with_history: true, ..UsageRequest::default() }).await;
    let mut sums: BTreeMap<i64, (u64, u64, DurationHistogram)> = BTreeMap::new();
    for interval in gateways.flat_map(|gateway| gateway.history) {
        let (rows, errors, durations) = sums.entry(interval.end_us).or_default();
        *rows += interval.rows_inserted;
        *errors += interval.errors;
        durations.add(&interval.durations.as_ref().into());
    }
    let row = |(end_us, (rows, errors, durations)): (i64, (u64, u64, DurationHistogram))| {
        let rates = [rows, durations.count(), errors].map(|count| Some(count as f64 * 1e6 / INTERVAL_US as f64));
        let times = [0.5, 0.95, 0.99].map(|share| durations.quantile_us(share).map(|us| us / 1e3));
        std::iter::once(time(TimeUs(end_us))).chain(rates.into_iter().chain(times).map(ScalarValue::Float64)).collect()
    };
    sums.into_iter().map(row).collect()
}

pub(super) fn statement_columns() -> Columns {
    vec![
        ("queryid", Int8),
        ("role_name", Text),
        ("database_name", Text),
        ("query", Text),
        ("slowest", Text),
        ("calls", Int8),
        ("rows", Int8),
        ("total_ms", Float8),
        ("mean_ms", Float8),
        ("max_ms", Float8),
    ]
}

pub(super) async fn statement_rows(catalog: StatementCatalog) -> Vec<VirtualRow> {
    let row = |usage: &StatementUsage| {
        vec![
            ScalarValue::Int64((usage.id != 0).then_some(usage.id.cast_signed())),
            ScalarValue::Utf8(role_name(&catalog.view, RoleId(usage.role))),
            ScalarValue::Utf8(catalog.view.database(DatabaseId(usage.database)).map(|database| database.name.clone())),
            text(&usage.text),
            ScalarValue::Utf8(Some(usage.example.clone()).filter(|example| !example.is_empty())),
            count(usage.calls),
            count(usage.rows),
            usage.total_ms.into(),
            usage.mean_ms().into(),
            usage.max_ms.into(),
        ]
    };
    catalog.statement_usage().await.iter().map(row).collect()
}
