//! Read-only views for the tables of `_timescaledb_catalog` that programs read, with the columns of TimescaleDB 2.13.
//! Only time dimensions have slices, since our hash ranges would mean nothing to those programs.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::scalar::ScalarValue;
use futures::FutureExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_planner_syntax::types::row_schema;
use meridian_proto::SqlType::{self, Bool, Int2, Int4, Int8, Text, Timestamptz};
use meridian_proto::catalog::{Chunk, Dimension, DimensionDivision, Hypertable, Table};
use meridian_proto::object::ObjectKind;
use meridian_proto::{ChunkId, TimeRange};

use crate::continuous::ResolvedAggregate;
use crate::relation::{INTERNAL, chunk_name};
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, VirtualTable, optional_time, text};

pub(crate) const TIMESCALEDB_CATALOG: &str = "_timescaledb_catalog";
pub(crate) const CATALOG_SCHEMA_OID: u32 = 15_813;
/// OID of the first view. The others follow by their positions, so new names must be added at the end.
pub(crate) const CATALOG_VIEW_OID: u32 = 15_851;
pub(crate) const CATALOG_VIEWS: [&str; 7] = [
    "hypertable",
    "dimension",
    "dimension_slice",
    "chunk",
    "chunk_constraint",
    "continuous_agg",
    "continuous_aggs_watermark",
];

/// Distance between the dimension ids of two hypertables.
const DIMENSION_IDS: u32 = 100;
const NULL_TEXT: ScalarValue = ScalarValue::Utf8(None);

type Columns = &'static [(&'static str, SqlType)];

/// Whether the database has this schema as views. Earlier releases let users create one of the same name, which wins.
pub(crate) fn has_catalog_views(catalog: &StatementCatalog) -> bool {
    let mut objects = catalog.overlay.objects_of(&catalog.view);
    !objects.any(|object| matches!(object.kind, ObjectKind::Schema) && object.name == TIMESCALEDB_CATALOG)
}

pub(crate) fn catalog_view(catalog: &StatementCatalog, name: &str) -> Option<Arc<dyn TableProvider>> {
    let (columns, rows): (Columns, fn(&StatementCatalog) -> Vec<VirtualRow>) = match name {
        "hypertable" => (HYPERTABLE, |catalog| rows_of_hypertables(catalog, hypertable_rows)),
        "dimension" => (DIMENSION, |catalog| rows_of_hypertables(catalog, dimension_rows)),
        "dimension_slice" => (DIMENSION_SLICE, |catalog| rows_of_hypertables(catalog, slice_rows)),
        "chunk_constraint" => (CHUNK_CONSTRAINT, |catalog| rows_of_hypertables(catalog, constraint_rows)),
        "continuous_agg" => (CONTINUOUS_AGG, |catalog| rows_of_aggregates(catalog, aggregate_row)),
        "continuous_aggs_watermark" => (WATERMARK, |catalog| rows_of_aggregates(catalog, watermark_row)),
        "chunk" => return Some(chunk_view(catalog.clone())),
        _ => return None,
    };
    let catalog = catalog.clone();
    Some(VirtualTable::provider(row_schema(columns), move |_| std::future::ready(Ok(rows(&catalog))).boxed()))
}

fn rows_of_hypertables(
    catalog: &StatementCatalog,
    rows: fn(&StatementCatalog, &Table, &Hypertable) -> Vec<VirtualRow>,
) -> Vec<VirtualRow> {
    catalog.tables().iter().filter_map(|table| Some(rows(catalog, table, table.hypertable()?))).flatten().collect()
}

fn rows_of_aggregates(catalog: &StatementCatalog, row: fn(&ResolvedAggregate) -> VirtualRow) -> Vec<VirtualRow> {
    catalog.objects().iter().filter_map(|object| Some(row(&catalog.aggregate_of(object)?))).collect()
}

const HYPERTABLE: Columns = &[
    ("id", Int4),
    ("schema_name", Text),
    ("table_name", Text),
    ("associated_schema_name", Text),
    ("associated_table_prefix", Text),
    ("num_dimensions", Int2),
    ("chunk_sizing_func_schema", Text),
    ("chunk_sizing_func_name", Text),
    ("chunk_target_size", Int8),
    ("compression_state", Int2),
    ("compressed_hypertable_id", Int4),
    ("replication_factor", Int2),
    ("status", Int4),
];

