//! Tables that must stay empty until the commit, which gives them new dimensions and drops their chunks (R17).
//! A fence keeps them so. A seal would not do, since it fails on a chunk with the transaction's own write intents.

use futures::TryStreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_physical::look_up::rows_like;
use meridian_proto::{ChunkId, Epoch, TableId};
use tokio_util::sync::CancellationToken;

use crate::session::Session;
use crate::stream::start;

impl Session {
    /// Keeps rows out of a table until the commit. Returns its chunks with their epochs, or `None` if it has rows.
    /// A table without chunks is not fenced: the commit seals the chunks that it has got by then.
    pub(crate) async fn fence_empty(
        &mut self,
        table: TableId,
        cancel: &CancellationToken,
    ) -> Result<Option<Vec<(ChunkId, Epoch)>>, SqlError> {
        let mut chunks = Vec::new();
        if self.gateway.cluster.catalog.current().chunks_of(table).next().is_some() {
            self.store_columns(table, cancel).await?;
            chunks.extend(self.gateway.cluster.catalog.current().chunks_of(table).map(|chunk| (chunk.id, chunk.epoch)));
            if !self.is_empty_now(table, cancel).await? {
                return Ok(None);
            }
        }
        self.open_mut()?.overlay_mut().repartitioned.push(table);
        Ok(Some(chunks))
    }

    /// Whether the open transaction has sent rows or tombstones to a table.
    pub(crate) fn has_written_to(&self, table: TableId) -> bool {
        let writes = self.transaction.as_ref().and_then(|open| open.writes.as_ref());
        let view = self.gateway.cluster.catalog.current();
        writes.is_some_and(|writes| view.chunks_of(table).any(|chunk| writes.batches_of(chunk.id) > 0))
    }

    /// Fails if the commit would drop rows. Later statements cannot add any, but one that was already running can.
    pub(super) async fn check_still_empty(&mut self) -> Result<(), SqlError> {
        for table in self.open_mut()?.overlay.repartitioned.clone() {
            if self.has_written_to(table) && !self.is_empty_now(table, &CancellationToken::new()).await? {
                return Err(SqlError::unsupported(
                    "a statement cannot write into a table whose dimensions its own trigger or function has changed",
                ));
            }
        }
        Ok(())
    }

    /// Reads all chunks, whatever the session's role may see.
    async fn is_empty_now(&mut self, table: TableId, cancel: &CancellationToken) -> Result<bool, SqlError> {
        let snapshot = self.statement_snapshot(cancel).await?;
        let catalog = self.statement_catalog(&snapshot);
        let Some(table) = catalog.table(table) else { return Ok(true) };
        let Some(plan) = rows_like(&catalog.reader(), &table, &[], &[], false)? else { return Ok(true) };
        let mut batches = start(plan, &self.gateway, cancel)?;
        while let Some(rows) = batches.try_next().await? {
            if rows.num_rows() > 0 {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
