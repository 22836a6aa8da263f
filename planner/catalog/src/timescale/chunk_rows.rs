//! Drops the chunks of a hypertable, and gives the rows of the functions about their sizes.
//! Columns and their meaning are TimescaleDB's (`sql/size_utils.sql`). Out-of-line values are part of segments
//! here, so their own size is 0. Indexes are the filters within segments.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::scalar::ScalarValue;
use meridian_cluster::ChunkSizes;
use meridian_planner_base::environment::StatementEnvironment;
use meridian_planner_base::error::SqlError;
use meridian_proto::catalog::{Chunk, Hypertable, Table};
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::sqlstate::INTERNAL_ERROR;
use meridian_proto::{ChunkId, NodeId};

use crate::relation::{INTERNAL, TableOrChunk, chunk_name};
use crate::statement_catalog::StatementCatalog;
use crate::virtual_table::{VirtualRow, count, text};

/// A function about sizes.
#[derive(Clone, Copy, Debug)]
pub(super) enum SizeFunction {
    ChunkCompression,
    HypertableCompression,
    Hypertable,
    /// The hypertable on all nodes together.
    Total,
    Chunks,
}

impl StatementCatalog {
    /// A relation that is not a hypertable has no rows.
    pub(super) async fn size_rows(&self, sizes: SizeFunction, relation: &str) -> Result<Vec<VirtualRow>, SqlError> {
        let TableOrChunk::Table(table) = self.relation(relation)? else { return Ok(vec![]) };
        let Some(hypertable) = table.hypertable() else { return Ok(vec![]) };
        let look = SizeSnapshot::take(self, &table, hypertable).await?;
        Ok(match sizes {
            SizeFunction::ChunkCompression => look.compression_stats(),
            SizeFunction::HypertableCompression => look.compression_sums(),
            SizeFunction::Hypertable => look.detailed_size(self),
            SizeFunction::Total => vec![parts_of(look.chunks.iter().map(|(.., sizes)| sizes)).into()],
            SizeFunction::Chunks => look.chunk_sizes(),
        })
    }

    /// Drops chunks by one entry of the catalog (R14), or with the open transaction. Returns the dropped ones.
    /// It first waits for dumps of the table, whose snapshots would lose the rows (R32).
    pub async fn drop_chunks(
        &self,
        table: &Table,
        chunks: &[Arc<Chunk>],
        environment: &StatementEnvironment,
    ) -> Result<Vec<ChunkId>, SqlError> {
        if chunks.is_empty() {
            return Ok(vec![]);
        }
        self.audit_call(Some(&format!("{}.{}", table.namespace, table.name)));
        environment.wait_for_readers(table.id).await?;

        let chunks: Vec<ChunkId> = chunks.iter().map(|chunk| chunk.id).collect();
        if let Some(deferred) = &self.deferred {
            deferred.push(MetaCommand::DropChunks { table: table.id, chunks: chunks.clone() });
            return Ok(chunks);
        }
        if let Some(backups) = &self.backups
            && let Some(warning) = Box::pin(backups.runner.archive_before_removal()).await
        {
            environment.send_notice("WARNING", warning, None);
        }
        match self.change_now(MetaCommand::DropChunks { table: table.id, chunks }).await? {
            CommandReply::Chunks(dropped) => Ok(dropped),
            other => Err(SqlError::new(INTERNAL_ERROR, format!("unexpected drop_chunks result: {other:?}"))),
        }
    }
}

/// The sizes of a hypertable's chunks at one moment.
struct SizeSnapshot<'a> {
    table: &'a Table,
    hypertable: &'a Hypertable,
    /// The chunks, each with the name of its primary's node and its sizes.
    chunks: Vec<(Arc<Chunk>, String, ChunkSizes)>,
}

impl<'a> SizeSnapshot<'a> {
    async fn take(catalog: &StatementCatalog, table: &'a Table, hypertable: &'a Hypertable) -> Result<Self, SqlError> {
        let sizes = catalog.sizes_of(table).await?;
        // A chunk without sizes was dropped meanwhile.
        let to_row = |chunk: Arc<Chunk>| {
            let sizes = sizes.get(&chunk.id)?.clone();
            let node = node_name(catalog, chunk.primary);
            Some((chunk, node, sizes))
        };
        let chunks = catalog.chunks_of(table).into_iter().filter_map(to_row).collect();
        Ok(Self { table, hypertable, chunks })
    }

