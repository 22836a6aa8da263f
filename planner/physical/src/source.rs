//! The source of a remote scan's rows. A fragment is sent to the shard that is the primary of its chunks. Rows come
//! back as a stream.

use std::collections::VecDeque;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use arrow::array::RecordBatch;
use arrow::datatypes::SchemaRef;
use bytes::Bytes;
use datafusion::common::Result;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::StreamExt;
use futures::stream::{self, BoxStream};
use meridian_cluster::local::PointRead;
use meridian_cluster::scan::with_schema;
use meridian_cluster::{CatalogView, Cluster, PlanObject, ScanPart, ScanStream, SendableFragment, SharedScans};
use meridian_fragment::{
    BARE_VERSION, ChunkScanExec, EachSlotExec, SharedFragment, encode, encode_bare, finishes_slots, fragment_version,
    leaves_of,
};
use meridian_fragment::{
    BroadcastHashJoinExec, BucketAggregateExec, FirstRowsExec, FirstRowsMode, MetadataAggregateExec, TreeWalk,
};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::errors::external;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::{OUT_OF_MEMORY, STATEMENT_TOO_COMPLEX};
use meridian_proto::{CatalogVersion, ChunkId, CommandId, Rejection, TransactionId, Ts, WIRE_VERSION, wire};
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::debug;

use crate::gathered::run_gathered;
use crate::later_schemas::in_later_schemas;
use crate::prune::{ScanTarget, route};
use crate::wide_limits::with_wide_limits;

/// How long a fragment that reached the wrong node is retried with newer catalog views. After that the client gets the
/// error.
const ROUTE_TIMEOUT: Duration = Duration::from_secs(15);
const ROUTE_PAUSE: Duration = Duration::from_millis(50);
/// Most bytes of rows that are held back while a shard finishes slots. Until rows are passed on, the gateway can take
/// the work over.
const HELD_BYTES_MAX: usize = 1 << 20;

/// A planned fragment, in the forms that data nodes accept.
#[derive(Debug)]
pub struct PlannedFragment {
    plan: Arc<dyn ExecutionPlan>,
    /// The encoded plan, created when it is first sent to another process.
    encoded: OnceLock<Bytes>,
    calls: SharedScans,
}

impl PlannedFragment {
    pub(crate) fn new(plan: Arc<dyn ExecutionPlan>) -> Self {
        Self { plan, encoded: OnceLock::new(), calls: SharedScans::default() }
    }

    /// A fragment whose targets on one node share a call. The targets are sorted by node.
    pub(crate) fn of_targets(plan: Arc<dyn ExecutionPlan>, targets: &[ScanTarget]) -> Self {
        let nodes: Vec<_> = targets.iter().map(|target| target.node).collect();
        Self { calls: SharedScans::new(&nodes), ..Self::new(plan) }
    }

    pub(crate) fn plan(&self) -> &Arc<dyn ExecutionPlan> {
        &self.plan
    }

    /// Whether the gateway may succeed where a shard has failed. Shards cannot spill.
    fn needs_spilling(&self, rejection: &Rejection) -> bool {
        let can_spill =
            |node: &Arc<dyn ExecutionPlan>| Ok(node.is::<BroadcastHashJoinExec>() || holds_all_groups(node));
        rejection.sqlstate() == OUT_OF_MEMORY
            && (finishes_slots(&self.plan) || self.plan.exists(can_spill).unwrap_or(false))
    }

    /// Whether the fragment returns the same rows if it is sent once for each slot.
    fn is_by_slot(&self) -> bool {
        let mut node = &self.plan;
        while let ([input], "FilterExec" | "ProjectionExec", None) = (&node.children()[..], node.name(), node.fetch()) {
            node = input;
        }
        node.is::<EachSlotExec>()
    }

