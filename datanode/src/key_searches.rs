//! Searches for keys that come with a request for locks, and return the conflicting rows (R46).

use std::sync::Arc;
use std::time::Duration;

use arrow::compute::concat_batches;
use bytes::Bytes;
use futures::future::try_join_all;
use meridian_cluster::RowLockMode;
use meridian_engine::visibility::ReaderView;
use meridian_engine::{KeyMatches, KeySearch, Shard, TransactionOutcome};
use meridian_proto::rows::{decode_rows, encode_rows};
use meridian_proto::schema::nullable_schema;
use meridian_proto::{CommandId, Rejection, SchemaVersion, TransactionId, Ts, wire};

use crate::bridge::ShardLane;
use crate::key_checks::{key_columns, malformed};
use crate::read_locks::ReadLock;
use crate::replica_roles::LocalChunk;
use crate::request::ChunkRef;
use crate::service::{DataServiceState, RecordChunkAnswer};

/// Size of the rows in one answer: less than half of the longest message.
pub(crate) const FOUND_BYTES_MAX: usize = 32 << 20;
/// Longest search, within the gateway's deadline of 15 seconds. The gateway then asks for fewer keys.
const SEARCH_TIME_MAX: Duration = Duration::from_secs(10);

impl DataServiceState {
    pub(crate) async fn search_keys(
        &self,
        local: &LocalChunk,
        transaction: TransactionId,
        search: &wire::KeySearch,
        bytes_max: usize,
    ) -> Result<wire::KeyMatches, Rejection> {
        let (requested, current) = (SchemaVersion(search.schema_version), local.table.schema.version);
        if requested != current {
            return Err(Rejection::SchemaVersion { asked: requested, current });
        }
        self.roles.check_snapshot(Ts(search.snapshot.unwrap_or(0))).await?;
        if search.time_min.is_some_and(|time| self.locks.is_above_time_ceiling(local.chunk.id, local.chunk.epoch, time))
        {
            let rows = vec![Bytes::new(); search.keys.len()];
            return Ok(wire::KeyMatches { is_conclusive: true, rows, has_locked_rows: false });
        }
        let own = Some((transaction, CommandId(search.command)));
        let view = ReaderView { snapshot: Ts(search.snapshot.unwrap_or(u64::MAX)), own, ..ReaderView::default() };
        let each = search
            .keys
            .iter()
            .map(|keys| self.rows_with_keys(local, search, keys, &view, bytes_max / search.keys.len()));
        let rows: Option<Vec<Bytes>> = match try_join_all(each).await {
            // The gateway repeats the search at a new snapshot.
            Err(Rejection::Snapshot { .. }) if !search.is_snapshot_read => None,
            Err(Rejection::Corruption(damage))
                if self.healer.heal_for_scan(&local.shard, &[reference(local)]).await =>
            {
                return Err(Rejection::Unavailable(format!("another replica takes over, since {damage}")));
            }
            found => found?.into_iter().collect(),
        };
        Ok(wire::KeyMatches { is_conclusive: rows.is_some(), rows: rows.unwrap_or_default(), has_locked_rows: false })
    }

    /// Tries to lock the rows that a search has found, as for an UPDATE that keeps their keys (R57).
    pub(crate) async fn lock_found_rows(
        &self,
        local: &LocalChunk,
        transaction: TransactionId,
        mark: u64,
        search: &wire::KeySearch,
        found: &wire::KeyMatches,
    ) -> Result<bool, Rejection> {
        let ([rows], Some(snapshot)) = (&found.rows[..], search.snapshot) else { return Ok(false) };
        if rows.is_empty() {
            return Ok(false);
        }

        let rows = decode_rows(rows, &nullable_schema(&local.table.schema.columns))?;
        let lock = ReadLock {
            locks: Arc::clone(&self.locks),
            table: Arc::clone(&local.table),
            chunk: reference(local),
            transaction,
            has_locks: true,
            mode: RowLockMode::Update,
            mark,
        };
        let acquire = move |shard: Shard| async move { Ok(lock.try_acquire(&shard, &rows, Ts(snapshot)).is_some()) };
        local.shard.call(ShardLane::Write, acquire).await
    }

