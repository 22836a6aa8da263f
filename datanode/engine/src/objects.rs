//! The tier as the engine sees it: segments in a store that all replicas of a chunk share. An object never changes,
//! and its number is never used again (R40). [`simulated`] is a store in memory that fails and lies from a seed.

pub mod simulated;

use std::fmt::Debug;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures::future::LocalBoxFuture;
use futures::stream::LocalBoxStream;
use meridian_proto::sqlstate::{CANNOT_CONNECT_NOW, DATA_CORRUPTED};
use meridian_proto::{ChunkId, Rejection, SegmentId};

use crate::disk::{DiskFile, ReadBuffer};
use crate::error::EngineError;
use crate::layout;

pub use self::simulated::SimulatedObjects;

/// The bit that the numbers of objects have, and those of files lack.
const OBJECT_BIT: u64 = 1 << 63;

/// A segment in the tier.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TieredSegment {
    pub chunk: ChunkId,
    pub segment: SegmentId,
    pub bytes: u64,
}

/// The store of the tier, behind the node's cache. Its rejections are errors of a statement, on which no node acts.
pub trait TierBackend: Debug + Send + Sync {
    /// Random bits for the number of a new object.
    fn random(&self) -> u64;

    /// Writes an object, which exists only if all parts came without an error.
    fn write<'a>(
        &'a self,
        object: TieredSegment,
        parts: LocalBoxStream<'a, Result<Bytes, Rejection>>,
    ) -> LocalBoxFuture<'a, Result<(), Rejection>>;

    /// The CRC-32C of the object as the store has it, whatever is cached.
    fn checksum(&self, object: TieredSegment) -> LocalBoxFuture<'_, Result<u32, Rejection>>;

    /// All bytes of a range within the object.
    fn read(&self, object: TieredSegment, range: Range<u64>) -> LocalBoxFuture<'_, Result<Vec<u8>, Rejection>>;

    /// Begins to cache both ends of an object that will be opened soon.
    fn prefetch(&self, object: TieredSegment);

    /// Evicts the object from the cache.
    fn forget(&self, object: TieredSegment);
}

/// The bytes of a segment, wherever they lie.
pub enum SegmentFile<F> {
    Local(F),
    Tiered { objects: Arc<dyn TierBackend>, object: TieredSegment, path: PathBuf },
}

impl<F: DiskFile> SegmentFile<F> {
    pub fn tiered(objects: Option<&Arc<dyn TierBackend>>, object: TieredSegment) -> Result<Self, EngineError> {
        let missing = || {
            let message = format!("chunk {} lies in the tier, and tier.url is not set on its data node", object.chunk);
            EngineError::Tier(Rejection::Statement { sqlstate: CANNOT_CONNECT_NOW.to_owned(), message })
        };
        let objects = Arc::clone(objects.ok_or_else(missing)?);
        Ok(Self::Tiered { objects, object, path: layout::object_path(object.chunk, object.segment) })
    }

    pub fn path(&self) -> &Path {
        match self {
            Self::Local(file) => file.path(),
            Self::Tiered { path, .. } => path,
        }
    }

    pub async fn size(&self) -> Result<u64, EngineError> {
        match self {
            Self::Local(file) => Ok(file.size().await?),
            Self::Tiered { object, .. } => Ok(object.bytes),
        }
    }

    /// Reads `length` bytes from anywhere; fewer only where the segment ends.
    pub async fn read_at(&self, position: u64, length: usize) -> Result<ReadBuffer, EngineError> {
        match self {
            Self::Local(file) => Ok(file.read_at(position, length).await?),
            Self::Tiered { objects, object, .. } => {
                let range = position.min(object.bytes)..position.saturating_add(length as u64).min(object.bytes);
                objects.read(*object, range).await.map(ReadBuffer::Heap).map_err(EngineError::Tier)
            }
        }
    }

    /// Evicts an object in which a read has met damage. True if another read may find other bytes.
    pub fn forget_damaged(&self, error: &EngineError) -> bool {
        let (Self::Tiered { objects, object, .. }, EngineError::Tier(rejection)) = (self, error) else { return false };
        let is_damage = rejection.sqlstate() == DATA_CORRUPTED;
        if is_damage {
            objects.forget(*object);
        }
        is_damage
    }
}

#[must_use]
pub fn is_object(segment: SegmentId) -> bool {
    segment.0 & OBJECT_BIT != 0
}

/// A random number, so that two primaries never write the same object. A collision is as likely as one in 2^63.
pub(crate) fn new_number(objects: &dyn TierBackend) -> SegmentId {
    SegmentId(objects.random() | OBJECT_BIT)
}
