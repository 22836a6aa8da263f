//! An insert whose keys the shards lock and check in the call that writes its rows (R46).

use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_proto::catalog::Table;
use meridian_proto::constraint::Constraint;
use meridian_proto::{ChunkId, Rejection, wire};

use super::{CommitError, StatementStamp, Transaction};

impl Transaction {
    /// Writes and commits the only rows of a new transaction. Returns false if it was aborted, since a key may be
    /// locked or taken. All keys of the table must be plain, and the cluster must have version 2.
    pub async fn insert_unique(
        mut self,
        table: &Arc<Table>,
        rows: RecordBatch,
        stamp: StatementStamp,
    ) -> Result<bool, Rejection> {
        self.held.unique_keys =
            table.constraints.iter().filter_map(|constraint| locked_key(table, constraint)).collect();
        match self.finish_insert(table, rows, stamp).await {
            Ok(_) => match self.commit().await {
                Err(CommitError::Aborted(Rejection::Aborted(_))) => Ok(false),
                committed => Ok(committed.map(|_| true)?),
            },
            Err(Rejection::Aborted(_)) => {
                Box::pin(self.abort()).await;
                Ok(false)
            }
            Err(rejection) => Err(rejection),
        }
    }

    /// The keys that a write to this chunk must have checked. A write in one phase releases their locks itself.
    pub(super) fn keys_to_check(&mut self, chunk: ChunkId, has_intent: bool) -> Vec<wire::LockedKey> {
        match self.held.unique_keys.is_empty() {
            true => {}
            false if has_intent => self.note_lock_request(chunk),
            false => self.inner.open.note_locks(self.id.sequence.0, chunk),
        }
        self.held.unique_keys.clone()
    }
}

fn locked_key(table: &Table, constraint: &Constraint) -> Option<wire::LockedKey> {
    let nulls_equal = constraint.key()?.nulls_equal;
    let columns =
        constraint.columns.iter().filter_map(|id| table.schema.position_of(*id)).map(|at| at as u32).collect();
    Some(wire::LockedKey { columns, nulls_equal, seed: constraint.oid.into() })
}
