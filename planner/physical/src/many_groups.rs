//! The last step of an aggregate with very many groups. One hash table of them would miss the processor's caches, and
//! DataFusion spills such a table by sorting it. Here the rows are split into buckets by the hash of their keys, and
//! DataFusion's operator runs on one bucket after the other. Buckets that do not fit into memory wait in files.
//! First steps, and last steps by a dense integer key, run as they do on data nodes.

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use datafusion::common::Result;
use datafusion::common::hash_utils::{RandomState, create_hashes};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode, GroupClusteringMode};
use datafusion::physical_plan::coop::make_cooperative;
use datafusion::physical_plan::execution_plan::ChildrenPropertiesMode;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, MetricsSet, SpillMetrics};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, ReplaceChildrenOptions, SpillManager,
};
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use meridian_fragment::{
    MergeOutcome, aggregate_batches, can_aggregate_batches, finish_single_batch, finishes_buckets, merge_in_array,
    operator_methods, plan_of,
};
use meridian_proto::rows::batch_bytes;

use crate::remote_scan::RemoteScanExec;

type Plan = Arc<dyn ExecutionPlan>;
type Rows = BoxStream<'static, Result<RecordBatch>>;

/// Rows that are split at once, which gives each bucket a batch of 512. An aggregate of fewer rows is not split.
const BLOCK_ROWS: usize = 128 << 10;
/// Most bytes of such a block. An aggregate of wider rows is not split either.
const BLOCK_BYTES_MAX: usize = 32 << 20;
const BUCKETS: usize = 1 << u8::BITS;
/// Rows for which DataFusion's operator is started, if single buckets have fewer. Their groups still fit the cache.
const RUN_ROWS: usize = 8 << 10;
/// Most files of one aggregate, which are all read at once. With more, DataFusion's operator gets all rows.
const FILES_MAX: usize = 64;
/// DataFusion's exchanges and hash tables have other seeds.
const SEED: RandomState = RandomState::with_seed(0x6d61_6e79);

/// The same plan, whose aggregates split their rows once these turn out to be many. No rule may change it afterwards.
pub(crate) fn with_many_groups(plan: Plan) -> Result<Plan> {
    let children = plan.children().into_iter().cloned().map(with_many_groups).collect::<Result<Vec<_>>>()?;
    let is_same = children.iter().zip(plan.children()).all(|(new, old)| Arc::ptr_eq(new, old));
    let plan = if is_same { plan } else { over(&plan, children)? };
    let fits = |node: &AggregateExec| {
        matches!(node.mode(), AggregateMode::Final | AggregateMode::FinalPartitioned)
            && !node.group_expr().is_empty()
            && !node.group_expr().has_grouping_set()
            && node.limit_options().is_none()
            && *node.group_clustering_mode() == GroupClusteringMode::None
    };
    if plan.downcast_ref::<AggregateExec>().is_some_and(fits) || can_aggregate_batches(&plan) {
        return Ok(Arc::new(ManyGroupsExec { aggregate: plan, metrics: ExecutionPlanMetricsSet::new() }));
    }
    Ok(plan)
}

fn over(plan: &Plan, children: Vec<Plan>) -> Result<Plan> {
    Arc::clone(plan).replace_children(children, ReplaceChildrenOptions::new(ChildrenPropertiesMode::Keep))
}

/// Takes the place of an aggregate, under its name and its type.
#[derive(Debug)]
struct ManyGroupsExec {
    aggregate: Plan,
    metrics: ExecutionPlanMetricsSet,
}

impl DisplayAs for ManyGroupsExec {
    fn fmt_as(&self, format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.aggregate.fmt_as(format, f)
    }
}

impl ExecutionPlan for ManyGroupsExec {
    operator_methods!(no_expressions, rebuilt);

    fn name(&self) -> &str {
        self.aggregate.name()
    }

    fn downcast_delegate(&self) -> Option<&dyn ExecutionPlan> {
        Some(self.aggregate.as_ref())
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.aggregate.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        self.aggregate.children()
    }

