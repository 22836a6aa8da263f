//! The backups of a model run, as a faultless store would hold them. They outlive crashes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use meridian_engine::CaptureFacts;
use meridian_engine::manifest::ManifestOwner;
use meridian_proto::{ChunkId, SegmentId, Ts};

use super::table::ModelSchema;

#[derive(Default)]
pub struct ModelBackups {
    /// Whether the bug is planted that looks up commit records with the timestamp 0.
    pub asks_with_zero: bool,
    /// The newest backup of each chunk.
    pub newest: RefCell<BTreeMap<ChunkId, ModelChunkBackup>>,
    /// The backup that still lacks chunks.
    pub running: RefCell<Option<ModelBackup>>,
    pub complete: RefCell<Vec<ModelBackup>>,
}

#[derive(Clone)]
pub struct ModelBackup {
    pub cut: Ts,
    /// Sequence of the last transaction that had begun at the cut.
    pub sequence: u64,
    pub definition: ModelSchema,
    pub chunk_backups: BTreeMap<ChunkId, ModelChunkBackup>,
}

#[derive(Clone)]
pub struct ModelChunkBackup {
    pub source: ManifestOwner,
    /// The cut at which the chunk was captured.
    pub snapshot: Ts,
    pub facts: CaptureFacts,
    pub manifest: Vec<u8>,
    /// In the order of the manifest.
    pub files: Vec<ModelFile>,
}

#[derive(Clone)]
pub struct ModelFile {
    pub segment: SegmentId,
    pub bytes: Vec<u8>,
    pub footer_offset: usize,
}

impl ModelBackups {
    pub fn new(asks_with_zero: bool) -> Self {
        Self { asks_with_zero, ..Self::default() }
    }
}

impl ModelBackup {
    /// The least timestamp at which all chunk backups can be cut.
    pub fn gc_horizon(&self) -> Ts {
        self.chunk_backups.values().map(|chunk_backup| chunk_backup.facts.gc_horizon).max().unwrap_or_default()
    }
}
