//! Resolves a `regclass` by name or OID to a table or a chunk of a hypertable. A continuous aggregate stands for its
//! materialization.

use std::sync::Arc;

use meridian_planner_base::error::SqlError;
use meridian_planner_syntax::name::QualifiedName;
use meridian_proto::ChunkId;
use meridian_proto::catalog::{Chunk, ChunkState, Hypertable, Table};
use meridian_proto::compression::Compression;
pub(crate) use meridian_proto::continuous::INTERNAL;
use meridian_proto::release::ClusterVersion;
use meridian_proto::sqlstate::{HYPERTABLE_NOT_EXIST, INVALID_PARAMETER_VALUE, UNDEFINED_TABLE};

use crate::continuous::ResolvedAggregate;
use crate::statement_catalog::{StatementCatalog, without_hidden};

#[derive(Clone, Debug)]
pub enum TableOrChunk {
    Table(Arc<Table>),
    Chunk(Arc<Table>, Arc<Chunk>),
}

/// The name that TimescaleDB gives a chunk of a distributed hypertable.
pub(crate) fn chunk_name(hypertable: &Hypertable, chunk: ChunkId) -> String {
    format!("_dist_hyper_{}_{chunk}_chunk", hypertable.id)
}

/// The chunk's name with its schema. A `regclass` is shown like this unless `search_path` includes the schema.
pub fn qualified_chunk_name(hypertable: &Hypertable, chunk: ChunkId) -> String {
    format!("{INTERNAL}.{}", chunk_name(hypertable, chunk))
}

/// The hypertable's and chunk's numbers in a chunk's name. Scripts for a single node leave out `_dist`.
fn parse_chunk_name(name: &str) -> Option<(u32, ChunkId)> {
    let (hypertable, chunk) =
        name.strip_prefix("_dist").unwrap_or(name).strip_circumfix("_hyper_", "_chunk")?.split_once('_')?;
    Some((hypertable.parse().ok()?, ChunkId(chunk.parse().ok()?)))
}

impl TableOrChunk {
    /// The name without its schema, as in messages.
    pub(crate) fn name(&self) -> String {
        match self {
            Self::Table(table) => table.name.clone(),
            Self::Chunk(table, chunk) => {
                table.hypertable().map_or_else(|| table.name.clone(), |h| chunk_name(h, chunk.id))
            }
        }
    }
}

impl StatementCatalog {
    /// # Errors
    /// 42P01 if there is no such relation, 42602 if the text is not a valid name.
    pub(crate) fn relation(&self, text: &str) -> Result<TableOrChunk, SqlError> {
        if let Ok(oid) = text.trim().parse::<u32>() {
            return self.relation_by_oid(oid);
        }
        let name = QualifiedName::parse_in(&self.database, text)?;
        let found = self.named_chunk(&name).or_else(|| self.storage(&name).map(TableOrChunk::Table));
        found.ok_or_else(|| name.not_found())
    }

    fn relation_by_oid(&self, oid: u32) -> Result<TableOrChunk, SqlError> {
        let table = self.tables().into_iter().find(|table| table.id.0 == oid).map(TableOrChunk::Table);
        let chunk = || self.chunk(self.view.chunks().find(|chunk| chunk.oid == oid)?);
        let missing = || SqlError::new(UNDEFINED_TABLE, format!("relation with OID {oid} does not exist"));
        let stored = || Some(TableOrChunk::Table(self.aggregate_by_oid(oid)?.materialization));
        table.or_else(stored).or_else(chunk).ok_or_else(missing)
    }

    pub fn named_chunk(&self, QualifiedName { schema, name }: &QualifiedName) -> Option<TableOrChunk> {
        let (_, id) = parse_chunk_name(name).filter(|_| schema.as_deref() == Some(INTERNAL))?;
        // Compared with the chunk's real name. Others could be parsed to the same numbers, such as one with leading
        // zeros.
        self.chunk(self.view.chunk(id)?).filter(|relation| relation.name().ends_with(name))
    }

