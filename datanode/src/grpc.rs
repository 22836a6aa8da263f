//! The two ways into the service: gRPC, and calls from a gateway in the same process. Both parse a request and pass
//! it on.

use std::collections::VecDeque;

use arrow::array::RecordBatch;
use bytes::Bytes;
use futures::{FutureExt, TryStreamExt, stream};
use meridian_cluster::{LocalDataNode, PlanObject, ScanPart, ScanParts};
use meridian_engine::TransactionOutcome as Outcome;
use meridian_proto::rows::encode_rows;
use meridian_proto::wire::data_node_server::DataNode as DataNodeService;
use meridian_proto::{Rejection, wire};
use tokio::time::Instant;
use tonic::{Request, Response, Status, Streaming};

use crate::request::{
    ChunkSizesCall, ConfirmCall, DecideCall, LockCall, MaintainCall, OutcomeCall, ResolveCall, ScanCall, SealCall,
    UndoCall, WriteCall, check_wire_version, transaction,
};
use crate::service::{DataService, outcome_of_decision};
use crate::shared_scans::{self, ScanResponses, ShardMessages};

/// Longest message with result rows; a longer batch is split.
const RESPONSE_BYTES_MAX: usize = 16 << 20;

#[tonic::async_trait]
impl DataNodeService for DataService {
    async fn write(&self, request: Request<wire::WriteRequest>) -> Result<Response<wire::WriteResponse>, Status> {
        let call = WriteCall::try_from(request.into_inner())?;
        Ok(Response::new(self.0.write(call).await?))
    }

    async fn write_many(
        &self,
        request: Request<wire::WriteManyRequest>,
    ) -> Result<Response<wire::WriteManyResponse>, Status> {
        Ok(Response::new(LocalDataNode::write_many(self, request.into_inner()).await))
    }

    async fn confirm_intent(
        &self,
        request: Request<wire::ConfirmIntentRequest>,
    ) -> Result<Response<wire::ConfirmIntentResponse>, Status> {
        Ok(Response::new(LocalDataNode::confirm_intent(self, request.into_inner()).await?))
    }

    async fn resolve_many(
        &self,
        request: Request<wire::ResolveManyRequest>,
    ) -> Result<Response<wire::ResolveManyResponse>, Status> {
        Ok(Response::new(LocalDataNode::resolve_many(self, request.into_inner()).await))
    }

    async fn find_taken_keys(
        &self,
        request: Request<wire::FindTakenKeysRequest>,
    ) -> Result<Response<wire::FindTakenKeysResponse>, Status> {
        Ok(Response::new(self.0.find_taken_keys(request.into_inner()).await))
    }

    async fn find_objects(
        &self,
        request: Request<wire::FindObjectsRequest>,
    ) -> Result<Response<wire::FindObjectsResponse>, Status> {
        self.0.find_objects(request.into_inner()).await?;
        Ok(Response::new(wire::FindObjectsResponse {}))
    }

    async fn decide(&self, request: Request<wire::DecideRequest>) -> Result<Response<wire::DecideResponse>, Status> {
        let call = DecideCall::try_from(request.into_inner())?;
        Ok(Response::new(self.0.decide(call).await?))
    }

    async fn resolve(&self, request: Request<wire::ResolveRequest>) -> Result<Response<wire::ResolveResponse>, Status> {
        let call = ResolveCall::try_from(request.into_inner())?;
        self.0.resolve(call).await?;
        Ok(Response::new(wire::ResolveResponse {}))
    }

    async fn outcome(&self, request: Request<wire::OutcomeRequest>) -> Result<Response<wire::OutcomeResponse>, Status> {
        let call = OutcomeCall::try_from(request.into_inner())?;
        Ok(Response::new(outcome_response(self.0.outcome(call).await?)))
    }

    async fn seal(&self, request: Request<wire::SealRequest>) -> Result<Response<wire::SealResponse>, Status> {
        let call = SealCall::try_from(request.into_inner())?;
        Ok(Response::new(self.0.seal(call).await?))
    }

    async fn renew(&self, request: Request<wire::RenewRequest>) -> Result<Response<wire::RenewResponse>, Status> {
        let request = request.into_inner();
        check_wire_version(request.wire_version)?;
        for named in request.transactions {
            self.0.renewals.renew(transaction(Some(named))?, Instant::now());
        }
        Ok(Response::new(wire::RenewResponse {}))
    }

    async fn lock(&self, request: Request<wire::LockRequest>) -> Result<Response<wire::LockResponse>, Status> {
        let call = LockCall::try_from(request.into_inner())?;
        Ok(Response::new(self.0.lock(call).await?))
    }

