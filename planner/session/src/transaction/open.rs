//! The state of an open transaction. Only the files of this directory see its fields.

use std::sync::Arc;

use meridian_cluster::{CatalogView, PendingDdlGuard, Transaction};
use meridian_planner_catalog::statement_catalog::{AsOfState, CatalogOverlay, DeferredCommands};
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::ObjectKind;
use meridian_proto::{CatalogVersion, CommandId, TableId, Ts};

use super::saved_state::Savepoint;
use crate::context::GatewayContext;
use crate::dml::constraint_checker::{DeferredConstraints, ReplacedRows};
use crate::dml::insert::run::InsertRunState;
use crate::statement_snapshot::StatementSnapshot;

#[derive(Default)]
pub(crate) struct OpenTransaction {
    pub(super) extent: TransactionExtent,
    pub(super) health: TransactionHealth,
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
    pub(super) past: Option<AsOfState>,

    pub(super) ddl: Vec<MetaCommand>,
    /// Changes by functions of the last statement.
    pub(super) deferred: DeferredCommands,
    pub(super) overlay: CatalogOverlay,
    pub(super) pending_ddl: Option<PendingDdlGuard>,
    /// Existing tables that the pending DDL has fenced.
    pub(super) fenced: Vec<TableId>,
    pub(super) savepoints: Vec<Savepoint>,
    inserts: InsertRunState,
    pub(super) deferral: DeferredConstraints,
    /// The snapshot at which all steps of the running statement read.
    pub(super) pinned: Option<StatementSnapshot>,
    /// Rows that the steps or WHEN clauses of the running statement have replaced.
    replaced: Option<ReplacedRows>,
}

/// The extent of a transaction, named by the event that ends it.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum TransactionExtent {
    /// The end of its only statement, which needs several steps.
    Statement,
    /// The end of the message that started it.
    Message,
    /// COMMIT or ROLLBACK.
    #[default]
    Block,
}

#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum TransactionHealth {
    #[default]
    Active,
    /// A statement has failed, so nothing runs before a rollback.
    Failed,
}

impl OpenTransaction {
    pub(super) fn new(extent: TransactionExtent, started_us: i64) -> Self {
        Self { extent, started_us, ..Self::default() }
    }

    /// The transaction of a session that only reads for a function, as the calling statement does.
    pub(crate) fn of_reader(started_us: i64, overlay: CatalogOverlay, snapshot: StatementSnapshot) -> Self {
        Self { started_us, past: overlay.past.clone(), overlay, pinned: Some(snapshot), ..Self::default() }
    }

    /// A failed transaction that takes this one's place while it is lent, so that no part of the rows is committed.
    pub(crate) fn placeholder(&self) -> Self {
        Self { health: TransactionHealth::Failed, ..Self::new(self.extent, self.started_us) }
    }

    pub(crate) fn extent(&self) -> TransactionExtent {
        self.extent
    }

    pub(crate) fn is_block(&self) -> bool {
        self.extent == TransactionExtent::Block
    }

    pub(crate) fn has_failed(&self) -> bool {
        self.health == TransactionHealth::Failed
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
        if self.extent == TransactionExtent::Statement {
            self.extent = TransactionExtent::Message;
        }
        // A statement without a transaction has taken number 0.
        self.continue_after(CommandId(0));
    }

    /// Makes all later commands follow one that was numbered elsewhere.
    pub(crate) fn continue_after(&mut self, command: CommandId) {
        self.command = self.command.max(command.0 + 1);
    }

    pub(crate) fn transaction_snapshot(&self) -> Option<Ts> {
        self.snapshot.map(|(snapshot, _)| snapshot)
    }

    pub(crate) fn first_view(&self) -> Option<Arc<CatalogView>> {
        self.first_view.clone()
    }

    pub(super) fn past(&self) -> Option<&AsOfState> {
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

    pub(crate) fn ddl(&self) -> &[MetaCommand] {
        &self.ddl
    }

    /// Keeps a command for the commit, and shows the table as that command will leave it.
    pub(crate) fn alter_at_commit(&mut self, command: MetaCommand, altered: Arc<Table>) {
        self.overlay.altered.insert(altered.id, altered);
        self.ddl.push(command);
    }

    pub(crate) fn deferred(&self) -> DeferredCommands {
        self.deferred.clone()
    }

    pub(crate) fn overlay(&self) -> &CatalogOverlay {
        &self.overlay
    }

    pub(crate) fn overlay_mut(&mut self) -> &mut CatalogOverlay {
        &mut self.overlay
    }

    pub(crate) fn inserts(&self) -> &InsertRunState {
        &self.inserts
    }

    pub(crate) fn inserts_mut(&mut self) -> &mut InsertRunState {
        &mut self.inserts
    }

    pub(crate) fn deferral(&self) -> &DeferredConstraints {
        &self.deferral
    }

    pub(crate) fn deferral_mut(&mut self) -> &mut DeferredConstraints {
        &mut self.deferral
    }

    pub(crate) fn replaced(&self) -> Option<&ReplacedRows> {
        self.replaced.as_ref()
    }

    pub(crate) fn replaced_mut(&mut self) -> &mut Option<ReplacedRows> {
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
        self.overlay = CatalogOverlay::default();
        self.deferred.take();
        if let Some(writes) = self.writes.take() {
            writes.abort().await;
        }
        if let Some(pending_ddl) = self.pending_ddl.take() {
            pending_ddl.close().await;
        }
    }

    /// Makes the changes by functions a part of the DDL, in the order of the statements.
    pub(crate) fn absorb_deferred(&mut self) {
        for command in self.deferred.take() {
            if let MetaCommand::DropChunks { table, chunks } = command {
                self.hide_chunks(table, chunks);
                continue;
            }
            if matches!(command, MetaCommand::AlterTable { .. }) {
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
pub(super) fn end_pending(gateway: &GatewayContext, ddl: &mut [MetaCommand]) {
    for command in ddl {
        if let MetaCommand::CreateObject { object, .. } = command
            && let ObjectKind::Sequence(sequence) = &mut object.kind
            && let Some(left) = gateway.sequences.end_pending(object.oid)
        {
            sequence.next = left.next;
        }
    }
}
