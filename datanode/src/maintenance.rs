//! Maintenance of whole chunks on their shard: compress, decompress, sizes.

use meridian_cluster::{MaintenanceKind, MaintenanceOutcome};
use meridian_engine::{CompressOutcome, CompressionOrder, DecompressOutcome, OrderBy, Shard};
use meridian_proto::catalog::{Hypertable, Table};
use meridian_proto::sqlstate::FEATURE_NOT_SUPPORTED;
use meridian_proto::{ChunkId, ColumnId, Rejection, Ts, wire};

use crate::request::{ChunkRef, MaintainCall};

/// A rewrite of a chunk that the table's settings allow.
pub struct ChunkRewrite {
    maintenance: MaintenanceKind,
    chunk: ChunkRef,
    /// Sort order for compressed rows; `None` when compression is not enabled.
    order: Option<CompressionOrder>,
}

impl ChunkRewrite {
    /// # Errors
    /// 0A000 when compression is not enabled.
    pub fn try_new(call: MaintainCall, table: &Table) -> Result<Self, Rejection> {
        let MaintainCall { maintenance, chunk, compression, .. } = call;
        let order = table.hypertable().and_then(|stored| {
            let compression = compression.or_else(|| stored.compression.clone());
            order_of(table, &Hypertable { compression, ..stored.clone() })
        });
        // A compressed chunk can be decompressed even if compression was disabled since.
        if order.is_none() && maintenance != MaintenanceKind::Decompress {
            return Err(Rejection::catalog(
                FEATURE_NOT_SUPPORTED,
                format!("compression not enabled on \"{}\"", table.name),
            ));
        }
        Ok(Self { maintenance, chunk, order })
    }

    /// Runs the rewrite on the shard. Returns when the manifest lists the new segments. A compression merges the commit
    /// timestamps up to `floor` (R38).
    pub async fn run(self, shard: Shard, floor: Ts) -> Result<MaintenanceOutcome, Rejection> {
        let ChunkRef { chunk, epoch } = self.chunk;
        let before = shard.chunk_sizes(chunk);
        let was_compressed = before.as_ref().is_some_and(|sizes| sizes.is_compressed);
        let has_new_rows = before.as_ref().is_some_and(|sizes| sizes.has_uncompressed_rows);
        let is_due = match self.maintenance {
            MaintenanceKind::Compress => !was_compressed,
            MaintenanceKind::Recompress => was_compressed && has_new_rows,
            MaintenanceKind::Decompress | MaintenanceKind::Tier | MaintenanceKind::Purge => false,
        };
        let changed = match (self.maintenance, self.order) {
            (_, Some(order)) if is_due => {
                shard.raise_floor(chunk, epoch, floor).await?;
                shard.compress(chunk, epoch, order).await? != CompressOutcome::AlreadyCompressed
            }
            (MaintenanceKind::Decompress, _) if was_compressed => {
                shard.decompress(chunk, epoch).await? == DecompressOutcome::Decompressed
            }
            _ => false,
        };
        Ok(MaintenanceOutcome { changed, was_compressed })
    }
}

/// Sizes of the chunks. A chunk without files has size 0.
pub fn sizes_on(shard: &Shard, chunks: &[ChunkId]) -> Vec<(ChunkId, wire::ChunkSizes)> {
    let filter = |(column, bytes): (ColumnId, u64)| wire::FilterBytes { column: column.0.into(), bytes };
    let chunk_report = |chunk: &ChunkId| {
        let sizes = shard.chunk_sizes(*chunk).map(|sizes| wire::ChunkSizes {
            chunk: chunk.0,
            rows: sizes.rows,
            dead_rows: sizes.dead_rows,
            bytes: sizes.bytes,
            segments: sizes.segments,
            is_compressed: sizes.is_compressed,
            has_uncompressed_rows: sizes.has_uncompressed_rows,
            bytes_before: sizes.bytes_before_compression.unwrap_or(0),
            bytes_after: sizes.compressed_bytes,
            tiered_rows: sizes.tiered_rows,
            tiered_bytes: sizes.tiered_bytes,
            filters: shard.filter_bytes(*chunk).into_iter().map(filter).collect(),
        });
        (*chunk, sizes.unwrap_or(wire::ChunkSizes { chunk: chunk.0, ..Default::default() }))
    };
    chunks.iter().map(chunk_report).collect()
}

