//! Checks what a statement writes against the constraints of all affected tables. Keys are locked first, and then
//! looked up at a new snapshot. So earlier writes of a key are visible, and no other transaction can write it before
//! this one ends (R21).

mod foreign;
mod keys;
mod upsert;

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::concat_batches;
use futures::StreamExt;
use meridian_client::cluster::{Lock, LockWait, Transaction, rows_to_lock};
use meridian_proto::catalog::Table;
use meridian_proto::{CommandId, Refusal, TableId, Ts};
use tokio_util::sync::CancellationToken;

pub(super) use self::foreign::has_references;
pub(super) use self::keys::{Admitted, Watch};
pub(super) use self::upsert::{Upsert, learn_types};
use super::Session;
use super::change::Changed;
use super::transaction::{Moment, meta_deadline};
use crate::context::GatewayContext;
use crate::error::SqlError;
use crate::exec::catalog::{Found, StatementCatalog};
use crate::exec::look_up::rows_like;
use crate::exec::source::{ClusterSource, ReadStamp};
use crate::exec::stream::{cancellable, start};
use crate::sql::environment::Environment;

/// Maximum number of attempts for rows that others change concurrently.
const TRIES_MAX: u32 = 50;
const PAUSE_MIN: Duration = Duration::from_millis(2);
const PAUSE_MAX: Duration = Duration::from_millis(200);

pub(super) struct Keeper {
    pub gateway: Arc<GatewayContext>,
    /// Catalog of the statement.
    pub catalog: StatementCatalog,
    pub writes: Transaction,
    pub command: CommandId,
    pub wait: LockWait,
    /// Whether other transactions may lock the same rows in shared mode, too.
    pub is_shared: bool,
    pub cancel: CancellationToken,
    pub environment: Arc<Environment>,
    /// Changes of tables that the transaction created: the table's index, deleted rows, inserted rows.
    pub pending: Vec<(usize, RecordBatch, RecordBatch)>,
    /// Whether the statement has sent changes. Then it can be retried only if it is the whole transaction.
    pub has_staged: bool,
    /// Rows that were changed because of foreign keys.
    followed: HashSet<(TableId, u128)>,
}

/// A snapshot taken after locks were acquired, with its catalog.
pub(super) struct Now {
    pub moment: Moment,
    pub catalog: StatementCatalog,
}

impl Session {
    /// Creates a keeper with the writes of the open transaction, or with `own`. The caller must pass it to
    /// [`Session::give_back`].
    pub(super) fn keeper(
        &mut self,
        own: Option<Transaction>,
        catalog: &StatementCatalog,
        command: CommandId,
        cancel: &CancellationToken,
    ) -> Keeper {
        let writes = match &mut self.transaction {
            Some(open) => open.writes.take(),
            None => own,
        };
        let wait = self.settings().lock_timeout().map_or(LockWait::ForEver, LockWait::AtMost);
        Keeper {
            writes: writes.unwrap_or_else(|| self.gateway.transactions.begin()),
            gateway: Arc::clone(&self.gateway),
            catalog: catalog.unchecked(),
            command,
            wait,
            is_shared: false,
            cancel: cancel.clone(),
            environment: self.environment(),
            pending: Vec::new(),
            has_staged: false,
            followed: HashSet::new(),
        }
    }

    /// Returns the writes to the open transaction. Without one they are returned to the caller.
    pub(super) fn give_back(&mut self, keeper: Keeper) -> Result<Option<Transaction>, SqlError> {
        let Some(open) = &mut self.transaction else { return Ok(Some(keeper.writes)) };
        open.writes = Some(keeper.writes);
        let created: Vec<Arc<Table>> = open.overlay.created.iter().map(|of| Arc::clone(&of.table)).collect();
        for (index, gone, come) in keeper.pending {
            let table = Arc::clone(&created[index]);
            self.change_pending(index, &table, &Changed { gone, come })?;
        }
        Ok(None)
    }
}

