//! The identity of an object of the catalog.

use crate::ids::{ChunkId, ColumnId, DatabaseId, GroupId, JobId, NodeId, RoleId, TableId};

/// Key of an object of the catalog.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CatalogObjectKey {
    Table(TableId),
    Group(GroupId),
    Chunk(ChunkId),
    Node(NodeId),
    Setting(String),
    /// By oid.
    Object(u32),
    Role(RoleId),
    /// By the oid of the object.
    Access(u32),
    Job(JobId),
    PendingDdl(u32),
    Comment(u32, ColumnId),
    Database(DatabaseId),
}
