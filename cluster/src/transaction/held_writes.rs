//! The gateway's part in a write of rows that a data node holds: it creates their chunks, and numbers their write
//! batches (R75).

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use futures::future::try_join_all;
use meridian_proto::catalog::Table;
use meridian_proto::rows::decode_rows;
use meridian_proto::{CatalogVersion, ChunkId, NodeId, Rejection, wire};
use tokio::time::Instant;
use tonic::client::Grpc;
use tonic::codegen::http::uri::PathAndQuery;
use tonic::{Request, Response, Status};
use tonic_prost::ProstCodec;

use super::bundles::TableBatch;
use super::change::ChunkWrite;
use super::held_rows::{HeldPortion, PLACE_PATH, PlaceRequest, SEND_PATH, SendRequest};
use super::{Inner, IntentAnswer, IntentResult, StatementStamp, Transaction, WRITE_TIMEOUT};
use crate::NodeChannel;
use crate::channel::{MESSAGE_BYTES_MAX, TrafficClass};

/// Longest wait for a node that sends a portion. It gives up after [`WRITE_TIMEOUT`], and can tell why.
const SEND_TIMEOUT: Duration = WRITE_TIMEOUT.saturating_add(Duration::from_secs(5));

impl Transaction {
    /// Like [`Self::send`], for rows that data nodes hold. Returns their number.
    pub async fn send_held(
        &mut self,
        table: &Arc<Table>,
        portions: Vec<HeldPortion>,
        stamp: StatementStamp,
    ) -> Result<u64, Rejection> {
        self.check_failed()?;
        self.core.note_snapshot(stamp.snapshot);

        let row_count: u64 = portions.iter().map(|portion| portion.row_count).sum();
        self.new_cells.entry(table.id).and_modify(|cells| cells.row_count += row_count as usize);

        for portion in self.place_held(table, portions).await? {
            self.start_portion(table, portion, stamp).await?;
        }
        Ok(row_count)
    }

    /// Numbers the write batches of a portion whose chunks exist, and lets its node send them.
    async fn start_portion(
        &mut self,
        table: &Table,
        portion: HeldPortion,
        stamp: StatementStamp,
    ) -> Result<(), Rejection> {
        let version = CatalogVersion(portion.catalog_version);
        self.inner.cluster.catalog.wait_for(version, Instant::now() + WRITE_TIMEOUT).await?;

        let chunks: Vec<ChunkId> = portion.chunks.iter().copied().map(ChunkId).collect();
        if self.has_buffered {
            let is_written = |chunk: ChunkId| chunks.contains(&chunk);
            self.inner.cluster.buffered_changes.wait(self.id, is_written).await?;
        }
        let permit = self.room_for(0).await?;

        let mut batches = Vec::with_capacity(chunks.len());
        for chunk in &chunks {
            let write = ChunkWrite { chunk: *chunk, rows: RecordBatch::new_empty(table.schema.arrow()), deleted: None };
            batches.push(TableBatch { write, schema_version: table.schema.version, unique_keys: Vec::new() });
        }
        let writes = self.register_intents(batches, stamp).into_iter().map(|((_, write), _)| write).collect();
        let record_chunk = self.record_chunk.expect("a portion has a row, and so the transaction has an intent");

        let request = SendRequest { portion: portion.id, record_chunk: record_chunk.0, writes };
        let node = NodeId(portion.node);
        let inner = Arc::clone(&self.inner);
        self.batches.spawn(async move {
            let _permit = permit;
            results_of(&chunks, inner.send_portion(node, request).await)
        });
        Ok(())
    }

    /// Waits for `work`, unless a write batch fails first. A node computes no further rows until it has sent a portion,
    /// so it may never return any after a failed call.
    pub async fn unless_failed<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Rejection> {
        let mut work = pin!(work);
        loop {
            self.check_failed()?;
            let joined = tokio::select! {
                biased;
                done = &mut work => return Ok(done),
                Some(joined) = self.batches.join_next() => joined,
            };
            self.note(joined);
        }
    }

