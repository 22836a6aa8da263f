//! Statements about continuous aggregates.

use std::sync::Arc;

use meridian_proto::TimeRange;
use sqlparser::ast;

use super::hypertables::{ChunkInterval, CompressionOptions};
use super::table_changes::TableAction;
use crate::name::QualifiedName;

#[derive(Clone, Debug)]
pub enum ContinuousStatement {
    Create(NewAggregate),
    Alter {
        name: QualifiedName,
        if_exists: bool,
        change: AggregateChange,
    },
    Drop {
        names: Vec<QualifiedName>,
        if_exists: bool,
        cascade: bool,
    },
    /// The work of `refresh_continuous_aggregate` or of a policy, with evaluated arguments.
    Refresh(RefreshCall),
}

#[derive(Clone, Debug)]
pub struct NewAggregate {
    pub name: QualifiedName,
    /// Names of the first columns.
    pub columns: Vec<String>,
    pub query: Arc<ast::Query>,
    /// Name of an existing table for the rows.
    pub materialization: Option<String>,
    pub chunk_interval: Option<ChunkInterval>,
    pub is_real_time: bool,
    pub has_rows: bool,
    pub if_not_exists: bool,
}

#[derive(Clone, Debug)]
pub enum AggregateChange {
    Options { is_real_time: Option<bool>, compression: Option<CompressionOptions> },
    Actions(Vec<TableAction>),
}

#[derive(Clone, Copy, Debug)]
pub struct RefreshCall {
    /// OID of the aggregate.
    pub view: u32,
    /// Whole buckets.
    pub window: TimeRange,
    /// Whether buckets are computed again even if their source has not changed.
    pub is_forced: bool,
}
