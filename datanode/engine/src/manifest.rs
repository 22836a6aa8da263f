//! Contents of a chunk at one position of its log: segments, write intents, commit records, dedupe window, schema. The
//! file is replaced as a whole. Recovery starts from it and folds the later records of the WAL.
//! docs/internals/format/shard.md describes the bytes.

mod state;
mod v2;
mod versions;
mod chunk_backup;

use std::path::Path;

use meridian_proto::{ChunkId, ClusterId, NodeId};
use rkyv::{Archive, Deserialize, Serialize};

use crate::disk::{self, Disk, DiskFile};
use crate::error::EngineError;
use crate::layout::MANIFEST_NAME;
use crate::stored::{self, SchemaV1, SortKeyV1};

pub use self::state::StateV3;
pub use self::versions::{VersionInvariant, validate_rewrite};
pub use crate::stored::{CompressionV2, RunV1, SegmentV2};

/// Version 5 has the numbers of the objects before the layout of version 3.
pub const MANIFEST_FORMAT_VERSION: u32 = 5;
/// The oldest version that a release wrote.
const MANIFEST_FORMAT_OLDEST: u32 = 2;
const MAGIC: &[u8; 8] = b"MERIDMAN";
const HEADER_BYTES: usize = 64;

#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct ManifestV3 {
    pub table: u32,
    pub schema: SchemaV1,
    pub sort: SortKeyV1,
    /// Greatest epoch that the replica has known.
    pub epoch: u64,
    /// File and offset in the WAL at which the chunk arrived as a copy. Earlier records are of a former replica.
    pub arrived_at: (u64, u64),
    /// Least segment number that was never used.
    pub segment_next: u64,
    /// Segments in order of arrival.
    pub segments: Vec<SegmentV2>,
    pub bitmaps: Vec<SegmentBitmapsV3>,
    /// Settings of the chunk's compression; `is_compressed` tells which segments are compressed.
    pub compression: Option<CompressionV2>,
    pub state: StateV3,
}

/// The rows of a segment that tombstones hit. A restart then need not decode and hash the segment again.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct SegmentBitmapsV3 {
    pub segment: u64,
    /// LSN of the last tombstone that was matched with the segment.
    pub upto: u64,
    pub bitmaps: Vec<BitmapV3>,
}

/// The rows of one row group that one tombstone hits.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct BitmapV3 {
    /// LSN of the tombstone.
    pub tombstone: u64,
    pub row_group: u32,
    /// First row and length of each run of set bits.
    pub runs: Vec<(u32, u32)>,
}

/// Owner of a manifest, checked when the file is read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ManifestOwner {
    pub cluster: ClusterId,
    pub node: NodeId,
    pub chunk: ChunkId,
}

/// Replaces the chunk's manifest; the old one or the new one survives a power cut.
pub async fn store<D: Disk>(
    disk: &D,
    directory: &Path,
    owner: ManifestOwner,
    manifest: &ManifestV3,
) -> Result<(), EngineError> {
    disk::replace(disk, directory, MANIFEST_NAME, &encode(owner, manifest)).await?;
    Ok(())
}

/// The chunk's manifest, or `None` when it has none.
pub async fn load<D: Disk>(
    disk: &D,
    directory: &Path,
    owner: ManifestOwner,
) -> Result<Option<ManifestV3>, EngineError> {
    let path = directory.join(MANIFEST_NAME);
    let file = match disk.open(&path).await {
        Ok(file) => file,
        Err(error) if error.is_not_found() => return Ok(None),
        Err(error) => return Err(error.into()),
    };
    let size = usize::try_from(file.size().await?).unwrap_or(usize::MAX);
    let bytes = file.read_at(0, size).await?;
    decode(&bytes, owner, &path).map(Some)
}

pub(crate) fn encode(owner: ManifestOwner, manifest: &ManifestV3) -> Vec<u8> {
    frame(owner, MANIFEST_FORMAT_VERSION, &payload(manifest))
}

pub(crate) fn payload(manifest: &ManifestV3) -> Vec<u8> {
    let objects = &manifest.state.objects;
    let numbers = [objects.len() as u64].into_iter().chain(objects.iter().copied());
    let mut bytes: Vec<u8> = numbers.flat_map(u64::to_le_bytes).collect();
    bytes.extend_from_slice(&stored::to_bytes(manifest));
    bytes
}

pub(crate) fn from_payload(bytes: &[u8]) -> Result<ManifestV3, String> {
    let parts = bytes.split_first_chunk().and_then(|(count, rest)| {
        rest.split_at_checked(usize::try_from(u64::from_le_bytes(*count)).ok()?.checked_mul(size_of::<u64>())?)
    });
    let (numbers, rest) = parts.ok_or("the list of objects is cut off")?;
    let mut manifest: ManifestV3 = stored::from_bytes(rest)?;
    manifest.state.objects = numbers.as_chunks().0.iter().copied().map(u64::from_le_bytes).collect();
    Ok(manifest)
}

