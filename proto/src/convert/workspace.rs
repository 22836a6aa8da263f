//! Pending DDL and its steps.

use super::{ConvertError, convert_all, into_all, required};
use crate::ids::{CatalogVersion, ChunkId, DatabaseId, Incarnation, NodeId, TableId, Ts};
use crate::table_lock::{LockMode, TableLock};
use crate::wire;
use crate::wire::workspace_step::Step;
use crate::workspace::{Claim, Stages, Workspace, WorkspaceStep};

impl From<Workspace> for wire::Workspace {
    fn from(workspace: Workspace) -> Self {
        Self {
            oid: workspace.oid,
            database: workspace.database.wire(),
            node: workspace.node.0,
            incarnation: workspace.incarnation.0,
            claims: into_all(workspace.claims),
            locks: into_all(workspace.locks),
            prepared: into_all(workspace.prepared),
            stages: workspace.stages.map(Into::into),
            commit: workspace.commit.map(|commit| commit.0),
            transfer: workspace.transfer.map(Into::into),
        }
    }
}

impl TryFrom<wire::Workspace> for Workspace {
    type Error = ConvertError;

    fn try_from(wire: wire::Workspace) -> Result<Self, ConvertError> {
        Ok(Self {
            oid: wire.oid,
            database: DatabaseId::of_wire(wire.database),
            node: NodeId(wire.node),
            incarnation: Incarnation(wire.incarnation),
            claims: convert_all(wire.claims)?,
            locks: convert_all(wire.locks)?,
            prepared: convert_all(wire.prepared)?,
            stages: wire.stages.map(TryInto::try_into).transpose()?,
            commit: wire.commit.map(Ts),
            transfer: wire.transfer.map(TryInto::try_into).transpose()?,
        })
    }
}

impl From<Claim> for wire::Claim {
    fn from(claim: Claim) -> Self {
        Self { table: claim.table.0, schema: Some(claim.schema.into()) }
    }
}

impl TryFrom<wire::Claim> for Claim {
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

impl From<Stages> for wire::Stages {
    fn from(stages: Stages) -> Self {
        let wire::Transaction { producer, sequence } = stages.transaction.into();
        let participants = stages.participants.iter().map(|chunk| chunk.0).collect();
        Self { producer, sequence, holder: stages.holder.0, participants }
    }
}

impl TryFrom<wire::Stages> for Stages {
    type Error = ConvertError;

    fn try_from(wire: wire::Stages) -> Result<Self, ConvertError> {
        Ok(Self {
            transaction: wire::Transaction { producer: wire.producer, sequence: wire.sequence }.try_into()?,
            holder: ChunkId(wire.holder),
            participants: wire.participants.into_iter().map(ChunkId).collect(),
        })
    }
}

impl From<WorkspaceStep> for Step {
    fn from(step: WorkspaceStep) -> Self {
        match step {
            WorkspaceStep::Claim(claim) => Self::Claim(claim.into()),
            WorkspaceStep::Prepare { commands, stages } => {
                Self::Prepare(wire::PrepareWorkspace { commands: into_all(commands), stages: stages.map(Into::into) })
            }
            WorkspaceStep::Lock(locks) => Self::Lock(wire::LockTables { locks: into_all(locks) }),
            WorkspaceStep::Unlock(numbers) => Self::Unlock(wire::UnlockTables { numbers }),
            WorkspaceStep::Transfer(step) => Self::Transfer(step.into()),
            WorkspaceStep::Commit(commit) => Self::Commit(commit.0),
            WorkspaceStep::Close { is_resolved } => Self::Close(is_resolved),
        }
    }
}

impl TryFrom<Step> for WorkspaceStep {
    type Error = ConvertError;

    fn try_from(wire: Step) -> Result<Self, ConvertError> {
        Ok(match wire {
            Step::Claim(claim) => Self::Claim(claim.try_into()?),
            Step::Prepare(prepare) => Self::Prepare {
                commands: convert_all(prepare.commands)?,
                stages: prepare.stages.map(TryInto::try_into).transpose()?,
            },
            Step::Lock(lock) => Self::Lock(convert_all(lock.locks)?),
            Step::Unlock(unlock) => Self::Unlock(unlock.numbers),
            Step::Transfer(step) => Self::Transfer(step.try_into()?),
            Step::Commit(commit) => Self::Commit(Ts(commit)),
            Step::Close(is_resolved) => Self::Close { is_resolved },
        })
    }
}
