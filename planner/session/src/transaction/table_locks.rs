//! The table locks of a session: those of its writes and its DDL, and LOCK TABLE (R32). Queries take none, since they
//! read a snapshot. A statement that has waited starts from the catalog that the lock's holder has left.

use std::sync::Arc;
use std::time::Duration;

use meridian_cluster::{CatalogView, LockWait, PendingDdlGuard};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::StatementOutcome;
use meridian_planner_base::table_locks::{LockWaitOutcome, next_number};
use meridian_planner_catalog::relation::TableOrChunk;
use meridian_planner_catalog::statement_catalog::StatementCatalog;
use meridian_planner_physical::query_source::check_not_filled;
use meridian_planner_syntax::name::{QualifiedName, TEMPORARY};
use meridian_planner_syntax::relation_names::map_relations;
use meridian_planner_syntax::statement::LockTables;
use meridian_planner_write::parts::table_definitions::{changed, is_defined_alike, is_shared};
use meridian_proto::catalog::Table;
use meridian_proto::command::MetaCommand;
use meridian_proto::continuous::INTERNAL;
use meridian_proto::object::{ObjectKind, SchemaObject};
use meridian_proto::pending_ddl::{PendingDdlStep, pending_ddl_of};
use meridian_proto::role::{ObjectClass, Privileges};
use meridian_proto::sqlstate::{
    CANNOT_CONNECT_NOW, INSUFFICIENT_PRIVILEGE, INVALID_SCHEMA_NAME, LOCK_NOT_AVAILABLE, NO_ACTIVE_SQL_TRANSACTION,
    OBJECT_IN_USE, WRONG_OBJECT_TYPE,
};
use meridian_proto::table_lock::{LockMode, TableLock};
use meridian_proto::{Rejection, TableId};
use tokio_util::sync::CancellationToken;

use crate::results::done;
use crate::session::Session;
use crate::statement_snapshot::StatementSnapshot;
use crate::stream::cancellable;

/// Longest time for which the first request of a CONCURRENTLY statement holds up new writers. Ordinary writes end
/// within it. Each further request waits twice as long, so overlapping transactions cannot keep it out for ever.
const CONCURRENT_PATIENCE: Duration = Duration::from_millis(250);

impl Session {
    /// The snapshot and catalog of a statement that writes to a table.
    pub(crate) async fn snapshot_to_write(
        &mut self,
        name: &QualifiedName,
        cancel: &CancellationToken,
    ) -> Result<(StatementSnapshot, StatementCatalog), SqlError> {
        let resolve = |_: &Self, catalog: &StatementCatalog| {
            ((), catalog.resolve(name).map(|table| (table.id, LockMode::RowExclusive)).into_iter().collect())
        };
        self.snapshot_with_locks(resolve, cancel).await.map(|(snapshot, catalog, ())| (snapshot, catalog))
    }

    /// Locks the tables that `resolve` finds. Returns a snapshot that lies after the end of every conflicting lock.
    /// A second timestamp is needed only if a definition or a strong lock has changed since the first.
    pub(crate) async fn snapshot_with_locks<T>(
        &mut self,
        resolve: impl Fn(&Self, &StatementCatalog) -> (T, Vec<(TableId, LockMode)>),
        cancel: &CancellationToken,
    ) -> Result<(StatementSnapshot, StatementCatalog, T), SqlError> {
        let used_before = self.named.ids();
        let (mark, mut taken) = (next_number(), Vec::new());
        loop {
            let snapshot = self.snapshot_to_bind(cancel).await?;
            let catalog = self.statement_catalog(&snapshot);
            let (resolved, mut wanted) = resolve(self, &catalog);
            wanted.retain(|(table, _)| is_shared(&catalog.view, *table));
            let (locks, mut is_new) = (&self.gateway.table_locks, false);
            if taken.iter().any(|lock| !wanted.contains(lock)) {
                // A name has passed to another table during the wait.
                locks.release(self.pid, |lock, _| lock.number > mark);
                taken.clear();
            }
            for (table, mode) in wanted {
                check_not_rewritten(table, &catalog)?;
                if locks.holds(self.pid, table, mode) {
                    continue;
                }
                cancellable(cancel, locks.take(self.pid, table, mode, self.lock_wait())).await?;
                taken.push((table, mode));
                is_new = true;
            }
            if !is_new || self.gateway.cluster.catalog.current().has_definitions_of(&snapshot.view) {
                return Ok((snapshot, catalog, resolved));
            }
            // The statement has read nothing by the old definitions.
            self.named.retain(&used_before);
        }
    }

