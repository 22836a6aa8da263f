//! DDL within a transaction (R16). The session keeps the commands for COMMIT, and shows their effects in its overlay.
//! Data nodes must store the transaction's rows meanwhile, so new tables and columns exist as pending DDL.

use std::sync::Arc;

use meridian_cluster::{CatalogView, PendingDdlGuard};
use meridian_hyperfunctions::quote_identifier;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::statement_catalog::{StatementCatalog, without_hidden};
use meridian_proto::catalog::Table;
use meridian_proto::command::{CommandReply, MetaCommand};
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::{PendingDdlStep, TableFence};
use meridian_proto::schema::{Column, HIDDEN_PREFIX, TableSchema};
use meridian_proto::sqlstate::INTERNAL_ERROR;
use meridian_proto::table_lock::LockMode;
use meridian_proto::{ChunkId, ColumnId, Rejection, TableId, Ts};
use tokio_util::sync::CancellationToken;

use super::seals::seals_of;
use crate::session::Session;
use crate::state::open_transaction::OpenTransaction;
use crate::statement_snapshot::meta_deadline;
use crate::stream::cancellable;

/// What a schema change does about the rows of its table, once the writers are out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RowAccess {
    /// It locks all rows, and so also waits for the holders of row locks.
    Locked,
    /// Others may still lock rows. That suits a change which leaves the rows and their keys alone.
    Free,
}

impl Session {
    /// Keeps a command for the commit.
    pub(crate) fn queue_ddl(&mut self, command: MetaCommand) -> Result<(), SqlError> {
        // The state of a refresh is no definition, and a policy may move it every few seconds.
        self.needs_audit |= !matches!(command, MetaCommand::SetRefreshState { .. });
        let view = self.gateway.cluster.catalog.current();
        self.open_mut()?.overlay.temporary = self.temporary.as_ref().map(|temporary| temporary.namespace());
        self.open_mut()?.push(&view, command);
        Ok(())
    }

    /// Keeps a table's new definition for the commit. Changed columns must be [stored](Self::store_columns) next.
    pub(crate) fn queue_table(&mut self, table: Table) -> Result<(), SqlError> {
        self.queue_ddl(MetaCommand::AlterTable { from: table.schema.version, table: Box::new(table) })
    }

    /// OID of the transaction's pending DDL, which is opened at its first use.
    pub(crate) async fn pending_ddl(&mut self) -> Result<u32, SqlError> {
        if let Some(pending_ddl) = &self.open_mut()?.pending_ddl {
            return Ok(pending_ddl.oid());
        }
        let pending_ddl = self.gateway.transactions.open_pending_ddl(self.gateway.node).await?;
        Ok(self.open_mut()?.pending_ddl.insert(pending_ddl).oid())
    }

    /// Applies a command that changes only the transaction's own part of the catalog. Returns the view after it.
    pub(crate) async fn propose_private(
        &mut self,
        command: MetaCommand,
    ) -> Result<(CommandReply, Arc<CatalogView>), SqlError> {
        let cluster = &self.gateway.cluster;
        let (reply, version) = cluster.meta.propose(command, meta_deadline()).await.map_err(Rejection::not_applied)?;
        Ok((reply, cluster.catalog.wait_for(version, meta_deadline()).await?))
    }

    /// The first of `count` new OIDs.
    pub(crate) async fn allocate_oids(&mut self, count: usize) -> Result<u32, SqlError> {
        match self.propose_private(MetaCommand::AllocateOids { count: count as u32 }).await? {
            (CommandReply::Oid(first), _) => Ok(first),
            _ => Err(SqlError::new(INTERNAL_ERROR, "the catalog returned no OID")),
        }
    }

    /// Waits for the transactions that have written to a table, and locks all its rows.
    pub(crate) async fn lock_table(
        &mut self,
        table: TableId,
        unchanged_since: Option<Ts>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.wait_in_chunks(table, RowAccess::Locked, unchanged_since, cancel).await
    }

    /// Like [`Self::lock_table`], but locks no rows.
    pub(crate) async fn wait_for_writers(
        &mut self,
        table: TableId,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.wait_in_chunks(table, RowAccess::Free, None, cancel).await
    }

