//! Copies of chunks from their primaries to lagging replicas (R9). The chunk with the fewest replicas in sync goes
//! first. Sender and receiver each limit their bytes a second, and both give up a copy when its epoch ends.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{try_join, try_join3};
use meridian_cluster::CatalogView;
use meridian_cluster::channel::TrafficClass;
use meridian_cluster::data::is_dead;
use meridian_engine::{CopyPart, Shard};
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use meridian_proto::wire::copy_part::Part;
use meridian_proto::{ChunkId, Epoch, Lsn, NodeId, Rejection, Ts, wire};
use parking_lot::{Mutex, MutexGuard};
use prost::Message;
use tokio::sync::{Notify, Semaphore, mpsc};
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;
use tracing::{info, warn};

use super::healing::{ReplicaHealer, verify};
use super::messages::{decode_part, encode_part};
use super::peers::ReplicationPeers;
use super::throttle::ByteThrottle;
use crate::bridge::ShardLane;
use crate::replica_roles::LocalChunk;
use crate::request::{ChunkRef, chunk_ref};
use crate::tier::find_on;

/// Copies that a node receives at a time. Further senders wait.
const ARRIVALS_MAX: usize = 4;
/// Pause after a copy has failed for a cause that does not pass at once, such as a full disk.
const FAILED_PAUSE: Duration = Duration::from_secs(10);

/// A chunk and the lagging replica that needs it.
type Target = (ChunkId, NodeId);
/// Bytes done and bytes in all.
type Progress = (u64, u64);

pub struct CopyScheduler {
    peers: Arc<ReplicationPeers>,
    healer: Arc<ReplicaHealer>,
    queue: Mutex<BTreeMap<Target, State>>,
    noted: Notify,
    arrivals: Semaphore,
    sent: ByteThrottle,
    received: ByteThrottle,
}

#[derive(Clone, Copy)]
enum State {
    Wanted(Epoch),
    Running(Progress),
    Paused { until: Instant },
}

impl CopyScheduler {
    pub fn new(peers: Arc<ReplicationPeers>, healer: Arc<ReplicaHealer>, rate: u64) -> Self {
        let (arrivals, sent, received) =
            (Semaphore::new(ARRIVALS_MAX), ByteThrottle::new(rate), ByteThrottle::new(rate));
        Self { peers, healer, queue: Mutex::default(), noted: Notify::new(), arrivals, sent, received }
    }

    /// Notes a primary's request, which it repeats until the receiver answers. A damaged replica is not copied.
    pub fn note(&self, chunk: ChunkId, to: NodeId, epoch: Epoch) {
        if self.healer.is_damaged(chunk) {
            return;
        }
        if let State::Wanted(known) = self.queue().entry((chunk, to)).or_insert(State::Wanted(epoch)) {
            *known = epoch;
        }
        self.noted.notify_one();
    }

    pub fn progress(&self) -> Vec<wire::CopyProgress> {
        let running = |((chunk, to), state): (&Target, &State)| match *state {
            State::Running((bytes_done, bytes_total)) => {
                Some(wire::CopyProgress { chunk: chunk.0, target: to.0, bytes_done, bytes_total })
            }
            State::Wanted(_) | State::Paused { .. } => None,
        };
        self.queue().iter().filter_map(running).collect()
    }

    /// Sends one copy after another.
    pub async fn send_for_ever(&self) {
        loop {
            let Some((chunk, to)) = self.pick() else {
                self.noted.notified().await;
                continue;
            };
            let is_wanted = move |view: &CatalogView| is_current(view, chunk) && !is_dead(view, to);
            let sent = self.peers.as_long_as(is_wanted, self.send(chunk, to)).await;
            self.finish((chunk.chunk, to), &sent);
            if matches!(sent, Err(Rejection::Corruption(_))) {
                self.healer.heal(chunk.chunk).await;
            }
        }
    }

    fn pick(&self) -> Option<(ChunkRef, NodeId)> {
        let (mut queue, view) = (self.queue(), self.peers.view());
        queue.retain(|_, state| !matches!(state, State::Paused { until } if *until <= Instant::now()));
        let wanted = queue.iter().filter_map(|((chunk, to), state)| match *state {
            State::Wanted(epoch) => Some((ChunkRef { chunk: *chunk, epoch }, *to)),
            State::Running(_) | State::Paused { .. } => None,
        });
        // With as many replicas in sync, a repair goes before a move.
        let safety = |id| view.chunk(id).map(|chunk| (chunk.in_sync.len(), chunk.in_sync.len() >= chunk.wanted.len()));
        let (chunk, to) = wanted.min_by_key(|(chunk, _)| safety(chunk.chunk))?;
        queue.insert((chunk.chunk, to), State::Running((0, 0)));
        Some((chunk, to))
    }

    fn finish(&self, (chunk, to): Target, sent: &Result<(), Rejection>) {
        let Some(State::Running((bytes, _))) = self.queue().remove(&(chunk, to)) else { return };
        match sent {
            Ok(()) => info!(task = "chunk copy", %chunk, %to, bytes, "copied a chunk"),
            Err(error) if error.is_routing() || matches!(error, Rejection::Conflict(_)) => {
                info!(%chunk, %to, bytes, %error, "canceled a chunk copy");
            }
            Err(error) => {
                warn!(%chunk, %to, %error, "a chunk copy failed");
                self.queue().insert((chunk, to), State::Paused { until: Instant::now() + FAILED_PAUSE });
            }
        }
    }