    /// Locks a table for DDL that was checked against `catalog`.
    ///
    /// # Errors
    /// 40001 if the table was changed meanwhile. The statement then runs again.
    pub(crate) async fn lock_definition(
        &mut self,
        table: &Arc<Table>,
        mode: LockMode,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        for id in Box::pin(self.lock_unchanged(std::slice::from_ref(table), mode, catalog, cancel)).await? {
            Box::pin(self.fence(id, cancel)).await?;
        }
        Ok(())
    }

    /// Like [`Self::lock_definition`], but writers go on while it waits for long transactions (R32). Within a block or
    /// a routine the lock would stay anyway, so it is requested at once.
    pub(crate) async fn lock_definition_concurrently(
        &mut self,
        table: &Arc<Table>,
        mode: LockMode,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        if self.is_in_block() || self.routine_state.is_nested() || self.not_locked([table.id], mode).is_empty() {
            return self.lock_definition(table, mode, catalog, cancel).await;
        }

        let outcome = Box::pin(self.acquire_between_writers(table.id, mode, cancel)).await?;

        // The lock is held, so this only checks that the table is unchanged.
        self.lock_definition(table, mode, catalog, cancel).await?;
        if outcome == LockWaitOutcome::Unconfirmed {
            Box::pin(self.fence(table.id, cancel)).await?;
        }
        Ok(())
    }

    /// Takes a strong lock by requests that leave the queue again if they are not granted soon.
    async fn acquire_between_writers(
        &mut self,
        table: TableId,
        mode: LockMode,
        cancel: &CancellationToken,
    ) -> Result<LockWaitOutcome, SqlError> {
        let mut patience = CONCURRENT_PATIENCE;
        loop {
            Box::pin(self.wait_for_holders(table, mode, cancel)).await?;

            let mut wait = self.lock_wait();
            let is_last = wait.has_timed_out(patience);
            if !is_last && let LockWait::Within(limits) = &mut wait {
                limits.lock_timeout = Some(patience);
            }

            let outcome = Box::pin(self.acquire(&[table], mode, wait, cancel)).await;
            let has_timed_out = outcome.as_ref().is_err_and(|error| error.sqlstate == LOCK_NOT_AVAILABLE);
            if is_last || !has_timed_out {
                return outcome;
            }
            patience = patience.saturating_mul(2);
        }
    }

    /// Waits for the transactions that now hold a table against `mode`. Meanwhile it keeps out DDL, but no writers.
    pub(crate) async fn wait_for_holders(
        &mut self,
        table: TableId,
        mode: LockMode,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mark = next_number();
        self.lock_without_checks(table, LockMode::ShareUpdateExclusive, cancel).await?;

        let locks = Arc::clone(&self.gateway.table_locks);
        cancellable(cancel, locks.wait_for_holders(self.pid, table, mode, self.lock_wait())).await?;

        // With this lock kept, a stronger request would deadlock with the writers that queue behind waiting DDL.
        self.unlock_tables_since(mark).await
    }

    /// Waits in a table's queue for a strong lock, and releases it at once.
    pub(crate) async fn lock_briefly(
        &mut self,
        table: TableId,
        mode: LockMode,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mark = next_number();
        self.lock_without_checks(table, mode, cancel).await?;
        self.unlock_tables_since(mark).await
    }

    /// Takes a strong lock for a statement that changes nothing, and so needs neither a fence nor an unchanged table.
    pub(crate) async fn lock_without_checks(
        &mut self,
        table: TableId,
        mode: LockMode,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let tables = self.not_locked([table], mode);
        Box::pin(self.acquire(&tables, mode, self.lock_wait(), cancel)).await.map(drop)
    }

