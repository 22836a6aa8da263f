//! Pieces and outcomes for many chunks of one node travel in one call, so that a statement's cost follows its rows and
//! not its chunks. A bundle is tried once. Whatever it leaves undone is repeated chunk by chunk, under the same
//! identity (R10).

use std::collections::BTreeMap;
use std::sync::Arc;

use arrow::array::RecordBatch;
use futures::future::join_all;
use meridian_proto::{ChunkId, NodeId, Refusal, SchemaVersion, TransactionId, Ts, wire};

use super::{Inner, Patience, Route, Staged, StatementStamp, Transaction, resolve_request, route};
use crate::cluster::coordinator::Piece;
use crate::cluster::data::SendError;
use crate::cluster::split::CellRows;

/// Memory of the rows from which a piece travels alone. Its call then costs little beside its rows.
const ALONE_BYTES: usize = 128 << 10;
/// Memory of a bundle's rows. The next bundle is encoded while the node works on this one.
const BUNDLE_BYTES_MAX: usize = 2 << 20;
/// Chunks of a bundle: half of the requests that a shard has at a time.
const BUNDLE_CHUNKS_MAX: usize = 512;

/// Pieces for one node that were not sent yet.
#[derive(Default)]
struct Bundle {
    parts: Vec<(ChunkId, Route, RecordBatch)>,
    bytes: usize,
}

impl Transaction {
    /// Sends one piece to each of the chunks.
    pub(super) async fn start_pieces(
        &mut self,
        parts: Vec<(ChunkId, CellRows)>,
        schema_version: SchemaVersion,
        stamp: StatementStamp,
    ) -> Result<(), Refusal> {
        let (view, mut bundles) = (self.inner.cluster.catalog.current(), BTreeMap::<NodeId, Bundle>::new());
        for (chunk, CellRows { rows, .. }) in parts {
            let bytes = rows.get_array_memory_size();
            // The first piece makes its chunk the holder, whichever bundle is sent first.
            let is_bundled = bytes < ALONE_BYTES && !self.has_late && self.core.has_writes();
            let Some(to) = route(&view, chunk).ok().filter(|_| is_bundled) else {
                let piece = self.core.stage(chunk);
                self.start_piece(piece, rows, None, schema_version, stamp).await?;
                continue;
            };
            let bundle = bundles.entry(to.node).or_default();
            bundle.parts.push((chunk, to, rows));
            bundle.bytes += bytes;
            if bundle.bytes >= BUNDLE_BYTES_MAX || bundle.parts.len() == BUNDLE_CHUNKS_MAX {
                self.start_bundle(std::mem::take(bundle), schema_version, stamp).await?;
            }
        }
        for bundle in bundles.into_values().filter(|bundle| !bundle.parts.is_empty()) {
            self.start_bundle(bundle, schema_version, stamp).await?;
        }
        Ok(())
    }

    async fn start_bundle(
        &mut self,
        bundle: Bundle,
        schema_version: SchemaVersion,
        stamp: StatementStamp,
    ) -> Result<(), Refusal> {
        let permit = self.room_for(bundle.bytes).await?;
        let mut pieces = Vec::with_capacity(bundle.parts.len());
        for (chunk, to, rows) in bundle.parts {
            let piece = self.core.stage(chunk);
            self.note_piece(piece, stamp);
            pieces.push((piece, to, rows, self.has_locks_in(chunk), self.keys_to_check(chunk, true)));
        }
        let (inner, id) = (Arc::clone(&self.inner), self.id);
        self.pieces.spawn(async move {
            let (_permit, node, first) = (permit, pieces[0].1.node, pieces[0].0.chunk);
            let encode = |(piece, to, rows, has_locks, unique_keys): (Piece, Route, RecordBatch, bool, _)| {
                let request = inner.piece_request(id, piece, &rows, schema_version, stamp)?;
                let catalog_version = request.catalog_version.max(to.version.0);
                Ok((
                    piece,
                    wire::WriteRequest { chunk: Some(to.chunk), catalog_version, has_locks, unique_keys, ..request },
                ))
            };
            match pieces.into_iter().map(encode).collect() {
                Ok(requests) => inner.send_bundle(node, requests).await,
                // No piece was sent, so the commit would not find them. This refusal allows only an abort.
                Err::<_, Refusal>(refusal) => vec![(first, Err(Refusal::Aborted(refusal.to_string())))],
            }
        });
        Ok(())
    }
}

impl Inner {
    async fn send_bundle(&self, node: NodeId, requests: Vec<(Piece, wire::WriteRequest)>) -> Vec<Staged> {
        let (patience, writes) = (Patience::statement(), requests.iter().map(|(_, write)| write.clone()).collect());
        let call = self.cluster.write_many(node, wire::WriteManyRequest { writes }, patience.deadline);
        let mut answer = self.cluster.at_primary(node, requests[0].0.chunk, call).await.ok();
        let (mut ends, mut again) = (Vec::with_capacity(requests.len()), Vec::new());
        for (position, (piece, request)) in (0..).zip(requests) {
            let told = answer.as_mut().map(|answer| (answer.refusals.remove(&position), Ts(answer.max_read)));
            match told.map(|(refusal, max_read)| (refusal.map(Refusal::try_from), max_read)) {
                Some((None, max_read)) => ends.push((piece.chunk, Ok(max_read))),
                Some((Some(Ok(refusal)), _)) if is_final(&refusal) => ends.push((piece.chunk, Err(refusal))),
                _ => again.push(async move {
                    let sent = self.send_piece_with(patience, piece, request).await;
                    (piece.chunk, sent.map(|response| Ts(response.max_read)))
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

    /// Tells a group of [`Self::by_node`] an outcome. Returns the chunks that could not be told.
    pub(super) async fn resolve_bundle(
        &self,
        id: TransactionId,
        mut chunks: Vec<ChunkId>,
        commit: Ts,
    ) -> Vec<(ChunkId, SendError)> {
        let view = self.cluster.catalog.current();
        let routes: Result<Vec<Route>, _> = chunks.iter().map(|chunk| route(&view, *chunk)).collect();
        if let Ok(routes @ [first, _, ..]) = routes.as_deref() {
            let resolves = routes.iter().map(|to| resolve_request(id, *to, commit)).collect();
            let call = self.cluster.resolve_many(
                first.node,
                wire::ResolveManyRequest { resolves },
                Patience::statement().deadline,
            );
            if let Ok(answer) = self.cluster.at_primary(first.node, chunks[0], call).await {
                chunks = answer.refused.iter().filter_map(|position| chunks.get(*position as usize).copied()).collect();
            }
        }
        let singly =
            chunks.into_iter().map(|chunk| async move { Some((chunk, self.resolve(id, chunk, commit).await.err()?)) });
        join_all(singly).await.into_iter().flatten().collect()
    }
}

/// Whether another attempt would get the same refusal.
fn is_final(refusal: &Refusal) -> bool {
    !refusal.is_routing() && !matches!(refusal, Refusal::OutcomeUnknown(_))
}
