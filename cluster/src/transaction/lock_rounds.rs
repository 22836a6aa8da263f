//! Locks and key searches in many chunks, with one call to each node and all calls in parallel (R46).
//!
//! A round waits for no lock. If a chunk is busy, the locks of the later chunks are revoked, and requested again after
//! the wait for that chunk. So transactions still wait in the order of chunks, and equal batches cannot deadlock.

use std::collections::BTreeMap;

use futures::future::join_all;
use meridian_proto::release::ClusterVersion;
use meridian_proto::{ChunkId, NodeId, Rejection, Ts, wire};

use super::locks::ChunkLockSet;
use super::{Inner, RetryBudget, Route, Transaction, route};
use crate::lock_wait::LockWait;

/// Size of the requests in one call, unless a single one is larger. A message may have ten times as much.
const CALL_BYTES_MAX: usize = 8 << 20;
/// Chunks of one call: half of the requests that a shard has at a time.
const CALL_CHUNKS_MAX: usize = 512;

/// Rounds that may lose most of their locks before the other chunks are asked one by one. Each such round takes and
/// revokes those locks in vain.
const FUTILE_ROUNDS_MAX: usize = 3;
/// Least number of chunks for a further round. Fewer are not worth the round trip that may revoke their locks.
const FURTHER_ROUND_CHUNKS_MIN: usize = 8;

pub(super) type ChunkRequest = (ChunkId, wire::LockRequest);
type Grant = (wire::LockResponse, Route);

impl Transaction {
    /// Whether all data nodes take parallel rounds and search keys (R43).
    #[must_use]
    pub fn shards_search_keys(&self) -> bool {
        let view = self.inner.cluster.catalog.current();
        view.cluster_version() >= ClusterVersion::SECOND
            || view.data_nodes().all(|node| node.release.version >= ClusterVersion::SECOND)
    }

    /// Like [`Self::lock`], for several chunks. The answers are in the order of the chunks' ids. `None`: another
    /// transaction holds some of the locks, and `wait` is `No`.
    pub async fn lock_many(
        &mut self,
        mut locks: Vec<(ChunkId, ChunkLockSet)>,
        snapshot: Ts,
        wait: LockWait,
    ) -> Result<Option<Vec<wire::LockResponse>>, Rejection> {
        locks.sort_by_key(|(chunk, _)| *chunk);
        let requests = self.prepare_round(locks, snapshot).await?;
        self.lock_in_order(requests, wait).await
    }

    /// Locks whole chunks, and waits for the transactions that have write intents in them.
    ///
    /// # Errors
    /// `Conflict` if a row was deleted or changed after `unchanged_since`.
    pub async fn lock_whole_chunks(
        &mut self,
        chunks: &[ChunkId],
        unchanged_since: Option<Ts>,
        wait: LockWait,
    ) -> Result<(), Rejection> {
        let whole = |chunk: &ChunkId| {
            let rows = wire::DeletedRows { all: true, ..wire::DeletedRows::default() };
            (*chunk, ChunkLockSet { unchanged: Some(rows), ..ChunkLockSet::default() })
        };
        self.lock_many(chunks.iter().map(whole).collect(), unchanged_since.unwrap_or(Ts(u64::MAX)), wait).await?;
        self.check_locks_kept()
    }

    /// Like [`Self::lock_whole_chunks`], but locks nothing, and so does not wait for row locks either. Nodes of release
    /// 0.3.0 can only lock (R43).
    pub async fn wait_for_intents(
        &mut self,
        chunks: &[ChunkId],
        unchanged_since: Option<Ts>,
        wait: LockWait,
    ) -> Result<(), Rejection> {
        if !self.releases_locks_early() {
            return self.lock_whole_chunks(chunks, unchanged_since, wait).await;
        }

        let nothing = chunks.iter().map(|chunk| (*chunk, ChunkLockSet::default())).collect();
        let mut requests = self.prepare_round(nothing, unchanged_since.unwrap_or(Ts(u64::MAX))).await?;
        requests.sort_by_key(|(chunk, _)| *chunk);
        for (_, request) in &mut requests {
            request.rows = Some(wire::DeletedRows { all: true, ..wire::DeletedRows::default() });
            request.awaits_intents = true;
        }
        self.lock_in_order(requests, wait).await.map(drop)
    }

    /// Sends requests that are sorted by chunk: in rounds while their chunks are free, and alone to a busy chunk.
    pub(super) async fn lock_in_order(
        &mut self,
        requests: Vec<ChunkRequest>,
        wait: LockWait,
    ) -> Result<Option<Vec<wire::LockResponse>>, Rejection> {
        debug_assert!(requests.is_sorted_by_key(|(chunk, _)| *chunk), "R46: waits follow the order of chunks");
        let mut responses = Vec::with_capacity(requests.len());
        let mut remaining = requests.into_iter();
        let mut futile_count = 0;

        loop {
            let chunks_min = if responses.is_empty() { 2 } else { FURTHER_ROUND_CHUNKS_MIN };
            if remaining.len() >= chunks_min && futile_count < FUTILE_ROUNDS_MAX && self.shards_search_keys() {
                let granted = self.lock_in_round(remaining.as_slice()).await;
                if granted.len() < remaining.len() / 2 {
                    futile_count += 1;
                }
                remaining.by_ref().take(granted.len()).for_each(drop);
                responses.extend(granted);
            }

            let Some((chunk, request)) = remaining.next() else { return Ok(Some(responses)) };
            let response = self.wait_for_lock(chunk, request, wait).await?;
            if !response.is_locked {
                return Ok(None);
            }
            responses.push(response);
        }
    }