    /// Like [`Self::lock_definition`]. A table can be dropped while a data node with its chunks is down.
    pub(crate) async fn lock_for_drop(
        &mut self,
        tables: &[Arc<Table>],
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let catalog = self.current_catalog();
        for id in Box::pin(self.lock_unchanged(tables, LockMode::AccessExclusive, &catalog, cancel)).await? {
            match Box::pin(self.fence(id, cancel)).await {
                Err(error) if error.sqlstate == CANNOT_CONNECT_NOW && self.open_mut()?.fenced.contains(&id) => {}
                fenced => fenced?,
            }
        }
        Ok(())
    }

    /// Locks a table before its chunks are locked or it is fenced. Both stop the writers of a silent node.
    pub(crate) async fn keep_writers_out(
        &mut self,
        table: TableId,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let mode = LockMode::ShareRowExclusive;
        let tables = self.not_locked([table], mode);
        Box::pin(self.acquire(&tables, mode, self.lock_wait(), cancel)).await.map(drop)
    }

    /// An enclosing statement would write rows that it has read or checked before the DDL.
    pub(super) fn check_not_written(&self, table: &Table) -> Result<(), SqlError> {
        if !self.routine_state.is_changing(table.id) {
            return Ok(());
        }
        let name = &table.name;
        let message =
            format!("cannot alter, truncate or drop \"{name}\" because an active statement of this session uses it");
        Err(SqlError::new(OBJECT_IN_USE, message))
    }

    /// Returns the tables that must be fenced.
    async fn lock_unchanged(
        &mut self,
        tables: &[Arc<Table>],
        mode: LockMode,
        catalog: &StatementCatalog,
        cancel: &CancellationToken,
    ) -> Result<Vec<TableId>, SqlError> {
        if matches!(mode, LockMode::Share | LockMode::AccessExclusive) {
            tables.iter().try_for_each(|table| self.check_not_written(table))?;
        }
        let (ids, mut unconfirmed) = (self.not_locked(tables.iter().map(|table| table.id), mode), Vec::new());
        // A free set of tables takes one entry in the catalog. Waiting for a whole set would hold up the very writers
        // that are waited for, when they go on from one of its tables to the next.
        match if ids.len() > 1 { self.acquire(&ids, mode, LockWait::No, cancel).await? } else { LockWaitOutcome::Busy }
        {
            LockWaitOutcome::Granted => {}
            LockWaitOutcome::Unconfirmed => unconfirmed = ids,
            LockWaitOutcome::Busy => {
                for id in ids {
                    let outcome = self.acquire(&[id], mode, self.lock_wait(), cancel).await?;
                    unconfirmed.extend((outcome == LockWaitOutcome::Unconfirmed).then_some(id));
                }
            }
        }
        let now = self.current_catalog();
        let is_kept = |table: &&Arc<Table>| {
            let has_name = |new: Arc<Table>| (&new.namespace, &new.name) == (&table.namespace, &table.name);
            let is_own_drop = now.overlay.dropped.contains(&table.id);
            is_own_drop
                || now.table(table.id).is_some_and(has_name) && is_defined_alike(&catalog.view, &now.view, table.id)
        };
        tables.iter().find(|table| !is_kept(table)).map_or(Ok(unconfirmed), |table| Err(changed(table)))
    }

    /// Fences off the writers of access nodes that could not be asked, and waits for their write intents (R17).
    async fn fence(&mut self, table: TableId, cancel: &CancellationToken) -> Result<(), SqlError> {
        // A statement that meets another fence waits for the tables that it has looked up.
        if self.current_catalog().table(table).is_some() {
            self.store_columns(table, cancel).await?;
        }
        Ok(())
    }

    /// The tables that other sessions can see, and that this one has not locked in this mode.
    fn not_locked(&self, tables: impl IntoIterator<Item = TableId>, mode: LockMode) -> Vec<TableId> {
        let (view, locks) = (self.gateway.cluster.catalog.current(), &self.gateway.table_locks);
        let is_due = |id: &TableId| is_shared(&view, *id) && !locks.holds(self.pid, *id, mode);
        let mut due: Vec<TableId> = tables.into_iter().filter(is_due).collect();
        due.sort_unstable();
        due.dedup();
        due
    }

