//! Options of a shard, and the requests and answers of its chunks.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use meridian_proto::durations::DurationHistogram;
use meridian_proto::replicas::ReplicaSet;
use meridian_proto::schema::TableSchema;
use meridian_proto::{ChunkId, ClusterId, NodeId, ShardId, TableId, Ts};

use super::bands::BandLimits;
use super::pick::CompactionLimits;
use crate::manifest::ManifestOwner;
use crate::objects::TierBackend;
use crate::record::SpecBody;
use crate::replica::ReplicaLimits;
use crate::scan::SortKey;
use crate::segment::{PageCacheFigures, SegmentLimits};
use crate::wal::TornBatch;

/// Default size of the page cache. It holds 40 million rows of the TSBS shape with whole numbers (3.2 bytes each),
/// which 4000 hosts send in 28 hours at one row every 10 seconds; or 11 million with two decimals (11.5 bytes each).
pub const PAGE_CACHE_BYTES_MAX_DEFAULT: usize = 128 << 20;

#[derive(Clone, Debug)]
pub struct ShardOptions {
    pub shard: ShardId,
    /// Directory of this shard alone; created when it is missing.
    pub directory: PathBuf,
    pub cluster: ClusterId,
    pub node: NodeId,
    /// Memory of rows in memtables, in flushes and on their way into the log. Flushes begin when half of it is used;
    /// writes wait when all of it is.
    pub memtable_bytes_max: usize,
    /// Memory of undecided transactions' rows. Above this limit they are flushed into runs on disk.
    pub intent_bytes_max: usize,
    /// Size of a log file; one is in use and up to two are kept ready.
    pub wal_file_bytes: usize,
    /// Size of the log above which the chunk with the oldest record is flushed, so that a restart has little to read.
    pub wal_bytes_max: u64,
    /// Age at which rows are flushed.
    pub flush_age: Duration,
    /// How long deleted rows are kept for snapshots from before their deletion.
    pub history: Duration,
    /// How much longer they may stay, while they are too few to be worth a rewrite.
    pub purge_delay: Duration,
    /// Memory of the tombstones that are listed until their purge. Above it, writes that delete rows are rejected.
    pub tombstone_bytes_max: usize,
    /// How long a write or a scan waits for memory before it is rejected.
    pub memory_wait: Duration,
    /// Memory of compaction and compression.
    pub rewrite_bytes_max: usize,
    pub compaction: CompactionLimits,
    pub bands: BandLimits,
    /// Limits of a row group in a plain table with an index. A look-up decodes one such row group.
    pub small_row_group: SegmentLimits,
    pub replication: ReplicaLimits,
    /// Memory of decoded row groups of all scans together.
    pub scan_bytes_max: usize,
    /// Memory of the cache for pages read from segments.
    pub page_cache_bytes_max: usize,
    /// Limits of the open segments: memory of their footers, and number of files.
    pub open_bytes_max: usize,
    pub open_files_max: usize,
    /// The tier; `None` on a node without one.
    pub objects: Option<Arc<dyn TierBackend>>,
}

impl ShardOptions {
    /// Defaults for a shard of a node with a few GiB of memory.
    #[must_use]
    pub fn new(shard: ShardId, directory: PathBuf, cluster: ClusterId, node: NodeId) -> Self {
        Self {
            shard,
            directory,
            cluster,
            node,
            memtable_bytes_max: 256 << 20,
            intent_bytes_max: 32 << 20,
            wal_file_bytes: 64 << 20,
            // Four times what flushes leave in memory: about a second of reading at a restart.
            wal_bytes_max: 512 << 20,
            flush_age: Duration::from_secs(600),
            history: Duration::from_secs(600),
            purge_delay: Duration::from_secs(24 * 3600),
            // 16 bytes for each of 64 million rows.
            tombstone_bytes_max: 1 << 30,
            memory_wait: Duration::from_secs(5),
            // Half of it for row groups of nine segments, 13 MiB each in the TSBS shape; the rest for the rows that are
            // written.
            rewrite_bytes_max: 256 << 20,
            compaction: CompactionLimits::default(),
            bands: BandLimits::default(),
            // One batch of a scan, and 128 KiB in any column: some 100 us of decoding.
            small_row_group: SegmentLimits { row_group_rows_max: 8192, row_group_bytes_max: 1 << 20 },
            replication: ReplicaLimits::default(),
            // Twenty row groups of 13 MiB.
            scan_bytes_max: 256 << 20,
            page_cache_bytes_max: PAGE_CACHE_BYTES_MAX_DEFAULT,
            // A footer of the TSBS shape has 1 KiB a row group: 4 billion rows.
            open_bytes_max: 64 << 20,
            open_files_max: 1024,
            objects: None,
        }
    }

    pub(super) fn owner_of(&self, chunk: ChunkId) -> ManifestOwner {
        ManifestOwner { cluster: self.cluster, node: self.node, chunk }
    }
}

/// A chunk as the catalog describes it to a replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkSpec {
    pub chunk: ChunkId,
    pub table: TableId,
    pub replicas: ReplicaSet,
    pub schema: TableSchema,
    pub sort: SortKey,
    /// Value from the oracle, asked for after the node learned of the epoch (R3).
    pub max_read: Ts,
}

impl ChunkSpec {
    pub(super) fn body(&self) -> SpecBody {
        SpecBody { table: self.table, schema: self.schema.clone(), sort: self.sort.clone() }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WriteAck {
    /// Commit timestamp of a one-phase write.
    pub commit: Option<Ts>,
    /// The chunk's `max_read`, for the commit timestamp of the transaction (R4).
    pub max_read: Ts,
    pub row_count: u64,
    /// Whether the answer precedes the sync, so that the write intent must be confirmed (R86).
    pub is_early: bool,
}

/// The result of a shard's recovery.
#[derive(Clone, Debug, Default)]
pub struct RecoveryReport {
    pub chunks: usize,
    pub segments: usize,
    pub wal_files: usize,
    pub wal_records: u64,
    pub wal_bytes: u64,
    /// Rows that were read from the log into memory.
    pub wal_rows: u64,
    /// The unacknowledged end of the log that was cut off.
    pub cut: Option<TornBatch>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ShardStatus {
    pub shard: ShardId,
    pub chunks: u64,
    pub segments: u64,
    /// Rows in memory and in segments, whether a reader sees them or not.
    pub rows: u64,
    pub memtable_bytes: u64,
    /// Bytes of the segments on the disk, and of those in the tier.
    pub segment_bytes: u64,
    pub tiered_bytes: u64,
    pub wal_bytes: u64,
    /// Bytes of open segments' footers.
    pub footer_bytes: u64,
    pub page_cache: PageCacheFigures,
    /// Bytes of cached series directories and of cached rows at the ends of series.
    pub scan_cache_bytes: u64,
    /// Bytes of row groups that scans have decoded.
    pub scan_bytes: u64,
    /// Times that batches of the log took to be written and synced.
    pub syncs: DurationHistogram,
    /// Most records that another replica lacks of a chunk which the shard leads.
    pub lag_records: u64,
}
