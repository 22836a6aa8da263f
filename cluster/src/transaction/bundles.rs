//! Write batches and outcomes for many chunks of one node travel in one call, so that a statement's cost follows its
//! rows and not its chunks. A bundle is tried once. Whatever it leaves undone is repeated chunk by chunk, under the
//! same identity (R10).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use futures::future::join_all;
use meridian_proto::rows::encode_rows;
use meridian_proto::{ChunkId, NodeId, Rejection, SchemaVersion, TransactionId, Ts, wire};

use super::change::{ChunkWrite, RowsToDelete, add_tombstones};
use super::{
    Inner, IntentAnswer, IntentResult, RetryBudget, Route, StatementStamp, Transaction, resolve_request, route,
};
use crate::coordinator::BatchHeader;
use crate::data::SendError;

/// Memory of the rows from which a write batch travels alone. Its call then costs little beside its rows.
const ALONE_BYTES: usize = 1 << 20;
/// Memory of a bundle's rows. The next bundle is encoded while the node works on this one.
const BUNDLE_BYTES_MAX: usize = 2 << 20;
/// Chunks of a bundle, which a shard appends without a pause.
pub(super) const BUNDLE_CHUNKS_MAX: usize = 512;

pub(super) type EncodedWrite = (BatchHeader, wire::WriteRequest);

/// A write batch, with the parts of its request that depend on its table.
pub(super) struct TableBatch {
    pub write: ChunkWrite,
    pub schema_version: SchemaVersion,
    /// The keys that the shard locks and checks itself (R46).
    pub unique_keys: Vec<wire::LockedKey>,
}

/// Write batches for one node that were not sent yet.
#[derive(Default)]
struct Bundle {
    batches: Vec<TableBatch>,
    bytes: usize,
}

impl Transaction {
    /// Sends one write batch to each of the chunks, which belong to one table.
    pub(super) async fn start_batches(
        &mut self,
        writes: Vec<ChunkWrite>,
        schema_version: SchemaVersion,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        let as_batch = |write| TableBatch { write, schema_version, unique_keys: Vec::new() };
        self.start_table_batches(writes.into_iter().map(as_batch).collect(), stamp).await
    }

    /// Sends write batches of any tables.
    pub(super) async fn start_table_batches(
        &mut self,
        batches: Vec<TableBatch>,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        self.end_incoming();
        if self.has_buffered {
            // A write batch may delete the rows of an earlier one without reading them.
            let is_written = |chunk| batches.iter().any(|batch| batch.write.chunk == chunk);
            self.inner.cluster.buffered_changes.wait(self.id, is_written).await?;
        }
        for bundle in self.bundle(batches) {
            self.start_bundle(bundle, stamp).await?;
        }
        Ok(())
    }

    /// The first write stays first, since its chunk may get the commit record.
    fn bundle(&self, batches: Vec<TableBatch>) -> Vec<Bundle> {
        let (view, mut bundles) = (self.inner.cluster.catalog.current(), Vec::<Bundle>::new());
        let mut open = BTreeMap::<NodeId, usize>::new();
        for batch in batches {
            let bytes = batch.write.rows.get_array_memory_size()
                + match &batch.write.deleted {
                    Some(RowsToDelete::Named(rows)) => rows.hashes.len(),
                    _ => 0,
                };
            let Some(to) = route(&view, batch.write.chunk).ok().filter(|_| bytes < ALONE_BYTES) else {
                bundles.push(Bundle { batches: vec![batch], bytes });
                continue;
            };
            let position = *open.entry(to.node).or_insert_with(|| {
                bundles.push(Bundle::default());
                bundles.len() - 1
            });
            let bundle = &mut bundles[position];
            bundle.batches.push(batch);
            bundle.bytes += bytes;
            if bundle.bytes >= BUNDLE_BYTES_MAX || bundle.batches.len() == BUNDLE_CHUNKS_MAX {
                open.remove(&to.node);
            }
        }
        bundles
    }

    async fn start_bundle(&mut self, bundle: Bundle, stamp: StatementStamp) -> Result<(), Rejection> {
        let permit = self.room_for(bundle.bytes).await?;
        let (inner, first) = (Arc::clone(&self.inner), bundle.batches[0].write.chunk);
        let hold = self.hold();
        let intents = self.register_intents(bundle.batches, stamp);
        self.batches.spawn(async move {
            let _permit = permit;
            match encode_writes(intents) {
                Ok(writes) => inner.send_bundle(writes, hold).await,
                Err(rejection) => vec![(first, Err(rejection))],
            }
        });
        Ok(())
    }

