//! New rows that a data node has computed for a gateway's transaction. The node holds them until the gateway has
//! numbered their write batches, and then sends them to their primaries itself (R75).

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::{Duration, UNIX_EPOCH};

use arrow::array::UInt32Array;
use arrow::compute::take_record_batch;
use bytes::Bytes;
use futures::future::{BoxFuture, join_all};
use meridian_proto::rows::encode_rows;
use meridian_proto::{CatalogVersion, ChunkId, NodeId, ProducerId, Rejection, wire};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::http;
use tonic::server::{Grpc, NamedService, UnaryService};
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;
use tower::Service;

use super::allocation::with_intervals_in;
use super::placed_rows::TableRows;
use super::spreading::undivided_period;
use super::{Inner, WRITE_TIMEOUT};
use crate::Cluster;
use crate::channel::MESSAGE_BYTES_MAX;
use crate::coordinator::BatchHeader;
use crate::split::RowsByCell;
use crate::view::CatalogView;

pub(super) const PLACE_PATH: &str = "/meridian.v1.HeldRows/Place";
pub(super) const SEND_PATH: &str = "/meridian.v1.HeldRows/Send";

/// Time for which a portion outlasts its task. A gateway that found it gone would report that, and not the error that
/// has ended the task.
const LINGER: Duration = Duration::from_secs(5);

/// All that a gateway learns of some held rows. Both ends run the same release (R73).
#[derive(Clone, PartialEq, prost::Message)]
pub struct HeldPortion {
    #[prost(uint64, tag = "1")]
    pub(super) node: u64,
    #[prost(uint64, tag = "2")]
    pub(super) id: u64,
    #[prost(uint64, tag = "3")]
    pub(super) row_count: u64,
    /// The version of the view in which the node has looked for the chunks.
    #[prost(uint64, tag = "4")]
    pub(super) catalog_version: u64,
    /// Each gets one write batch. Empty as long as a chunk is missing.
    #[prost(uint64, repeated, tag = "5")]
    pub(super) chunks: Vec<u64>,
    /// One encoded row for each missing chunk.
    #[prost(bytes = "bytes", tag = "6")]
    pub(super) unplaced_rows: Bytes,
}

/// Asks a node to look for the chunks of a portion again.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct PlaceRequest {
    #[prost(uint64, tag = "1")]
    pub portion: u64,
    #[prost(uint64, tag = "2")]
    pub catalog_version: u64,
}

/// Asks a node to send a portion. The answer is that to a bundle.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct SendRequest {
    #[prost(uint64, tag = "1")]
    pub portion: u64,
    #[prost(uint64, tag = "2")]
    pub record_chunk: u64,
    /// One for each chunk of the portion, without its rows.
    #[prost(message, repeated, tag = "3")]
    pub writes: Vec<wire::WriteRequest>,
}

/// The portions of one data node, and the service by which gateways have them sent. Cheap to clone.
#[derive(Clone)]
pub struct HeldRows {
    sender: Arc<Inner>,
    portions: Arc<Mutex<HashMap<u64, Portion>>>,
    next_id: Arc<AtomicU64>,
}

struct Portion {
    node: NodeId,
    rows: PortionRows,
    /// Is dropped when the rows have been sent.
    _in_use: oneshot::Sender<()>,
}

enum PortionRows {
    Unplaced(TableRows),
    /// The encoded rows of each chunk.
    Placed(Vec<(ChunkId, Bytes)>),
}

/// Keeps a portion on its node.
pub struct PortionGuard {
    held: HeldRows,
    id: u64,
    sent: oneshot::Receiver<()>,
}

impl HeldPortion {
    /// Whether the gateway must create chunks before the rows can be sent.
    #[must_use]
    pub fn lacks_chunks(&self) -> bool {
        self.chunks.is_empty()
    }
}

impl HeldRows {
    #[must_use]
    pub fn new(cluster: Cluster) -> Self {
        // A gateway may still ask for a portion of the node's previous start.
        let first_id = UNIX_EPOCH.elapsed().unwrap_or_default().as_nanos() as u64;
        Self {
            // It only sends requests that carry the identity of a gateway.
            sender: Arc::new(Inner::new(cluster, ProducerId(0))),
            portions: Arc::default(),
            next_id: Arc::new(AtomicU64::new(first_id)),
        }
    }

