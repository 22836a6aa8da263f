//! Finds the chunks of a transaction's rows, and creates missing ones up to the limit.

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_proto::catalog::{ChunkCell, Table};
use meridian_proto::command::MetaCommand;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{CatalogVersion, ChunkId, Rejection, TimeUs};
use tokio::time::Instant;
use tracing::warn;

use super::{Inner, Transaction, WRITE_TIMEOUT};
use crate::chunk_limit::NewCells;
use crate::split::{CellRows, RowsByCell};
use crate::view::CatalogView;

impl Transaction {
    /// Allocates the chunks that the rows lack.
    pub async fn create_chunks(
        &mut self,
        table: &Arc<Table>,
        batch: &RecordBatch,
        version: CatalogVersion,
    ) -> Result<(), Rejection> {
        let parts = RowsByCell::try_new(table, batch)?;
        if !parts.missing_cells(table, &self.inner.cluster.catalog.current()).is_empty() {
            Box::pin(self.locate(table, batch, version)).await?;
        }
        Ok(())
    }

    /// Splits the rows by chunk. Missing chunks are allocated.
    pub(super) async fn locate(
        &mut self,
        table: &Arc<Table>,
        batch: &RecordBatch,
        version: CatalogVersion,
    ) -> Result<Vec<(ChunkId, CellRows)>, Rejection> {
        self.find_chunks(table, batch, version, false).await
    }

    /// Like [`Self::locate`], for inserted rows. They count as the table's load (R67).
    pub(super) async fn locate_new(
        &mut self,
        table: &Arc<Table>,
        batch: &RecordBatch,
        version: CatalogVersion,
    ) -> Result<Vec<(ChunkId, CellRows)>, Rejection> {
        self.find_chunks(table, batch, version, true).await
    }

    /// Intervals and slots are those of the view in which the chunks are found, since they change beside writers (R18).
    async fn find_chunks(
        &mut self,
        table: &Arc<Table>,
        batch: &RecordBatch,
        version: CatalogVersion,
        is_insert: bool,
    ) -> Result<Vec<(ChunkId, CellRows)>, Rejection> {
        let deadline = Instant::now() + WRITE_TIMEOUT;
        let mut view = self.inner.cluster.catalog.wait_for(version, deadline).await?;
        let mut table = Arc::clone(table);
        let mut parts = RowsByCell::try_new(&table, batch)?;
        let mut may_choose = true;

        loop {
            if let Some(followed) = with_intervals_in(&view, &table) {
                table = Arc::new(followed);
                parts = RowsByCell::try_new(&table, batch)?;
            }
            let missing = parts.missing_cells(&table, &view);

            // Rows without a chunk are new, also if they only lock their keys so far.
            if std::mem::take(&mut may_choose)
                && (is_insert || !missing.is_empty())
                && let Some(chosen) = self.choose_slots(&table, batch, &missing, &view, deadline).await
            {
                view = chosen;
                continue;
            }
            if missing.is_empty() {
                break;
            }

            // R63: no abort would remove the chunks of a writer that has lost its privileges.
            if self.has_assumed_views() {
                self.confirm_assumed_views().await?;
                view = self.inner.cluster.catalog.current();
                continue;
            }

            self.new_cells.entry(table.id).or_default().admit(&table, &view, &missing)?;
            view = self.inner.allocate(&table, missing, deadline).await?;
            if with_intervals_in(&view, &table).is_none() {
                break;
            }
        }

        let locate = |part: CellRows| match view.chunk_at(part.cell) {
            Some(chunk) => Ok((chunk.id, part)),
            // The chunk was dropped in the meantime.
            None => Err(Rejection::Conflict(format!("table {} was changed", table.name))),
        };
        parts.take(&table, batch)?.into_iter().map(locate).collect()
    }

    /// Notes that a statement was denied further chunks of a table before it sent their rows.
    pub fn note_chunk_overflow(&mut self, table: &Table) {
        self.new_cells.entry(table.id).and_modify(|cells| cells.has_overflowed = true);
    }

    /// Drops, in the background, the empty chunks that the transaction created before it reached the limit.
    pub(super) fn drop_excess_chunks(&self) {
        let overflowed = self.new_cells.values().filter(|cells| cells.has_overflowed);
        let cells: Vec<ChunkCell> = overflowed.flat_map(NewCells::cells).collect();
        if cells.is_empty() {
            return;
        }

        let cluster = self.inner.cluster.clone();
        let view = cluster.catalog.current();
        let chunks: Vec<ChunkId> = cells.into_iter().filter_map(|cell| Some(view.chunk_at(cell)?.id)).collect();

        if view.cluster_version() >= ClusterVersion::SECOND {
            self.inner.cluster.cleanup.spawn(async move {
                if let Err(error) = cluster.drop_empty_chunks(&chunks).await {
                    warn!(%error, "could not drop the empty chunks of a rejected statement");
                }
            });
        }
    }
}

impl Inner {
    /// Returns a view that has the new chunks, or else other intervals or slots than `table`.
    async fn allocate(
        &self,
        table: &Table,
        cells: Vec<ChunkCell>,
        deadline: Instant,
    ) -> Result<Arc<CatalogView>, Rejection> {
        let at = std::time::UNIX_EPOCH.elapsed().ok().map(|now| TimeUs(now.as_micros() as i64));
        let command = MetaCommand::AllocateChunks { cells, takes_turns: true, at };
        match self.cluster.meta.propose(command, deadline).await {
            Ok((_, allocated)) => self.cluster.catalog.wait_for(allocated, deadline).await,
            // If the chunk was allocated all the same, it is empty: no row of this statement was sent.
            Err(Rejection::OutcomeUnknown(reason)) => Err(Rejection::Unavailable(reason)),
            Err(conflict @ Rejection::Conflict(_)) => {
                let view = self.cluster.confirmed_view(deadline).await?;
                if with_intervals_in(&view, table).is_some() { Ok(view) } else { Err(conflict) }
            }
            Err(rejection) => Err(rejection),
        }
    }
}

/// The table with the view's intervals and slots; `None` if it has them already.
pub(super) fn with_intervals_in(view: &CatalogView, table: &Table) -> Option<Table> {
    table.with_intervals_of(view.table(table.id)?)
}