    /// Runs searches as reads at their snapshots, without locks.
    pub async fn read_keys(
        &mut self,
        searches: Vec<(ChunkId, wire::KeySearch)>,
    ) -> Result<Vec<wire::LockResponse>, Rejection> {
        let as_read = |search| ChunkLockSet {
            search: Some(wire::KeySearch { is_snapshot_read: true, ..search }),
            ..ChunkLockSet::default()
        };
        let requests = self
            .prepare_round(searches.into_iter().map(|(chunk, search)| (chunk, as_read(search))).collect(), Ts(0))
            .await?;
        let answers = if requests.len() > 1 { self.inner.ask_in_round(&requests, 0).await } else { vec![None] };

        let inner = &self.inner;
        let completed = requests.into_iter().zip(answers).map(|((chunk, request), answer)| async move {
            match answer {
                Some((response, _)) => Ok(response),
                None => Ok(inner.ask_for_lock(chunk, request).await?.0),
            }
        });
        join_all(completed).await.into_iter().collect()
    }

    async fn prepare_round(
        &mut self,
        locks: Vec<(ChunkId, ChunkLockSet)>,
        snapshot: Ts,
    ) -> Result<Vec<ChunkRequest>, Rejection> {
        self.check_failed()?;
        if self.has_buffered {
            // A search must find the transaction's own rows.
            let is_searched = |late: ChunkId| locks.iter().any(|(chunk, lock)| *chunk == late && lock.search.is_some());
            self.inner.cluster.buffered_changes.wait(self.id, is_searched).await?;
        }
        Ok(locks.into_iter().map(|(chunk, lock)| (chunk, self.lock_request(chunk, lock, snapshot))).collect())
    }

    /// Returns the answers before the first chunk that has not granted its locks.
    async fn lock_in_round(&mut self, requests: &[ChunkRequest]) -> Vec<wire::LockResponse> {
        self.held.round += 1;
        requests.iter().for_each(|(chunk, _)| self.note_lock_request(*chunk));
        let grants = self.inner.ask_in_round(requests, self.held.round).await.into_iter().map_while(|grant| grant);
        let mut responses = Vec::with_capacity(requests.len());
        for ((chunk, request), (response, route)) in requests.iter().zip(grants) {
            self.inner.queue_places.note(request.ticket, *chunk, !response.changed.is_empty());
            self.note_granted(*chunk, request, route);
            responses.push(response);
        }

        let revocation = |(chunk, request): &ChunkRequest| {
            let nothing = ChunkLockSet { priority: request.ticket, ..ChunkLockSet::default() };
            (*chunk, wire::LockRequest { revokes: true, ..self.lock_request(*chunk, nothing, Ts(0)) })
        };
        let revocations: Vec<_> = requests.iter().skip(responses.len() + 1).map(revocation).collect();
        // A lock that stays can at worst cause a deadlock, which is detected.
        self.inner.ask_in_round(&revocations, self.held.round).await;
        responses
    }
}

impl Inner {
    /// Sends each request once. Returns the answers to the granted requests.
    pub(super) async fn ask_in_round(&self, requests: &[ChunkRequest], round: u64) -> Vec<Option<Grant>> {
        let view = self.cluster.catalog.current();
        let mut by_node = BTreeMap::<NodeId, Vec<_>>::new();
        for (index, (chunk, _)) in requests.iter().enumerate() {
            if let Ok(to) = route(&view, *chunk) {
                by_node.entry(to.node).or_default().push((index, to));
            }
        }

        let calls: Vec<_> = by_node.values().map(|routed| self.ask_node(requests, routed, round)).collect();
        let mut grants = vec![None; requests.len()];
        join_all(calls).await.into_iter().flatten().for_each(|(index, grant)| grants[index] = Some(grant));
        grants
    }

    /// `routed` has the indices and routes of one node's requests.
    async fn ask_node(
        &self,
        requests: &[ChunkRequest],
        mut routed: &[(usize, Route)],
        round: u64,
    ) -> Vec<(usize, Grant)> {
        let mut grants = Vec::with_capacity(routed.len());
        while let Some(&(first, Route { node, .. })) = routed.first() {
            let mut locks = Vec::new();
            let mut bytes = 0;
            for (index, to) in routed.iter().take(CALL_CHUNKS_MAX) {
                let request = &requests[*index].1;
                bytes += prost::Message::encoded_len(request);
                if bytes > CALL_BYTES_MAX && !locks.is_empty() {
                    break;
                }
                locks.push(wire::LockRequest {
                    chunk: Some(to.chunk),
                    catalog_version: to.version.0,
                    round,
                    ..request.clone()
                });
            }

            let (sent, rest) = routed.split_at(locks.len());
            let call = self.cluster.lock_many(node, wire::LockManyRequest { locks }, RetryBudget::statement().deadline);
            let Ok(answer) = self.cluster.at_primary(node, requests[first].0, call).await else { break };

            let granted = sent.iter().zip(answer.responses).filter(|(_, response)| response.is_locked);
            grants.extend(granted.map(|((index, to), response)| (*index, (response, *to))));
            routed = rest;
        }
        grants
    }
}