    async fn wait_in_chunks(
        &mut self,
        table: TableId,
        rows: RowAccess,
        unchanged_since: Option<Ts>,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        self.gateway.cluster.catalog.current().table(table).map_or(Ok(()), |table| self.check_not_written(table))?;
        self.keep_writers_out(table, cancel).await?;
        let (gateway, wait) = (Arc::clone(&self.gateway), self.lock_wait());
        let view = gateway.cluster.catalog.current();
        self.check_unfenced(&view)?;

        let chunks: Vec<ChunkId> = view.chunks_of(table).map(|chunk| chunk.id).collect();
        let pid = self.pid;
        let writes = self.open_mut()?.writes.get_or_insert_with(|| gateway.begin(pid));
        match rows {
            RowAccess::Locked => {
                cancellable(cancel, Box::pin(writes.lock_whole_chunks(&chunks, unchanged_since, wait))).await
            }
            RowAccess::Free => {
                cancellable(cancel, Box::pin(writes.wait_for_intents(&chunks, unchanged_since, wait))).await
            }
        }
    }

    /// Makes data nodes store a table in the transaction's definition. An existing table is fenced for that: others
    /// wait for the end of the transaction, and its statements see every row that will ever be committed before (R17).
    pub(crate) async fn store_columns(&mut self, id: TableId, cancel: &CancellationToken) -> Result<(), SqlError> {
        self.raise_fence(id, RowAccess::Locked, cancel).await
    }

    /// Like [`Self::store_columns`], but locks no rows.
    pub(crate) async fn fence_writers(&mut self, id: TableId, cancel: &CancellationToken) -> Result<(), SqlError> {
        self.raise_fence(id, RowAccess::Free, cancel).await
    }

    async fn raise_fence(&mut self, id: TableId, rows: RowAccess, cancel: &CancellationToken) -> Result<(), SqlError> {
        self.keep_writers_out(id, cancel).await?;
        let mut view = self.gateway.cluster.catalog.current();
        let dropped = || Rejection::Conflict(format!("table {id} was dropped"));
        let stored = view.stored_table(id).ok_or_else(dropped)?;
        let open = self.open_mut()?;
        let is_own = open.overlay.created.contains(&id) || open.fenced.contains(&id);
        let table = open.overlay.altered.get(&id).or(view.table(id)).cloned().ok_or_else(dropped)?;
        let (mut table, columns) = fitted(table, &stored);
        if !is_own || columns != fitted(Arc::clone(&stored), &stored).1 {
            let version = if is_own { stored.schema.version } else { table.schema.version };
            let step = PendingDdlStep::Fence(TableFence { table: id, schema: TableSchema { version, columns } });
            let oid = self.pending_ddl().await?;
            (_, view) = self.propose_private(MetaCommand::PendingDdl { oid, step }).await?;
        }
        table.schema.version = view.stored_table(id).ok_or_else(dropped)?.schema.version;
        let name = path(&table);
        let open = self.open_mut()?;
        open.overlay.altered.insert(id, Arc::new(table));
        if is_own {
            return Ok(());
        }
        open.fenced.push(id);
        let kept = open.snapshot.map(|(snapshot, _)| snapshot);
        self.wait_in_chunks(id, rows, kept, cancel).await?;
        if kept.is_some() {
            self.check_no_newer_rows(&name, cancel).await?;
        }
        Ok(())
    }

    /// Fails with 40001 if a table has rows that a REPEATABLE READ transaction cannot see. No row was deleted since its
    /// snapshot, so the numbers of rows tell.
    pub(crate) async fn check_no_newer_rows(
        &mut self,
        table: &str,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let query = format!("SELECT count(*) FROM {table}");
        let seen = self.rows_of(&query, cancel).await?;
        let kept = self.open_mut()?.snapshot.take();
        let newest = self.rows_of(&query, cancel).await;
        self.open_mut()?.snapshot = kept;
        if newest? != seen {
            return Err(
                Rejection::Conflict(format!("a concurrent transaction inserted rows into table {table}")).into()
            );
        }
        Ok(())
    }

    /// Brings the stored columns back in line after the transaction was partly rolled back.
    pub(crate) async fn restore_stored_columns(&mut self) -> Result<(), SqlError> {
        let view = self.gateway.cluster.catalog.current();
        let OpenTransaction { overlay, fenced, .. } = self.open_mut()?;
        let dimensions = |table: Option<&Arc<Table>>| Some(table?.hypertable()?.space.clone());
        if overlay.created.iter().any(|id| dimensions(overlay.altered.get(id)) != dimensions(view.table(*id))) {
            return Err(SqlError::unsupported(
                "cannot roll back to a savepoint between CREATE TABLE and the table's dimensions",
            ));
        }
        for id in [&overlay.created[..], fenced].concat() {
            self.store_columns(id, &CancellationToken::new()).await?;
        }
        Ok(())
    }

