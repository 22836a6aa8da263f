//! The gRPC service for other data nodes: it passes their messages and copies to the shards.

use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use futures::stream::FusedStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use meridian_cluster::CatalogView;
use meridian_engine::Shard;
use meridian_engine::replica::PeerMessage;
use meridian_proto::catalog::Chunk;
use meridian_proto::wire::replication_server::Replication;
use meridian_proto::{ChunkId, NodeId, Rejection, wire};
use prost::Message as _;
use tonic::{Request, Response, Status, Streaming};

use super::copies::CopyScheduler;
use super::healing::verify;
use super::links::BATCH_BYTES;
use super::messages::decode;
use super::peers::{ReplicationPeers, ShutdownPhase};
use super::throttle::ByteThrottle;
use crate::bridge::ShardLane;

pub struct ReplicationService {
    peers: Arc<ReplicationPeers>,
    copies: Arc<CopyScheduler>,
}

#[derive(Clone)]
struct Delivery {
    chunk: ChunkId,
    message: PeerMessage,
    /// Whether every shard gets the message, because the chunk's table is dropped and its shard unknown.
    is_for_any: bool,
}

type DoneResponse = Result<Response<wire::ReplicationDone>, Status>;

#[tonic::async_trait]
impl Replication for ReplicationService {
    async fn replicate(&self, request: Request<Streaming<wire::ReplicaBatch>>) -> DoneResponse {
        answer(self.peers.until(ShutdownPhase::Stopped, self.take_batches(request.into_inner())).await)
    }

    async fn copy_chunk(&self, request: Request<Streaming<wire::CopyPart>>) -> DoneResponse {
        answer(self.peers.until(ShutdownPhase::Draining, self.copies.receive(request.into_inner())).await)
    }

    async fn verify_chunk(&self, request: Request<wire::VerifyChunkRequest>) -> DoneResponse {
        answer(self.peers.until(ShutdownPhase::Draining, self.verify(request.into_inner())).await)
    }
}

impl ReplicationService {
    pub fn new(peers: Arc<ReplicationPeers>, copies: Arc<CopyScheduler>) -> Self {
        Self { peers, copies }
    }

    async fn take_batches(&self, batches: Streaming<wire::ReplicaBatch>) -> Result<(), Rejection> {
        let mut batches = batches.fuse();
        while let Some(batch) = next_merged(&mut batches).await.map_err(Rejection::from_status)? {
            let (from, version) = self.peers.check(batch.envelope)?;
            let mut view = self.peers.view();
            // Writes to other chunks wait behind this batch, so a newer view is awaited only when it is needed.
            if batch.messages.iter().any(|message| chunk_of(&view, message).is_none()) {
                view = self.peers.roles.view(version).await?;
            }
            self.deliver(&view, from, batch.messages).await?;
        }
        Ok(())
    }

    async fn deliver(
        &self,
        view: &CatalogView,
        from: NodeId,
        messages: Vec<wire::ReplicaMessage>,
    ) -> Result<(), Rejection> {
        let roles = &self.peers.roles;
        let (mut by_shard, mut openings) = (vec![Vec::new(); roles.shards().len()], Vec::new());
        for message in messages {
            let Some(chunk) = chunk_of(view, &message) else { continue };
            // A primary is not awaited: its promotion needs these messages.
            if chunk.primary != self.peers.node {
                openings.push(roles.follow(view, chunk));
            }
            let shard = view.chunk(chunk.id).and_then(|active| view.shard_on(active, self.peers.node));
            let delivery = Delivery { chunk: chunk.id, message: decode(message)?, is_for_any: shard.is_none() };
            if matches!(&delivery.message, PeerMessage::Append(append) if !append.records.is_empty()) {
                roles.writes.note_write();
            }
            match shard {
                Some(shard) => by_shard[usize::from(shard.0)].push(delivery),
                None => by_shard.iter_mut().for_each(|deliveries| deliveries.push(delivery.clone())),
            }
        }
        // A replica that could not be opened ignores its messages.
        join_all(openings).await;
        let mut calls = Vec::new();
        for (shard, deliveries) in roles.shards().iter().zip(by_shard) {
            if !deliveries.is_empty() {
                calls.push(shard.call(ShardLane::Replication, move |shard: Shard| deliver_on(shard, from, deliveries)));
            }
        }
        try_join_all(calls).await.map(drop)
    }

