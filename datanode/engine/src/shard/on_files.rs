//! The entry points of a shard on real files. Generic and async functions are compiled in each crate that calls them,
//! with that crate's optimisation. These are neither, so the shard's loops and scans are compiled once, in this crate.

use arrow::array::RecordBatch;
use futures::future::LocalBoxFuture;
use meridian_proto::Rejection;

use super::Shard;
use super::options::{RecoveryReport, ShardOptions};
use super::sorted::SortedStream;
use super::stream::ScanStream;
use crate::disk::LocalDisk;
use crate::error::EngineError;

impl Shard {
    /// Opens the shard's directory, or creates it. The caller's event loop does all the shard's work from then on.
    #[inline(never)]
    pub fn open(options: ShardOptions) -> LocalBoxFuture<'static, Result<(Self, RecoveryReport), EngineError>> {
        Box::pin(async { Self::open_on(LocalDisk::open(&options.directory).await?, options).await })
    }
}

impl ScanStream {
    /// [`Self::next`] for other crates.
    #[inline(never)]
    pub fn next_batch(&mut self) -> LocalBoxFuture<'_, Option<Result<RecordBatch, Rejection>>> {
        Box::pin(self.next())
    }
}

impl SortedStream {
    /// [`Self::next`] for other crates.
    #[inline(never)]
    pub fn next_batch(&mut self) -> LocalBoxFuture<'_, Option<Result<RecordBatch, Rejection>>> {
        Box::pin(self.next())
    }
}
