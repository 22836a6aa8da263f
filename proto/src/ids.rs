//! Ids. Each kind is a type of its own, so that two of them cannot be swapped in a call.

use std::fmt;

pub use meridian_types::FIRST_OID;

macro_rules! identity {
    ($(#[$doc:meta])* $name:ident($raw:ty)) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub $raw);

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl From<$raw> for $name {
            fn from(raw: $raw) -> Self {
                Self(raw)
            }
        }

        impl From<$name> for $raw {
            fn from(id: $name) -> $raw {
                id.0
            }
        }
    };
}

identity!(
    /// A process of the cluster with one role. Assigned once by the catalog, never reused.
    NodeId(u64)
);
identity!(
    /// A shard within one data node, from 0.
    ShardId(u16)
);
identity!(
    /// A table: its PostgreSQL OID, at least [`FIRST_OID`].
    TableId(u32)
);
identity!(
    /// A role, by its PostgreSQL OID.
    RoleId(u32)
);
identity!(
    /// A job, numbered from [`FIRST_JOB`](crate::job::FIRST_JOB).
    JobId(u32)
);
identity!(
    /// A column within its table, from 1, never reused: PostgreSQL's `attnum`.
    ColumnId(u16)
);
identity!(
    /// A placement group.
    GroupId(u32)
);
identity!(
    /// A hash cell of a space key.
    Slot(u32)
);
identity!(
    /// A time x space cell of a table.
    ChunkId(u64)
);
identity!(
    /// An immutable file of a chunk, counted per chunk.
    SegmentId(u64)
);
identity!(
    /// Number of a chunk's replica configuration; a higher one fences the lower ones.
    Epoch(u64)
);
identity!(
    /// Position in a chunk's replicated log, from 1, equal on all replicas. 0 is before the first record.
    Lsn(u64)
);
identity!(
    /// Oracle timestamp. 0 is before everything.
    Ts(u64)
);
identity!(
    /// Version of the catalog: the index of the last Raft entry that changed it.
    CatalogVersion(u64)
);
identity!(
    /// Version of one table's schema, from 1.
    SchemaVersion(u32)
);
identity!(
    /// Start of a node's process, counted on its disk and in meta.
    Incarnation(u64)
);
identity!(
    /// Nonce of one start of a process. It differs for a process that was started on a copy of the same directory.
    StartNonce(u64)
);
identity!(
    /// One start of a gateway, for deduplication. The catalog assigns a new one at each start.
    ProducerId(u64)
);
identity!(
    /// A transaction of one producer, from 1.
    Sequence(u64)
);
identity!(
    /// A statement within its transaction, from 0. A statement sees the write intents of earlier statements in it.
    CommandId(u32)
);

impl StartNonce {
    /// No nonce. Data nodes have none, nor do directories of releases without nonces.
    pub const NONE: Self = Self(0);

    #[must_use]
    pub fn is_set(self) -> bool {
        self != Self::NONE
    }
}

/// A database, by its OID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct DatabaseId(pub u32);

impl DatabaseId {
    /// The database `meridian`. It has all objects of the releases that knew no other.
    pub const MAIN: Self = Self(5);
    pub const POSTGRES: Self = Self(12);
    pub const TEMPLATE0: Self = Self(4);
    pub const TEMPLATE1: Self = Self(1);

    /// Messages of those releases name no database, so 0 stands for [`Self::MAIN`].
    #[must_use]
    pub fn of_wire(raw: u32) -> Self {
        if raw == 0 { Self::MAIN } else { Self(raw) }
    }

    #[must_use]
    pub fn wire(self) -> u32 {
        if self == Self::MAIN { 0 } else { self.0 }
    }
}

impl Default for DatabaseId {
    fn default() -> Self {
        Self::MAIN
    }
}

/// Random id of the cluster, created at `cluster init` and written into every data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct ClusterId(pub u128);

impl fmt::Display for ClusterId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

/// A transaction's identity, carried by every message that appends (R10).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct TransactionId {
    pub producer: ProducerId,
    pub sequence: Sequence,
}

impl fmt::Display for TransactionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.producer, self.sequence)
    }
}

impl Lsn {
    /// The next position.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}

impl Epoch {
    /// The epoch of the next configuration.
    #[must_use]
    pub fn next(self) -> Self {
        Self(self.0 + 1)
    }
}
