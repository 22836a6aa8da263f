//! Writes the records of an archived step, and holds statements back while a standby's catalog is ahead of its rows
//! (R55, R56).

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, Rejection, wire};
use tokio::time::Instant;

use super::change::{ChunkWrite, RowsToDelete};
use super::{StatementStamp, Transaction, TransactionClient};
use crate::view::CatalogView;

impl Transaction {
    /// Sends a write intent without locks or checks; [`Self::wait_for_answers`] must follow.
    pub async fn send_replayed(
        &mut self,
        (table, chunk): (&Table, ChunkId),
        tombstone: Option<wire::DeletedRows>,
        rows: RecordBatch,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        self.core.note_snapshot(stamp.snapshot);
        let write = ChunkWrite { chunk, rows, deleted: tombstone.map(RowsToDelete::Named) };
        self.start_batches(vec![write], table.schema.version, stamp).await?;
        self.collect_finished()
    }

    /// Returns when all participants have logged the commit, so that a column may be dropped next (R18).
    pub async fn commit_everywhere(self) -> Result<(), Rejection> {
        let others: Vec<_> = self.core.participants().filter(|chunk| Some(*chunk) != self.record_chunk).collect();
        let (inner, id) = (Arc::clone(&self.inner), self.id);
        match self.commit().await? {
            Some(commit) => inner.resolve_now(id, &others, commit).await,
            None => Ok(()),
        }
    }
}

impl TransactionClient {
    /// Returns whether the view lacked rows, and a later one does not. After the deadline a statement goes on without
    /// tables, so that a standby whose replay is stuck can still be inspected and promoted.
    pub(super) async fn wait_for_replay(&self, view: &CatalogView, deadline: Instant) -> bool {
        if !view.lacks_replayed_rows() {
            return false;
        }
        let mut views = self.inner.cluster.catalog.subscribe();
        let replayed = async { views.wait_for(|view| !view.lacks_replayed_rows()).await.is_ok() };
        tokio::time::timeout_at(deadline, replayed).await == Ok(true)
    }
}
