//! The state of an open transaction. Modules other than `transaction` use its methods, not its fields.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;

use meridian_cluster::{CatalogView, PendingDdlGuard};
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::{AsOfState, CatalogOverlay, DeferredCommands, DroppedChunk};
use meridian_planner_write::transaction::WriteTransaction;
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::object::ObjectKind;
use meridian_proto::pending_ddl::pending_ddl_of;
use meridian_proto::schema::Column;
use meridian_proto::{ChunkId, CommandId, SchemaVersion, TableId};

use super::saved::SavepointState;
use crate::context::GatewayContext;
use crate::statement_snapshot::StatementSnapshot;

#[derive(Default)]
pub(crate) struct OpenTransaction {
    pub extent: TransactionExtent,
    pub health: TransactionHealth,
    started_us: i64,
    /// The part that writes work on. The transaction dereferences to it.
    pub rows: WriteTransaction,
    /// Catalog of the previous statement in REPEATABLE READ.
    pub last_view: Option<Arc<CatalogView>>,
    /// The catalog at that snapshot.
    pub first_view: Option<Arc<CatalogView>>,
    /// Set by AS OF SYSTEM TIME.
    pub past: Option<AsOfState>,

    pub ddl: Vec<MetaCommand>,
    /// Changes by functions of the last statement.
    pub deferred: DeferredCommands,
    pub overlay: CatalogOverlay,
    pub pending_ddl: Option<PendingDdlGuard>,
    /// Existing tables that the pending DDL has fenced.
    pub fenced: Vec<TableId>,
    /// Whether the transaction has dropped or emptied a table or a column that the archive has.
    pub removes_values: bool,
    pub savepoints: Vec<SavepointState>,
}

impl Deref for OpenTransaction {
    type Target = WriteTransaction;

    fn deref(&self) -> &WriteTransaction {
        &self.rows
    }
}

impl DerefMut for OpenTransaction {
    fn deref_mut(&mut self) -> &mut WriteTransaction {
        &mut self.rows
    }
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
pub(crate) enum TransactionHealth {
    #[default]
    Active,
    /// A statement has failed, so nothing runs before a rollback.
    Failed,
}

impl OpenTransaction {
    pub(crate) fn new(extent: TransactionExtent, started_us: i64) -> Self {
        Self { extent, started_us, ..Self::default() }
    }

