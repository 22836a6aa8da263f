//! The paths of a shard's files.
//!
//! ```text
//! <shard>/wal/<sequence>.wal              log files, by sequence
//! <shard>/chunks/<chunk>/MANIFEST         what the chunk consists of
//! <shard>/chunks/<chunk>/<segment>.seg    its segments
//! ```

use std::path::{Path, PathBuf};

use meridian_proto::{ChunkId, SegmentId};

pub const MANIFEST_NAME: &str = "MANIFEST";
/// Suffix of a file that is still being written. After a crash such a file is useless.
pub const TEMPORARY_SUFFIX: &str = ".tmp";
/// First part of the names that messages give to objects. No path of a file begins with it.
const TIER_ROOT: &str = "tier:";

#[must_use]
pub fn wal_directory(shard: &Path) -> PathBuf {
    shard.join("wal")
}

#[must_use]
pub fn chunks_directory(shard: &Path) -> PathBuf {
    shard.join("chunks")
}

#[must_use]
pub fn chunk_directory(shard: &Path, chunk: ChunkId) -> PathBuf {
    chunks_directory(shard).join(chunk.to_string())
}

#[must_use]
pub fn segment_path(directory: &Path, segment: SegmentId) -> PathBuf {
    directory.join(segment_name(segment))
}

#[must_use]
pub fn segment_name(segment: SegmentId) -> String {
    format!("{:016x}.seg", segment.0)
}

/// The name of an object in messages.
#[must_use]
pub fn object_path(chunk: ChunkId, segment: SegmentId) -> PathBuf {
    Path::new(TIER_ROOT).join(chunk.to_string()).join(segment_name(segment))
}

#[must_use]
pub fn is_object_path(path: &Path) -> bool {
    path.starts_with(TIER_ROOT)
}

#[must_use]
pub fn wal_name(sequence: u64) -> String {
    format!("{sequence:016x}.wal")
}

/// The sequence in a log file's name.
#[must_use]
pub fn wal_sequence(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal").filter(|digits| digits.len() == 16)?;
    u64::from_str_radix(digits, 16).ok()
}