    /// Returns the portions with all their chunks. One catalog entry creates those that any of them lacks.
    async fn place_held(
        &mut self,
        table: &Arc<Table>,
        mut portions: Vec<HeldPortion>,
    ) -> Result<Vec<HeldPortion>, Rejection> {
        // New chunks may come with other slots, for which the nodes must divide their rows again.
        loop {
            let unplaced: Vec<HeldPortion> = portions.extract_if(.., |portion| portion.lacks_chunks()).collect();
            let Some(newest) = unplaced.iter().map(|portion| portion.catalog_version).max() else {
                return Ok(portions);
            };
            self.locate(table, &unplaced_rows(table, &unplaced)?, CatalogVersion(newest)).await?;

            let catalog_version = self.inner.cluster.catalog.current().version().0;
            if catalog_version <= newest {
                return Err(Rejection::Protocol("a data node lacks chunks that its catalog has".to_owned()));
            }

            let mut calls = Vec::with_capacity(unplaced.len());
            for portion in unplaced {
                let request = PlaceRequest { portion: portion.id, catalog_version };
                calls.push(self.inner.place_portion(NodeId(portion.node), request));
            }
            portions.extend(try_join_all(calls).await?);
        }
    }
}

impl Inner {
    async fn place_portion(&self, node: NodeId, request: PlaceRequest) -> Result<HeldPortion, Rejection> {
        let call = call_holder(self.channel_to(node)?, PLACE_PATH, request);
        self.cluster.in_time(node, Instant::now() + SEND_TIMEOUT, call).await.map_err(|error| error.rejection)
    }

    async fn send_portion(&self, node: NodeId, request: SendRequest) -> Result<wire::WriteManyResponse, Rejection> {
        let call = call_holder(self.channel_to(node)?, SEND_PATH, request);
        self.cluster.in_time(node, Instant::now() + SEND_TIMEOUT, call).await.map_err(|error| error.rejection)
    }

    fn channel_to(&self, node: NodeId) -> Result<NodeChannel, Rejection> {
        Ok(self.cluster.channels.open(node, &self.cluster.address_of(node)?, TrafficClass::Calls))
    }
}

/// One row for each chunk that a portion lacks.
fn unplaced_rows(table: &Table, portions: &[HeldPortion]) -> Result<RecordBatch, Rejection> {
    let schema = table.schema.arrow();
    let mut batches = Vec::with_capacity(portions.len());
    for portion in portions {
        batches.push(decode_rows(&portion.unplaced_rows, &schema)?);
    }
    concat_batches(&schema, &batches).map_err(|error| Rejection::Protocol(error.to_string()))
}

async fn call_holder<Asked, Answer>(
    channel: NodeChannel,
    path: &'static str,
    request: Asked,
) -> Result<Response<Answer>, Status>
where
    Asked: prost::Message + 'static,
    Answer: prost::Message + Default + 'static,
{
    let mut client = Grpc::new(channel).max_decoding_message_size(MESSAGE_BYTES_MAX);
    client.ready().await?;
    let codec = ProstCodec::<Asked, Answer>::default();
    client.unary(Request::new(request), PathAndQuery::from_static(path), codec).await
}

fn results_of(chunks: &[ChunkId], answer: Result<wire::WriteManyResponse, Rejection>) -> Vec<IntentResult> {
    let mut answer = match answer {
        Ok(answer) => answer,
        Err(rejection) => return chunks.iter().map(|chunk| (*chunk, Err(rejection.clone()))).collect(),
    };

    let mut results = Vec::with_capacity(chunks.len());
    for (position, chunk) in (0u32..).zip(chunks) {
        let result = match answer.refusals.remove(&position) {
            Some(refusal) => Err(Rejection::try_from(refusal).unwrap_or_else(Rejection::from)),
            None => Ok(IntentAnswer::from(&answer)),
        };
        results.push((*chunk, result));
    }
    results
}