impl Keeper {
    pub(super) async fn now(&self) -> Result<Now, SqlError> {
        let cluster = &self.gateway.cluster;
        let (snapshot, version) = cancellable(&self.cancel, cluster.meta.timestamp(meta_deadline())).await?;
        let view = cancellable(&self.cancel, cluster.catalog.wait_for(version, meta_deadline())).await?;
        let own = Some((self.writes.id(), self.command));
        let stamp = ReadStamp { snapshot, version, own, query: self.gateway.next_query() };
        let source = Arc::new(ClusterSource { cluster: cluster.clone(), stamp });
        let catalog = StatementCatalog { view: Arc::clone(&view), source, ..self.catalog.clone() };
        Ok(Now { moment: Moment { snapshot, version, view, command: self.command }, catalog })
    }

    /// Rows of a table that may have these values in the columns at `positions`. Without positions, all rows.
    async fn rows_with(
        &self,
        now: &Now,
        found: &Found,
        positions: &[usize],
        values: &[ArrayRef],
    ) -> Result<RecordBatch, SqlError> {
        let table = now.catalog.table_of(found);
        let schema = table.schema.arrow();
        let mut batches = Vec::new();
        match found {
            Found::Pending(index) => batches.clone_from(&now.catalog.overlay.created[*index].rows),
            Found::Stored(table) => {
                if let Some(plan) = rows_like(&now.catalog.reader(), table, positions, values)? {
                    let mut rows = start(plan, &self.gateway, &self.cancel)?;
                    while let Some(batch) = rows.next().await {
                        batches.push(batch?);
                    }
                }
            }
        }
        Ok(concat_batches(&schema, &batches)?)
    }

    /// Locks the hashes that `hashes` returns for the rows of each chunk.
    async fn lock_by_chunk(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        hashes: impl Fn(&RecordBatch) -> Result<Vec<u64>, SqlError>,
    ) -> Result<(), SqlError> {
        if rows.num_rows() == 0 {
            return Ok(());
        }
        let version = self.catalog.view.version();
        let mut parts = cancellable(&self.cancel, self.writes.by_chunk(table, rows, version)).await?;
        // All transactions lock chunks in the same order, which avoids most deadlocks.
        parts.sort_by_key(|(chunk, _)| *chunk);
        for (chunk, part) in parts {
            let mut exclusive = hashes(&part)?;
            exclusive.sort_unstable();
            exclusive.dedup();
            let lock = Lock { exclusive, ..Lock::default() };
            cancellable(&self.cancel, self.writes.lock(chunk, lock, Ts(0), self.wait)).await?;
        }
        Ok(())
    }

    /// Locks rows as `moment` saw them. Fails with `Conflict` if one was changed since. Returns false if another
    /// transaction has locked one and this one does not wait.
    pub(super) async fn lock_rows(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        moment: &Moment,
    ) -> Result<bool, SqlError> {
        if rows.num_rows() == 0 {
            return Ok(true);
        }
        let mut parts = cancellable(&self.cancel, self.writes.by_chunk(table, rows, moment.version)).await?;
        parts.sort_by_key(|(chunk, _)| *chunk);
        for (chunk, part) in parts {
            let mut lock = rows_to_lock(table, &part)?;
            if self.is_shared {
                lock.shared = std::mem::take(&mut lock.exclusive);
            }
            if !cancellable(&self.cancel, self.writes.lock(chunk, lock, moment.snapshot, self.wait)).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Pauses before the next attempt, longer each time.
    async fn pause(&self, tries: u32) -> Result<(), SqlError> {
        let pause = PAUSE_MIN.saturating_mul(1 << tries.min(10)).min(PAUSE_MAX);
        let wait = async {
            tokio::time::sleep(pause).await;
            Ok::<_, Refusal>(())
        };
        cancellable(&self.cancel, wait).await
    }
}
