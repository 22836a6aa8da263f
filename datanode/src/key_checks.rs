//! A write that checks its own keys: its shard locks them, searches them and appends the rows in one job (R46).
//! Anything but free keys rejects the write. Its gateway then starts over, with requests that can wait and explain.

use std::collections::HashSet;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::{ArrayRef, RecordBatch};
use arrow::compute::filter;
use meridian_engine::keys::distinct_locks;
use meridian_engine::visibility::ReaderView;
use meridian_engine::{KeySearch, ReplicaWrite, Shard, WriteMode};
use meridian_proto::catalog::Table;
use meridian_proto::key_hash::key_hashes;
use meridian_proto::rows::decode_rows;
use meridian_proto::schema::Column;
use meridian_proto::{ChunkId, Rejection, ShardId, TransactionId, wire};

use crate::locks::{NodeLocks, ReleaseGuard, RequestedLocks};
use crate::replica_roles::LocalChunk;
use crate::usage::UsageCounters;

/// Longest search within a write. A write that outlasts its gateway's deadline would have an unknown outcome.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(2);

pub(crate) struct KeyCheck {
    keys: Vec<wire::LockedKey>,
    table: Arc<Table>,
    shard: ShardId,
    locks: Arc<NodeLocks>,
    usage: Arc<UsageCounters>,
}

/// The locks that a write has taken for its keys.
pub(crate) enum KeyLocks {
    None,
    Taken {
        locks: Arc<NodeLocks>,
        /// Ends the locks of a write in one phase. The gateway releases those of a write intent.
        _releasing: Option<ReleaseGuard>,
    },
}

impl KeyCheck {
    pub fn new(
        keys: Vec<wire::LockedKey>,
        local: &LocalChunk,
        locks: &Arc<NodeLocks>,
        usage: &Arc<UsageCounters>,
    ) -> Self {
        let (table, shard) = (Arc::clone(&local.table), local.shard.shard());
        Self { keys, table, shard, locks: Arc::clone(locks), usage: Arc::clone(usage) }
    }

    /// Runs on the shard, right before the append. The result must live until the write is acknowledged.
    pub async fn run(&self, shard: &Shard, write: &ReplicaWrite) -> Result<KeyLocks, Rejection> {
        // R10: a repeated write would find its own rows.
        if self.keys.is_empty() || shard.has_write(write)? {
            return Ok(KeyLocks::None);
        }
        let ReplicaWrite { chunk, transaction, .. } = *write;
        let (wanted, searches) = self.prepare(write, &self.decode(shard, write)?)?;
        if !self.locks.try_acquire(chunk, transaction, &wanted, None) {
            return Err(not_free());
        }
        if wanted.exclusive.is_empty() {
            return Ok(KeyLocks::None);
        }
        let _releasing =
            (write.mode == WriteMode::OnePhase).then(|| ReleaseGuard(Arc::clone(&self.locks), transaction));
        let held = KeyLocks::Taken { locks: Arc::clone(&self.locks), _releasing };
        // The original of a repeated write may have been appended during the search.
        let is_free = self.are_free(shard, &searches).await && self.locks.holds(chunk, transaction);
        if is_free || shard.has_write(write)? { Ok(held) } else { Err(not_free()) }
    }

    /// The members of a group for whose rows [`Self::run`] would reject the write (R66). Nothing is locked.
    pub async fn find_taken(
        &self,
        shard: &Shard,
        write: &ReplicaWrite,
        members: &[wire::MemberRows],
    ) -> Result<Vec<u32>, Rejection> {
        let mut rest = self.decode(shard, write)?;
        let mut earlier_keys = HashSet::new();
        let mut taken = Vec::new();
        for wire::MemberRows { member, row_count } in members {
            let row_count = *row_count as usize;
            let left = rest.num_rows().checked_sub(row_count).ok_or_else(|| malformed("a member lacks its rows"))?;
            let rows = rest.slice(0, row_count);
            rest = rest.slice(row_count, left);

            let (wanted, searches) = match self.prepare(write, &rows) {
                Err(Rejection::Aborted(_)) => {
                    taken.push(*member);
                    continue;
                }
                prepared => prepared?,
            };
            let is_free = wanted.exclusive.iter().all(|key| !earlier_keys.contains(key))
                && self.locks.is_free(write.chunk, write.transaction, &wanted)
                && self.are_free(shard, &searches).await;
            if is_free {
                earlier_keys.extend(wanted.exclusive);
            } else {
                taken.push(*member);
            }
        }
        Ok(taken)
    }