/// The compression settings as positions in the table. Without segment-by columns, the order is that of flushes.
pub fn order_of(table: &Table, hypertable: &Hypertable) -> Option<CompressionOrder> {
    let settings = hypertable.compression.as_ref()?;
    let position = |column: ColumnId| table.schema.position_of(column);
    let segment_by: Vec<usize> = if settings.segment_by.is_empty() {
        let ordered = |column: &ColumnId| settings.order_by.iter().any(|by| by.column == *column);
        hypertable.series_columns().into_iter().filter(|column| !ordered(column)).filter_map(position).collect()
    } else {
        settings.segment_by.iter().copied().filter_map(position).collect()
    };
    let order_by = settings.order_by.iter().filter_map(|by| {
        Some(OrderBy { column: position(by.column)?, descending: by.descending, nulls_first: by.nulls_first })
    });
    Some(CompressionOrder { segment_by, order_by: order_by.collect() })
}

#[cfg(test)]
mod tests {
    use meridian_proto::catalog::{SpaceDimension, TableKind};
    use meridian_proto::compression::{self, Compression};
    use meridian_proto::schema::{Column, TableSchema};
    use meridian_proto::{CatalogVersion, Epoch, GroupId, SchemaVersion, SqlType, TableId};

    use super::*;

    fn table(compression: Option<Compression>) -> Table {
        let column = |id, name: &str, sql_type| Column {
            id: ColumnId(id),
            name: name.to_owned(),
            sql_type,
            not_null: id == 3,
            default: None,
            modifier: None,
            missing: None,
            collation: None,
        };
        let columns = vec![
            column(2, "host", SqlType::Text),
            column(3, "time", SqlType::Timestamptz),
            column(5, "rack", SqlType::Int4),
        ];
        Table {
            database: meridian_proto::DatabaseId::MAIN,
            skips_foreign_keys: false,
            row_security: Box::default(),
            id: TableId(16_384),
            namespace: "public".to_owned(),
            name: "cpu".to_owned(),
            schema: TableSchema { version: SchemaVersion(1), columns },
            kind: TableKind::Hypertable(Hypertable {
                id: 1,
                time_column: ColumnId(3),
                chunk_interval_us: 1,
                past_intervals: vec![],
                past_slots: vec![],
                chosen: meridian_proto::chosen_slots::ChosenSlots::default(),
                series: None,
                integer_now: None,
                space: vec![SpaceDimension { column: ColumnId(2), cells: 4 }],
                declared: vec![],
                compression,
            }),
            group: GroupId(1),
            replication_factor: 1,
            in_sync_min: 1,
            created: CatalogVersion(1),
            constraints: vec![],
            last_column: ColumnId(9),
            generated: vec![],
        }
    }

    fn settings(segment_by: &[u16], order_by: &[(u16, bool, bool)]) -> Compression {
        let order = |(column, descending, nulls_first): &(u16, bool, bool)| compression::OrderBy {
            column: ColumnId(*column),
            descending: *descending,
            nulls_first: *nulls_first,
        };
        Compression {
            segment_by: segment_by.iter().copied().map(ColumnId).collect(),
            order_by: order_by.iter().map(order).collect(),
        }
    }

    #[test]
    fn compression_order_follows_settings_or_space_key() {
        let order = |settings: Compression| {
            let table = table(Some(settings));
            let order = order_of(&table, table.hypertable().unwrap()).unwrap();
            let by = order.order_by.iter().map(|by| (by.column, by.descending, by.nulls_first)).collect::<Vec<_>>();
            (order.segment_by, by)
        };
        assert_eq!(order(settings(&[], &[(3, true, true)])), (vec![0], vec![(1, true, true)]));
        assert_eq!(order(settings(&[5], &[(3, true, false)])), (vec![2], vec![(1, true, false)]));
        assert_eq!(order(settings(&[], &[(2, false, false), (3, true, true)])).0, Vec::<usize>::new());
    }

    #[test]
    fn only_a_table_with_compression_enabled_is_compressed() {
        let chunk = ChunkRef { chunk: ChunkId(1), epoch: Epoch(1) };
        let call = |maintenance| MaintainCall { version: CatalogVersion(1), chunk, maintenance, compression: None };
        let rejection = ChunkRewrite::try_new(call(MaintenanceKind::Compress), &table(None)).err().unwrap();
        assert_eq!(rejection.to_string(), "compression not enabled on \"cpu\"");
        assert!(ChunkRewrite::try_new(call(MaintenanceKind::Decompress), &table(None)).is_ok());
    }
}