    /// Whether the gateway gets the same result if the fragment is sent once for each of several sets of its chunks.
    fn is_divisible(&self) -> bool {
        let mut node = &self.plan;
        while let ([input], None) = (&node.children()[..], node.fetch()) {
            let is_partial = node.is::<AggregateExec>() && !holds_all_groups(node)
                || node.is::<BucketAggregateExec>()
                || node.is::<MetadataAggregateExec>();
            if !is_partial && !matches!(node.name(), "FilterExec" | "ProjectionExec") {
                return false;
            }
            node = input;
        }
        node.is::<ChunkScanExec>() && node.fetch().is_none() && self.plan.properties().output_ordering().is_none()
    }
}

/// Whether an operator keeps each group until its input ends. A partial step emits groups when memory is short.
fn holds_all_groups(node: &Arc<dyn ExecutionPlan>) -> bool {
    node.downcast_ref::<AggregateExec>().is_some_and(|aggregate| *aggregate.mode() != AggregateMode::Partial)
        || node.downcast_ref::<FirstRowsExec>().is_some_and(|first| first.mode() == FirstRowsMode::Whole)
}

impl SendableFragment for PlannedFragment {
    fn point_read(&self) -> Option<PointRead<'_>> {
        let leaf = self.plan.downcast_ref::<ChunkScanExec>()?;
        Some(PointRead { values: leaf.point_values()?, projection: leaf.projection() })
    }

    fn object(&self) -> Option<PlanObject> {
        Some(Arc::new(SharedFragment::of(&self.plan)))
    }

    fn encoded(&self) -> Result<Bytes, Rejection> {
        if let Some(bytes) = self.encoded.get() {
            return Ok(bytes.clone());
        }
        // Only allowed operators are moved into fragments. So encoding fails only if the plan is nested too deeply.
        let bytes =
            with_wide_limits(&self.plan).and_then(|plan| encode(&plan)).map_err(|error| Rejection::Statement {
                sqlstate: STATEMENT_TOO_COMPLEX.to_owned(),
                message: format!("statement too complex: {}", error.strip_backtrace()),
            })?;
        Ok(self.encoded.get_or_init(|| Bytes::from(bytes)).clone())
    }
}

/// A bare scan, for a data node of another release (R43).
struct BareScan(Bytes);

impl SendableFragment for BareScan {
    fn object(&self) -> Option<PlanObject> {
        None
    }

    fn encoded(&self) -> Result<Bytes, Rejection> {
        Ok(self.0.clone())
    }
}

/// Runs fragments.
pub trait FragmentSource: fmt::Debug + Send + Sync {
    /// Runs the fragment over the target's chunks, and returns its rows. Dropping the stream also ends the fragment on
    /// the data node.
    fn open(
        &self,
        target: ScanTarget,
        fragment: Arc<PlannedFragment>,
        schema: SchemaRef,
        traffic: Arc<PartitionTraffic>,
        context: Arc<TaskContext>,
    ) -> BoxStream<'static, Result<RecordBatch>>;

    /// The source with which a data node can run the fragment for the gateway; `None` if there is none.
    fn cluster_source(&self, _fragment: &PlannedFragment) -> Option<&ClusterSource> {
        None
    }
}

/// The source of a catalog that only serves to analyse statements. It rejects every read.
#[derive(Debug)]
pub struct NoSnapshotSource;

impl FragmentSource for NoSnapshotSource {
    fn open(
        &self,
        _target: ScanTarget,
        _fragment: Arc<PlannedFragment>,
        _schema: SchemaRef,
        _traffic: Arc<PartitionTraffic>,
        _context: Arc<TaskContext>,
    ) -> BoxStream<'static, Result<RecordBatch>> {
        let error = SqlError::unsupported("a function cannot read a table while a statement is being analyzed");
        stream::iter([Err(external(error))]).boxed()
    }
}

/// Counters of the data received for one partition.
#[derive(Debug, Default)]
pub struct PartitionTraffic {
    pub rows: AtomicU64,
    pub bytes: AtomicU64,
    pub elapsed_us: AtomicU64,
    pub retries: AtomicU64,
    pub remote: Mutex<wire::ScanStatistics>,
    /// Whether the shard is to measure the operators of the fragment.
    pub is_measured: AtomicBool,
}

