//! Continues a result with the rows of another plan, after the client has got some from the first. The client gets
//! nothing new until the second plan has produced all sent rows too. So the whole is always one plan's result.

use std::collections::HashMap;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, BooleanArray, RecordBatch, UInt64Array};
use arrow::compute::filter_record_batch;
use arrow::datatypes::UInt64Type;
use arrow::row::{RowConverter, SortField};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::execution::runtime_env::RuntimeEnv;
use futures::{StreamExt, TryStreamExt};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use xxhash_rust::xxh3::xxh3_128;

use super::spool::{BatchSpool, optional_memory};

/// Bytes that a row takes in the table of hashes: 12 with padding, at half of the table's load.
const TABLE_ENTRY_BYTES: usize = 32;

pub(super) struct SentRows {
    count: usize,
    /// The wrapping sum of the rows' hashes.
    digest: u128,
    /// The lower half of each hash. Without them, the second plan must begin with the sent rows.
    listed: Option<BatchSpool>,
    runtime: Arc<RuntimeEnv>,
}

impl SentRows {
    pub(super) fn new(runtime: &Arc<RuntimeEnv>) -> Self {
        Self { count: 0, digest: 0, listed: Some(BatchSpool::new(runtime)), runtime: Arc::clone(runtime) }
    }

    pub(super) fn note(&mut self, batch: &RecordBatch) -> Result<(), SqlError> {
        let hashes = hashes_of(batch)?;
        self.count += hashes.len();
        self.digest = hashes.iter().fold(self.digest, |sum, hash| sum.wrapping_add(*hash));
        let halves: ArrayRef = Arc::new(UInt64Array::from_iter_values(hashes.iter().map(|hash| *hash as u64)));
        let halves = RecordBatch::try_from_iter([("hash", halves)])?;
        self.listed.take_if(|listed| !listed.push(halves));
        Ok(())
    }

    /// The rows that were not sent yet, in their order; `None` if a sent row is not among `rows`.
    pub(super) async fn skip(mut self, mut rows: RowStream) -> Result<Option<RowStream>, SqlError> {
        let memory = optional_memory(&self.runtime);
        let mut counts = self.take_counts(&memory).await;
        let mut unsent = BatchSpool::new(&self.runtime);
        while self.count > 0 {
            let Some(batch) = rows.try_next().await? else { return Ok(None) };
            let is_new: Vec<bool> =
                hashes_of(&batch)?.into_iter().map(|hash| !self.remove(hash, counts.as_mut())).collect();
            let batch = filter_record_batch(&batch, &BooleanArray::from(is_new))?;
            if batch.num_rows() > 0 && !unsent.push(batch) {
                return Ok(None);
            }
        }
        Ok((self.digest == 0).then(|| unsent.into_stream().chain(rows).boxed()))
    }

    async fn take_counts(&mut self, memory: &MemoryReservation) -> Option<HashMap<u64, u32>> {
        let mut listed = self.listed.take()?.into_stream();
        memory.try_grow(self.count * TABLE_ENTRY_BYTES).ok()?;
        let mut counts = HashMap::with_capacity(self.count);
        while let Some(hashes) = listed.try_next().await.ok()? {
            for hash in hashes.column(0).as_primitive::<UInt64Type>().values() {
                *counts.entry(*hash).or_default() += 1;
            }
        }
        Some(counts)
    }

    /// Returns false if no such row is left.
    fn remove(&mut self, hash: u128, counts: Option<&mut HashMap<u64, u32>>) -> bool {
        match counts.map(|counts| counts.get_mut(&(hash as u64))) {
            Some(Some(left)) if *left > 0 => *left -= 1,
            None if self.count > 0 => {}
            _ => return false,
        }
        self.count -= 1;
        self.digest = self.digest.wrapping_sub(hash);
        true
    }
}

fn hashes_of(batch: &RecordBatch) -> Result<Vec<u128>, SqlError> {
    if batch.num_columns() == 0 {
        return Ok(vec![0; batch.num_rows()]);
    }
    let fields = batch.columns().iter().map(|column| SortField::new(column.data_type().clone()));
    let rows = RowConverter::new(fields.collect())?.convert_columns(batch.columns())?;
    Ok(rows.iter().map(|row| xxh3_128(row.as_ref())).collect())
}
