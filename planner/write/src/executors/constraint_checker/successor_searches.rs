//! Asks the primaries what other transactions have made of some rows since a snapshot (R60).

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use meridian_cluster::ChunkLockSet;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::row_streams::cancellable;
use meridian_proto::catalog::Table;
use meridian_proto::row_hash::pack_hashes;
use meridian_proto::{ChunkId, wire};

use super::ConstraintChecker;
use crate::parts::row_identity::hashes_of_rows;
use crate::statement_snapshot::StatementSnapshot;

/// The hashes of some rows in each of their chunks. Equal rows are listed once each.
pub(crate) type HashesByChunk = BTreeMap<ChunkId, Vec<u128>>;

impl ConstraintChecker {
    pub(super) async fn hash_by_chunk(
        &mut self,
        table: &Arc<Table>,
        rows: &RecordBatch,
        snapshot: &StatementSnapshot,
    ) -> Result<HashesByChunk, SqlError> {
        let mut hashes = HashesByChunk::new();
        for (chunk, part) in cancellable(&self.cancel, self.writes.by_chunk(table, rows, snapshot.version)).await? {
            hashes.insert(chunk, hashes_of_rows(table, &part)?);
        }
        Ok(hashes)
    }

    /// Sends requests from [`search_requests`]. The answers are in the order of the chunks; `None` if a lock is in the
    /// way, and this transaction does not wait.
    pub(super) async fn search_successors(
        &mut self,
        requests: Vec<(ChunkId, ChunkLockSet)>,
        snapshot: &StatementSnapshot,
    ) -> Result<Option<Vec<wire::FoundSuccessors>>, SqlError> {
        let Some(responses) = self.request_rows(requests, snapshot).await? else { return Ok(None) };

        let unknown = || wire::FoundSuccessors { has_gaps: true, ..wire::FoundSuccessors::default() };
        Ok(Some(responses.into_iter().map(|response| response.successors.unwrap_or_else(unknown)).collect()))
    }
}

/// A request without locks for each chunk. It asks for the same as `search`, about the chunk's rows.
pub(super) fn search_requests(rows: &HashesByChunk, search: &wire::SuccessorSearch) -> Vec<(ChunkId, ChunkLockSet)> {
    let mut requests = Vec::with_capacity(rows.len());
    for (chunk, hashes) in rows {
        let search = wire::SuccessorSearch { rows: pack_hashes(hashes.iter().copied()), ..search.clone() };
        requests.push((*chunk, ChunkLockSet { successor_search: Some(search), ..ChunkLockSet::default() }));
    }
    requests
}