    fn chunk(&self, chunk: &Arc<Chunk>) -> Option<TableOrChunk> {
        let table = self.view.table(chunk.table)?;
        let table = self.overlay.table(table)?;
        let is_there = chunk.state == ChunkState::Active && table.hypertable().is_some();
        is_there.then(|| TableOrChunk::Chunk(table, Arc::clone(chunk)))
    }

    /// Finds the hypertable with this name.
    ///
    /// # Errors
    /// TS001 for a table that is not a hypertable.
    pub(crate) fn hypertable(&self, text: &str) -> Result<Arc<Table>, SqlError> {
        match self.relation(text)? {
            TableOrChunk::Table(table) if table.hypertable().is_some() => Ok(table),
            other => {
                let message = format!("\"{}\" is not a hypertable or a continuous aggregate", other.name());
                Err(SqlError::new(HYPERTABLE_NOT_EXIST, message)
                    .with_hint("The operation is only possible on a hypertable or continuous aggregate."))
            }
        }
    }

    /// Finds the continuous aggregate with this name, which must belong to the statement's role.
    pub fn owned_aggregate(&self, text: &str) -> Result<ResolvedAggregate, SqlError> {
        let relation = self.relation(text)?;
        let found = if let TableOrChunk::Table(table) = &relation { self.aggregate_in(table.id) } else { None };
        let other = || {
            SqlError::new(
                INVALID_PARAMETER_VALUE,
                format!("relation \"{}\" is not a continuous aggregate", relation.name()),
            )
        };
        let aggregate = found.ok_or_else(other)?;
        self.check_owner(aggregate.object.oid, "view", &aggregate.object.name).map(|()| aggregate)
    }

    /// Names of the data nodes to which a table is limited; empty if it may use all.
    pub fn chosen_nodes(&self, table: &Table) -> Vec<String> {
        let Some(group) = self.view.group(table.group) else { return Vec::new() };
        group.pinned().into_iter().flatten().filter_map(|id| Some(self.view.node(id)?.name.clone())).collect()
    }

    /// The chunks of a table in the order of their creation. Within `distributed_exec`, those of one node.
    pub fn chunks_of(&self, table: &Table) -> Vec<Arc<Chunk>> {
        let active = self.view.chunks_of(table.id).filter(|chunk| chunk.state == ChunkState::Active);
        let mut chunks: Vec<_> =
            active.filter(|chunk| self.overlay.node.is_none_or(|node| chunk.primary == node)).cloned().collect();
        chunks.sort_unstable_by_key(|chunk| chunk.id);
        chunks
    }

    /// The transaction's own compression settings for a chunk's table, which data nodes do not know yet.
    pub(crate) fn uncommitted_compression(&self, chunk: ChunkId) -> Option<Compression> {
        if self.view.cluster_version() < ClusterVersion::THIRD {
            return None;
        }
        let own = self.overlay.altered.get(&self.view.chunk(chunk)?.table)?;
        own.hypertable()?.compression.clone()
    }

    /// All tables, sorted by schema and name.
    pub fn tables(&self) -> Vec<Arc<Table>> {
        let mut tables: Vec<_> =
            self.view.tables().filter_map(|table| self.overlay.table(table)).map(without_hidden).collect();
        tables.sort_by(|one, other| (&one.namespace, &one.name).cmp(&(&other.namespace, &other.name)));
        tables
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn chunk_names_are_read_as_they_are_written() {
        assert_eq!(parse_chunk_name("_dist_hyper_1_100_chunk"), Some((1, ChunkId(100))));
        for name in ["_dist_hyper_1_chunk", "_dist_hyper__1_chunk", "_dist_hyper_1_x_chunk", "t"] {
            assert_eq!(parse_chunk_name(name), None, "{name}");
        }
    }
}