impl PartitionTraffic {
    pub(crate) fn note_rows(&self, rows: usize, bytes: u64) {
        self.rows.fetch_add(rows as u64, Ordering::Relaxed);
        self.bytes.fetch_add(bytes, Ordering::Relaxed);
    }

    pub(crate) fn note_remote(&self, more: &wire::ScanStatistics) {
        let mut sum = self.remote.lock();
        sum.rows_scanned += more.rows_scanned;
        sum.rows_returned += more.rows_returned;
        sum.segments_scanned += more.segments_scanned;
        sum.segments_pruned += more.segments_pruned;
        sum.segments_tiered += more.segments_tiered;
        sum.row_groups_scanned += more.row_groups_scanned;
        sum.row_groups_pruned += more.row_groups_pruned;
        sum.row_groups_filtered += more.row_groups_filtered;
        sum.bytes_read += more.bytes_read;
        sum.elapsed_us += more.elapsed_us;
        // A fragment may be sent once for each slot.
        if sum.operators.len() == more.operators.len() {
            for (sum, more) in sum.operators.iter_mut().zip(&more.operators) {
                sum.runs += more.runs;
                sum.rows += more.rows;
                sum.first_us += more.first_us;
                sum.total_us += more.total_us;
            }
        } else {
            sum.operators.clone_from(&more.operators);
        }
    }

    pub(crate) fn remote(&self) -> wire::ScanStatistics {
        self.remote.lock().clone()
    }
}

/// The data that a statement can read: its snapshot, and the earlier intents of its own transaction.
#[derive(Clone, Copy, Debug)]
pub struct ReadStamp {
    pub snapshot: Ts,
    pub version: CatalogVersion,
    pub own: Option<(TransactionId, CommandId)>,
    /// Number of the statement on its gateway, for logs.
    pub query: u64,
}

/// Runs fragments on the cluster's data nodes.
#[derive(Clone)]
pub struct ClusterSource {
    pub cluster: Cluster,
    pub stamp: ReadStamp,
}

impl fmt::Debug for ClusterSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "ClusterSource({:?})", self.stamp)
    }
}

impl FragmentSource for ClusterSource {
    fn open(
        &self,
        target: ScanTarget,
        fragment: Arc<PlannedFragment>,
        schema: SchemaRef,
        traffic: Arc<PartitionTraffic>,
        context: Arc<TaskContext>,
    ) -> BoxStream<'static, Result<RecordBatch>> {
        self.run(target, fragment, schema, traffic, context, None)
    }

    fn cluster_source(&self, _fragment: &PlannedFragment) -> Option<&ClusterSource> {
        Some(self)
    }
}

