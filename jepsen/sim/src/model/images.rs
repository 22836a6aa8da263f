//! The backups of a model run, as a faultless store would hold them. They outlive crashes.

use std::cell::RefCell;
use std::collections::BTreeMap;

use meridian_engine::ImageFacts;
use meridian_engine::manifest::ManifestOwner;
use meridian_proto::{ChunkId, SegmentId, Ts};

use super::table::Definition;

#[derive(Default)]
pub struct Backups {
    /// Whether the bug is planted that looks up commit records with the timestamp 0.
    pub asks_with_zero: bool,
    /// The newest backup of each chunk.
    pub newest: RefCell<BTreeMap<ChunkId, ChunkImage>>,
    /// The backup that still lacks chunks.
    pub running: RefCell<Option<Backup>>,
    pub complete: RefCell<Vec<Backup>>,
}

#[derive(Clone)]
pub struct Backup {
    pub cut: Ts,
    /// Sequence of the last transaction that had begun at the cut.
    pub sequence: u64,
    pub definition: Definition,
    pub images: BTreeMap<ChunkId, ChunkImage>,
}

#[derive(Clone)]
pub struct ChunkImage {
    pub source: ManifestOwner,
    /// The cut at which the chunk was captured.
    pub snapshot: Ts,
    pub facts: ImageFacts,
    pub manifest: Vec<u8>,
    /// In the order of the manifest.
    pub files: Vec<File>,
}

#[derive(Clone)]
pub struct File {
    pub segment: SegmentId,
    pub bytes: Vec<u8>,
    pub footer_offset: usize,
}

impl Backups {
    pub fn new(asks_with_zero: bool) -> Self {
        Self { asks_with_zero, ..Self::default() }
    }
}

impl Backup {
    /// The least timestamp at which all chunk backups can be cut.
    pub fn horizon(&self) -> Ts {
        self.images.values().map(|image| image.facts.horizon).max().unwrap_or_default()
    }
}
