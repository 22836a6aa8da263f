//! Measurements of the storage engine alone, without SQL and without processes. `data` generates columns and batches of
//! the workload. `memory` measures the limits of the machine. `codecs` encodes columns, and `wal` and `shard` run a
//! shard on a real disk.

mod data;
mod gorilla;
pub mod memory;
pub mod codecs;
pub mod shard;
pub mod wal;

use std::future::Future;

use glommio::{LocalExecutorBuilder, Placement};
use meridian_engine::pace;

use crate::ingest::Error;

/// Registered buffers of the executor, the same as in a node.
const IO_MEMORY_BYTES: usize = 1 << 20;

/// Runs a measurement on this thread, on the same kind of executor as a shard has.
fn on_executor<T>(measure: impl Future<Output = Result<T, Error>>) -> Result<T, Error> {
    let executor = LocalExecutorBuilder::new(Placement::Unbound)
        .io_memory(IO_MEMORY_BYTES)
        .preempt_timer(pace::PREEMPT_TIMER)
        .make()
        .map_err(|error| format!("could not start an executor: {error}"))?;
    executor.run(async {
        pace::begin();
        measure.await
    })
}