    /// Holds rows on this node, whose id is `node`. `None` if the gateway must see them: it words the error for a row
    /// without a time, and it counts the load of a period that a hidden key may yet divide (R67).
    pub async fn hold(
        &self,
        node: NodeId,
        new: TableRows,
        version: CatalogVersion,
    ) -> Result<Option<(HeldPortion, PortionGuard)>, Rejection> {
        let view = self.view_with(version).await?;
        let new = follow_intervals(new, &view);
        if undivided_period(&new.table, &new.rows, &view).is_some() {
            return Ok(None);
        }

        let id = self.next_id.fetch_add(1, Ordering::Relaxed);
        let Ok((told, rows)) = place_rows(node, id, new, &view) else { return Ok(None) };

        let (in_use, sent) = oneshot::channel();
        self.portions().insert(id, Portion { node, rows, _in_use: in_use });
        Ok(Some((told, PortionGuard { held: self.clone(), id, sent })))
    }

    async fn place(self, request: Request<PlaceRequest>) -> Result<Response<HeldPortion>, Status> {
        let PlaceRequest { portion: id, catalog_version } = request.into_inner();
        let view = self.view_with(CatalogVersion(catalog_version)).await?;

        let (node, new) = match self.portions().get(&id) {
            Some(Portion { node, rows: PortionRows::Unplaced(new), .. }) => (*node, new.clone()),
            _ => return Err(given_up().into()),
        };
        let (told, rows) = place_rows(node, id, follow_intervals(new, &view), &view)?;

        self.portions().get_mut(&id).ok_or_else(given_up)?.rows = rows;
        Ok(Response::new(told))
    }

    async fn send(self, request: Request<SendRequest>) -> Result<Response<wire::WriteManyResponse>, Status> {
        let SendRequest { portion: id, record_chunk, writes } = request.into_inner();
        let portion = self.portions().remove(&id).ok_or_else(given_up)?;
        let parts = match &portion.rows {
            PortionRows::Placed(parts) if parts.len() == writes.len() => parts,
            _ => return Err(Rejection::Protocol("the write batches are not those of the portion".to_owned()).into()),
        };

        let mut positions = HashMap::new();
        let mut by_chunk = HashMap::new();
        for (position, ((chunk, rows), write)) in (0u32..).zip(parts.iter().zip(writes)) {
            let header = BatchHeader { chunk: *chunk, number: write.piece, record_chunk: Some(ChunkId(record_chunk)) };
            positions.insert(*chunk, position);
            by_chunk.insert(*chunk, (header, wire::WriteRequest { rows: rows.clone(), ..write }));
        }

        let groups = self.sender.by_node(by_chunk.keys().copied());
        let mut bundles = Vec::new();
        for chunks in groups {
            let writes: Vec<_> = chunks.iter().filter_map(|chunk| by_chunk.remove(chunk)).collect();
            bundles.push(self.sender.send_bundle(writes, Duration::ZERO));
        }

        let mut answer = wire::WriteManyResponse::default();
        for (chunk, end) in join_all(bundles).await.into_iter().flatten() {
            match end {
                Ok(accepted) => {
                    answer.max_read = answer.max_read.max(accepted.max_read.0);
                    answer.is_early |= accepted.is_early;
                }
                Err(rejection) => {
                    answer.refusals.insert(positions[&chunk], rejection.into());
                }
            }
        }
        Ok(Response::new(answer))
    }

    async fn view_with(&self, version: CatalogVersion) -> Result<Arc<CatalogView>, Rejection> {
        self.sender.cluster.catalog.wait_for(version, Instant::now() + WRITE_TIMEOUT).await
    }

    fn portions(&self) -> MutexGuard<'_, HashMap<u64, Portion>> {
        self.portions.lock()
    }
}