/// The bytes of a manifest file with this payload.
pub(crate) fn frame(owner: ManifestOwner, version: u32, payload: &[u8]) -> Vec<u8> {
    let mut bytes = vec![0; HEADER_BYTES];
    bytes[0..8].copy_from_slice(MAGIC);
    bytes[8..12].copy_from_slice(&version.to_le_bytes());
    bytes[16..32].copy_from_slice(&owner.cluster.0.to_le_bytes());
    bytes[32..40].copy_from_slice(&owner.node.0.to_le_bytes());
    bytes[40..48].copy_from_slice(&owner.chunk.0.to_le_bytes());
    bytes[48..56].copy_from_slice(&(payload.len() as u64).to_le_bytes());
    bytes[56..60].copy_from_slice(&crc32c::crc32c(payload).to_le_bytes());
    let checksum = header_checksum(&bytes);
    bytes[12..16].copy_from_slice(&checksum.to_le_bytes());
    bytes.extend_from_slice(payload);
    bytes
}

fn header_checksum(bytes: &[u8]) -> u32 {
    crc32c::crc32c_append(crc32c::crc32c(&bytes[0..12]), &bytes[16..HEADER_BYTES])
}

pub(crate) fn decode(bytes: &[u8], owner: ManifestOwner, path: &Path) -> Result<ManifestV3, EngineError> {
    let damage = |position: usize, reason: &str| EngineError::corruption(path, position as u64, reason);
    let Some(header) = bytes.first_chunk::<HEADER_BYTES>() else { return Err(damage(0, "the file is cut off")) };
    let half = |at: usize| u32::from_le_bytes([header[at], header[at + 1], header[at + 2], header[at + 3]]);
    let word = |at: usize| u64::from(half(at)) | u64::from(half(at + 4)) << 32;
    if &header[0..8] != MAGIC || half(12) != header_checksum(header) {
        return Err(damage(0, "header checksum mismatch"));
    }
    if half(8) > MANIFEST_FORMAT_VERSION {
        let (found, known) = (half(8), MANIFEST_FORMAT_VERSION);
        return Err(EngineError::NewerFormat { path: path.to_owned(), found, known });
    }
    if half(8) < MANIFEST_FORMAT_OLDEST {
        return Err(damage(8, &format!("no release wrote version {}", half(8))));
    }
    let cluster = ClusterId(u128::from(word(16)) | u128::from(word(24)) << 64);
    let found = ManifestOwner { cluster, node: NodeId(word(32)), chunk: ChunkId(word(40)) };
    if found != owner {
        let name =
            |owner: ManifestOwner| format!("chunk {} of node {} of cluster {}", owner.chunk, owner.node, owner.cluster);
        return Err(EngineError::Foreign { path: path.to_owned(), found: name(found), expected: name(owner) });
    }
    let length = usize::try_from(word(48)).unwrap_or(usize::MAX);
    let payload = bytes.get(HEADER_BYTES..HEADER_BYTES.saturating_add(length));
    let payload = payload.ok_or_else(|| damage(bytes.len(), "the file is cut off"))?;
    if crc32c::crc32c(payload) != half(56) {
        return Err(damage(HEADER_BYTES, "payload checksum mismatch"));
    }
    let manifest = match half(8) {
        MANIFEST_FORMAT_OLDEST => stored::from_bytes(payload).map(|old: v2::ManifestV2| old.upgrade(owner.chunk)),
        MANIFEST_FORMAT_VERSION => from_payload(payload),
        _ => stored::from_bytes(payload),
    };
    manifest.map_err(|reason| damage(HEADER_BYTES, &reason))
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::path::PathBuf;

    use meridian_proto::ColumnId;

    use super::state::{DecisionV3, EndedV3, IntentV3, ResolvedSequencesV3};
    use super::*;
    use crate::disk::SimulatedDisk;
    use crate::order::{OrderColumn, RowOrder};
    use crate::replica::ANY_TIME;
    use crate::stored::OrderV2;
    use crate::testing::run;
    use crate::tombstone_list::TombstoneV3;

    fn owner() -> ManifestOwner {
        ManifestOwner { cluster: ClusterId(1 << 100 | 5), node: NodeId(3), chunk: ChunkId(7) }
    }

    /// A manifest in which every field has a value.
    fn manifest() -> ManifestV3 {
        let mut manifest = ManifestV3 { arrived_at: (2, 8192), ..released() };
        let bitmaps = vec![BitmapV3 { tombstone: 90, row_group: 0, runs: vec![(2, 3)] }];
        manifest.bitmaps = vec![SegmentBitmapsV3 { segment: 3, upto: 90, bitmaps }];
        let (transaction, commit, time, hashes) = ((9, 3), Some(77), Some((-1, 1)), Some(vec![1, u128::MAX]));
        let state = &mut manifest.state;
        state.tombstones = vec![TombstoneV3 { lsn: 90, transaction, command: 1, snapshot: 70, commit, time, hashes }];
        (state.epoch, state.resolved[0].open, state.invalidations) = (3, vec![1], vec![((-1, 1), 77)]);
        state.wish = Some((95, Some(manifest.segments[0].order.clone())));
        assert_eq!(StateV3::from(&state.restore()), *state);
        manifest
    }

    /// The contents of the fixture of version 2.
    fn released() -> ManifestV3 {
        let ends = [((9, 2), None), ((9, 3), Some(77))];
        let ended = |(transaction, commit)| EndedV3 { transaction, commit, batches: vec![(0, 5), (4, 5)] };
        let decision = |(transaction, commit)| DecisionV3 { transaction, commit, participants: vec![8] };
        let batches = vec![(0, 1, 5), (4, 1, 5)];
        let state = StateV3 {
            lsn: 100,
            horizon: 6,
            intents: vec![IntentV3 { transaction: (9, 4), record_chunk: 8, batches, time: Some(ANY_TIME) }],
            resolved: vec![ResolvedSequencesV3 { producer: 9, below: 2, open: Vec::new() }],
            ended: ends.map(ended).into(),
            decisions: ends.map(decision).into(),
            ..StateV3::default()
        };
        let run = RunV1 { producer: 9, sequence: 4, command: 1, commit: None };
        let descending = OrderColumn { column: ColumnId(2), descending: true, nulls_first: false };
        let order = RowOrder { segment_by: vec![ColumnId(1)], order_by: vec![descending] };
        assert_eq!(OrderV2::from(&order).order(), order);
        let intent = SegmentV2 {
            segment: 3,
            rows: 10,
            file_bytes: 8192,
            commits: None,
            time: Some((-5, 5)),
            run: Some(run),
            order: (&order).into(),
            is_compressed: false,
        };
        ManifestV3 {
            table: 16_384,
            schema: SchemaV1 { version: 0, columns: Vec::new() },
            sort: SortKeyV1 { segment_by: vec![1], time: None },
            epoch: 4,
            arrived_at: (0, 0),
            segment_next: 4,
            segments: vec![intent],
            bitmaps: Vec::new(),
            compression: Some(CompressionV2 { order: (&order).into(), bytes_before: 5 }),
            state,
        }
    }

    #[test]
    fn a_manifest_is_read_back() {
        run(async {
            let (disk, directory) = (SimulatedDisk::new(1), PathBuf::from("/chunk"));
            disk.create_directory(&directory).await.unwrap();
            assert_eq!(load(&disk, &directory, owner()).await.unwrap(), None);
            store(&disk, &directory, owner(), &manifest()).await.unwrap();
            assert_eq!(load(&disk.crash(), &directory, owner()).await.unwrap(), Some(manifest()));
            let stranger = ManifestOwner { node: NodeId(4), ..owner() };
            assert_matches!(load(&disk, &directory, stranger).await, Err(EngineError::Foreign { .. }));
        });
    }

    #[test]
    fn manifest_replacement_is_atomic() {
        run(async {
            for seed in 0..40 {
                let (disk, directory) = (SimulatedDisk::new(seed), PathBuf::from("/chunk"));
                disk.create_directory(&directory).await.unwrap();
                store(&disk, &directory, owner(), &manifest()).await.unwrap();
                let newer = ManifestV3 { epoch: 200, ..manifest() };
                disk.fail_sync(1 + seed % 2);
                assert!(store(&disk, &directory, owner(), &newer).await.is_err());
                let found = load(&disk.crash(), &directory, owner()).await.unwrap().unwrap();
                assert!(found == manifest() || found == newer);
            }
        });
    }

    #[test]
    fn every_flipped_bit_is_noticed() {
        let bytes = encode(owner(), &manifest());
        for bit in 0..bytes.len() * 8 {
            let mut damaged = bytes.clone();
            damaged[bit / 8] ^= 1 << (bit % 8);
            assert!(decode(&damaged, owner(), Path::new("MANIFEST")).is_err(), "bit {bit}");
        }
        for length in 0..bytes.len() {
            assert!(decode(&bytes[..length], owner(), Path::new("MANIFEST")).is_err(), "{length}");
        }
    }

    #[test]
    fn a_manifest_of_version_2_is_read() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/manifest-v2");
        let read = decode(&std::fs::read(&path).unwrap(), owner(), &path).unwrap();
        assert_eq!(read, released());
    }

    #[test]
    fn a_manifest_of_version_3_is_read() {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/manifest-v3");
        assert_eq!(decode(&std::fs::read(&path).unwrap(), owner(), &path).unwrap(), manifest());
    }

    #[test]
    fn a_manifest_of_version_5_is_read() {
        let mut tiered = manifest();
        tiered.state.objects = vec![1 << 63, u64::MAX];
        assert_eq!(StateV3::from(&tiered.state.restore()), tiered.state);
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("fixtures/manifest-v5");

        assert_eq!(decode(&std::fs::read(&path).unwrap(), owner(), &path).unwrap(), tiered);
        assert_eq!(decode(&encode(owner(), &tiered), owner(), &path).unwrap(), tiered);
    }
}