fn hypertable_rows(_: &StatementCatalog, table: &Table, hypertable: &Hypertable) -> Vec<VirtualRow> {
    vec![vec![
        integer(hypertable.id),
        text(&table.namespace),
        text(&table.name),
        text(INTERNAL),
        text(format!("_dist_hyper_{}", hypertable.id)),
        ScalarValue::Int16(i16::try_from(1 + hypertable.further_dimensions().len()).ok()),
        NULL_TEXT,
        NULL_TEXT,
        0_i64.into(),
        i16::from(hypertable.compression.is_some()).into(),
        ScalarValue::Int32(None),
        ScalarValue::Int16(i16::try_from(table.replication_factor).ok()),
        0_i32.into(),
    ]]
}

const DIMENSION: Columns = &[
    ("id", Int4),
    ("hypertable_id", Int4),
    ("column_name", Text),
    ("column_type", Text),
    ("aligned", Bool),
    ("num_slices", Int2),
    ("partitioning_func_schema", Text),
    ("partitioning_func", Text),
    ("interval_length", Int8),
    ("compress_interval_length", Int8),
    ("integer_now_func_schema", Text),
    ("integer_now_func", Text),
];

fn dimension_rows(catalog: &StatementCatalog, table: &Table, hypertable: &Hypertable) -> Vec<VirtualRow> {
    let time = Dimension {
        column: hypertable.time_column,
        division: DimensionDivision::Interval(hypertable.chunk_interval_us),
    };
    let row = |(number, dimension): (u32, Dimension)| {
        let column = table.schema.column(dimension.column)?;
        let (slices, length) = match dimension.division {
            DimensionDivision::Partitions(count) => (i16::try_from(count).ok(), None),
            DimensionDivision::Interval(length) => (None, Some(length)),
        };
        let now =
            catalog.integer_now_of(table).filter(|_| number == 1).and_then(|path| QualifiedName::parse(&path).ok());
        Some(vec![
            dimension_id(hypertable, number),
            integer(hypertable.id),
            text(&column.name),
            text(column.sql_type.to_string()),
            length.is_some().into(),
            ScalarValue::Int16(slices),
            NULL_TEXT,
            NULL_TEXT,
            ScalarValue::Int64(length),
            ScalarValue::Int64(None),
            ScalarValue::Utf8(now.clone().and_then(|name| name.schema)),
            ScalarValue::Utf8(now.map(|name| name.name)),
        ])
    };
    (1..).zip([time].into_iter().chain(hypertable.further_dimensions())).filter_map(row).collect()
}

const DIMENSION_SLICE: Columns = &[("id", Int4), ("dimension_id", Int4), ("range_start", Int8), ("range_end", Int8)];

fn slice_rows(catalog: &StatementCatalog, table: &Table, hypertable: &Hypertable) -> Vec<VirtualRow> {
    let row = |(range, id): (TimeRange, ChunkId)| {
        vec![integer(id.0), dimension_id(hypertable, 1), range.start.0.into(), range.end.0.into()]
    };
    slice_ids(&catalog.chunks_of(table)).into_iter().map(row).collect()
}

const CHUNK_CONSTRAINT: Columns = &[
    ("chunk_id", Int4),
    ("dimension_slice_id", Int4),
    ("constraint_name", Text),
    ("hypertable_constraint_name", Text),
];

fn constraint_rows(catalog: &StatementCatalog, table: &Table, _: &Hypertable) -> Vec<VirtualRow> {
    let chunks = catalog.chunks_of(table);
    let slices = slice_ids(&chunks);
    let row = |chunk: &Arc<Chunk>| {
        let slice = slices[&chunk.range];
        vec![integer(chunk.id.0), integer(slice.0), text(format!("constraint_{slice}")), NULL_TEXT]
    };
    chunks.iter().map(row).collect()
}

/// A slice has the id of its first chunk.
fn slice_ids(chunks: &[Arc<Chunk>]) -> BTreeMap<TimeRange, ChunkId> {
    let mut ids = BTreeMap::new();
    for chunk in chunks {
        ids.entry(chunk.range).and_modify(|id: &mut ChunkId| *id = chunk.id.min(*id)).or_insert(chunk.id);
    }
    ids
}

