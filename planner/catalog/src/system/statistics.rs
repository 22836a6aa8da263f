//! `pg_stats`: the planner's statistics on the columns of the tables that a role may read.

use arrow::array::{Array, RecordBatch};
use datafusion::common::Result;
use meridian_planner_physical::statistics::TableStatistics;
use meridian_proto::catalog::Table;
use meridian_proto::role::Privileges;

use super::definitions::SystemRelation;
use super::values::{CatalogValue, NamedRow, batch};
use crate::statement_catalog::StatementCatalog;

pub(super) const VIEW: &str = "pg_stats";
/// Share of distinct values among the rows from which PostgreSQL reports that share, as a negative number.
const GROWING_SHARE_MIN: f64 = 0.1;

pub(super) async fn read(definition: &SystemRelation, catalog: StatementCatalog) -> Result<RecordBatch> {
    let mut tables = catalog.tables();
    tables.retain(|table| catalog.check_table(table, Privileges::SELECT).is_ok() && !catalog.hides_rows(table));
    catalog.statistics_collector.refresh(&tables).await;
    let known = tables.iter().filter_map(|table| Some((table, catalog.statistics_collector.statistics.of(table)?)));
    let known = known.filter(|(_, known)| known.sample.num_rows() > 0);
    batch(definition, &known.flat_map(|(table, known)| rows(table, &known)).collect::<Vec<_>>())
}

fn rows(table: &Table, known: &TableStatistics) -> Vec<NamedRow> {
    let columns = table.schema.columns.iter().zip(known.sample.columns()).zip(&known.distinct);
    let rows = columns.map(|((column, values), distinct)| {
        let measured = || values.to_data().get_slice_memory_size().unwrap_or(0) / values.len();
        let width = values.data_type().primitive_width().unwrap_or_else(measured).max(1);
        let share = distinct / known.rows;
        vec![
            ("schemaname", table.namespace.as_str().into()),
            ("tablename", table.name.as_str().into()),
            ("attname", column.name.as_str().into()),
            ("inherited", false.into()),
            ("null_frac", CatalogValue::Real(values.logical_null_count() as f64 / values.len() as f64)),
            ("avg_width", i32::try_from(width).ok().into()),
            ("n_distinct", CatalogValue::Real(if share > GROWING_SHARE_MIN { -share } else { distinct.round() })),
        ]
    });
    rows.collect()
}
