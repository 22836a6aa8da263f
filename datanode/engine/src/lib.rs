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

pub mod objects;
pub mod scan;
pub mod statistics;

pub mod order;
pub mod index;
pub mod keys;

pub mod stored;
pub mod visibility;

pub mod deletion;
pub mod deletion_list;

pub mod locks;
pub mod settled;

pub mod record;
pub mod replica;

pub mod wal;

pub mod segment;

pub mod series_choice;
pub mod leaf;

pub mod manifest;
pub mod memtable;

pub mod shard;

#[doc(hidden)]
pub mod arbitrary;

#[cfg(test)]
mod testing;

pub use deletion::DeletedRows;
pub use disk::{Disk, DiskError, DiskFile, LocalDisk, SimulatedDisk};
pub use error::EngineError;
pub use index::{Indexes, SeriesColumns};
pub use leaf::{BucketSearch, GroupMemory, GroupStates, SeriesPredicate, SeriesSearch, SeriesTest, Want};
pub use objects::{Object, Objects, SimulatedObjects};
pub use replica::{Answer, Decide, Decision, Question, Resolve, Undo, Verdict, Write, WriteMode};
pub use scan::{Bound, Buckets, Ends, Grid, Measure, Scan, ScanStatistics, Series, SortColumn, SortKey, Top, Value};
pub use settled::Settled;
pub use shard::{
    AppendedWrite, Capture, ChunkCopy, ChunkForm, ChunkSizes, ChunkSpec, CompactionLimits, CompressOutcome,
    CompressionOrder, CopyPart, DecompressOutcome, Difference, DifferenceSpec, Image, ImageFacts, ImagePart,
    KeyMatches, KeySearch, OpenStage, OrderBy, RecoveryReport, ScanMemory, ScanStream, SegmentBytes, Shard,
    ShardOptions, ShardStatus, SortedScan, SortedStream, TierOutcome, Unread, Written,
};
pub use statistics::{Answered, Fact, Facts};