    fn compression_stats(&self) -> Vec<VirtualRow> {
        if self.hypertable.compression.is_none() {
            return vec![];
        }
        let row = |(chunk, node, sizes): &(Arc<Chunk>, String, ChunkSizes)| {
            let status = if sizes.is_compressed { "Compressed" } else { "Uncompressed" };
            let name = chunk_name(self.hypertable, chunk.id);
            let mut row = vec![text(INTERNAL), text(name), text(status)];
            let known = sizes.is_compressed;
            row.extend(parts(known.then_some(sizes.bytes_before)));
            row.extend(parts(known.then_some(sizes.bytes_after)));
            row.push(text(node.clone()));
            row
        };
        self.chunks.iter().map(row).collect()
    }

    /// One row for each node with chunks. The sums cover compressed chunks only, and are NULL without any.
    fn compression_sums(&self) -> Vec<VirtualRow> {
        #[derive(Default)]
        struct Sums {
            chunks: u64,
            compressed: u64,
            before: u64,
            after: u64,
        }
        if self.hypertable.compression.is_none() {
            return vec![];
        }
        let mut nodes: BTreeMap<&str, Sums> = BTreeMap::new();
        for (_, node, sizes) in &self.chunks {
            let sums = nodes.entry(node).or_default();
            sums.chunks += 1;
            if sizes.is_compressed {
                sums.compressed += 1;
                sums.before += sizes.bytes_before;
                sums.after += sizes.bytes_after;
            }
        }
        let row = |(node, sums): (&str, Sums)| {
            let known = sums.compressed > 0;
            let mut row = vec![count(sums.chunks), count(sums.compressed)];
            row.extend(parts(known.then_some(sums.before)));
            row.extend(parts(known.then_some(sums.after)));
            row.push(text(node));
            row
        };
        nodes.into_iter().map(row).collect()
    }

    /// One row for each data node of the table, and one without a name for the access node, which has no rows.
    fn detailed_size(&self, catalog: &StatementCatalog) -> Vec<VirtualRow> {
        let mut nodes = data_nodes_of(catalog, self.table);
        nodes.extend(self.chunks.iter().map(|(_, node, _)| node.clone()));
        let row = |node: Option<String>| {
            let own = self.chunks.iter().filter(|(_, primary, _)| Some(primary) == node.as_ref());
            let mut row: VirtualRow = parts_of(own.map(|(.., sizes)| sizes)).into();
            row.push(ScalarValue::Utf8(node));
            row
        };
        nodes.into_iter().map(Some).chain([None]).map(row).collect()
    }

    fn chunk_sizes(&self) -> Vec<VirtualRow> {
        let row = |(chunk, node, sizes): &(Arc<Chunk>, String, ChunkSizes)| {
            let mut row = vec![text(INTERNAL), text(chunk_name(self.hypertable, chunk.id))];
            row.extend(parts_of([sizes].into_iter()));
            row.push(text(node.clone()));
            row
        };
        self.chunks.iter().map(row).collect()
    }
}

/// Sizes of the table, its indexes, its out-of-line values, and their sum.
fn parts_of<'a>(chunks: impl Iterator<Item = &'a ChunkSizes>) -> [ScalarValue; 4] {
    let (all, indexes) = chunks.fold((0, 0), |sums, sizes| (sums.0 + sizes.bytes, sums.1 + sizes.index_bytes()));
    [all - indexes, indexes, 0, all].map(count)
}

/// The same before or after a compression, where indexes count as part of the table.
fn parts(bytes: Option<u64>) -> [ScalarValue; 4] {
    let known = |value: u64| bytes.map_or(ScalarValue::Int64(None), |_| count(value));
    let all = bytes.unwrap_or_default();
    [known(all), known(0), known(0), known(all)]
}

pub(crate) fn node_name(catalog: &StatementCatalog, node: NodeId) -> String {
    catalog.view.node(node).map_or_else(|| node.to_string(), |node| node.name.clone())
}

/// Names of the data nodes that are attached to a table, sorted.
pub(crate) fn data_nodes_of(catalog: &StatementCatalog, table: &Table) -> BTreeSet<String> {
    let group = catalog.view.group(table.group);
    let nodes = catalog.view.data_nodes().filter(|node| group.is_some_and(|group| group.is_attached(node.id)));
    nodes.map(|node| node.name.clone()).collect()
}
