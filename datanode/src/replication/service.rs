//! The gRPC service for other data nodes: it passes their messages and copies to the shards.

use std::sync::Arc;

use futures::future::{join_all, try_join_all};
use meridian_client::cluster::CatalogView;
use meridian_engine::Shard;
use meridian_engine::replica::Message;
use meridian_proto::catalog::Chunk;
use meridian_proto::wire::replication_server::Replication;
use meridian_proto::{ChunkId, NodeId, Refusal, wire};
use tonic::{Request, Response, Status, Streaming};

use super::copies::Copies;
use super::healing::verify;
use super::messages::decode;
use super::peers::{Peers, Phase};
use super::throttle::Throttle;
use crate::bridge::Lane;

pub struct ReplicationService {
    peers: Arc<Peers>,
    copies: Arc<Copies>,
}

#[derive(Clone)]
struct Delivery {
    chunk: ChunkId,
    message: Message,
    /// Whether every shard gets the message, because the chunk's table is dropped and its shard unknown.
    is_for_any: bool,
}

type Done = Result<Response<wire::ReplicationDone>, Status>;

#[tonic::async_trait]
impl Replication for ReplicationService {
    async fn replicate(&self, request: Request<Streaming<wire::ReplicaBatch>>) -> Done {
        answer(self.peers.until(Phase::Stopped, self.take_batches(request.into_inner())).await)
    }

    async fn copy_chunk(&self, request: Request<Streaming<wire::CopyPart>>) -> Done {
        answer(self.peers.until(Phase::Draining, self.copies.receive(request.into_inner())).await)
    }

    async fn verify_chunk(&self, request: Request<wire::VerifyChunkRequest>) -> Done {
        answer(self.peers.until(Phase::Draining, self.verify(request.into_inner())).await)
    }
}

impl ReplicationService {
    pub fn new(peers: Arc<Peers>, copies: Arc<Copies>) -> Self {
        Self { peers, copies }
    }

    async fn take_batches(&self, mut batches: Streaming<wire::ReplicaBatch>) -> Result<(), Refusal> {
        while let Some(batch) = batches.message().await.map_err(Refusal::from_status)? {
            let (from, version) = self.peers.check(batch.envelope)?;
            let mut view = self.peers.view();
            // Writes to other chunks wait behind this batch, so a newer view is awaited only when it is needed.
            if batch.messages.iter().any(|message| chunk_of(&view, message).is_none()) {
                view = self.peers.office.view(version).await?;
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
    ) -> Result<(), Refusal> {
        let office = &self.peers.office;
        let (mut by_shard, mut openings) = (vec![Vec::new(); office.shards().len()], Vec::new());
        for message in messages {
            let Some(chunk) = chunk_of(view, &message) else { continue };
            // A primary is not awaited: it takes office through these messages.
            if chunk.primary != self.peers.node {
                openings.push(office.follow(view, chunk));
            }
            let shard = view.chunk(chunk.id).and_then(|active| view.shard_on(active, self.peers.node));
            let delivery = Delivery { chunk: chunk.id, message: decode(message)?, is_for_any: shard.is_none() };
            match shard {
                Some(shard) => by_shard[usize::from(shard.0)].push(delivery),
                None => by_shard.iter_mut().for_each(|deliveries| deliveries.push(delivery.clone())),
            }
        }
        // A replica that could not be opened ignores its messages.
        join_all(openings).await;
        let mut calls = Vec::new();
        for (shard, deliveries) in office.shards().iter().zip(by_shard) {
            if !deliveries.is_empty() {
                calls.push(shard.call(Lane::Replication, move |shard: Shard| deliver_on(shard, from, deliveries)));
            }
        }
        try_join_all(calls).await.map(drop)
    }

    async fn verify(&self, request: wire::VerifyChunkRequest) -> Result<(), Refusal> {
        let view = self.peers.office.view(self.peers.check(request.envelope)?.1).await?;
        let chunk = view.chunk(ChunkId(request.chunk)).filter(|chunk| chunk.in_sync.contains(&self.peers.node));
        let seat = chunk.and_then(|chunk| self.peers.office.place(&view, chunk));
        let seat = seat.ok_or_else(|| Refusal::Conflict(format!("chunk {} is not in sync here", request.chunk)))?;
        verify(&seat, &Throttle::new(0)).await
    }
}

/// The message's chunk, if the view has it in the message's epoch.
fn chunk_of<'a>(view: &'a CatalogView, message: &wire::ReplicaMessage) -> Option<&'a Arc<Chunk>> {
    let id = ChunkId(message.chunk);
    view.chunk(id).or_else(|| view.dropping(id)).filter(|chunk| chunk.epoch.0 == message.epoch)
}

async fn deliver_on(shard: Shard, from: NodeId, deliveries: Vec<Delivery>) -> Result<(), Refusal> {
    for Delivery { chunk, message, is_for_any } in deliveries {
        if !is_for_any || shard.role(chunk).is_some() {
            shard.deliver(chunk, from, message);
        }
    }
    Ok(())
}

fn answer(outcome: Option<Result<(), Refusal>>) -> Done {
    outcome.unwrap_or_else(|| Err(Refusal::Unavailable("the node is stopping".to_owned())))?;
    Ok(Response::new(wire::ReplicationDone {}))
}
