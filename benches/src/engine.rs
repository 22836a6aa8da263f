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

use meridian_engine::pace::event_loop::{EventLoop, LoopChoice};

use crate::error::BenchError;

/// Runs a measurement on this thread, on the same kind of executor as a shard has.
fn on_executor<T>(measure: impl Future<Output = Result<T, BenchError>>) -> Result<T, BenchError> {
    let event_loop = EventLoop::create(LoopChoice::from_environment(), None, None)?;
    if let Some(reason) = event_loop.fallback_reason() {
        eprintln!("measuring on the portable event loop: {reason}");
    }
    event_loop.run(measure)
}