    async fn send(&self, chunk: ChunkRef, to: NodeId) -> Result<(), Rejection> {
        let local = self.peers.roles.locate(&self.peers.view(), chunk).await?;
        self.check_objects(&local, to).await?;
        // The receiver deletes its older replica first. That replica may have the last intact copy of a corrupt page.
        if local.chunk.in_sync.len() == 1 {
            verify(&local, &ByteThrottle::new(0)).await?;
        }
        let (mut client, envelope) = (self.peers.client(to, TrafficClass::Copies)?, self.peers.envelope(to));
        let ((sender, parts), (stream, body)) = (flume::bounded(1), mpsc::channel(1));
        let read = local.shard.call(ShardLane::Scan, move |shard: Shard| read_parts(shard, chunk, envelope, sender));
        let source = &local;
        let forward = async move {
            while let Ok((part, progress)) = parts.recv_async().await {
                // A round may have tiered the chunk during the copy.
                if matches!(part, Part::Manifest(_)) {
                    self.check_objects(source, to).await?;
                }
                let part = wire::CopyPart { part: Some(part) };
                self.sent.pass(part.encoded_len() as u64).await;
                if stream.send(part).await.is_err() {
                    break;
                }
                self.queue().insert((chunk.chunk, to), State::Running(progress));
            }
            Ok(())
        };
        let call = async move { client.copy_chunk(ReceiverStream::new(body)).await.map_err(Rejection::from_status) };
        try_join3(read, forward, call).await.map(drop)
    }

    /// Rejects a lagging replica that does not find the objects which this node finds (R39). An object that is lost for
    /// all nodes must not keep the chunk's other rows from being repaired.
    async fn check_objects(&self, local: &LocalChunk, to: NodeId) -> Result<(), Rejection> {
        let (cluster, id) = (&self.peers.cluster, local.chunk.id);
        let objects =
            local.shard.call(ShardLane::Control, move |shard: Shard| async move { shard.tiered_objects(id) }).await?;
        if objects.is_empty() {
            return Ok(());
        }
        let Err(rejection) = find_on(cluster, to, id, &objects).await else { return Ok(()) };
        match find_on(cluster, self.peers.node, id, &objects).await {
            Err(own) if own.sqlstate() == OBJECT_NOT_IN_PREREQUISITE_STATE => Ok(()),
            _ => Err(rejection),
        }
    }

    pub async fn receive(&self, mut parts: Streaming<wire::CopyPart>) -> Result<(), Rejection> {
        let Some(Part::Start(start)) =
            parts.message().await.map_err(Rejection::from_status)?.and_then(|first| first.part)
        else {
            return Err(Rejection::Protocol("a chunk copy has no start message".to_owned()));
        };
        let ((from, version), chunk) = (self.peers.check(start.envelope)?, chunk_ref(start.chunk)?);
        let view = self.peers.roles.view(version).await?;
        let known = view.chunk(chunk.chunk).filter(|known| known.epoch == chunk.epoch && known.primary == from);
        let local = known.and_then(|known| self.peers.roles.place(&view, known));
        let local =
            local.ok_or_else(|| Rejection::Conflict(format!("node {from} does not lead chunk {}", chunk.chunk)))?;
        self.peers.as_long_as(|view| is_current(view, chunk), self.write_parts(local, Lsn(start.upto), parts)).await
    }

    async fn write_parts(
        &self,
        local: LocalChunk,
        upto: Lsn,
        mut parts: Streaming<wire::CopyPart>,
    ) -> Result<(), Rejection> {
        let _permit = self.arrivals.acquire().await;
        let (chunk, spec, roles) = (local.chunk.id, local.spec(Ts(0)), Arc::clone(&self.peers.roles));
        let (sender, received) = flume::bounded::<CopyPart>(1);
        let write = move |shard: Shard| async move {
            shard.receive_chunk(spec, upto, received.into_stream()).await.inspect(|()| roles.reopen(chunk))
        };
        let forward = async move {
            while let Some(part) = parts.message().await.map_err(Rejection::from_status)? {
                self.received.pass(part.encoded_len() as u64).await;
                if sender.send_async(decode_part(part)?).await.is_err() {
                    break;
                }
            }
            Ok::<(), Rejection>(())
        };
        try_join(local.shard.call(ShardLane::Scan, write), forward).await.map(drop)
    }

    fn queue(&self) -> MutexGuard<'_, BTreeMap<Target, State>> {
        self.queue.lock()
    }
}

/// Reads a copy until its end, or until nobody takes its parts. Runs on the shard.
async fn read_parts(
    shard: Shard,
    ChunkRef { chunk, epoch }: ChunkRef,
    envelope: wire::Envelope,
    parts: flume::Sender<(Part, Progress)>,
) -> Result<(), Rejection> {
    let mut copy = shard.copy_chunk(chunk, epoch).await?;
    let chunk = Some(wire::ChunkRef { chunk: chunk.0, epoch: epoch.0 });
    let mut part = Part::Start(wire::CopyStart { envelope: Some(envelope), chunk, upto: copy.upto().0 });
    loop {
        let is_last = matches!(part, Part::Manifest(_));
        if parts.send_async((part, copy.progress())).await.is_err() || is_last {
            return Ok(());
        }
        part = encode_part(copy.next_part().await?)?;
    }
}

fn is_current(view: &CatalogView, chunk: ChunkRef) -> bool {
    view.chunk(chunk.chunk).is_some_and(|known| known.epoch == chunk.epoch)
}