    /// The encoded matches of one key; `None` if the search is inconclusive.
    async fn rows_with_keys(
        &self,
        local: &LocalChunk,
        search: &wire::KeySearch,
        keys: &wire::SoughtKeys,
        view: &ReaderView,
        bytes_max: usize,
    ) -> Result<Option<Bytes>, Rejection> {
        let (positions, columns) = key_columns(&local.table, &keys.columns)?;
        let values = decode_rows(&keys.values, &nullable_schema(columns))?;
        let search_in = |view: ReaderView| KeySearch {
            chunk: local.chunk.id,
            epoch: local.chunk.epoch,
            schema_version: local.table.schema.version,
            view,
            is_fenced: search.snapshot.is_some(),
            positions: positions.clone(),
            values: values.columns().to_vec(),
            wants_whole_rows: keys.wants_whole_rows,
            bytes_max,
            duration_max: SEARCH_TIME_MAX,
        };
        let mut matches = self.find_keys(local, search_in(view.clone())).await?;
        if matches.has_unseen {
            if !search.is_snapshot_read || search.snapshot.is_none() {
                return Ok(None);
            }
            matches = self.find_keys(local, search_in(self.with_outcomes(local, view).await?)).await?;
        }
        if matches.is_partial || matches.rows.is_empty() {
            return Ok((!matches.is_partial).then(Bytes::new));
        }
        let schema = if keys.wants_whole_rows { nullable_schema(&local.table.schema.columns) } else { values.schema() };
        Ok(Some(encode_rows(&concat_batches(&schema, &matches.rows).map_err(malformed)?)?))
    }

    async fn find_keys(&self, local: &LocalChunk, search: KeySearch) -> Result<KeyMatches, Rejection> {
        let locks = local.table.hypertable().map(|_| Arc::clone(&self.locks));
        let find = move |shard: Shard| async move {
            if let Some(locks) = locks {
                locks.set_time_ceiling(search.chunk, search.epoch, shard.time_max(search.chunk, search.epoch)?);
            }
            shard.find_keys(&search).await
        };
        let matches = local.shard.call(ShardLane::Write, find).await?;
        self.usage.note_key_search(local.shard.shard(), &local.table, matches.rows_scanned);
        Ok(matches)
    }

    /// The view with the commits of the chunk's foreign write intents (R12).
    async fn with_outcomes(&self, local: &LocalChunk, view: &ReaderView) -> Result<ReaderView, Rejection> {
        let (chunk, snapshot) = (reference(local), view.snapshot);
        let list = move |shard: Shard| async move { shard.begin_read(chunk.chunk, chunk.epoch, snapshot).await };
        let mut intents = local.shard.call(ShardLane::Write, list).await?;
        intents.retain(|(transaction, _)| view.own.is_none_or(|(own, _)| own != *transaction));
        let commits = intents.into_iter().map(|(transaction, record_chunk)| async move {
            match self.ask_about_intent(&local.shard, &[chunk], (transaction, record_chunk), snapshot).await? {
                RecordChunkAnswer::Outcome(TransactionOutcome::Committed { commit, .. }) => {
                    Ok(Some((transaction, commit)))
                }
                RecordChunkAnswer::Outcome(_) => Ok(None),
                RecordChunkAnswer::ChunkDropped => {
                    self.presume_aborted(&local.shard, chunk, transaction).await.map(|_| None)
                }
            }
        });
        Ok(ReaderView { resolved: try_join_all(commits).await?.into_iter().flatten().collect(), ..view.clone() })
    }
}

fn reference(local: &LocalChunk) -> ChunkRef {
    ChunkRef { chunk: local.chunk.id, epoch: local.chunk.epoch }
}