    /// Registers the batches as intents of the transaction. Their requests lack only the rows.
    pub(super) fn register_intents(
        &mut self,
        batches: Vec<TableBatch>,
        stamp: StatementStamp,
    ) -> Vec<(EncodedWrite, RecordBatch)> {
        let mut intents = Vec::with_capacity(batches.len());
        for TableBatch { write, schema_version, unique_keys } in batches {
            let header = self.core.next_intent(write.chunk);
            self.note_batch(header, stamp);
            if !unique_keys.is_empty() {
                self.note_lock_request(write.chunk);
            }

            let mut request = self.inner.request_without_rows(self.id, header, schema_version, stamp);
            request.has_locks = self.has_locks_in(write.chunk);
            request.unique_keys = unique_keys;
            request.allows_early_answer = self.allows_early_answers;
            add_tombstones(&mut request, write.deleted);
            intents.push(((header, request), write.rows));
        }
        intents
    }

    /// Sends small write batches, with one call to each node.
    pub(super) fn start_encoded(&mut self, writes: Vec<EncodedWrite>) {
        let (view, mut by_node) = (self.inner.cluster.catalog.current(), BTreeMap::<_, Vec<_>>::new());
        for (header, request) in writes {
            by_node.entry(route(&view, header.chunk).ok().map(|to| to.node)).or_default().push((header, request));
        }

        let hold = self.hold();
        for writes in by_node.into_values() {
            let inner = Arc::clone(&self.inner);
            self.batches.spawn(async move { inner.send_bundle(writes, hold).await });
        }
    }

    /// The time for which shards may hold back the transaction's bundles. Only groups wait for others (R65).
    fn hold(&self) -> Duration {
        self.progress.as_ref().map_or(Duration::ZERO, |progress| progress.hold)
    }
}

/// After an error no batch is sent, so the commit would not find them. The rejection allows only an abort.
pub(super) fn encode_writes(intents: Vec<(EncodedWrite, RecordBatch)>) -> Result<Vec<EncodedWrite>, Rejection> {
    let encode = |((header, request), rows): (EncodedWrite, RecordBatch)| match encode_rows(&rows) {
        Ok(rows) => Ok((header, wire::WriteRequest { rows, ..request })),
        Err(error) => Err(Rejection::Aborted(error.to_string())),
    };
    intents.into_iter().map(encode).collect()
}

/// R86: only the first attempt of a write batch is answered early, and none that a commit sends.
pub(super) fn forbid_early_answers(writes: &mut [EncodedWrite]) {
    for (_, request) in writes {
        request.allows_early_answer = false;
    }
}

impl Inner {
    pub(super) async fn send_bundle(&self, mut writes: Vec<EncodedWrite>, hold: Duration) -> Vec<IntentResult> {
        let patience = RetryBudget::statement();
        let to = route(&self.cluster.catalog.current(), writes[0].0.chunk);
        let is_bundle = writes.len() > 1 || !hold.is_zero() || to.is_ok_and(|to| self.outcomes.has_any_for(to.node));
        if !is_bundle {
            return self.finish_bundle(writes, None, patience).await;
        }

        let answer = self.try_bundle(&writes, None, hold, patience).await.ok();
        forbid_early_answers(&mut writes);
        self.finish_bundle(writes, answer, patience).await
    }

    /// Sends write batches of one node once, with the outcomes that wait for that node.
    pub(super) async fn try_bundle(
        &self,
        writes: &[EncodedWrite],
        decide: Option<wire::DecideRequest>,
        hold: Duration,
        patience: RetryBudget,
    ) -> Result<wire::WriteManyResponse, SendError> {
        let (view, first) = (self.cluster.catalog.current(), writes[0].0.chunk);
        let route_to = |chunk| route(&view, chunk).map_err(|rejection| SendError { rejection, sent: false });
        let mut request = wire::WriteManyRequest {
            writes: Vec::with_capacity(writes.len()),
            decide,
            outcomes: Vec::new(),
            hold_us: u32::try_from(hold.as_micros()).unwrap_or(u32::MAX),
        };
        for (header, write) in writes {
            let to = route_to(header.chunk)?;
            let catalog_version = write.catalog_version.max(to.version.0);
            request.writes.push(wire::WriteRequest { chunk: Some(to.chunk), catalog_version, ..write.clone() });
        }
        let node = route_to(first)?.node;
        let carried;
        (carried, request.outcomes) = self.outcomes.take(node, &view);

        let call = self.cluster.write_many(node, request, patience.deadline);
        let answer = self.cluster.at_primary(node, first, call).await?;
        carried.finish(&answer.logged_outcomes);
        Ok(answer)
    }