impl ClusterSource {
    /// With the view that the fragment was `planned` with, the scan follows later changes of its tables.
    pub(crate) fn run(
        &self,
        target: ScanTarget,
        fragment: Arc<PlannedFragment>,
        schema: SchemaRef,
        traffic: Arc<PartitionTraffic>,
        context: Arc<TaskContext>,
        planned: Option<Arc<CatalogView>>,
    ) -> BoxStream<'static, Result<RecordBatch>> {
        let run = PartitionRun {
            source: self.clone(),
            sent: Arc::clone(&fragment),
            fragment,
            planned,
            schema,
            traffic,
            context,
            waiting: vec![target],
            later: Vec::new(),
            ready: VecDeque::new(),
            is_taken_back: false,
            gathered: None,
            current: None,
            deadline: None,
        };
        stream::try_unfold(run, |mut run| async move {
            let next = run.next().await;
            next.map(|batch| batch.map(|batch| (batch, run)))
        })
        .boxed()
    }

    /// Finds the target's chunks in the newest catalog view, since routes must always be the newest (R2).
    pub(crate) async fn route_again(
        &self,
        target: &ScanTarget,
        rejection: Rejection,
        deadline: &mut Option<Instant>,
        traffic: &PartitionTraffic,
    ) -> Result<Vec<ScanTarget>, Rejection> {
        let deadline = *deadline.get_or_insert_with(|| Instant::now() + ROUTE_TIMEOUT);
        if Instant::now() >= deadline {
            return Err(rejection);
        }
        debug!(node = %target.node, error = %rejection, "fragment is routed again");
        traffic.retries.fetch_add(1, Ordering::Relaxed);
        tokio::time::sleep(ROUTE_PAUSE).await;
        let view = self.cluster.catalog.current();
        let mut chunks = Vec::with_capacity(target.chunks.len());
        for (id, _) in &target.chunks {
            let chunk = view
                .chunk(*id)
                .ok_or_else(|| Rejection::Conflict(format!("chunk {id} was dropped while the statement ran")))?;
            chunks.push(Arc::clone(chunk));
        }
        route(&view, chunks.iter().map(AsRef::as_ref))
    }

    /// Whether the target's node reads the fragments of this release. If not, it runs only bare scans (R43).
    pub(crate) fn shares_fragments(&self, target: &ScanTarget) -> bool {
        self.cluster.catalog.current().node(target.node).is_none_or(|node| node.release.shares_fragments())
    }

    /// The request without the plan. The plan is added later, either encoded or as an object, depending on the node.
    pub(crate) fn request(&self, target: &ScanTarget) -> wire::ScanRequest {
        let stamp = self.stamp;
        // The epochs of chunks may come from a newer view than the statement's.
        let version = stamp.version.max(self.cluster.catalog.current().version());
        wire::ScanRequest {
            wire_version: WIRE_VERSION,
            fragment_version: fragment_version(),
            catalog_version: version.0,
            snapshot: stamp.snapshot.0,
            transaction: stamp
                .own
                .map(|(id, _)| wire::Transaction { producer: id.producer.0, sequence: id.sequence.0 }),
            command: stamp.own.map_or(0, |(_, command)| command.0),
            shard: target.shard.0.into(),
            chunks: target
                .chunks
                .iter()
                .map(|(chunk, epoch)| wire::ChunkRef { chunk: chunk.0, epoch: epoch.0 })
                .collect(),
            plan: Vec::new(),
            query: stamp.query,
            is_measured: false,
            change: None,
            lock: None,
        }
    }
}

/// A running partition.
struct PartitionRun {
    source: ClusterSource,
    fragment: Arc<PlannedFragment>,
    /// The fragment with the schema versions that data nodes are known to have.
    sent: Arc<PlannedFragment>,
    /// The view that the fragment was planned with; `None` if a change of its tables is to fail the scan.
    planned: Option<Arc<CatalogView>>,
    schema: SchemaRef,
    traffic: Arc<PartitionTraffic>,
    context: Arc<TaskContext>,
    /// Shards that have the chunks, at the start or after a change of the route.
    waiting: Vec<ScanTarget>,
    /// Slots, or the chunks of further shards, that are still to be sent, each by itself.
    later: Vec<ScanTarget>,
    /// Rows that were held back.
    ready: VecDeque<RecordBatch>,
    /// Whether the shard cannot run the fragment: it has run out of memory, or is of another release.
    is_taken_back: bool,
    /// Rows of the fragment, if it runs at the gateway.
    gathered: Option<SendableRecordBatchStream>,
    current: Option<TargetStream>,
    /// End of the retries since the last successful answer.
    deadline: Option<Instant>,
}

struct TargetStream {
    target: ScanTarget,
    started: Instant,
    stream: ScanStream,
    has_returned: bool,
    held: Vec<RecordBatch>,
    held_bytes: usize,
}