    /// Gives a transaction with DDL and written or locked rows the pending DDL entry that joins them in one commit.
    pub(crate) async fn prepare_pending_ddl(&mut self) -> Result<(), SqlError> {
        let view = self.gateway.cluster.catalog.current();
        let open = self.open_mut()?;
        if open.ddl.is_empty()
            || !open.writes.as_ref().is_some_and(|writes| writes.has_writes() || writes.relies_on_locks())
        {
            return Ok(());
        }
        // A seal may end while the commit record is awaited. A fence keeps its table empty.
        let sealed: Vec<TableId> =
            open.ddl.iter_mut().filter_map(|command| seals_of(command, &view)).map(|(table, _)| table.id).collect();
        for id in sealed {
            self.store_columns(id, &CancellationToken::new()).await?;
        }
        self.pending_ddl().await.map(drop)
    }

    /// A table of the statement that another transaction has fenced.
    pub(crate) fn fenced_by_other(&self, view: &CatalogView) -> Option<TableId> {
        view.pending_ddls().find(|pending_ddl| !pending_ddl.fences.is_empty()).filter(|_| !self.is_reader())?;
        let own = self.transaction.as_ref().and_then(|open| open.pending_ddl.as_ref()).map(PendingDdlGuard::oid);
        self.named
            .ids()
            .into_iter()
            .find(|table| view.fence_owner(*table).is_some_and(|pending_ddl| Some(pending_ddl.oid) != own))
    }

    /// Fails with 40001 if the statement must wait for a schema change.
    pub(crate) fn check_unfenced(&self, view: &CatalogView) -> Result<(), SqlError> {
        self.check_replayed(view)?;
        let Some(table) = self.fenced_by_other(view).and_then(|id| view.table(id)) else { return Ok(()) };
        Err(Rejection::Conflict(format!("table \"{}\" is changed by another transaction", table.name)).into())
    }

    /// Like [`Self::check_unfenced`], for a query. One at the transaction's snapshot would gain nothing by waiting.
    /// Any other waits only for a change that PostgreSQL keeps queries out of.
    pub(crate) fn check_readable(&self, view: &CatalogView) -> Result<(), SqlError> {
        let excludes_queries = |table: TableId| fence_excludes(view, table, LockMode::AccessShare);
        if self.fenced_by_other(view).is_some()
            && !self.keeps_snapshot()
            && self.named.ids().into_iter().any(excludes_queries)
        {
            return self.check_unfenced(view);
        }
        self.check_replayed(view)
    }

    /// The transaction's newest definition of a table, to be changed.
    pub(crate) async fn definition(&mut self, id: TableId) -> Result<(Table, StatementCatalog), SqlError> {
        let catalog = self.describing_catalog(false).await?;
        let table = catalog.table(id).ok_or_else(|| Rejection::Conflict(format!("table {id} was dropped")))?;
        Ok((Arc::unwrap_or_clone(without_hidden(table)), catalog))
    }
}

/// Whether a table is fenced by a transaction whose locks on it conflict with a mode.
pub(super) fn fence_excludes(view: &CatalogView, table: TableId, mode: LockMode) -> bool {
    let mut locks = view.fence_owner(table).into_iter().flat_map(|owner| &owner.locks);
    locks.any(|lock| lock.table == table && lock.mode.conflicts(mode))
}

/// A definition with the stored columns that it lacks as hidden ones, and the columns to store for it. Nothing is
/// narrowed before the commit: no column is removed, and none begins to reject NULL.
fn fitted(table: Arc<Table>, stored: &Table) -> (Table, Vec<Column>) {
    let mut table = Arc::unwrap_or_clone(without_hidden(table));
    for column in &stored.schema.columns {
        if table.schema.column(column.id).is_none() {
            let name = format!("{HIDDEN_PREFIX}{}", column.id);
            table.schema.columns.push(Column {
                name,
                not_null: false,
                default: None,
                modifier: None,
                ..column.clone()
            });
            table.last_column = table.last_column.max(column.id);
        }
    }
    let to_store = |column: &Column| {
        let has_no_nulls = stored.schema.column(column.id).map_or(column.missing.is_some(), |stored| stored.not_null);
        let not_null = column.not_null && has_no_nulls;
        Column { not_null, default: None, ..column.clone() }
    };
    let columns = table.schema.columns.iter().map(to_store).collect();
    (table, columns)
}

/// The table and column that own a sequence.
pub(crate) fn sequence_owner(object: &SchemaObject) -> Option<(TableId, ColumnId)> {
    match &object.kind {
        ObjectKind::Sequence(sequence) => sequence.owner,
        _ => None,
    }
}

/// A table's name with its schema, for the text of a statement.
pub(crate) fn path(table: &Table) -> String {
    format!("{}.{}", quote_identifier(&table.namespace), quote_identifier(&table.name))
}
