//! Notes which rows a write replaces, and tells a statement what has become of the rows that it has read (R60).

use std::collections::HashSet;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::interleave_record_batch;
use bytes::Bytes;
use meridian_cluster::row_locks::{has_plain_key, key_share_lock};
use meridian_engine::successors::{LaterTombstone, RecalledChange, RowHashes, RowSuccessor, find_successors};
use meridian_engine::{ReplicaWrite, Shard};
use meridian_proto::row_hash::{pack_hashes, unpack_hashes};
use meridian_proto::rows::{batch_bytes, encode_rows};
use meridian_proto::{ChunkId, Rejection, SchemaVersion, TransactionId, Ts, wire};

use crate::bridge::ShardLane;
use crate::own_rows::OwnRowCheck;
use crate::replica_roles::LocalChunk;
use crate::request::ChunkRef;
use crate::service::DataServiceState;
use crate::successions::{BatchSuccession, NewRows, ReplacedRows, unfit};

/// The new versions that a search has passed.
#[derive(Default)]
struct RecalledRows {
    batches: Vec<(SchemaVersion, RecordBatch)>,
    /// The first failure to read a new version.
    rejection: Option<Rejection>,
}

/// The position of a batch in [`RecalledRows`], and that of a row in it.
type RowPosition = (usize, usize);

impl DataServiceState {
    /// Runs before a write is appended, so no transaction can see a new version that lacks its inherited locks.
    pub(crate) fn note_replaced(
        &self,
        local: &LocalChunk,
        write: &ReplicaWrite,
        rows: ReplacedRows,
    ) -> Result<(), Rejection> {
        // The shard rejects a write of another version.
        if write.schema_version != local.table.schema.version {
            return Ok(());
        }

        // Remembered first: a sharer that comes too late to inherit then finds the change in its search.
        let succession = Arc::new(BatchSuccession {
            transaction: write.transaction,
            batch_number: write.batch_number,
            table: Arc::clone(&local.table),
            rows,
        });
        self.successions.remember(write, &succession);
        if has_plain_key(&local.table) || !self.locks.has_other_sharers(write.chunk, write.transaction) {
            return Ok(());
        }

        let Some(new) = succession.new_rows(&succession.positions_of(|_| true))? else { return Ok(()) };
        let pairs = succession.rows.old.iter().zip(new.hashes);
        let replaced: Vec<_> = pairs.map(|(old, new)| (key_share_lock(*old), key_share_lock(new))).collect();
        self.locks.pass_on_shares(write.chunk, &replaced);
        Ok(())
    }

    /// Follows rows from `snapshot` on. An answer whose rows would exceed `bytes_max` has gaps instead.
    pub(crate) async fn search_successors(
        &self,
        local: &LocalChunk,
        ChunkRef { chunk, epoch }: ChunkRef,
        transaction: TransactionId,
        snapshot: Ts,
        search: &wire::SuccessorSearch,
        bytes_max: usize,
    ) -> Result<wire::FoundSuccessors, Rejection> {
        // Listed first: a transaction that ends meanwhile is then among the committed tombstones.
        let open = if search.is_for_key_share { self.list_open_successions(chunk, transaction) } else { Vec::new() };
        let list = move |shard: Shard| async move { shard.later_tombstones(chunk, epoch, transaction, snapshot) };
        let tombstones = local.shard.call(ShardLane::Write, list).await?;

        let sought: Vec<u128> = unpack_hashes(&search.rows).collect();
        let mut recalled = RecalledRows::default();
        let mut own_rows = OwnRowCheck::new(&self.successions, chunk, snapshot, &sought);
        let needs_check = !search.is_for_key_share && !has_plain_key(&local.table);
        let mut may_mean_own_rows = false;
        let successors = find_successors(&sought, &tombstones, |tombstone, hit| {
            let successions = self.successions.of_tombstone(chunk, tombstone);
            may_mean_own_rows |= needs_check && own_rows.may_mean_own_rows(tombstone, &successions, hit);
            recalled.recall(&successions, hit)
        });
        if let Some(rejection) = recalled.rejection {
            return Err(rejection);
        }

        let mut found = wire::FoundSuccessors {
            origins: pack_hashes(successors.newest.iter().map(|successor| successor.origin)),
            deleted: pack_hashes(successors.deleted.iter().copied()),
            has_gaps: successors.has_gaps,
            is_ambiguous: successors.is_ambiguous || may_mean_own_rows,
            ..wire::FoundSuccessors::default()
        };
        if let Some(version) = search.schema_version
            && !successors.newest.is_empty()
        {
            match recalled.encode(&successors.newest, SchemaVersion(version), bytes_max)? {
                Some(rows) => found.rows = rows,
                None => return Ok(wire::FoundSuccessors { has_gaps: true, ..wire::FoundSuccessors::default() }),
            }
        }

        if search.is_for_key_share {
            let newest = successors.newest.iter().map(|successor| successor.hash);
            let mut versions: RowHashes = sought.into_iter().chain(newest).collect();
            found.has_gaps |= !add_uncommitted(&mut versions, &open, &tombstones)?;
            found.unshared = pack_hashes(self.locks.find_unshared(chunk, transaction, versions));
        }
        Ok(found)
    }