    /// Repeats the write batches that the answer to their bundle leaves open.
    pub(super) async fn finish_bundle(
        &self,
        writes: Vec<EncodedWrite>,
        mut answer: Option<wire::WriteManyResponse>,
        patience: RetryBudget,
    ) -> Vec<IntentResult> {
        let (mut ends, mut again) = (Vec::with_capacity(writes.len()), Vec::new());
        for (position, (header, request)) in (0..).zip(writes) {
            let told = answer.as_mut().map(|answer| (answer.refusals.remove(&position), IntentAnswer::from(&*answer)));
            match told.map(|(rejection, accepted)| (rejection.map(Rejection::try_from), accepted)) {
                Some((None, accepted)) => ends.push((header.chunk, Ok(accepted))),
                Some((Some(Ok(rejection)), _)) if is_final(&rejection) => ends.push((header.chunk, Err(rejection))),
                _ => again.push(async move {
                    let sent = self.send_batch_with(patience, header, request).await;
                    (header.chunk, sent.map(IntentAnswer::from))
                }),
            }
        }
        ends.extend(join_all(again).await);
        ends
    }

    /// The chunks in groups that one call can tell an outcome.
    pub(super) fn by_node(&self, chunks: impl Iterator<Item = ChunkId>) -> Vec<Vec<ChunkId>> {
        let (view, mut by_node) = (self.cluster.catalog.current(), BTreeMap::<_, Vec<_>>::new());
        chunks.for_each(|chunk| by_node.entry(route(&view, chunk).ok().map(|to| to.node)).or_default().push(chunk));
        by_node.values().flat_map(|chunks| chunks.chunks(BUNDLE_CHUNKS_MAX)).map(<[_]>::to_vec).collect()
    }

    /// Tells a group of [`Self::by_node`] an outcome in one call. Returns the chunks that have not logged it.
    pub(super) async fn try_resolve_bundle(
        &self,
        id: TransactionId,
        chunks: Vec<ChunkId>,
        commit: Ts,
        is_deferred: bool,
    ) -> Vec<ChunkId> {
        let view = self.cluster.catalog.current();
        let routes: Result<Vec<Route>, _> = chunks.iter().map(|chunk| route(&view, *chunk)).collect();
        let Ok(routes @ [first, ..]) = routes.as_deref() else { return chunks };
        let resolves = routes.iter().map(|to| resolve_request(id, *to, commit)).collect();
        let request = wire::ResolveManyRequest { resolves, is_deferred };
        let call = self.cluster.resolve_many(first.node, request, RetryBudget::statement().deadline);
        let Ok(answer) = self.cluster.at_primary(first.node, chunks[0], call).await else { return chunks };
        answer.refused.iter().filter_map(|position| chunks.get(*position as usize).copied()).collect()
    }

    /// Tells a group of [`Self::by_node`] an outcome. Returns the chunks that could not be told.
    pub(super) async fn resolve_bundle(
        &self,
        id: TransactionId,
        chunks: Vec<ChunkId>,
        commit: Ts,
    ) -> Vec<(ChunkId, SendError)> {
        let chunks = if chunks.len() > 1 { self.try_resolve_bundle(id, chunks, commit, false).await } else { chunks };
        let singly =
            chunks.into_iter().map(|chunk| async move { Some((chunk, self.resolve(id, chunk, commit).await.err()?)) });
        join_all(singly).await.into_iter().flatten().collect()
    }
}

/// Whether another attempt would get the same rejection.
fn is_final(rejection: &Rejection) -> bool {
    !rejection.is_routing() && !matches!(rejection, Rejection::OutcomeUnknown(_))
}
