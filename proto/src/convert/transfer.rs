//! Transfers and their steps.

use super::{ConvertError, convert_all, into_all, required};
use crate::ids::{ChunkId, Ts};
use crate::time::TimeUs;
use crate::transfer::{
    BackupTransfer, CatalogReplay, CounterFloors, ResumeKey, TransferKind, TransferProgress, TransferStep,
};
use crate::wire;
use crate::wire::transfer_step::Step;

impl From<BackupTransfer> for wire::Transfer {
    fn from(transfer: BackupTransfer) -> Self {
        Self {
            kind: transfer.kind as u32,
            number: transfer.number,
            name: transfer.name,
            started: transfer.started.0,
            progress: Some(transfer.progress.into()),
            keeps_dropped: transfer.forgettable.is_some(),
            forgettable: into_all(transfer.forgettable.unwrap_or_default()),
            resumption: transfer.resumption.map(|ResumeKey { key, first_oid }| wire::Resumption { key, first_oid }),
        }
    }
}

impl TryFrom<wire::Transfer> for BackupTransfer {
    type Error = ConvertError;

    fn try_from(wire: wire::Transfer) -> Result<Self, ConvertError> {
        Ok(Self {
            kind: required(TransferKind::ALL.get(wire.kind as usize).copied(), "kind of a transfer")?,
            number: wire.number,
            name: wire.name,
            started: TimeUs(wire.started),
            progress: wire.progress.unwrap_or_default().into(),
            forgettable: wire.keeps_dropped.then(|| wire.forgettable.into_iter().map(ChunkId).collect()),
            resumption: wire.resumption.map(|wire::Resumption { key, first_oid }| ResumeKey { key, first_oid }),
        })
    }
}

impl From<TransferProgress> for wire::TransferProgress {
    fn from(TransferProgress { chunks_done, chunks, bytes_done, bytes }: TransferProgress) -> Self {
        Self { chunks_done, chunks, bytes_done, bytes }
    }
}

impl From<wire::TransferProgress> for TransferProgress {
    fn from(wire::TransferProgress { chunks_done, chunks, bytes_done, bytes }: wire::TransferProgress) -> Self {
        Self { chunks_done, chunks, bytes_done, bytes }
    }
}

impl From<TransferStep> for wire::TransferStep {
    fn from(step: TransferStep) -> Self {
        let step = match step {
            TransferStep::Begin(transfer, CounterFloors { timestamp, oid, hypertable, job }) => {
                let transfer = Some(transfer.into());
                Step::Begin(wire::BeginTransfer { transfer, timestamp: timestamp.0, oid, hypertable, job })
            }
            TransferStep::Report(progress) => Step::Report(progress.into()),
            TransferStep::KeepDropped(keeps) => Step::KeepDropped(keeps),
            TransferStep::Complete(at) => Step::Complete(at.0),
            TransferStep::AddTables(tables) => Step::AddTables(wire::AddTables { tables: into_all(tables) }),
            TransferStep::AddChunks(cells) => {
                let chunks = cells
                    .into_iter()
                    .map(|(cell, created)| wire::AddChunk { cell: Some(cell.into()), created: created.map(|at| at.0) });
                Step::AddChunks(wire::AddChunks { chunks: chunks.collect() })
            }
            TransferStep::Publish(objects) => Step::Publish(wire::PublishObjects { objects: into_all(objects) }),
            TransferStep::DropChunks(chunks) => Step::DropChunks(wire::RestoredChunks { chunks: into_all(chunks) }),
            TransferStep::Discard => Step::Discard(true),
            TransferStep::EndResumption => Step::EndResumption(true),
            TransferStep::ReplaceChunks(pairs) => {
                let chunks = pairs
                    .into_iter()
                    .map(|(lost, restored)| wire::ReplacedChunk { lost: lost.0, restored: restored.map(|id| id.0) });
                Step::ReplaceChunks(wire::ReplacedChunks { chunks: chunks.collect() })
            }
        };
        Self { step: Some(step) }
    }
}

impl TryFrom<wire::TransferStep> for TransferStep {
    type Error = ConvertError;

    fn try_from(wire: wire::TransferStep) -> Result<Self, ConvertError> {
        Ok(match required(wire.step, "step of a transfer")? {
            Step::Begin(wire::BeginTransfer { transfer, timestamp, oid, hypertable, job }) => {
                let floors = CounterFloors { timestamp: Ts(timestamp), oid, hypertable, job };
                Self::Begin(required(transfer, "transfer")?.try_into()?, floors)
            }
            Step::Report(progress) => Self::Report(progress.into()),
            Step::KeepDropped(keeps) => Self::KeepDropped(keeps),
            Step::Complete(at) => Self::Complete(TimeUs(at)),
            Step::AddTables(add) => Self::AddTables(convert_all(add.tables)?),
            Step::AddChunks(add) => {
                let chunk =
                    |chunk: wire::AddChunk| Ok((required(chunk.cell, "cell")?.try_into()?, chunk.created.map(TimeUs)));
                Self::AddChunks(add.chunks.into_iter().map(chunk).collect::<Result<_, ConvertError>>()?)
            }
            Step::Publish(publish) => Self::Publish(convert_all(publish.objects)?),
            Step::DropChunks(dropped) => Self::DropChunks(dropped.chunks.into_iter().map(ChunkId).collect()),
            Step::Discard(_) => Self::Discard,
            Step::EndResumption(_) => Self::EndResumption,
            Step::ReplaceChunks(replaced) => {
                let pairs = replaced.chunks.into_iter().map(|pair| (ChunkId(pair.lost), pair.restored.map(ChunkId)));
                Self::ReplaceChunks(pairs.collect())
            }
        })
    }
}

impl From<CatalogReplay> for wire::CatalogReplay {
    fn from(CatalogReplay { floors, removed, changed }: CatalogReplay) -> Self {
        let CounterFloors { timestamp, oid, hypertable, job } = floors;
        Self { removed: into_all(removed), changed: into_all(changed), oid, hypertable, job, timestamp: timestamp.0 }
    }
}

impl TryFrom<wire::CatalogReplay> for CatalogReplay {
    type Error = ConvertError;

    fn try_from(wire: wire::CatalogReplay) -> Result<Self, ConvertError> {
        let wire::CatalogReplay { removed, changed, oid, hypertable, job, timestamp } = wire;
        let floors = CounterFloors { timestamp: Ts(timestamp), oid, hypertable, job };
        Ok(Self { floors, removed: convert_all(removed)?, changed: convert_all(changed)? })
    }
}