    /// Takes strong locks, all or none.
    async fn acquire(
        &mut self,
        tables: &[TableId],
        mode: LockMode,
        wait: LockWait,
        cancel: &CancellationToken,
    ) -> Result<LockWaitOutcome, SqlError> {
        if tables.is_empty() {
            return Ok(LockWaitOutcome::Granted);
        }
        let (locks, oid, mark) = (Arc::clone(&self.gateway.table_locks), self.pending_ddl().await?, next_number());
        let step = PendingDdlStep::Lock(tables.iter().map(|table| locks.enter(self.pid, *table, mode)).collect());
        let acquisition = async {
            let (_, view) = self.propose_private(MetaCommand::PendingDdl { oid, step }).await?;
            let lost = || Rejection::Aborted("its access node was declared dead".to_owned());
            let listed = view.pending_ddl(oid).ok_or_else(lost)?.locks.iter();
            let queued: Vec<TableLock> = listed.filter(|lock| lock.number > mark).copied().collect();
            cancellable(cancel, locks.wait(&queued, wait)).await
        };
        let outcome = acquisition.await;
        match outcome {
            Ok(LockWaitOutcome::Granted | LockWaitOutcome::Unconfirmed) => outcome,
            _ => {
                let withdrawn = self.unlock_tables_since(mark).await;
                outcome.and_then(|outcome| withdrawn.map(|()| outcome))
            }
        }
    }

    /// Releases the locks requested since a rollback point. A fence lasts until the transaction ends, and so do the
    /// locks on its table.
    pub(crate) async fn unlock_tables_since(&mut self, mark: u64) -> Result<(), SqlError> {
        let open = self.open_mut()?;
        let (claimed, pending_ddl) = (open.fenced.clone(), open.pending_ddl.as_ref().map(PendingDdlGuard::oid));
        let is_due =
            |lock: &TableLock, is_granted| lock.number > mark && !(is_granted && claimed.contains(&lock.table));
        let numbers = self.gateway.table_locks.strong_numbers(self.pid, is_due);
        if let Some(oid) = pending_ddl.filter(|_| !numbers.is_empty()) {
            Box::pin(self.propose_private(MetaCommand::PendingDdl { oid, step: PendingDdlStep::Unlock(numbers) }))
                .await?;
        }
        self.gateway.table_locks.release(self.pid, is_due);
        Ok(())
    }

    /// Waits for the lock of the transaction that has fenced a table, where the search for deadlocks sees the wait.
    pub(crate) async fn wait_for_fence_owner(&self, view: &CatalogView, table: TableId) -> Result<(), SqlError> {
        let locks = view.fence_owner(table).into_iter().flat_map(|claimant| &claimant.locks);
        let keeps_out = |lock: &&TableLock| lock.table == table && lock.mode.conflicts(LockMode::RowExclusive);
        let Some(place) = locks.filter(keeps_out).map(|lock| lock.place).min() else { return Ok(()) };
        self.gateway.table_locks.wait_behind(self.pid, table, place, self.lock_wait()).await
    }

    /// Waits for the readers that have locked a table since the transaction dropped chunks of it (R32).
    pub(super) async fn wait_for_late_readers(&mut self) -> Result<(), SqlError> {
        let tables = self.open_mut()?.dropped_by_table(|_, _| true).into_keys();
        let locks = &self.gateway.table_locks;
        for table in tables {
            // A commit that need not wait is not canceled.
            if locks.wait_for_readers(self.pid, table, LockWait::No).await? == LockWaitOutcome::Busy {
                let waiting = locks.wait_for_readers(self.pid, table, self.lock_wait());
                cancellable(&self.routine_state.cancel(), waiting).await?;
            }
        }
        Ok(())
    }

    /// Waits for the writers of the tables that get a new schema version with the commit, which would reject their
    /// rows (R18). Most statements have locked their table already, but not the tables that only depend on it.
    pub(super) async fn lock_altered_tables(&mut self) -> Result<(), SqlError> {
        let mut altered = Vec::new();
        for command in self.open_mut()?.ddl() {
            if let MetaCommand::AlterTable { table, .. } = command {
                altered.push(table.id);
            }
        }

        let cancel = self.routine_state.cancel();
        for table in self.not_locked(altered, LockMode::ShareRowExclusive) {
            self.keep_writers_out(table, &cancel).await?;
        }
        Ok(())
    }

