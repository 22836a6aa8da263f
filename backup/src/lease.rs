//! The pending DDL that holds a transfer (R34). The catalog rejects every step once another node has ended it.

use std::time::Duration;

use meridian_cluster::{Cluster, PendingDdlGuard};
use meridian_proto::Rejection;
use meridian_proto::catalog::Table;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::pending_ddl::{PendingDdlStep, TableFence};
use meridian_proto::schema::{Column, TableSchema};
use meridian_proto::sqlstate::OBJECT_IN_USE;
use meridian_proto::transfer::{
    BackupTransfer, CounterFloors, ResumeKey, TransferKind, TransferProgress, TransferStep,
};

use crate::runner::{BackupRunner, deadline, now};

/// Pause between looks for the end of another transfer.
const TURN_PAUSE: Duration = Duration::from_millis(200);

pub(crate) struct TransferLease {
    cluster: Cluster,
    pending_ddl: PendingDdlGuard,
    /// Number of the backup.
    pub number: u64,
}

impl BackupRunner {
    /// A transfer that writes to the store waits for its turn, and gets a number above `number`.
    pub(crate) async fn lease(
        &self,
        kind: TransferKind,
        number: u64,
        name: &str,
        floors: CounterFloors,
        resumption: Option<ResumeKey>,
    ) -> Result<TransferLease, Rejection> {
        loop {
            let progress = TransferProgress::default();
            let transfer = BackupTransfer {
                kind,
                number,
                name: name.to_owned(),
                started: now(),
                progress,
                forgettable: None,
                resumption: resumption.clone(),
            };
            let pending_ddl = self.transactions.open_pending_ddl(self.node).await?;
            let lease = TransferLease { cluster: self.cluster.clone(), pending_ddl, number };
            match lease.step(TransferStep::Begin(transfer, floors)).await {
                Ok(_) => {
                    let view = self.cluster.catalog.current();
                    let begun = view.pending_ddl(lease.pending_ddl.oid()).and_then(|ddl| ddl.transfer.as_ref());
                    return Ok(TransferLease { number: begun.ok_or_else(lost)?.number, ..lease });
                }
                Err(rejection) => {
                    lease.end().await;
                    if !kind.writes() || rejection.sqlstate() != OBJECT_IN_USE {
                        return Err(rejection);
                    }
                }
            }
            let is_busy = |transfer: &BackupTransfer| transfer.kind.writes() || transfer.kind == TransferKind::Restore;
            while self.cluster.catalog.current().pending_ddls().flat_map(|ddl| &ddl.transfer).any(is_busy) {
                tokio::time::sleep(TURN_PAUSE).await;
            }
        }
    }
}

impl TransferLease {
    /// Returns when this node's view shows the step.
    pub async fn step(&self, step: TransferStep) -> Result<CommandReply, Rejection> {
        self.propose(PendingDdlStep::Transfer(step)).await
    }

    /// Gives a table of the pending DDL other columns.
    pub async fn store_columns(&self, table: &Table, columns: Vec<Column>) -> Result<(), Rejection> {
        let schema = TableSchema { version: table.schema.version, columns };
        self.propose(PendingDdlStep::Fence(TableFence { table: table.id, schema })).await.map(drop)
    }

    async fn propose(&self, step: PendingDdlStep) -> Result<CommandReply, Rejection> {
        let command = MetaCommand::PendingDdl { oid: self.pending_ddl.oid(), step };
        match self.cluster.meta.propose(command, deadline()).await {
            Ok((reply, version)) => self.cluster.catalog.wait_for(version, deadline()).await.map(|_| reply),
            Err(Rejection::Aborted(_)) => Err(lost()),
            Err(rejection) => Err(rejection),
        }
    }

    pub fn pending_ddl(&self) -> u32 {
        self.pending_ddl.oid()
    }

    /// Succeeds only if no other node has ended the lease so far.
    pub async fn confirm(&self) -> Result<(), Rejection> {
        self.step(TransferStep::KeepDropped(false)).await.map(drop)
    }

    pub async fn end(self) {
        self.pending_ddl.close().await;
    }
}

pub(crate) fn lost() -> Rejection {
    let causes = "this access node was declared dead, or a data node has lost its disk";
    Rejection::Unavailable(format!("the backup or restore was ended: {causes}"))
}