/// Intervals and slots are those of the view in which the chunks are found (R18).
fn follow_intervals(new: TableRows, view: &CatalogView) -> TableRows {
    match with_intervals_in(view, &new.table) {
        Some(followed) => TableRows { table: Arc::new(followed), rows: new.rows },
        None => new,
    }
}

fn place_rows(
    node: NodeId,
    id: u64,
    new: TableRows,
    view: &CatalogView,
) -> Result<(HeldPortion, PortionRows), Rejection> {
    let row_count = new.rows.num_rows();
    let cells = RowsByCell::try_new(&new.table, &new.rows)?.into_numbers(&new.table, row_count);
    let encode = |numbers: Vec<u32>| -> Result<Bytes, Rejection> {
        let rows = take_record_batch(&new.rows, &UInt32Array::from(numbers));
        Ok(encode_rows(&rows.map_err(|error| Rejection::Protocol(error.to_string()))?)?)
    };

    let mut placed = Vec::new();
    let mut unplaced = Vec::new();
    for (cell, numbers) in cells {
        match view.chunk_at(cell) {
            Some(chunk) => placed.push((chunk.id, numbers)),
            None => unplaced.push(numbers[0]),
        }
    }

    let mut told = HeldPortion {
        node: node.0,
        id,
        row_count: row_count as u64,
        catalog_version: view.version().0,
        ..HeldPortion::default()
    };
    if !unplaced.is_empty() {
        told.unplaced_rows = encode(unplaced)?;
        return Ok((told, PortionRows::Unplaced(new)));
    }

    let mut parts = Vec::with_capacity(placed.len());
    for (chunk, numbers) in placed {
        told.chunks.push(chunk.0);
        parts.push((chunk, encode(numbers)?));
    }
    Ok((told, PortionRows::Placed(parts)))
}

/// None of the portion's rows was sent.
fn given_up() -> Rejection {
    Rejection::Conflict("a data node has lost the rows that it had computed".to_owned())
}

impl PortionGuard {
    /// Waits until the primaries have answered, whether they took the rows or not.
    pub async fn wait_until_sent(mut self) {
        // The sender is only ever dropped.
        let _ = (&mut self.sent).await;
    }
}

impl Drop for PortionGuard {
    fn drop(&mut self) {
        if !self.held.portions().contains_key(&self.id) {
            return;
        }

        let held = self.held.clone();
        let id = self.id;
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            runtime.spawn(async move {
                tokio::time::sleep(LINGER).await;
                held.portions().remove(&id);
            });
        } else {
            held.portions().remove(&id);
        }
    }
}

impl NamedService for HeldRows {
    const NAME: &'static str = "meridian.v1.HeldRows";
}

impl Service<http::Request<Body>> for HeldRows {
    type Response = http::Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<http::Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let held = self.clone();
        match request.uri().path() {
            PLACE_PATH => Box::pin(async move {
                let mut server = Grpc::new(ProstCodec::<HeldPortion, PlaceRequest>::default());
                Ok(server.unary(PlaceCall(held), request).await)
            }),
            SEND_PATH => Box::pin(async move {
                let codec = ProstCodec::<wire::WriteManyResponse, SendRequest>::default();
                let mut server = Grpc::new(codec).max_decoding_message_size(MESSAGE_BYTES_MAX);
                Ok(server.unary(SendCall(held), request).await)
            }),
            _ => Box::pin(async { Ok(Status::unimplemented("no such call").into_http::<Body>()) }),
        }
    }
}

struct PlaceCall(HeldRows);

impl UnaryService<PlaceRequest> for PlaceCall {
    type Response = HeldPortion;
    type Future = BoxFuture<'static, Result<Response<HeldPortion>, Status>>;

    fn call(&mut self, request: Request<PlaceRequest>) -> Self::Future {
        Box::pin(self.0.clone().place(request))
    }
}

struct SendCall(HeldRows);

impl UnaryService<SendRequest> for SendCall {
    type Response = wire::WriteManyResponse;
    type Future = BoxFuture<'static, Result<Response<wire::WriteManyResponse>, Status>>;

    fn call(&mut self, request: Request<SendRequest>) -> Self::Future {
        Box::pin(self.0.clone().send(request))
    }
}
