//! Holds batches back, in their order: the newest in memory, and the others in temporary files.

use std::sync::Arc;

use arrow::array::RecordBatch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryReservation};
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::physical_plan::SpillManager;
use datafusion::physical_plan::metrics::{ExecutionPlanMetricsSet, SpillMetrics};
use futures::{StreamExt, TryStreamExt, stream};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_proto::rows::batch_bytes;

/// Bytes that need no reservation. Most results end within them.
const UNCOUNTED_BYTES: usize = 256 << 10;
/// Bytes in memory at which a file is written. They stay a small part of the pool.
const MEMORY_BYTES_MAX: usize = 32 << 20;
/// Files of one spool, each with a descriptor: 1024 x 32 MiB = 32 GiB.
const FILES_MAX: usize = 1024;

pub(super) struct BatchSpool {
    runtime: Arc<RuntimeEnv>,
    files: Vec<RowStream>,
    newest: Vec<RecordBatch>,
    newest_bytes: usize,
    memory: Option<MemoryReservation>,
}

impl BatchSpool {
    pub(super) fn new(runtime: &Arc<RuntimeEnv>) -> Self {
        Self { runtime: Arc::clone(runtime), files: Vec::new(), newest: Vec::new(), newest_bytes: 0, memory: None }
    }

    /// Takes the batch in any case. Returns whether there is room for another one.
    pub(super) fn push(&mut self, batch: RecordBatch) -> bool {
        self.newest_bytes += size_of_val(&batch) + batch_bytes(&batch);
        self.newest.push(batch);
        if self.newest_bytes < UNCOUNTED_BYTES {
            return true;
        }
        let memory = self.memory.get_or_insert_with(|| optional_memory(&self.runtime));
        self.newest_bytes < MEMORY_BYTES_MAX && memory.try_resize(self.newest_bytes).is_ok() || self.spill().is_some()
    }

    pub(super) fn into_stream(self) -> RowStream {
        let memory = self.memory;
        let newest = stream::iter(self.newest).map(move |batch| {
            let _counted = &memory;
            Ok(batch)
        });
        stream::iter(self.files).flatten().chain(newest).boxed()
    }

    /// `None` if the batches stay in memory.
    fn spill(&mut self) -> Option<()> {
        // The other half is left to sorts and aggregates, which fail without their files.
        let disk = &self.runtime.disk_manager;
        let schema = self.newest[0].schema();
        if disk.used_disk_space() + self.newest_bytes as u64 > disk.max_temp_directory_size() / 2
            || self.files.len() == FILES_MAX
            || self.newest.iter().any(|batch| *batch.schema_ref() != schema)
        {
            return None;
        }
        let metrics = SpillMetrics::new(&ExecutionPlanMetricsSet::new(), 0);
        let files = SpillManager::new(Arc::clone(&self.runtime), metrics, schema);
        let file = files.spill_record_batch_and_finish(&self.newest, "held rows").ok()??;
        let rows = stream::once(async move { files.read_spill_as_stream_unbuffered(file, None) });
        self.files.push(rows.try_flatten().map_err(SqlError::from).boxed());
        self.newest.clear();
        self.newest_bytes = 0;
        self.memory = None;
        Some(())
    }
}

/// Such memory must leave the pool's last quarter to the operators that cannot spill.
pub(super) fn optional_memory(runtime: &RuntimeEnv) -> MemoryReservation {
    MemoryConsumer::new("first rows").with_can_spill(true).register(&runtime.memory_pool)
}
