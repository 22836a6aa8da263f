//! The left input of a join after it has run, or has begun to. No rule looks below this operator.

use std::fmt;
use std::sync::Arc;

use arrow::array::RecordBatch;
use arrow::compute::concat_batches;
use datafusion::common::{Result, resources_err};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryLimit, MemoryReservation};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::EquivalenceProperties;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, Partitioning, PlanProperties, execute_stream,
};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_fragment::join::ExecPlanRef;
use meridian_fragment::operator_methods;
use meridian_proto::rows::batch_bytes;
use parking_lot::Mutex;

/// Limits of a broadcast side. Each shard builds a hash table of it, within its memory for scans.
pub(crate) const BROADCAST_ROWS_MAX: usize = 100_000;
pub(crate) const BROADCAST_BYTES_MAX: usize = 8 << 20;
/// Bytes that a hash table needs for each row, beside the row itself.
const ENTRY_BYTES: usize = 48;
/// Bytes of a side up to which its strings surely fit the offsets of one batch.
const BATCH_BYTES_MAX: usize = i32::MAX as usize;

#[derive(Clone)]
pub struct JoinLeftInputExec {
    rows: Rows,
    /// The plan that computed the rows, if it is kept for EXPLAIN.
    plan: Option<ExecPlanRef>,
    /// Why the join runs at the gateway.
    reason: &'static str,
    properties: Arc<PlanProperties>,
}

/// The size beyond which a side is no longer collected.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SideLimits {
    pub rows_max: usize,
    /// The number of sides that share half of the statements' memory.
    pub sharer_count: usize,
}

impl SideLimits {
    pub const WHOLE: Self = Self { rows_max: usize::MAX, sharer_count: 1 };
}

#[derive(Clone)]
enum Rows {
    /// The reservation keeps the room for the join's hash table until the join takes it.
    Whole(RecordBatch, Arc<MemoryReservation>),
    /// Rows that do not fit into memory. They can be read once.
    Streamed(Arc<Mutex<Option<SendableRecordBatchStream>>>, usize),
    /// The plan runs when its rows are asked for.
    Later(ExecPlanRef),
}

impl JoinLeftInputExec {
    /// Runs a plan to its end, or until its rows and their hash table would exceed the limits.
    pub(crate) async fn run(plan: ExecPlanRef, limits: SideLimits, context: &Arc<TaskContext>) -> Result<Self> {
        let (schema, pool) = (plan.schema(), context.memory_pool());
        let pool_bytes = if let MemoryLimit::Finite(bytes) = pool.memory_limit() { bytes } else { usize::MAX };
        let bytes_max = pool_bytes / 2 / limits.sharer_count;
        let memory = MemoryConsumer::new("side of a join").register(pool);
        let mut input = execute_stream(Arc::clone(&plan), Arc::clone(context))?;
        let (mut batches, mut count, mut bytes) = (Vec::new(), 0, 0);
        while let Some(batch) = input.try_next().await? {
            (count, bytes) = (count + batch.num_rows(), bytes + batch_bytes(&batch));
            batches.push(batch);
            // The rows are copied into one batch before they are hashed.
            let wanted = bytes + bytes.max(count * ENTRY_BYTES);
            let is_too_large = count > limits.rows_max || wanted > bytes_max || bytes > BATCH_BYTES_MAX;
            if is_too_large || memory.try_resize(wanted).is_err() {
                memory.resize(bytes);
                let handed = stream::iter(batches).map(move |batch| {
                    memory.shrink(batch_bytes(&batch));
                    Ok(batch)
                });
                let rows = Box::pin(RecordBatchStreamAdapter::new(schema, handed.chain(input)));
                return Ok(Self::new(Rows::Streamed(Arc::new(Mutex::new(Some(rows))), count), plan));
            }
        }
        Ok(Self::new(Rows::Whole(concat_batches(&schema, &batches)?, Arc::new(memory)), plan))
    }

    /// A side without rows, for EXPLAIN.
    pub(crate) fn not_run(plan: ExecPlanRef, context: &TaskContext) -> Self {
        let memory = MemoryConsumer::new("side of a join").register(context.memory_pool());
        Self::new(Rows::Whole(RecordBatch::new_empty(plan.schema()), Arc::new(memory)), plan)
    }

    /// A plan that is ready to run, and that no rule may change again.
    pub(crate) fn later(plan: ExecPlanRef) -> ExecPlanRef {
        Arc::new(Self::new(Rows::Later(Arc::clone(&plan)), plan))
    }

    fn new(rows: Rows, plan: ExecPlanRef) -> Self {
        let properties = PlanProperties::new(
            EquivalenceProperties::new(plan.schema()),
            Partitioning::UnknownPartitioning(1),
            EmissionType::Incremental,
            Boundedness::Bounded,
        );
        Self { rows, plan: Some(plan), reason: "", properties: Arc::new(properties) }
    }

    /// Drops the plan, and with it the hash tables of its own joins.
    pub(crate) fn without_plan(self) -> Self {
        Self { plan: None, ..self }
    }

    pub(crate) fn because(self, reason: &'static str) -> ExecPlanRef {
        Arc::new(Self { reason, ..self })
    }

    /// All rows, if they fit into memory.
    pub(crate) fn whole(&self) -> Option<&RecordBatch> {
        if let Rows::Whole(rows, _) = &self.rows { Some(rows) } else { None }
    }

    /// The number of rows that were read so far.
    pub(crate) fn rows(&self) -> usize {
        match &self.rows {
            Rows::Whole(rows, _) => rows.num_rows(),
            Rows::Streamed(_, count) => *count,
            Rows::Later(_) => 0,
        }
    }

    #[must_use]
    pub fn plan(&self) -> Option<&ExecPlanRef> {
        self.plan.as_ref()
    }

    pub(crate) fn reason(&self) -> &'static str {
        self.reason
    }
}

impl fmt::Debug for JoinLeftInputExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl DisplayAs for JoinLeftInputExec {
    fn fmt_as(&self, _format: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl ExecutionPlan for JoinLeftInputExec {
    operator_methods!(leaf);

    fn name(&self) -> &'static str {
        "JoinLeftInputExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn execute(&self, _partition: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        match &self.rows {
            Rows::Later(plan) => execute_stream(Arc::clone(plan), context),
            Rows::Whole(rows, memory) => {
                memory.free();
                Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), stream::iter([Ok(rows.clone())]))))
            }
            Rows::Streamed(rows, _) => match rows.lock().take() {
                Some(rows) => Ok(rows),
                None => resources_err!("the side of a join does not fit into memory"),
            },
        }
    }
}
