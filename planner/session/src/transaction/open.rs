//! The state of an open transaction. Only the files of this directory see its fields.

use std::sync::Arc;

use meridian_cluster::{CatalogView, OwnWorkspace, Transaction};
use meridian_planner_catalog::statement_catalog::{Deferred, Overlay, Past};
use meridian_proto::catalog::Table;
use meridian_proto::command::Command;
use meridian_proto::object::ObjectKind;
use meridian_proto::{CatalogVersion, CommandId, TableId, Ts};

use super::saved_state::Savepoint;
use crate::context::GatewayContext;
use crate::dml::constraint_checker::{Deferral, Replaced};
use crate::dml::insert::run::Inserts;
use crate::statement_snapshot::StatementSnapshot;

#[derive(Default)]
pub(crate) struct OpenTransaction {
    pub(super) extent: Extent,
    pub(super) health: Health,
    started_us: i64,
    /// Transaction on the data nodes; started by the first write.
    pub(super) writes: Option<Transaction>,
    /// Number of the next statement.
    pub(super) command: u32,
    /// Snapshot of the first statement, which REPEATABLE READ keeps.
    pub(super) snapshot: Option<(Ts, CatalogVersion)>,
    /// Catalog of the previous statement in REPEATABLE READ.
    pub(super) last_view: Option<Arc<CatalogView>>,
    /// The catalog at that snapshot.
    pub(super) first_view: Option<Arc<CatalogView>>,
    /// Set by AS OF SYSTEM TIME.
    pub(super) past: Option<Past>,

    pub(super) ddl: Vec<Command>,
    /// Changes by functions of the last statement.
    pub(super) deferred: Deferred,
    pub(super) overlay: Overlay,
    pub(super) workspace: Option<OwnWorkspace>,
    /// Existing tables that the pending DDL has fenced.
    pub(super) claimed: Vec<TableId>,
    pub(super) savepoints: Vec<Savepoint>,
    inserts: Inserts,
    pub(super) deferral: Deferral,
    /// The snapshot at which all steps of the running statement read.
    pub(super) pinned: Option<StatementSnapshot>,
    /// Rows that the steps or WHEN clauses of the running statement have replaced.
    replaced: Option<Replaced>,
}

/// The extent of a transaction, named by the event that ends it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Extent {
    /// The end of its only statement, which needs several steps.
    Statement,
    /// The end of the message that started it.
    Message,
    /// COMMIT or ROLLBACK.
    #[default]
    Block,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Health {
    #[default]
    Sound,
    /// A statement has failed, so nothing runs before a rollback.
    Failed,
}

impl OpenTransaction {
    pub(super) fn new(extent: Extent, started_us: i64) -> Self {
        Self { extent, started_us, ..Self::default() }
    }

    /// The transaction of a session that only reads for a function, as the calling statement does.
    pub(crate) fn of_reader(started_us: i64, overlay: Overlay, snapshot: StatementSnapshot) -> Self {
        Self { started_us, past: overlay.past.clone(), overlay, pinned: Some(snapshot), ..Self::default() }
    }

    /// A failed transaction that takes this one's place while it is lent, so that no part of the rows is committed.
    pub(crate) fn stand_in(&self) -> Self {
        Self { health: Health::Failed, ..Self::new(self.extent, self.started_us) }
    }

    pub(crate) fn extent(&self) -> Extent {
        self.extent
    }

    pub(crate) fn is_block(&self) -> bool {
        self.extent == Extent::Block
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.health == Health::Failed
    }

    pub(crate) fn started_us(&self) -> i64 {
        self.started_us
    }

    /// Whether a statement has taken a snapshot.
    pub(crate) fn has_run(&self) -> bool {
        self.command > 0
    }

    /// Lets a statement's routines run further statements in the transaction.
    pub(crate) fn share(&mut self) {
        if self.extent == Extent::Statement {
            self.extent = Extent::Message;
        }
        // A statement without a transaction has taken number 0.
        self.continue_after(CommandId(0));
    }