    fn decode(&self, shard: &Shard, write: &ReplicaWrite) -> Result<RecordBatch, Rejection> {
        let (requested, current) = (write.schema_version, self.table.schema.version);
        if requested != current {
            return Err(Rejection::SchemaVersion { asked: requested, current });
        }
        Ok(decode_rows(&write.rows, &shard.arrow_schema(write.chunk, requested)?)?)
    }

    fn prepare(&self, write: &ReplicaWrite, rows: &RecordBatch) -> Result<(RequestedLocks, Vec<KeySearch>), Rejection> {
        let (mut wanted, mut searches) = (RequestedLocks::default(), Vec::new());
        for key in &self.keys {
            let (positions, columns) = key_columns(&self.table, &key.columns)?;
            let mut values: Vec<ArrayRef> = positions.iter().map(|at| Arc::clone(rows.column(*at))).collect();
            let typed: Vec<_> = values.iter().cloned().zip(columns.iter().map(|column| &column.sql_type)).collect();
            let hashes = key_hashes(&typed, key.nulls_equal, key.seed).map_err(malformed)?;
            let locks = distinct_locks(&hashes).ok_or_else(not_free)?;
            if locks.len() < hashes.len() {
                let has_key = hashes.iter().map(|hash| Some(hash.is_some())).collect();
                values = values
                    .iter()
                    .map(|values| filter(values, &has_key))
                    .collect::<Result<_, _>>()
                    .map_err(malformed)?;
            }
            wanted.exclusive.extend(locks);
            searches.push(KeySearch {
                chunk: write.chunk,
                epoch: write.epoch,
                schema_version: write.schema_version,
                // R4: the commit lies above this snapshot, but maybe not above a later deletion of the key.
                view: ReaderView { snapshot: write.snapshot, ..ReaderView::default() },
                is_fenced: false,
                positions,
                values,
                wants_whole_rows: false,
                bytes_max: 0,
                duration_max: SEARCH_TIME_MAX,
            });
        }
        Ok((wanted, searches))
    }

    async fn are_free(&self, shard: &Shard, searches: &[KeySearch]) -> bool {
        for search in searches {
            let Ok(matches) = shard.find_keys(search).await else { return false };
            self.usage.note_key_search(self.shard, &self.table, matches.rows_scanned);
            if matches.has_unseen || matches.is_partial || !matches.rows.is_empty() {
                return false;
            }
        }
        true
    }
}

impl KeyLocks {
    /// R21: locks may end while their write waits for memory, and another writer would then find the keys free.
    pub fn are_held(&self, chunk: ChunkId, transaction: TransactionId) -> bool {
        match self {
            Self::None => true,
            Self::Taken { locks, .. } => locks.holds(chunk, transaction),
        }
    }
}

/// The columns that a request names by their positions.
pub(crate) fn key_columns<'a>(table: &'a Table, positions: &[u32]) -> Result<(Vec<usize>, Vec<&'a Column>), Rejection> {
    let columns = positions.iter().map(|at| Some((*at as usize, table.schema.columns.get(*at as usize)?)));
    columns.collect::<Option<_>>().ok_or_else(|| malformed("no such column"))
}

pub(crate) fn malformed(reason: impl std::fmt::Display) -> Rejection {
    Rejection::Protocol(format!("could not check a key: {reason}"))
}

fn not_free() -> Rejection {
    Rejection::Aborted("an inserted key is locked or already exists".to_owned())
}