    async fn lock_many(
        &self,
        request: Request<wire::LockManyRequest>,
    ) -> Result<Response<wire::LockManyResponse>, Status> {
        Ok(Response::new(self.0.lock_many(request.into_inner()).await))
    }

    async fn unlock(&self, request: Request<wire::UnlockRequest>) -> Result<Response<wire::UnlockResponse>, Status> {
        let request = request.into_inner();
        check_wire_version(request.wire_version)?;
        let named = request.transactions.into_iter().map(|named| transaction(Some(named)));
        self.0.unlock(named.collect::<Result<Vec<_>, _>>()?);
        Ok(Response::new(wire::UnlockResponse {}))
    }

    async fn undo(&self, request: Request<wire::UndoRequest>) -> Result<Response<wire::UndoResponse>, Status> {
        self.0.undo(UndoCall::try_from(request.into_inner())?).await?;
        Ok(Response::new(wire::UndoResponse {}))
    }

    async fn waits(&self, request: Request<wire::WaitsRequest>) -> Result<Response<wire::WaitsResponse>, Status> {
        check_wire_version(request.into_inner().wire_version)?;
        Ok(Response::new(self.0.waits()))
    }

    async fn recall(&self, request: Request<wire::RecallRequest>) -> Result<Response<wire::OutcomeResponse>, Status> {
        let request = request.into_inner();
        check_wire_version(request.wire_version)?;
        let known = self.0.recall_here(transaction(request.transaction)?).await?;
        Ok(Response::new(outcome_response(known.map_or(Outcome::Unknown, outcome_of_decision))))
    }

    type ScanStream = ScanResponses;

    async fn scan(&self, request: Request<wire::ScanRequest>) -> Result<Response<ScanResponses>, Status> {
        Ok(Response::new(self.scan_responses(request.into_inner()).await?))
    }

    type ScanManyStream = ShardMessages;

    async fn scan_many(
        &self,
        request: Request<Streaming<wire::ShardScanOrder>>,
    ) -> Result<Response<ShardMessages>, Status> {
        let service = self.clone();
        let start = move |request| {
            let service = service.clone();
            async move { service.scan_responses(request).await }.boxed()
        };
        Ok(Response::new(shared_scans::serve(request.into_inner(), start)))
    }

    async fn maintain(
        &self,
        request: Request<wire::MaintainRequest>,
    ) -> Result<Response<wire::MaintainResponse>, Status> {
        let call = MaintainCall::try_from(request.into_inner())?;
        Ok(Response::new(self.0.maintain(call).await?))
    }

    async fn erase_log(
        &self,
        request: Request<wire::EraseLogRequest>,
    ) -> Result<Response<wire::EraseLogResponse>, Status> {
        check_wire_version(request.into_inner().wire_version)?;
        self.0.erase_logs().await?;
        Ok(Response::new(wire::EraseLogResponse {}))
    }

    async fn invalidations(
        &self,
        request: Request<wire::InvalidationsRequest>,
    ) -> Result<Response<wire::InvalidationsResponse>, Status> {
        Ok(Response::new(self.0.invalidations(request.into_inner()).await?))
    }

    async fn chunk_sizes(
        &self,
        request: Request<wire::ChunkSizesRequest>,
    ) -> Result<Response<wire::ChunkSizesResponse>, Status> {
        let call = ChunkSizesCall::try_from(request.into_inner())?;
        Ok(Response::new(self.0.chunk_sizes(call).await?))
    }

    async fn data_node_status(
        &self,
        _request: Request<wire::DataNodeStatusRequest>,
    ) -> Result<Response<wire::DataNodeStatusResponse>, Status> {
        Ok(Response::new(self.0.status().await))
    }
}

#[tonic::async_trait]
impl LocalDataNode for DataService {
    async fn decide(&self, request: wire::DecideRequest) -> Result<wire::DecideResponse, Rejection> {
        self.0.decide(DecideCall::try_from(request)?).await
    }

    async fn resolve(&self, request: wire::ResolveRequest) -> Result<wire::ResolveResponse, Rejection> {
        self.0.resolve(ResolveCall::try_from(request)?).await.map(|()| wire::ResolveResponse {})
    }

    async fn lock(&self, request: wire::LockRequest) -> Result<wire::LockResponse, Rejection> {
        self.0.lock(LockCall::try_from(request)?).await
    }

    async fn lock_many(&self, request: wire::LockManyRequest) -> wire::LockManyResponse {
        self.0.lock_many(request).await
    }