    /// The transaction of a session that only reads for a function, as the calling statement does.
    pub(crate) fn of_reader(started_us: i64, overlay: CatalogOverlay, snapshot: StatementSnapshot) -> Self {
        let mut reader = Self { started_us, past: overlay.past.clone(), overlay, ..Self::default() };
        reader.pin(Some(snapshot));
        reader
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

    /// Notes that the commit drops or empties this table, or a column of it.
    pub(crate) fn note_removal(&mut self, table: &Table) {
        self.removes_values |= pending_ddl_of(&table.namespace).is_none();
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

    pub(crate) fn first_view(&self) -> Option<Arc<CatalogView>> {
        self.first_view.clone()
    }

    pub(crate) fn past(&self) -> Option<&AsOfState> {
        self.past.as_ref()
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

    /// Aborts the rows and the DDL.
    pub(crate) async fn discard(&mut self, gateway: &GatewayContext) {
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
pub(crate) fn end_pending(gateway: &GatewayContext, ddl: &mut [MetaCommand]) {
    for command in ddl {
        if let MetaCommand::CreateObject { object, .. } = command
            && let ObjectKind::Sequence(sequence) = &mut object.kind
            && let Some(left) = gateway.sequences.end_pending(object.oid)
        {
            sequence.next = left.next;
        }
    }
}

/// The column that a table without columns stores from the commit on. A new one takes an id that no row has used.
fn take_filler(table: &mut Table, view: &CatalogView) -> Option<Column> {
    if !table.schema.columns.is_empty() {
        return None;
    }
    let mut committed = view.table(table.id).into_iter().flat_map(|committed| &committed.schema.columns);
    if let Some(filler) = committed.find(|column| column.is_filler()) {
        return Some(filler.clone());
    }

    table.last_column.0 += 1;
    Some(Column::filler(table.last_column))
}

impl OpenTransaction {
    /// Adds a command to those that are proposed at the commit, and shows its effect to later statements.
    pub(crate) fn push(&mut self, view: &CatalogView, mut command: MetaCommand) {
        let overlay = &mut self.overlay;
        match &mut command {
            MetaCommand::AlterTable { table, from } => {
                if overlay.created.contains(&table.id) || self.fenced.contains(&table.id) {
                    *from = SchemaVersion(0);
                }
                table.schema.columns.retain(|column| !column.is_hidden());
                let filler = take_filler(table, view);

                let mut shown = Table::clone(table);
                let before = overlay.altered.get(&table.id).or(view.table(table.id));
                let before = before.into_iter().flat_map(|before| &before.schema.columns);
                shown.schema.columns.extend(before.filter(|column| column.is_hidden()).cloned());
                overlay.altered.insert(table.id, Arc::new(shown));
                table.schema.columns.extend(filler);
            }
            MetaCommand::DropTable { namespace, name, .. } => {
                if let Some(table) = overlay.find(view, namespace, name) {
                    let owned = overlay.objects_of(view).filter(|object| object.owning_table() == Some(table.id));
                    let owned: Vec<u32> = owned.map(|object| object.oid).collect();
                    overlay.dropped_objects.extend(owned);
                    overlay.dropped.push(table.id);
                }
            }
            MetaCommand::CreateObject { object, .. } | MetaCommand::AlterObject(object) => {
                overlay.objects.retain(|other| other.oid != object.oid);
                overlay.objects.push(Arc::new(object.clone()));
            }
            MetaCommand::DropObject { oid } => overlay.dropped_objects.push(*oid),
            MetaCommand::SetRefreshState { view, refresh_state, .. } => {
                drop(overlay.refreshed.insert(*view, refresh_state.clone()))
            }
            MetaCommand::SetComment(comment) => overlay.comments.push(comment.clone()),
            MetaCommand::ChangeDatabase(change) => overlay.database_changes.push(change.clone()),
            MetaCommand::ChangeAccess { object, change } => overlay.note_access(view, object, *change),
            MetaCommand::CreateRole(_)
            | MetaCommand::EditRole(_)
            | MetaCommand::DropRole { .. }
            | MetaCommand::EditDatabase(_) => overlay.roles.push(command.clone()),
            MetaCommand::AlterJob(_) | MetaCommand::DropJob { .. } => overlay.jobs.push(command.clone()),
            _ => {}
        }
        self.ddl.push(command);
    }
}

impl OpenTransaction {
    pub(crate) fn hide_chunks(&mut self, table: TableId, chunks: Vec<ChunkId>) {
        for chunk in chunks {
            let hidden = DroppedChunk { table, is_hidden: true, write_batch_count: self.write_batch_count(chunk) };
            Arc::make_mut(&mut self.overlay.dropped_chunks).insert(chunk, hidden);
        }
    }

    /// Counts the write batches of hidden chunks anew, since undone batches keep their numbers.
    pub(crate) fn hide_chunks_again(&mut self) {
        for (table, chunks) in self.dropped_by_table(|_, dropped| dropped.is_hidden) {
            self.hide_chunks(table, chunks);
        }
    }

    /// Adds the drops to the DDL of the commit. All rows must have been sent.
    pub(crate) fn drop_chunks_at_commit(&mut self) -> Result<(), SqlError> {
        if self
            .overlay
            .dropped_chunks
            .iter()
            .any(|(chunk, dropped)| dropped.is_hidden && dropped.write_batch_count != self.write_batch_count(*chunk))
        {
            return Err(SqlError::unsupported(
                "a statement cannot write into a chunk that its own trigger or function has dropped",
            ));
        }
        let unused = self.dropped_by_table(|chunk, dropped| dropped.write_batch_count == self.write_batch_count(chunk));
        self.ddl.extend(unused.into_iter().map(|(table, chunks)| MetaCommand::DropChunks { table, chunks }));
        Ok(())
    }

    fn write_batch_count(&self, chunk: ChunkId) -> u32 {
        self.writes.as_ref().map_or(0, |writes| writes.batches_of(chunk))
    }

    pub(crate) fn dropped_by_table(
        &self,
        is_wanted: impl Fn(ChunkId, &DroppedChunk) -> bool,
    ) -> BTreeMap<TableId, Vec<ChunkId>> {
        let mut tables: BTreeMap<TableId, Vec<ChunkId>> = BTreeMap::new();
        for (chunk, dropped) in
            self.overlay.dropped_chunks.iter().filter(|(chunk, dropped)| is_wanted(**chunk, dropped))
        {
            tables.entry(dropped.table).or_default().push(*chunk);
        }
        tables
    }
}
