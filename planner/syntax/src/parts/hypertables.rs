//! The calls and options that define a hypertable.

use crate::name::QualifiedName;

/// `ALTER TABLE ... SET (timescaledb.compress ...)`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlterCompression {
    pub table: QualifiedName,
    pub if_exists: bool,
    pub options: CompressionOptions,
}

/// TimescaleDB's options of a hypertable, as written. An option that is `None` stays as it is.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CompressionOptions {
    pub compress: Option<bool>,
    pub segment_by: Option<String>,
    pub order_by: Option<String>,
    /// The columns of `sparse_index`.
    pub indexed: Option<Vec<String>>,
    pub is_direct: Option<bool>,
    pub chunk_interval: Option<ChunkInterval>,
    /// Whether this is a RESET, which does not enable compression.
    pub is_reset: bool,
}

/// A call of `create_hypertable` or `create_distributed_hypertable`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HypertableCall {
    /// Name of the called function.
    pub function: &'static str,
    /// Whether the call has the form with `by_range`, which returns only (hypertable_id, created).
    pub generalized: bool,
    pub table: QualifiedName,
    pub time_column: String,
    /// Columns for partitioning by hash, each with its number of partitions if that was given.
    pub space: Vec<(String, Option<u32>)>,
    pub interval: Option<ChunkInterval>,
    pub replication_factor: Option<i64>,
    pub data_nodes: Vec<String>,
    pub if_not_exists: bool,
    pub migrate_data: bool,
    pub create_default_indexes: bool,
}

/// A call of `add_dimension` or `set_number_partitions`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SpaceCall {
    pub function: &'static str,
    /// Whether the call has the form with `by_hash` or `by_range`, which returns only (dimension_id, created).
    pub generalized: bool,
    pub table: QualifiedName,
    /// Column of the new dimension; `None` for `set_number_partitions`.
    pub added: Option<String>,
    /// Dimension that gets another number of partitions; `None` for the only one.
    pub dimension: Option<String>,
    pub partitioning: DimensionMethod,
    pub if_not_exists: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DimensionMethod {
    /// Number of partitions.
    Hash(u32),
    Range(ChunkInterval),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ChunkInterval {
    /// An INTERVAL, in microseconds.
    Us(i64),
    /// An integer: microseconds for a timestamp dimension, the column's own units for an integer dimension.
    Integer(i64),
}
