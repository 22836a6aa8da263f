//! The reach of a log: a position that no record has got to. It is raised, synced and read back before a batch is
//! written beyond it. So recovery need not search the rest of the files for records, and still finds every one.
//!
//! The reach only saves reads. Without a readable one, recovery searches everything.

use std::cell::Cell;
use std::path::{Path, PathBuf};

use meridian_proto::frame;
use tracing::warn;

use super::header::WalOwner;
use super::{WalOptions, WalPosition};
use crate::disk::{AlignedBuffer, BLOCK_BYTES, Disk, DiskError, DiskFile};
use crate::error::EngineError;

/// Every release deletes temporary files before it writes. So one that does not raise the reach leaves none behind.
pub const REACH_NAME: &str = "reach.tmp";
/// The type of the file's frame, which is its format version.
const REACH_VERSION: u8 = 1;
/// The reach is set ahead of a batch by as much as its file holds, but by 1 / 256 to 1 / 8 of a file. That makes 13
/// further syncs for each file.
const LEAD_PART_MIN: u64 = 256;
const LEAD_PART_MAX: u64 = 8;

pub struct WalReach<D: Disk> {
    disk: D,
    options: WalOptions,
    state: Cell<ReachState>,
}

#[derive(Clone, Copy)]
enum ReachState {
    /// Recovery has deleted the file.
    Absent,
    Stored(WalPosition),
    /// The file could not be written, and is deleted. The next start makes a new one.
    GivenUp,
}

impl<D: Disk> WalReach<D> {
    pub fn new(disk: D, options: WalOptions) -> Self {
        Self { disk, options, state: Cell::new(ReachState::Absent) }
    }

    /// Ensures that the stored reach, if there is one, lies behind `end`.
    pub async fn cover(&self, end: WalPosition) -> Result<(), EngineError> {
        match self.state.get() {
            ReachState::Stored(reach) if end < reach => return Ok(()),
            ReachState::GivenUp => return Ok(()),
            ReachState::Absent | ReachState::Stored(_) => {}
        }

        let file_bytes = self.options.file_bytes;
        let lead = end.offset.clamp(file_bytes / LEAD_PART_MIN, file_bytes / LEAD_PART_MAX);
        let reach = WalPosition { offset: (end.offset + lead + 1).next_multiple_of(BLOCK_BYTES as u64), ..end };
        match self.store(reach).await {
            Ok(()) => self.state.set(ReachState::Stored(reach)),
            Err(error @ EngineError::Disk(DiskError::SyncFailed { .. })) => return Err(error),
            Err(error) => {
                self.delete().await?;
                self.state.set(ReachState::GivenUp);
                warn!(%error, "could not store the reach of the WAL; the next start reads its files whole");
            }
        }
        Ok(())
    }

    async fn store(&self, reach: WalPosition) -> Result<(), EngineError> {
        let path = path_in(&self.options.directory);
        let is_new = matches!(self.state.get(), ReachState::Absent);
        let file = if is_new { self.disk.create(&path).await? } else { self.disk.open(&path).await? };
        file.write_at(0, AlignedBuffer::of(&encode(self.options.owner, reach))).await?;
        file.sync().await?;
        if is_new {
            self.disk.sync_directory(&self.options.directory).await?;
        }

        // A disk that loses this write and the next would otherwise hide the batches behind them.
        if decode(&file.read_at(0, BLOCK_BYTES).await?, self.options.owner) != Some(reach) {
            return Err(EngineError::corruption(&path, 0, "the disk has lost a write"));
        }
        Ok(())
    }

    async fn delete(&self) -> Result<(), DiskError> {
        match self.disk.remove(&path_in(&self.options.directory)).await {
            Err(error) if error.is_not_found() => {}
            removed => removed?,
        }
        self.disk.sync_directory(&self.options.directory).await
    }
}

/// The reach that the last process has left; `None` if it cannot be read, for whatever reason.
pub async fn load<D: Disk>(disk: &D, options: &WalOptions) -> Option<WalPosition> {
    let file = disk.open(&path_in(&options.directory)).await.ok()?;
    decode(&file.read_at(0, BLOCK_BYTES).await.ok()?, options.owner)
}

fn path_in(directory: &Path) -> PathBuf {
    directory.join(REACH_NAME)
}

fn encode(owner: WalOwner, reach: WalPosition) -> Vec<u8> {
    let mut payload = encode_owner(owner);
    payload.extend(reach.file.to_le_bytes());
    payload.extend(reach.offset.to_le_bytes());

    let mut bytes = Vec::new();
    frame::encode(REACH_VERSION, &payload, &mut bytes);
    bytes
}

fn decode(bytes: &[u8], owner: WalOwner) -> Option<WalPosition> {
    let frame = frame::decode(bytes).ok().filter(|frame| frame.kind == REACH_VERSION)?;
    let position = frame.payload.strip_prefix(encode_owner(owner).as_slice())?;
    let ([file, offset], []) = position.as_chunks::<8>() else { return None };
    Some(WalPosition { file: u64::from_le_bytes(*file), offset: u64::from_le_bytes(*offset) })
}

fn encode_owner(owner: WalOwner) -> Vec<u8> {
    let mut bytes = owner.cluster.0.to_le_bytes().to_vec();
    bytes.extend(owner.node.0.to_le_bytes());
    bytes.extend(owner.shard.0.to_le_bytes());
    bytes
}