    /// The changes of the other transactions that hold locks in the chunk. Some may not have reached the shard yet.
    fn list_open_successions(&self, chunk: ChunkId, own: TransactionId) -> Vec<Arc<BatchSuccession>> {
        let others = self.locks.holders_in(chunk).into_iter().filter(|holder| *holder != own);
        others.flat_map(|holder| self.successions.of_transaction(chunk, holder)).collect()
    }
}

/// Adds the uncommitted successors of `versions`. Returns false if an open transaction's change is forgotten.
fn add_uncommitted(
    versions: &mut RowHashes,
    open: &[Arc<BatchSuccession>],
    tombstones: &[LaterTombstone],
) -> Result<bool, Rejection> {
    let mut recalled = HashSet::new();
    for succession in open {
        let positions = succession.positions_of(|old| versions.contains(&old));
        if positions.is_empty() {
            continue;
        }

        recalled.extend(positions.iter().map(|at| (succession.transaction, succession.rows.old[*at as usize])));
        if let Some(new) = succession.new_rows(&positions)? {
            versions.extend(new.hashes);
        }
    }

    let is_recalled = |tombstone: &LaterTombstone| {
        let mut named = versions.iter().filter(|version| tombstone.names(**version));
        named.all(|version| recalled.contains(&(tombstone.transaction, *version)))
    };
    Ok(tombstones.iter().filter(|tombstone| tombstone.commit.is_none()).all(is_recalled))
}

impl RecalledRows {
    /// Returns the changes that some write batches have made to the rows with these hashes.
    fn recall(&mut self, successions: &[Arc<BatchSuccession>], hit: &RowHashes) -> Vec<RecalledChange<RowPosition>> {
        let mut changes = Vec::new();
        for succession in successions {
            let positions = succession.positions_of(|old| hit.contains(&old));
            if positions.is_empty() {
                continue;
            }

            let old_rows = positions.iter().map(|position| succession.rows.old[*position as usize]);
            match succession.new_rows(&positions) {
                Ok(None) => changes.extend(old_rows.map(|old| RecalledChange { old, new: None })),
                Ok(Some(NewRows { rows, hashes })) => {
                    for (row, (old, hash)) in old_rows.zip(hashes).enumerate() {
                        changes.push(RecalledChange { old, new: Some((hash, (self.batches.len(), row))) });
                    }
                    self.batches.push((succession.table.schema.version, rows));
                }
                Err(rejection) => _ = self.rejection.get_or_insert(rejection),
            }
        }
        changes
    }

    /// The rows of some successors; `None` if they are too large, or if the table's schema has changed.
    fn encode(
        &self,
        successors: &[RowSuccessor<RowPosition>],
        version: SchemaVersion,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, Rejection> {
        let is_readable = |(own, rows): &(SchemaVersion, RecordBatch)| *own == version && rows.num_columns() > 0;
        if !self.batches.iter().all(is_readable) {
            return Ok(None);
        }

        let batches: Vec<&RecordBatch> = self.batches.iter().map(|(_, rows)| rows).collect();
        let positions: Vec<RowPosition> = successors.iter().map(|successor| successor.row).collect();
        let rows = interleave_record_batch(&batches, &positions).map_err(unfit)?;
        if batch_bytes(&rows) > bytes_max {
            return Ok(None);
        }
        Ok(Some(encode_rows(&rows)?))
    }
}
