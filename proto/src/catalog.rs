//! The objects of the catalog. Meta owns and changes them; all others read them through a `CatalogView`.

pub use crate::chunk::{Chunk, ChunkCell, ChunkState, PlacementGroup};
pub use crate::command::CatalogObject;
use crate::ids::{CatalogVersion, ProducerId, TableId};
pub use crate::node::{Node, NodeRole, NodeState, PlacementFlags};
pub use crate::object_key::CatalogObjectKey;
pub use crate::setting::ClusterSetting;
pub use crate::table::{
    CHUNK_INTERVAL_US_DEFAULT, Dimension, DimensionDivision, Hypertable, IN_SYNC_MIN_OPTION, PastInterval, PastSlots,
    REPLICATION_FACTOR_DEFAULT, SpaceDimension, Table, TableKind, filled_column_setting,
};

/// The changes from one catalog version to a later one. With `from` 0, a whole catalog.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CatalogDelta {
    pub from: CatalogVersion,
    pub to: CatalogVersion,
    pub changed: Vec<CatalogObject>,
    pub removed: Vec<CatalogObjectKey>,
}

/// A placeholder for the id of the `number`th table, from 0, that a batch of commands creates.
#[must_use]
pub fn table_of_batch(number: usize) -> TableId {
    TableId(u32::MAX - number as u32)
}

/// The reverse of [`table_of_batch`]. `None` for a real id.
#[must_use]
pub fn number_in_batch(table: TableId) -> Option<usize> {
    (table.0 > u32::MAX / 2).then_some((u32::MAX - table.0) as usize)
}

/// The identity that a gateway gets from the catalog when it starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct GatewayProducer {
    pub id: ProducerId,
}
