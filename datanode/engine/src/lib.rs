//! The storage engine of one shard. A write becomes a record of its chunk's log (`replica`) in the shard's WAL (`wal`),
//! and is acknowledged once all in-sync replicas synced it. Its rows enter the chunk's memtable (`memtable`). A flush
//! turns them into a segment (`segment`) that the chunk's manifest (`manifest`) names. Old segments may move to the
//! tier (`objects`). [`shard`] drives all of this on one event loop; nothing here knows tokio, DataFusion or SQL.
//!
//! Modules in order; each uses only those above it.

pub mod pace;

pub mod disk;
pub mod layout;

pub mod error;

pub mod nulls;

pub mod objects;
pub mod scan;
pub mod statistics;

pub mod order;
pub mod index;
pub mod keys;

pub mod stored;
pub mod visibility;

pub mod tombstone;
pub mod tombstone_list;
pub mod successors;

pub mod locks;
pub mod resolved;

pub mod record;
pub mod replica;

pub mod wal;

pub mod segment;

pub mod series_choice;
pub mod strategies;

pub mod manifest;
pub mod memtable;

pub mod shard;

#[doc(hidden)]
pub mod arbitrary;

#[cfg(test)]
mod testing;

pub use disk::{Disk, DiskError, DiskFile, LocalDisk, SimulatedDisk};
pub use error::EngineError;
pub use index::{IndexedColumns, SeriesColumns};
pub use objects::{SimulatedObjects, TierBackend, TieredSegment};
pub use replica::{
    CommitDecision, CommitRecord, DecideTransaction, OutcomeQuery, ReplicaWrite, ResolveIntent, TransactionOutcome,
    UndoCommands, WriteMode,
};
pub use resolved::ResolvedSequences;
pub use scan::{
    BucketLimit, BucketMeasure, BucketQuery, ScanSpec, ScanStatistics, SeriesEndSelection, SeriesEndsQuery, SortColumn,
    SortKey, TimeGrid, ValueBound, ZoneValue,
};
pub use shard::{
    AppendedWrite, BandLimits, CaptureFacts, ChunkCapture, ChunkCopy, ChunkForm, ChunkSizes, ChunkSpec,
    CompactionLimits, CompressOutcome, CompressionOrder, CopyPart, DecompressOutcome, DifferenceSpec, DifferenceStream,
    KeyMatches, KeySearch, OpenIntent, OrderBy, PendingAnswer, RecoveryReport, RestoreInput, RestorePart, ScanMemory,
    ScanStream, SegmentBytes, Shard, ShardOptions, ShardStatus, SortedScan, SortedStream, TierOutcome, UnreadScan,
    WriteAck,
};
pub use statistics::{FactAnswer, FactAnswers, SummaryAggregate};
pub use strategies::{BucketSearch, GroupMemory, GroupStates, ReadStrategy, SeriesPredicate, SeriesSearch, SeriesTest};
pub use tombstone::DeletedRows;