    fn replace_children(self: Arc<Self>, children: Vec<Plan>, options: ReplaceChildrenOptions) -> Result<Plan> {
        let aggregate = Arc::clone(&self.aggregate).replace_children(children, options)?;
        Ok(Arc::new(Self { aggregate, metrics: self.metrics.clone() }))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn execute(&self, partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let input = self.aggregate.children()[0].execute(partition, Arc::clone(&context))?;
        if can_aggregate_batches(&self.aggregate) {
            return aggregate_batches(&self.aggregate, input, context).map(make_cooperative);
        }
        let work = AggregatePartition {
            aggregate: Arc::clone(&self.aggregate),
            metrics: self.metrics.clone(),
            partition,
            context,
        };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::once(work.run(input)).try_flatten())))
    }
}

/// One partition of the aggregate.
#[derive(Clone)]
struct AggregatePartition {
    aggregate: Plan,
    metrics: ExecutionPlanMetricsSet,
    partition: usize,
    context: Arc<TaskContext>,
}

/// A block of rows, sorted by bucket.
struct Block {
    rows: RecordBatch,
    /// The first row of each bucket, and the number of rows.
    starts: Vec<usize>,
}

/// Blocks in a file, bucket by bucket.
struct SpilledBlocks {
    rows: SendableRecordBatchStream,
    /// Number of the batches of each bucket.
    batch_counts: Vec<usize>,
}

impl AggregatePartition {
    async fn run(self, mut input: SendableRecordBatchStream) -> Result<Rows> {
        if let Some(node) = self.aggregate.downcast_ref::<AggregateExec>() {
            if node.input().downcast_ref::<RemoteScanExec>().is_some_and(|scan| finishes_buckets(node, scan.fragment()))
            {
                input = match finish_single_batch(node, input).await? {
                    MergeOutcome::Finished(groups) => return Ok(make_cooperative(groups).boxed()),
                    MergeOutcome::Unfinished(states) => states,
                };
            }
            input = match merge_in_array(node, input, &self.context).await? {
                MergeOutcome::Finished(groups) => return Ok(make_cooperative(groups).boxed()),
                MergeOutcome::Unfinished(states) => states,
            };
        }
        let memory = MemoryConsumer::new("buckets of groups").with_can_spill(true).register(self.context.memory_pool());
        let (mut blocks, mut files): (Vec<Block>, Vec<SpilledBlocks>) = (Vec::new(), Vec::new());
        loop {
            let (mut batches, mut rows, mut bytes, mut fits, mut has_ended) = (Vec::new(), 0, 0, true, false);
            while rows < BLOCK_ROWS && bytes < BLOCK_BYTES_MAX && fits && !has_ended {
                let next = input.try_next().await?;
                has_ended = next.is_none();
                if let Some(batch) = next {
                    let size = batch_bytes(&batch);
                    (rows, bytes, fits) = (rows + batch.num_rows(), bytes + size, memory.try_grow(size).is_ok());
                    batches.push(batch);
                }
            }
            let is_unsplit = blocks.is_empty() && files.is_empty() && rows < BLOCK_ROWS;
            if is_unsplit || files.len() == FILES_MAX {
                let held = blocks.into_iter().map(|block| block.rows).chain(batches);
                let rest = stream::iter((!has_ended).then_some(input)).flatten();
                let spilled = stream::iter(files).flat_map(|file| file.rows);
                drop(memory);
                return self.aggregated(stream::iter(held.map(Ok)).chain(spilled).chain(rest).boxed());
            }
            if rows > 0 {
                blocks.push(self.split(&batches)?);
            }
            if !fits || (has_ended && !files.is_empty()) {
                files.extend(self.spill(std::mem::take(&mut blocks)).await?);
                memory.free();
            }
            if has_ended {
                return Ok(self.by_buckets(blocks, files, memory));
            }
            // A cancel, and the other statements of this thread.
            tokio::task::yield_now().await;
        }
    }

    /// DataFusion's operator over these rows.
    fn aggregated(&self, rows: Rows) -> Result<Rows> {
        let rows = RecordBatchStreamAdapter::new(self.aggregate.children()[0].schema(), rows);
        let aggregate = over(&self.aggregate, vec![plan_of(Box::pin(rows))?])?;
        let (groups, work) = (aggregate.execute(0, Arc::clone(&self.context))?, self.clone());
        let note_spills = async move {
            let spilled = aggregate.metrics().and_then(|metrics| metrics.spilled_bytes());
            if let Some(bytes) = spilled.filter(|bytes| *bytes > 0) {
                SpillMetrics::new(&work.metrics, work.partition).spilled_bytes.add(bytes);
            }
            stream::empty()
        };
        Ok(groups.chain(stream::once(note_spills).flatten()).boxed())
    }