impl PartitionRun {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        loop {
            if let Some(batch) = self.next_of_target().await? {
                return Ok(Some(batch));
            }
            let Some(slot) = self.later.pop() else { return Ok(None) };
            (self.waiting, self.is_taken_back, self.gathered) = (vec![slot], false, None);
        }
    }

    async fn next_of_target(&mut self) -> Result<Option<RecordBatch>> {
        if let Some(batch) = self.next_remote().await.map_err(external)? {
            return Ok(Some(batch));
        }
        if !self.waiting.is_empty() {
            self.gathered = Some(self.gather()?);
        }
        let Some(rows) = &mut self.gathered else { return Ok(None) };
        // Gap filling returns any number of batches without waiting, and the statement must still see a cancel.
        tokio::task::yield_now().await;
        let Some(batch) = rows.next().await.transpose()? else { return Ok(None) };
        with_schema(&batch, &self.schema).map(Some).map_err(external)
    }

    fn gather(&mut self) -> Result<SendableRecordBatchStream> {
        let targets = std::mem::take(&mut self.waiting);
        let (source, traffic, context) = (self.source.clone(), Arc::clone(&self.traffic), Arc::clone(&self.context));
        let planned = self.planned.clone();
        run_gathered(&self.fragment.encoded().map_err(external)?, &self.context, move |leaf| {
            let (table, schema, leaf) = (leaf.table(), leaf.schema(), Arc::new(PlannedFragment::new(Arc::new(leaf))));
            let open = |target| -> SendableRecordBatchStream {
                let (traffic, context) = (Arc::clone(&traffic), Arc::clone(&context));
                let rows =
                    source.run(target, Arc::clone(&leaf), Arc::clone(&schema), traffic, context, planned.clone());
                Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&schema), rows))
            };
            targets.iter().filter_map(|target| target.only(|_, table_id, _| table_id == table)).map(open).collect()
        })
    }

    /// The next rows of a shard; `None` at their end, or when the gateway must run the fragment.
    async fn next_remote(&mut self) -> Result<Option<RecordBatch>, Rejection> {
        loop {
            if let Some(batch) = self.ready.pop_front() {
                return Ok(Some(batch));
            }
            let Some(mut current) = self.current.take() else {
                if self.waiting.len() != 1 || self.is_taken_back {
                    return Ok(None);
                }
                let target = self.waiting.remove(0);
                self.start(target).await?;
                continue;
            };
            let bytes = current.stream.bytes();
            let (node, chunk) = (current.target.node, first_chunk(&current.target));
            match self.source.cluster.read_at_primary(node, chunk, current.stream.next()).await {
                Ok(Some(ScanPart::Statistics(statistics))) => {
                    self.traffic.note_remote(&statistics);
                    self.current = Some(current);
                }
                Ok(Some(ScanPart::Rows(batch))) => {
                    self.traffic.note_rows(batch.num_rows(), current.stream.bytes() - bytes);
                    if !current.has_returned && finishes_slots(self.fragment.plan()) {
                        self.hold(current, batch);
                        continue;
                    }
                    // An empty batch has no visible effect, so the fragment may still be retried.
                    current.has_returned |= batch.num_rows() > 0;
                    self.current = Some(current);
                    return Ok(Some(batch));
                }
                Ok(Some(ScanPart::Round(_))) => return Err(Rejection::Protocol("a query has changed rows".to_owned())),
                Ok(None) => {
                    let elapsed = current.started.elapsed().as_micros();
                    self.traffic.elapsed_us.fetch_add(u64::try_from(elapsed).unwrap_or(u64::MAX), Ordering::Relaxed);
                    self.deadline = None;
                    self.ready.extend(current.held);
                }
                Err(rejection) if !current.has_returned && self.fragment.needs_spilling(&rejection) => {
                    self.take_back(current.target);
                }
                Err(rejection) => {
                    // Returned rows cannot be taken back, so only a fragment that has returned none is retried.
                    if current.has_returned {
                        return Err(rejection);
                    }
                    self.prepare_retry(current.target, rejection).await?;
                }
            }
        }
    }

    async fn start(&mut self, target: ScanTarget) -> Result<(), Rejection> {
        let started = Instant::now();
        let (mut request, mut bare) = (self.source.request(&target), None);
        request.is_measured = self.traffic.is_measured.load(Ordering::Relaxed);
        if !self.source.shares_fragments(&target) {
            let bytes = encode_bare(self.sent.plan()).map_err(|error| Rejection::Protocol(error.strip_backtrace()))?;
            let Some(bytes) = bytes else {
                (self.waiting, self.is_taken_back) = (vec![target], true);
                return Ok(());
            };
            (request.fragment_version, bare) = (BARE_VERSION, Some(BareScan(bytes.into())));
        }
        let fragment = bare.as_ref().map_or(self.sent.as_ref() as &dyn SendableFragment, |bare| bare);
        let shared = bare.is_none().then_some(&self.sent.calls);
        let scan = Box::pin(self.source.cluster.scan_among(shared, target.node, request, fragment, &self.schema));
        match self.source.cluster.read_at_primary(target.node, first_chunk(&target), scan).await {
            Ok(stream) => {
                self.current = Some(TargetStream {
                    target,
                    started,
                    stream,
                    has_returned: false,
                    held: Vec::new(),
                    held_bytes: 0,
                });
                Ok(())
            }
            Err(rejection) if self.fragment.needs_spilling(&rejection) => {
                self.take_back(target);
                Ok(())
            }
            Err(rejection) => self.prepare_retry(target, rejection).await,
        }
    }

    /// Returns the rejection if another attempt would meet it again.
    async fn prepare_retry(&mut self, target: ScanTarget, rejection: Rejection) -> Result<(), Rejection> {
        if rejection.is_routing() {
            return self.route_again(target, rejection).await;
        }
        if matches!(rejection, Rejection::SchemaVersion { .. }) && Box::pin(self.follow_schemas()).await? {
            self.waiting = vec![target];
            return Ok(());
        }
        Err(rejection)
    }

    /// Gives the fragment the newest schemas that it can read. Returns whether it has got another one.
    async fn follow_schemas(&mut self) -> Result<bool, Rejection> {
        let Some(planned) = &self.planned else { return Ok(false) };
        let newest = self.source.cluster.confirmed_view(Instant::now() + ROUTE_TIMEOUT).await?;
        let followed = in_later_schemas(self.fragment.plan(), planned, &newest)
            .map_err(|error| Rejection::Protocol(error.strip_backtrace()))?;

        let versions_of = |plan| leaves_of(plan).into_iter().map(ChunkScanExec::schema_version).collect::<Vec<_>>();
        let has_changed = versions_of(&followed) != versions_of(self.sent.plan());
        self.sent = Arc::new(PlannedFragment::new(followed));
        Ok(has_changed)
    }

    /// Holds rows back. A long result begins again slot by slot, so that the gateway can still take over any slot.
    fn hold(&mut self, mut current: TargetStream, batch: RecordBatch) {
        current.held_bytes += batch_bytes(&batch).max(batch.num_rows());
        current.held.push(batch);
        if current.held_bytes > HELD_BYTES_MAX {
            let slots = current.target.slots();
            if slots.len() > 1 && self.fragment.is_by_slot() {
                self.later.extend(
                    slots.into_iter().filter_map(|slot| current.target.only(|_, _, chunk_slot| chunk_slot == slot)),
                );
                return;
            }
            current.has_returned = true;
            self.ready.extend(current.held.drain(..));
        }
        self.current = Some(current);
    }

    fn take_back(&mut self, target: ScanTarget) {
        debug!(node = %target.node, "fragment is too large for its shard, and runs at the gateway");
        self.traffic.retries.fetch_add(1, Ordering::Relaxed);
        (self.waiting, self.is_taken_back) = (vec![target], true);
    }

    async fn route_again(&mut self, target: ScanTarget, rejection: Rejection) -> Result<(), Rejection> {
        self.waiting = self.source.route_again(&target, rejection, &mut self.deadline, &self.traffic).await?;
        if self.waiting.len() > 1 && self.fragment.is_divisible() {
            self.later.extend(self.waiting.drain(1..));
        }
        Ok(())
    }
}

/// The chunk by which a failover of the target's node is noticed. One catalog entry moves all its chunks.
pub(crate) fn first_chunk(target: &ScanTarget) -> ChunkId {
    target.chunks.first().map_or_default(|(chunk, _)| *chunk)
}
