//! Writes the records of an archived step, and holds statements back while a standby's catalog is ahead of its rows
//! (R55, R56).

use arrow::array::RecordBatch;
use meridian_proto::archive::{ReplayPhase, STANDBY_POSITION, StandbyPosition};
use meridian_proto::catalog::Table;
use meridian_proto::{ChunkId, Refusal, wire};
use tokio::time::Instant;

use super::change::{ChunkWrite, Gone};
use super::{StatementStamp, Transaction, Transactions};
use crate::cluster::view::CatalogView;

impl Transaction {
    /// Sends a write intent without locks or checks; [`Self::settle`] waits until it is durable.
    pub async fn send_replayed(
        &mut self,
        (table, chunk): (&Table, ChunkId),
        tombstone: Option<wire::DeletedRows>,
        rows: RecordBatch,
        stamp: StatementStamp,
    ) -> Result<(), Refusal> {
        self.core.note_snapshot(stamp.snapshot);
        let write = ChunkWrite { chunk, rows, gone: tombstone.map(Gone::Named) };
        self.start_pieces(vec![write], table.schema.version, stamp).await?;
        self.collect_finished()
    }
}

impl Transactions {
    /// Returns whether the view was one between two states of a standby's source, after waiting for the later one.
    pub(super) async fn wait_for_replay(&self, view: &CatalogView, deadline: Instant) -> Result<bool, Refusal> {
        if !lacks_rows(view) {
            return Ok(false);
        }
        let mut views = self.inner.cluster.catalog.subscribe();
        let replayed = async { views.wait_for(|view| !lacks_rows(view)).await.is_ok() };
        match tokio::time::timeout_at(deadline, replayed).await {
            Ok(true) => Ok(true),
            _ => Err(Refusal::Unavailable("the standby is replaying a change of a table".to_owned())),
        }
    }
}

fn lacks_rows(view: &CatalogView) -> bool {
    view.setting(STANDBY_POSITION).and_then(StandbyPosition::parse).is_some_and(|at| at.phase == ReplayPhase::Rows)
}