    /// Waits for the transactions that use a sequence, and keeps further ones out.
    ///
    /// # Errors
    /// 40001 if the sequence was changed meanwhile. The statement then runs again.
    pub(crate) async fn lock_sequence(&mut self, sequence: &SchemaObject) -> Result<(), SqlError> {
        let id = TableId(sequence.oid);
        let mode = LockMode::ShareRowExclusive;
        let is_private =
            self.current_catalog().is_new_object(sequence.oid) || pending_ddl_of(&sequence.namespace).is_some();
        if is_private || self.gateway.table_locks.holds(self.pid, id, mode) {
            return Ok(());
        }

        // The sessions of a silent access node cannot be waited for. Their values stay unique without that.
        let cancel = self.routine_state.cancel();
        Box::pin(self.acquire(&[id], mode, self.lock_wait(), &cancel)).await?;

        let is_kept = |now: &Arc<SchemaObject>| without_position(now) == without_position(sequence);
        if !self.current_catalog().objects().iter().any(is_kept) {
            return Err(Rejection::Conflict(format!("sequence \"{}\" was changed", sequence.name)).into());
        }
        Ok(())
    }

    /// Waits for the transactions that change these entries of the catalog, and keeps further ones out. Returns whether
    /// a lock is new, so that the entries must be read again.
    ///
    /// A statement by itself takes weak locks, which cost no message. Its commit notices another such statement (R16).
    pub(crate) async fn lock_entries(
        &mut self,
        entries: impl IntoIterator<Item = TableId>,
        cancel: &CancellationToken,
    ) -> Result<bool, SqlError> {
        let mode = if self.is_alone() { LockMode::RowExclusive } else { LockMode::ShareRowExclusive };
        let mut due: Vec<TableId> = entries.into_iter().collect();
        due.retain(|entry| !self.gateway.table_locks.holds(self.pid, *entry, mode));
        due.sort_unstable();
        due.dedup();

        if mode.is_strong() {
            Box::pin(self.acquire(&due, mode, self.lock_wait(), cancel)).await?;
        } else {
            for entry in &due {
                cancellable(cancel, self.gateway.table_locks.take(self.pid, *entry, mode, self.lock_wait())).await?;
            }
        }
        Ok(!due.is_empty())
    }

    /// LOCK TABLE. It takes no snapshot, so the first query of a REPEATABLE READ transaction sees what it waited for.
    pub(crate) async fn lock_tables(
        &mut self,
        lock: &LockTables,
        cancel: &CancellationToken,
    ) -> Result<StatementOutcome, SqlError> {
        if self.is_alone() {
            return Err(SqlError::new(NO_ACTIVE_SQL_TRANSACTION, "LOCK TABLE can only be used in transaction blocks"));
        }
        for name in &lock.names {
            let (mark, mut locked) = (next_number(), None);
            loop {
                let catalog = self.describing_catalog(locked.is_none()).await?;
                let mut tables = Vec::new();
                add_lockable(&catalog.untracked(), name, lock.mode, &mut tables)?;
                if locked.as_ref() == Some(&tables) {
                    break;
                }
                // The name may have passed to another table during the wait.
                self.unlock_tables_since(mark).await?;
                for table in self.not_locked(tables.iter().copied(), lock.mode) {
                    self.lock_one(table, name, lock, cancel).await?;
                }
                locked = Some(tables);
            }
        }
        Ok(done("LOCK TABLE"))
    }

    async fn lock_one(
        &mut self,
        table: TableId,
        name: &QualifiedName,
        lock: &LockTables,
        cancel: &CancellationToken,
    ) -> Result<(), SqlError> {
        let wait = if lock.waits { self.lock_wait() } else { LockWait::No };
        // R32: only pending DDL shows the session that its node was declared dead and lost its locks. A dump
        // must work without a change of the catalog, and its snapshot protects it.
        if lock.mode != LockMode::AccessShare {
            self.pending_ddl().await?;
        }
        let outcome = match lock.mode.is_strong() {
            true => self.acquire(&[table], lock.mode, wait, cancel).await?,
            false => cancellable(cancel, self.gateway.table_locks.take(self.pid, table, lock.mode, wait)).await?,
        };
        match outcome {
            LockWaitOutcome::Granted => Ok(()),
            LockWaitOutcome::Unconfirmed => Box::pin(self.fence(table, cancel)).await,
            LockWaitOutcome::Busy => {
                Err(SqlError::new(LOCK_NOT_AVAILABLE, format!("could not obtain lock on relation \"{}\"", name.name)))
            }
        }
    }
}