    /// Makes all later commands follow one that was numbered elsewhere.
    pub(crate) fn continue_after(&mut self, command: CommandId) {
        self.command = self.command.max(command.0 + 1);
    }

    pub(crate) fn kept_snapshot(&self) -> Option<Ts> {
        self.snapshot.map(|(snapshot, _)| snapshot)
    }

    pub(crate) fn first_view(&self) -> Option<Arc<CatalogView>> {
        self.first_view.clone()
    }

    pub(super) fn past(&self) -> Option<&Past> {
        self.past.as_ref()
    }

    pub(crate) fn pinned(&self) -> Option<&StatementSnapshot> {
        self.pinned.as_ref()
    }

    /// Sets the snapshot at which all steps read, and returns the one before.
    pub(crate) fn pin(&mut self, snapshot: Option<StatementSnapshot>) -> Option<StatementSnapshot> {
        std::mem::replace(&mut self.pinned, snapshot)
    }

    pub(crate) fn writes_mut(&mut self) -> &mut Option<Transaction> {
        &mut self.writes
    }

    pub(crate) fn ddl(&self) -> &[Command] {
        &self.ddl
    }

    /// Keeps a command for the commit, and shows the table as that command will leave it.
    pub(crate) fn alter_at_commit(&mut self, command: Command, altered: Arc<Table>) {
        self.overlay.altered.insert(altered.id, altered);
        self.ddl.push(command);
    }

    pub(crate) fn deferred(&self) -> Deferred {
        self.deferred.clone()
    }

    pub(crate) fn overlay(&self) -> &Overlay {
        &self.overlay
    }

    pub(crate) fn overlay_mut(&mut self) -> &mut Overlay {
        &mut self.overlay
    }

    pub(crate) fn inserts(&self) -> &Inserts {
        &self.inserts
    }

    pub(crate) fn inserts_mut(&mut self) -> &mut Inserts {
        &mut self.inserts
    }

    pub(crate) fn deferral(&self) -> &Deferral {
        &self.deferral
    }

    pub(crate) fn deferral_mut(&mut self) -> &mut Deferral {
        &mut self.deferral
    }

    pub(crate) fn replaced(&self) -> Option<&Replaced> {
        self.replaced.as_ref()
    }

    pub(crate) fn replaced_mut(&mut self) -> &mut Option<Replaced> {
        &mut self.replaced
    }

    /// Forgets the state of a statement that has failed.
    pub(super) fn drop_statement(&mut self) {
        (self.inserts.run, self.pinned, self.replaced) = (None, None, None);
    }

    pub(crate) fn next_command(&mut self) -> CommandId {
        self.command += 1;
        CommandId(self.command - 1)
    }

    /// Aborts the rows and the DDL.
    pub(super) async fn discard(&mut self, gateway: &GatewayContext) {
        end_pending(gateway, &mut std::mem::take(&mut self.ddl));
        self.overlay = Overlay::default();
        self.deferred.take();
        if let Some(writes) = self.writes.take() {
            writes.abort().await;
        }
        if let Some(workspace) = self.workspace.take() {
            workspace.close().await;
        }
    }

    /// Makes the changes by functions a part of the DDL, in the order of the statements.
    pub(crate) fn settle(&mut self) {
        for command in self.deferred.take() {
            if let Command::DropChunks { table, chunks } = command {
                self.hide_chunks(table, chunks);
                continue;
            }
            if matches!(command, Command::AlterTable { .. }) {
                // Only a command that drops a table needs the view.
                self.push(&CatalogView::default(), command);
                continue;
            }
            self.overlay.jobs.push(command.clone());
            self.ddl.push(command);
        }
    }
}

/// Saves the current values of sequences that the transaction created, so that they continue from there.
pub(super) fn end_pending(gateway: &GatewayContext, ddl: &mut [Command]) {
    for command in ddl {
        if let Command::CreateObject { object, .. } = command
            && let ObjectKind::Sequence(sequence) = &mut object.kind
            && let Some(left) = gateway.sequences.end_pending(object.oid)
        {
            sequence.next = left.next;
        }
    }
}