    fn split(&self, batches: &[RecordBatch]) -> Result<Block> {
        let rows = concat_batches(&self.aggregate.children()[0].schema(), batches)?;
        let keys = self.aggregate.downcast_ref::<AggregateExec>().map(|node| node.group_expr().input_exprs());
        let keys = keys.into_iter().flatten().map(|key| key.evaluate(&rows)?.into_array(rows.num_rows()));
        let mut hashes = vec![0; rows.num_rows()];
        create_hashes(&keys.collect::<Result<Vec<_>>>()?, &SEED, &mut hashes)?;
        let bucket_of = |hash: &u64| usize::from((hash >> 32) as u8);
        let mut starts = vec![0; BUCKETS + 1];
        hashes.iter().for_each(|hash| starts[bucket_of(hash) + 1] += 1);
        (0..BUCKETS).for_each(|bucket| starts[bucket + 1] += starts[bucket]);
        let (mut order, mut next) = (vec![0; hashes.len()], starts.clone());
        for (row, bucket) in (0..).zip(hashes.iter().map(bucket_of)) {
            order[next[bucket]] = row;
            next[bucket] += 1;
        }
        Ok(Block { rows: take_record_batch(&rows, &UInt32Array::from(order))?, starts })
    }

    async fn spill(&self, blocks: Vec<Block>) -> Result<Option<SpilledBlocks>> {
        let (metrics, schema) =
            (SpillMetrics::new(&self.metrics, self.partition), self.aggregate.children()[0].schema());
        let files = SpillManager::new(self.context.runtime_env(), metrics, schema);
        let (mut file, mut batch_counts) = (files.create_in_progress_file("buckets of groups")?, vec![0; BUCKETS]);
        for (bucket, count) in batch_counts.iter_mut().enumerate() {
            for rows in blocks.iter().filter_map(|block| block.rows_of(bucket..bucket + 1)) {
                file.append_batch(&rows)?;
                *count += 1;
            }
            tokio::task::yield_now().await;
        }
        let rows = file.finish()?.map(|file| files.read_spill_as_stream_unbuffered(file, None)).transpose()?;
        Ok(rows.map(|rows| SpilledBlocks { rows, batch_counts }))
    }

    /// The groups of one bucket after the other. Small buckets run together.
    fn by_buckets(self, blocks: Vec<Block>, files: Vec<SpilledBlocks>, memory: MemoryReservation) -> Rows {
        let row_count: usize = blocks.iter().map(|block| block.rows.num_rows()).sum();
        let run_buckets = if files.is_empty() { (BUCKETS * RUN_ROWS).div_ceil(row_count.max(1)) } else { 1 };

        let files: Vec<_> = files.into_iter().map(|file| Arc::new(tokio::sync::Mutex::new(file))).collect();
        let schema = self.aggregate.schema();
        let groups = stream::iter((0..BUCKETS).step_by(run_buckets)).map(move |bucket| {
            let _held = &memory;
            let buckets = bucket..BUCKETS.min(bucket + run_buckets);
            let held: Vec<_> = blocks.iter().filter_map(|block| block.rows_of(buckets.clone())).map(Ok).collect();
            let spilled = stream::iter(files.clone()).flat_map(move |file| SpilledBlocks::bucket(file, bucket));
            self.aggregated(stream::iter(held).chain(spilled).boxed())
        });
        make_cooperative(Box::pin(RecordBatchStreamAdapter::new(schema, groups.try_flatten()))).boxed()
    }
}

impl Block {
    fn rows_of(&self, buckets: Range<usize>) -> Option<RecordBatch> {
        let start = self.starts[buckets.start];
        let end = self.starts[buckets.end];
        if start < end { Some(self.rows.slice(start, end - start)) } else { None }
    }
}

impl SpilledBlocks {
    /// The rows of a bucket. Those of all earlier buckets were read.
    fn bucket(file: Arc<tokio::sync::Mutex<Self>>, bucket: usize) -> Rows {
        let next = move |(file, read): (Arc<tokio::sync::Mutex<Self>>, usize)| async move {
            let mut open = file.lock().await;
            let rows = if read < open.batch_counts[bucket] { open.rows.next().await } else { None };
            drop(open);
            Some((rows?, (file, read + 1)))
        };
        stream::unfold((file, 0), next).boxed()
    }
}
