//! Runs a fragment at the gateway, after a failover or a move has spread its chunks over several shards, when it
//! must spill, or when its node is of another release. Aggregates, limits, orders and joins hold for a whole partition,
//! so the shards run only the leaves. Filters and partial aggregates need no gathering, and follow their chunks.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet};
use datafusion::physical_plan::sorts::streaming_merge::StreamingMergeBuilder;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use futures::stream::select_all;
use meridian_fragment::{ChunkScanExec, ChunkSource, ScanStrategy, decode, paced, task_context};

/// Runs an encoded fragment. `open` runs a leaf on each of the shards that have chunks of its table.
pub(crate) fn run_gathered(
    fragment: &[u8],
    context: &Arc<TaskContext>,
    open: impl Fn(ChunkScanExec) -> Vec<SendableRecordBatchStream> + Send + Sync + 'static,
) -> Result<SendableRecordBatchStream> {
    // A plan with a dynamic filter runs only once, so each partition decodes its own.
    let plan = paced(&decode(fragment)?)?;
    let source = Arc::new(GatheredSource { open, context: Arc::clone(context) });
    plan.execute(0, task_context(source, context.runtime_env(), context.session_config().batch_size()))
}

struct GatheredSource<F> {
    open: F,
    context: Arc<TaskContext>,
}

impl<F: Fn(ChunkScanExec) -> Vec<SendableRecordBatchStream> + Send + Sync> ChunkSource for GatheredSource<F> {
    fn open(&self, leaf: &ChunkScanExec) -> Result<SendableRecordBatchStream> {
        // Other kinds of leaves may leave out rows, and their plans are also right with all of them.
        let strategy = if matches!(leaf.strategy(), ScanStrategy::Sorted(_)) {
            leaf.strategy().clone()
        } else {
            ScanStrategy::Rows
        };
        let parts = (self.open)(leaf.with_strategy(strategy)?);
        match leaf.properties().output_ordering().filter(|_| parts.len() > 1) {
            None => Ok(Box::pin(RecordBatchStreamAdapter::new(leaf.schema(), select_all(parts)))),
            Some(order) => StreamingMergeBuilder::new()
                .with_streams(parts)
                .with_schema(leaf.schema())
                .with_expressions(order)
                .with_metrics(BaselineMetrics::new(&ExecutionPlanMetricsSet::new(), 0))
                .with_batch_size(self.context.session_config().batch_size())
                .with_reservation(MemoryConsumer::new("gathered rows").register(self.context.memory_pool()))
                .build(),
        }
    }
}