/// Rejects a write or a row lock at a snapshot from before a table's rows were rewritten. Data nodes would evaluate
/// its conditions without the values of the new column.
fn check_not_rewritten(table: TableId, catalog: &StatementCatalog) -> Result<(), Rejection> {
    let (Some(first_view), Some(table)) = (&catalog.overlay.first_view, catalog.view.table(table)) else {
        return Ok(());
    };
    if first_view.has_definitions_of(&catalog.view) {
        return Ok(());
    }
    check_not_filled(table, &table.schema.columns, first_view, &catalog.view)
}

/// A sequence without its position, which moves without DDL.
fn without_position(object: &SchemaObject) -> SchemaObject {
    let mut object = object.clone();
    if let ObjectKind::Sequence(sequence) = &mut object.kind {
        sequence.next = None;
    }
    object
}

/// Adds the tables that LOCK TABLE locks for a name: the table itself, a chunk's hypertable, or all tables of a view.
fn add_lockable(
    statement: &StatementCatalog,
    name: &QualifiedName,
    mode: LockMode,
    tables: &mut Vec<TableId>,
) -> Result<(), SqlError> {
    let catalog = &*statement.for_relation_checks();
    let table = match catalog.named_chunk(name) {
        Some(TableOrChunk::Chunk(table, _)) => Some(table),
        _ => catalog.resolve(name),
    };
    if let Some(table) = table {
        tables.push(table.id);
        let checks = privileges_for(mode).iter().map(|one| catalog.check_table(&table, *one));
        return checks.reduce(Result::or).unwrap_or(Ok(()));
    }
    let object = catalog.object(name).ok_or_else(|| missing(catalog, name))?;
    let ObjectKind::View(view) = &object.kind else {
        return Err(SqlError::new(WRONG_OBJECT_TYPE, format!("cannot lock relation \"{}\"", name.name)));
    };
    catalog.check_lookup(&object.namespace)?;
    let (held, _) = catalog.actor.privileges(&catalog.view.access(object.oid), ObjectClass::Relation);
    if !privileges_for(mode).iter().any(|one| held.has(*one)) {
        return Err(SqlError::new(INSUFFICIENT_PRIVILEGE, format!("permission denied for view {}", object.name)));
    }
    let inner = statement.within_view(&object);
    let mut names = Vec::new();
    map_relations(&view.query, &mut |read| {
        let is_view = inner.object(read).is_some_and(|object| matches!(object.kind, ObjectKind::View(_)));
        if (is_view || inner.resolve(read).is_some()) && !names.contains(read) {
            names.push(read.clone());
        }
        None
    })?;
    names.iter().try_for_each(|read| add_lockable(&inner, read, mode, tables))
}

fn missing(catalog: &StatementCatalog, name: &QualifiedName) -> SqlError {
    let is_there = |schema: &&String| [INTERNAL, TEMPORARY].contains(&schema.as_str()) || catalog.has_schema(schema);
    match name.schema.as_ref().filter(|schema| !is_there(schema) && *schema != "pg_catalog") {
        Some(schema) => SqlError::new(INVALID_SCHEMA_NAME, format!("schema \"{schema}\" does not exist")),
        None => name.not_found(),
    }
}

/// The privileges of which a role needs one to lock a table, as in PostgreSQL 15.
fn privileges_for(mode: LockMode) -> &'static [Privileges] {
    match mode {
        LockMode::AccessShare => &[Privileges::SELECT],
        LockMode::RowExclusive => &[Privileges::INSERT, Privileges::UPDATE, Privileges::DELETE, Privileges::TRUNCATE],
        _ => &[Privileges::UPDATE, Privileges::DELETE, Privileges::TRUNCATE],
    }
}