const CHUNK: Columns = &[
    ("id", Int4),
    ("hypertable_id", Int4),
    ("schema_name", Text),
    ("table_name", Text),
    ("compressed_chunk_id", Int4),
    ("dropped", Bool),
    ("status", Int4),
    ("osm_chunk", Bool),
    ("creation_time", Timestamptz),
];

/// Only a query of compression asks the data nodes, so the other columns are available while one is down.
fn chunk_view(catalog: StatementCatalog) -> Arc<dyn TableProvider> {
    VirtualTable::provider(row_schema(CHUNK), move |read| {
        let asks = read.iter().any(|column| ["compressed_chunk_id", "status"].contains(&CHUNK[*column].0));
        chunk_rows(catalog.clone(), asks).boxed()
    })
}

async fn chunk_rows(catalog: StatementCatalog, asks: bool) -> Result<Vec<VirtualRow>, SqlError> {
    let mut rows = Vec::new();
    for table in catalog.tables() {
        let Some(hypertable) = table.hypertable() else { continue };
        let chunks = catalog.chunks_of(&table);
        let ids: Vec<_> = chunks.iter().filter(|_| asks).map(|chunk| chunk.id).collect();
        let sizes = if ids.is_empty() { None } else { Some(catalog.maintenance.sizes(ids).await?) };
        rows.extend(chunks.iter().map(|chunk| {
            let size = sizes.as_ref().and_then(|sizes| sizes.get(&chunk.id));
            chunk_row(hypertable, chunk, size.is_some_and(|size| size.is_compressed))
        }));
    }
    Ok(rows)
}

/// A compressed chunk names itself as its compressed chunk, since programs test that column for NULL.
fn chunk_row(hypertable: &Hypertable, chunk: &Chunk, is_compressed: bool) -> VirtualRow {
    vec![
        integer(chunk.id.0),
        integer(hypertable.id),
        text(INTERNAL),
        text(chunk_name(hypertable, chunk.id)),
        if is_compressed { integer(chunk.id.0) } else { ScalarValue::Int32(None) },
        false.into(),
        i32::from(is_compressed).into(),
        false.into(),
        optional_time(chunk.created.map(|at| at.0)),
    ]
}

const CONTINUOUS_AGG: Columns = &[
    ("mat_hypertable_id", Int4),
    ("raw_hypertable_id", Int4),
    ("parent_mat_hypertable_id", Int4),
    ("user_view_schema", Text),
    ("user_view_name", Text),
    ("bucket_width", Int8),
    ("materialized_only", Bool),
    ("finalized", Bool),
];

fn aggregate_row(aggregate: &ResolvedAggregate) -> VirtualRow {
    let ResolvedAggregate { object, continuous, materialization, source, query: _ } = aggregate;
    let is_variable = continuous.bucketing.is_monthly || continuous.bucketing.zone.is_some();
    vec![
        hypertable_id(materialization),
        hypertable_id(source),
        if source.namespace == INTERNAL { hypertable_id(source) } else { ScalarValue::Int32(None) },
        text(&object.namespace),
        text(&object.name),
        ScalarValue::Int64(Some(if is_variable { -1 } else { continuous.bucketing.width })),
        (!continuous.is_real_time).into(),
        true.into(),
    ]
}

const WATERMARK: Columns = &[("mat_hypertable_id", Int4), ("watermark", Int8)];

fn watermark_row(aggregate: &ResolvedAggregate) -> VirtualRow {
    vec![hypertable_id(&aggregate.materialization), aggregate.continuous.refresh_state.watermark.0.into()]
}

fn hypertable_id(table: &Table) -> ScalarValue {
    table.hypertable().map_or(ScalarValue::Int32(None), |hypertable| integer(hypertable.id))
}

fn dimension_id(hypertable: &Hypertable, number: u32) -> ScalarValue {
    integer(u64::from(hypertable.id) * u64::from(DIMENSION_IDS) + u64::from(number))
}

fn integer(id: impl TryInto<i32>) -> ScalarValue {
    ScalarValue::Int32(id.try_into().ok())
}
