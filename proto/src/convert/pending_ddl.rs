//! Pending DDL and its steps.

use super::{ConvertError, convert_all, into_all, required};
use crate::ids::{CatalogVersion, ChunkId, DatabaseId, Incarnation, NodeId, TableId, Ts};
use crate::pending_ddl::{IntentChunks, PendingDdlEntry, PendingDdlStep, TableFence};
use crate::table_lock::{LockMode, TableLock};
use crate::wire;
use crate::wire::workspace_step::Step;

impl From<PendingDdlEntry> for wire::Workspace {
    fn from(pending_ddl: PendingDdlEntry) -> Self {
        Self {
            oid: pending_ddl.oid,
            database: pending_ddl.database.wire(),
            node: pending_ddl.node.0,
            incarnation: pending_ddl.incarnation.0,
            claims: into_all(pending_ddl.fences),
            locks: into_all(pending_ddl.locks),
            prepared: into_all(pending_ddl.prepared),
            stages: pending_ddl.intents.map(Into::into),
            commit: pending_ddl.commit.map(|commit| commit.0),
            transfer: pending_ddl.transfer.map(Into::into),
        }
    }
}

impl TryFrom<wire::Workspace> for PendingDdlEntry {
    type Error = ConvertError;

    fn try_from(wire: wire::Workspace) -> Result<Self, ConvertError> {
        Ok(Self {
            oid: wire.oid,
            database: DatabaseId::of_wire(wire.database),
            node: NodeId(wire.node),
            incarnation: Incarnation(wire.incarnation),
            fences: convert_all(wire.claims)?,
            locks: convert_all(wire.locks)?,
            prepared: convert_all(wire.prepared)?,
            intents: wire.stages.map(TryInto::try_into).transpose()?,
            commit: wire.commit.map(Ts),
            transfer: wire.transfer.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<TableFence> for wire::Claim {
    fn from(claim: TableFence) -> Self {
        Self { table: claim.table.0, schema: Some(claim.schema.into()) }
    }
}

impl TryFrom<wire::Claim> for TableFence {
    type Error = ConvertError;

    fn try_from(wire: wire::Claim) -> Result<Self, ConvertError> {
        Ok(Self { table: TableId(wire.table), schema: required(wire.schema, "columns of a fence")?.try_into()? })
    }
}

impl From<TableLock> for wire::TableLock {
    fn from(lock: TableLock) -> Self {
        Self { table: lock.table.0, mode: lock.mode as u32, pid: lock.pid, number: lock.number, place: lock.place.0 }
    }
}

impl TryFrom<wire::TableLock> for TableLock {
    type Error = ConvertError;

    fn try_from(wire: wire::TableLock) -> Result<Self, ConvertError> {
        let mode = required(LockMode::ALL.get(wire.mode as usize).copied(), "mode of a lock")?;
        let place = CatalogVersion(wire.place);
        Ok(Self { table: TableId(wire.table), mode, pid: wire.pid, number: wire.number, place })
    }
}

impl From<IntentChunks> for wire::Stages {
    fn from(intents: IntentChunks) -> Self {
        let wire::Transaction { producer, sequence } = intents.transaction.into();
        let participants = intents.participants.iter().map(|chunk| chunk.0).collect();
        Self { producer, sequence, holder: intents.record_chunk.0, participants }
    }
}

impl TryFrom<wire::Stages> for IntentChunks {
    type Error = ConvertError;

    fn try_from(wire: wire::Stages) -> Result<Self, ConvertError> {
        Ok(Self {
            transaction: wire::Transaction { producer: wire.producer, sequence: wire.sequence }.try_into()?,
            record_chunk: ChunkId(wire.holder),
            participants: wire.participants.into_iter().map(ChunkId).collect(),
        })
    }
}

impl From<PendingDdlStep> for Step {
    fn from(step: PendingDdlStep) -> Self {
        match step {
            PendingDdlStep::Fence(claim) => Self::Claim(claim.into()),
            PendingDdlStep::Prepare { commands, intents } => {
                Self::Prepare(wire::PrepareWorkspace { commands: into_all(commands), stages: intents.map(Into::into) })
            }
            PendingDdlStep::Lock(locks) => Self::Lock(wire::LockTables { locks: into_all(locks) }),
            PendingDdlStep::Unlock(numbers) => Self::Unlock(wire::UnlockTables { numbers }),
            PendingDdlStep::Transfer(step) => Self::Transfer(step.into()),
            PendingDdlStep::Commit(commit) => Self::Commit(commit.0),
            PendingDdlStep::Close { is_resolved } => Self::Close(is_resolved),
        }
    }
}

impl TryFrom<Step> for PendingDdlStep {
    type Error = ConvertError;

    fn try_from(wire: Step) -> Result<Self, ConvertError> {
        Ok(match wire {
            Step::Claim(claim) => Self::Fence(claim.try_into()?),
            Step::Prepare(prepare) => Self::Prepare {
                commands: convert_all(prepare.commands)?,
                intents: prepare.stages.map(TryInto::try_into).transpose()?,
            },
            Step::Lock(lock) => Self::Lock(convert_all(lock.locks)?),
            Step::Unlock(unlock) => Self::Unlock(unlock.numbers),
            Step::Transfer(step) => Self::Transfer(step.try_into()?),
            Step::Commit(commit) => Self::Commit(Ts(commit)),
            Step::Close(is_resolved) => Self::Close { is_resolved },
        })
    }
}
