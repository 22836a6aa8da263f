//! The requests by which a fragment's leaves and operators reach the task of their shard.

use std::ops::Range;
use std::sync::Arc;

use arrow::datatypes::SchemaRef;
use datafusion::error::{DataFusionError, Result as DataFusionResult};
use datafusion::execution::SendableRecordBatchStream;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::scalar::ScalarValue;
use futures::future::BoxFuture;
use meridian_fragment::{
    BucketStates, ChunkScanExec, ChunkSource, RowVector, ScanBound, ScanStrategy, VectorStream, decode_vectors,
};
use meridian_proto::{Rejection, Slot, TableId};
use parking_lot::Mutex;

/// Batches in flight between a leaf and the plan above it: one is read while another is processed.
const LEAF_BATCHES_MAX: usize = 1;

/// The source that a leaf finds in its task context. It must be `Send`, so it only passes requests on; the shard's own
/// task reads the rows.
pub(super) struct ChunkRows {
    pub requests: flume::Sender<Request>,
    pub part: Arc<FragmentPart>,
}

/// A fragment, or a part of one, in one of its executions.
pub(super) struct FragmentPart {
    pub plan: Arc<dyn ExecutionPlan>,
    /// The slots to read, sorted.
    pub slots: Vec<Slot>,
    /// Answers from metadata, for the rows that were not read.
    pub facts: Mutex<Option<Vec<ScalarValue>>>,
    pub groups: Mutex<Option<BucketStates>>,
}

pub(super) enum Request {
    Rows(RowsRequest),
    /// An operator waits for the shard's other tasks. It gets no answer if nobody wants its results.
    Pause(flume::Sender<()>),
}

/// A leaf's request for rows.
pub(super) struct RowsRequest {
    pub table: TableId,
    pub part: Arc<FragmentPart>,
    pub projection: Vec<usize>,
    pub bounds: Vec<ScanBound>,
    pub strategy: ScanStrategy,
    pub table_schema: SchemaRef,
    pub schema: SchemaRef,
    pub takes_encoded: bool,
    pub rows: flume::Sender<DataFusionResult<RowVector>>,
}

impl FragmentPart {
    pub(super) fn new(plan: &Arc<dyn ExecutionPlan>, slots: Vec<Slot>) -> Arc<Self> {
        Arc::new(Self { plan: Arc::clone(plan), slots, facts: Mutex::default(), groups: Mutex::default() })
    }
}

impl RowsRequest {
    /// The request, and the stream that answers it.
    pub(super) fn new(leaf: &ChunkScanExec, part: Arc<FragmentPart>, takes_encoded: bool) -> (Self, VectorStream) {
        let (rows, receiver) = flume::bounded(LEAF_BATCHES_MAX);
        let request = Self {
            table: leaf.table(),
            part,
            projection: leaf.projection().to_vec(),
            bounds: leaf.bounds().to_vec(),
            strategy: leaf.strategy().clone(),
            table_schema: Arc::clone(leaf.table_schema()),
            schema: leaf.schema(),
            takes_encoded,
            rows,
        };
        (request, Box::pin(receiver.into_stream()))
    }
}

impl ChunkRows {
    fn request_rows(&self, leaf: &ChunkScanExec, takes_encoded: bool) -> DataFusionResult<VectorStream> {
        let (request, vectors) = RowsRequest::new(leaf, Arc::clone(&self.part), takes_encoded);
        self.requests.send(Request::Rows(request)).map_err(|_| canceled())?;
        Ok(vectors)
    }
}

fn canceled() -> DataFusionError {
    DataFusionError::External(Box::new(Rejection::Canceled))
}

impl ChunkSource for ChunkRows {
    fn open(&self, leaf: &ChunkScanExec) -> DataFusionResult<SendableRecordBatchStream> {
        Ok(decode_vectors(self.request_rows(leaf, false)?, leaf.schema()))
    }

    fn open_vectors(&self, leaf: &ChunkScanExec) -> DataFusionResult<VectorStream> {
        self.request_rows(leaf, true)
    }

    fn facts(&self) -> Option<Vec<ScalarValue>> {
        self.part.facts.lock().take()
    }

    fn groups(&self) -> DataFusionResult<Option<BucketStates>> {
        Ok(self.part.groups.lock().take())
    }

    fn slot_count(&self) -> usize {
        self.part.slots.len()
    }

    fn part(&self, plan: &Arc<dyn ExecutionPlan>, slots: Option<Range<usize>>) -> Option<Arc<dyn ChunkSource>> {
        let slots = slots.map_or_else(|| self.part.slots.clone(), |slots| self.part.slots[slots].to_vec());
        Some(Arc::new(Self { requests: self.requests.clone(), part: FragmentPart::new(plan, slots) }))
    }

    fn pause(&self) -> BoxFuture<'static, DataFusionResult<()>> {
        let (go_on, answer) = flume::bounded(1);
        // A request that cannot be sent is dropped, and so gets no answer.
        drop(self.requests.send(Request::Pause(go_on)));
        Box::pin(async move { answer.recv_async().await.map_err(|_| canceled()) })
    }
}