    fn unlock(&self, transactions: Vec<wire::Transaction>) -> Result<(), Rejection> {
        let named = transactions.into_iter().map(|named| transaction(Some(named)));
        self.0.unlock(named.collect::<Result<Vec<_>, _>>()?);
        Ok(())
    }

    async fn write(&self, request: wire::WriteRequest) -> Result<wire::WriteResponse, Rejection> {
        self.0.write(WriteCall::try_from(request)?).await
    }

    async fn write_many(&self, request: wire::WriteManyRequest) -> wire::WriteManyResponse {
        self.0.write_with_outcomes(request).await
    }

    async fn confirm_intent(
        &self,
        request: wire::ConfirmIntentRequest,
    ) -> Result<wire::ConfirmIntentResponse, Rejection> {
        let max_read = self.0.confirm_intent(ConfirmCall::try_from(request)?).await?;
        Ok(wire::ConfirmIntentResponse { max_read: max_read.0 })
    }

    async fn find_taken_keys(&self, request: wire::FindTakenKeysRequest) -> wire::FindTakenKeysResponse {
        self.0.find_taken_keys(request).await
    }

    async fn resolve_many(&self, request: wire::ResolveManyRequest) -> wire::ResolveManyResponse {
        self.0.resolve_many(request).await
    }

    async fn scan(&self, request: wire::ScanRequest, plan: Option<PlanObject>) -> Result<ScanParts, Rejection> {
        let call = match plan {
            Some(plan) => ScanCall::of_object(request, &plan)?,
            None => ScanCall::try_from(request)?,
        };
        self.scan_parts(call).await
    }
}

impl DataService {
    async fn scan_responses(&self, request: wire::ScanRequest) -> Result<ScanResponses, Status> {
        let call = ScanCall::try_from(request)?;
        let messages = Messages { results: self.scan_parts(call).await?, ready: VecDeque::new() };
        Ok(Box::pin(stream::try_unfold(messages, Messages::next)))
    }

    async fn scan_parts(&self, mut call: ScanCall) -> Result<ScanParts, Rejection> {
        if let Some(change) = call.change.take() {
            return Box::pin(self.0.change(call, change)).await;
        }
        Ok(Box::pin(stream::try_unfold(self.0.scan(call).await?, |mut results| async move {
            Ok(results.next().await?.map(|part| (part, results)))
        })))
    }
}

/// The results of a scan, encoded as messages.
struct Messages {
    results: ScanParts,
    ready: VecDeque<Bytes>,
}

impl Messages {
    async fn next(mut self) -> Result<Option<(wire::ScanResponse, Self)>, Status> {
        loop {
            if let Some(batch) = self.ready.pop_front() {
                return Ok(Some((wire::ScanResponse { batch, ..Default::default() }, self)));
            }
            match self.results.try_next().await? {
                Some(ScanPart::Rows(batch)) => encode_batch(&batch, &mut self.ready)?,
                Some(ScanPart::Statistics(statistics)) => {
                    let response = wire::ScanResponse { statistics: Some(statistics), ..Default::default() };
                    return Ok(Some((response, self)));
                }
                Some(ScanPart::Round(round)) => {
                    return Ok(Some((wire::ScanResponse { round: Some(round), ..Default::default() }, self)));
                }
                None => return Ok(None),
            }
        }
    }
}

/// Encodes a batch into messages of at most [`RESPONSE_BYTES_MAX`], or of one row.
fn encode_batch(batch: &RecordBatch, ready: &mut VecDeque<Bytes>) -> Result<(), Rejection> {
    let bytes = encode_rows(batch).map_err(|error| Rejection::Protocol(error.to_string()))?;
    if bytes.len() <= RESPONSE_BYTES_MAX || batch.num_rows() <= 1 {
        ready.push_back(bytes);
        return Ok(());
    }
    drop(bytes);
    let half = batch.num_rows() / 2;
    encode_batch(&batch.slice(0, half), ready)?;
    encode_batch(&batch.slice(half, batch.num_rows() - half), ready)
}

fn outcome_response(outcome: Outcome) -> wire::OutcomeResponse {
    use wire::OutcomeState;
    let (state, commit, row_count) = match outcome {
        Outcome::Undecided => (OutcomeState::Undecided, 0, 0),
        Outcome::Committed { commit, row_count } => (OutcomeState::Committed, commit.0, row_count),
        Outcome::Aborted => (OutcomeState::Aborted, 0, 0),
        Outcome::Unknown => (OutcomeState::Unknown, 0, 0),
    };
    wire::OutcomeResponse { state: state.into(), commit, row_count }
}
