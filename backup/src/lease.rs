//! The pending DDL that holds a transfer (R34). The catalog rejects every step once another node has ended it.

use std::time::Duration;

use meridian_cluster::{Cluster, OwnWorkspace};
use meridian_proto::Refusal;
use meridian_proto::catalog::Table;
use meridian_proto::command::{Command, Reply};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::sqlstate::OBJECT_IN_USE;
use meridian_proto::transfer::{Floors, Resumption, Transfer, TransferKind, TransferProgress, TransferStep};
use meridian_proto::workspace::{Claim, WorkspaceStep};

use crate::runner::{Runner, deadline, now};

/// Pause between looks for the end of another transfer.
const TURN_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct Lease {
    cluster: Cluster,
    workspace: OwnWorkspace,
    /// Number of the backup.
    pub number: u64,
}

impl Runner {
    /// A transfer that writes to the store waits for its turn, and gets a number above `number`.
    pub(crate) async fn lease(
        &self,
        kind: TransferKind,
        number: u64,
        name: &str,
        floors: Floors,
        resumption: Option<Resumption>,
    ) -> Result<Lease, Refusal> {
        loop {
            let progress = TransferProgress::default();
            let transfer = Transfer {
                kind,
                number,
                name: name.to_owned(),
                started: now(),
                progress,
                forgettable: None,
                resumption: resumption.clone(),
            };
            let workspace = self.transactions.open_workspace(self.node).await?;
            let lease = Lease { cluster: self.cluster.clone(), workspace, number };
            match lease.step(TransferStep::Begin(transfer, floors)).await {
                Ok(_) => {
                    let view = self.cluster.catalog.current();
                    let begun = view.workspace(lease.workspace.oid()).and_then(|of| of.transfer.as_ref());
                    return Ok(Lease { number: begun.ok_or_else(lost)?.number, ..lease });
                }
                Err(refusal) => {
                    lease.end().await;
                    if !kind.writes() || refusal.sqlstate() != OBJECT_IN_USE {
                        return Err(refusal);
                    }
                }
            }
            let is_busy = |of: &Transfer| of.kind.writes() || of.kind == TransferKind::Restore;
            while self.cluster.catalog.current().workspaces().flat_map(|of| &of.transfer).any(is_busy) {
                tokio::time::sleep(TURN_PAUSE).await;
            }
        }
    }
}

impl Lease {
    /// Returns when this node's view shows the step.
    pub async fn step(&self, step: TransferStep) -> Result<Reply, Refusal> {
        self.propose(WorkspaceStep::Transfer(step)).await
    }

    /// Gives a table of the pending DDL other columns.
    pub async fn store_columns(&self, table: &Table, columns: Vec<Column>) -> Result<(), Refusal> {
        let schema = TableSchema { version: table.schema.version, columns };
        self.propose(WorkspaceStep::Claim(Claim { table: table.id, schema })).await.map(drop)
    }

    async fn propose(&self, step: WorkspaceStep) -> Result<Reply, Refusal> {
        let command = Command::Workspace { oid: self.workspace.oid(), step };
        match self.cluster.meta.propose(command, deadline()).await {
            Ok((reply, version)) => self.cluster.catalog.wait_for(version, deadline()).await.map(|_| reply),
            Err(Refusal::Aborted(_)) => Err(lost()),
            Err(refusal) => Err(refusal),
        }
    }

    /// Succeeds only if no other node has ended the lease so far.
    pub async fn confirm(&self) -> Result<(), Refusal> {
        self.step(TransferStep::KeepDropped(false)).await.map(drop)
    }

    pub async fn end(self) {
        self.workspace.close().await;
    }
}

pub(crate) fn lost() -> Refusal {
    let causes = "this access node was taken for dead, or a data node has lost its disk";
    Refusal::Unavailable(format!("the backup or restore was ended: {causes}"))
}
