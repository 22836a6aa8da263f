//! Runs a fragment at the gateway, after a failover or a move has spread its chunks over several shards, or when it
//! must spill. Aggregates, limits and orders hold for a whole partition, so the shards run only the leaf.

use std::sync::{Arc, Mutex, PoisonError};

use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet};
use datafusion::physical_plan::sorts::streaming_merge::StreamingMergeBuilder;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::select_all;
use meridian_fragment::{ChunkScanExec, ChunkSource, Want, decode, leaf_of, task_context};

/// Runs an encoded fragment. `open` runs a plan on each of the shards.
pub(crate) fn run_gathered(
    fragment: &[u8],
    context: &TaskContext,
    open: impl FnOnce(Arc<dyn ExecutionPlan>) -> Vec<SendableRecordBatchStream>,
) -> Result<SendableRecordBatchStream> {
    // A plan with a dynamic filter runs only once, so each partition decodes its own.
    let plan = decode(fragment)?;
    let leaf = leaf_of(&plan).ok_or_else(|| internal_datafusion_err!("a fragment without a chunk scan"))?;
    // Other kinds of leaves may leave out rows, and their plans are also right with all of them.
    let want = if matches!(leaf.want(), Want::Sorted(_)) { leaf.want().clone() } else { Want::Rows };
    let parts = open(Arc::new(leaf.with_want(want)?));
    let batch_rows = context.session_config().batch_size();
    let rows: SendableRecordBatchStream = match leaf.properties().output_ordering() {
        None => Box::pin(RecordBatchStreamAdapter::new(leaf.schema(), select_all(parts))),
        Some(order) => StreamingMergeBuilder::new()
            .with_streams(parts)
            .with_schema(leaf.schema())
            .with_expressions(order)
            .with_metrics(BaselineMetrics::new(&ExecutionPlanMetricsSet::new(), 0))
            .with_batch_size(batch_rows)
            .with_reservation(MemoryConsumer::new("gathered rows").register(context.memory_pool()))
            .build()?,
    };
    plan.execute(0, task_context(Arc::new(Gathered(Mutex::new(Some(rows)))), context.runtime_env(), batch_rows))
}

struct Gathered(Mutex<Option<SendableRecordBatchStream>>);

impl ChunkSource for Gathered {
    fn open(&self, _leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        let rows = self.0.lock().unwrap_or_else(PoisonError::into_inner).take();
        rows.ok_or_else(|| internal_datafusion_err!("the chunk scan was executed twice"))
    }
}