    async fn verify(&self, request: wire::VerifyChunkRequest) -> Result<(), Rejection> {
        let view = self.peers.roles.view(self.peers.check(request.envelope)?.1).await?;
        let chunk = view.chunk(ChunkId(request.chunk)).filter(|chunk| chunk.in_sync.contains(&self.peers.node));
        let local = chunk.and_then(|chunk| self.peers.roles.place(&view, chunk));
        let local = local.ok_or_else(|| Rejection::Conflict(format!("chunk {} is not in sync here", request.chunk)))?;
        verify(&local, &ByteThrottle::new(0)).await
    }
}

/// The next batch, joined with those that wait behind it. Each batch costs a round trip to the shards. After a stalled
/// link, thousands of small ones would otherwise be taken hardly faster than new ones arrive.
async fn next_merged(
    batches: &mut (impl FusedStream<Item = Result<wire::ReplicaBatch, Status>> + Unpin),
) -> Result<Option<wire::ReplicaBatch>, Status> {
    let Some(mut merged) = batches.try_next().await? else { return Ok(None) };
    let mut bytes = merged.encoded_len();
    while bytes < BATCH_BYTES
        && let Some(batch) = batches.next().now_or_never().flatten().transpose()?
    {
        bytes += batch.encoded_len();
        // A stream has one sender, and its last envelope has the newest catalog version.
        merged.envelope = batch.envelope;
        merged.messages.extend(batch.messages);
    }
    Ok(Some(merged))
}

/// The message's chunk, if the view has it in the message's epoch.
fn chunk_of<'a>(view: &'a CatalogView, message: &wire::ReplicaMessage) -> Option<&'a Arc<Chunk>> {
    let id = ChunkId(message.chunk);
    view.chunk(id).or_else(|| view.dropping(id)).filter(|chunk| chunk.epoch.0 == message.epoch)
}

async fn deliver_on(shard: Shard, from: NodeId, deliveries: Vec<Delivery>) -> Result<(), Rejection> {
    for Delivery { chunk, message, is_for_any } in deliveries {
        if !is_for_any || shard.role(chunk).is_some() {
            shard.deliver(chunk, from, message);
        }
    }
    Ok(())
}

fn answer(outcome: Option<Result<(), Rejection>>) -> DoneResponse {
    outcome.unwrap_or_else(|| Err(Rejection::Unavailable("the node is stopping".to_owned())))?;
    Ok(Response::new(wire::ReplicationDone {}))
}

#[cfg(test)]
mod tests {
    use futures::stream;

    use super::*;

    fn batch(number: u64) -> Result<wire::ReplicaBatch, Status> {
        let envelope = Some(wire::Envelope { catalog_version: number, ..Default::default() });
        Ok(wire::ReplicaBatch {
            envelope,
            messages: vec![wire::ReplicaMessage { chunk: number, ..Default::default() }],
        })
    }

    #[test]
    fn waiting_batches_are_merged_in_order_without_a_wait_for_more() {
        let mut batches = stream::iter((1..=3).map(batch)).chain(stream::pending()).fuse();
        let merged = next_merged(&mut batches).now_or_never().unwrap().unwrap().unwrap();
        assert!(merged.messages.iter().map(|message| message.chunk).eq(1..=3));
        assert_eq!(merged.envelope.unwrap().catalog_version, 3);
    }

    #[test]
    fn a_merged_batch_ends_although_more_are_waiting() {
        let mut batches = stream::iter((1..).map(batch)).fuse();
        let mut next = || next_merged(&mut batches).now_or_never().unwrap().unwrap().unwrap();
        let first = next();
        assert!(first.encoded_len() <= BATCH_BYTES);
        assert_eq!(next().messages[0].chunk, first.messages.len() as u64 + 1);
    }
}
