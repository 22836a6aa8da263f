//! Continues a result with the rows of another plan, after the client has got some from the first. The client gets
//! nothing new until the second plan has produced all sent rows too. So the whole is always one plan's result.

use std::collections::HashMap;

use arrow::array::{BooleanArray, RecordBatch};
use arrow::compute::filter_record_batch;
use arrow::row::{RowConverter, SortField};
use datafusion::execution::memory_pool::MemoryReservation;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_proto::rows::batch_bytes;
use xxhash_rust::xxh3::xxh3_128;

/// Most rows that are recognized in any order: 4 Mi rows x 8 bytes = 32 MiB.
const LISTED_ROWS_MAX: usize = 4 << 20;
/// Bytes that a row takes in the table of hashes: 12 with padding, at half of the table's load.
const TABLE_ENTRY_BYTES: usize = 32;

pub(super) struct SentRows {
    count: usize,
    /// The wrapping sum of the rows' hashes.
    digest: u128,
    /// The lower half of each hash. Without them, the second plan must begin with the sent rows.
    listed: Option<Vec<Vec<u64>>>,
    memory: MemoryReservation,
}

impl SentRows {
    pub(super) fn new(memory: MemoryReservation) -> Self {
        Self { count: 0, digest: 0, listed: Some(Vec::new()), memory }
    }

    pub(super) fn note(&mut self, batch: &RecordBatch) -> Result<(), SqlError> {
        let hashes = hashes_of(batch)?;
        self.count += hashes.len();
        self.digest = hashes.iter().fold(self.digest, |sum, hash| sum.wrapping_add(*hash));
        let bytes = size_of::<Vec<u64>>() + hashes.len() * size_of::<u64>();
        match &mut self.listed {
            Some(listed) if self.count <= LISTED_ROWS_MAX && self.memory.try_grow(bytes).is_ok() => {
                listed.push(hashes.iter().map(|hash| *hash as u64).collect());
            }
            _ => {
                self.listed = None;
                self.memory.free();
            }
        }
        Ok(())
    }

    /// The rows that were not sent yet, in their order; `None` if a sent row is not among `rows`.
    pub(super) async fn skip(mut self, mut rows: RowStream) -> Result<Option<RowStream>, SqlError> {
        let mut counts = self.take_counts();
        let mut unsent = Vec::new();
        while self.count > 0 {
            let Some(batch) = rows.try_next().await? else { return Ok(None) };
            let is_new: Vec<bool> =
                hashes_of(&batch)?.into_iter().map(|hash| !self.remove(hash, counts.as_mut())).collect();
            let batch = filter_record_batch(&batch, &BooleanArray::from(is_new))?;
            if batch.num_rows() > 0 {
                if self.memory.try_grow(batch_bytes(&batch)).is_err() {
                    return Ok(None);
                }
                unsent.push(Ok(batch));
            }
        }
        Ok((self.digest == 0).then(|| after_held(unsent, Some(self.memory), rows)))
    }

    fn take_counts(&mut self) -> Option<HashMap<u64, u32>> {
        let listed = self.listed.take()?;
        self.memory.try_grow(self.count * TABLE_ENTRY_BYTES).ok()?;
        let mut counts = HashMap::with_capacity(self.count);
        listed.into_iter().flatten().for_each(|hash| *counts.entry(hash).or_default() += 1);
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

/// The held batches and then the rest. `memory` is freed between the two.
pub(super) fn after_held(
    held: Vec<Result<RecordBatch, SqlError>>,
    memory: Option<MemoryReservation>,
    rest: RowStream,
) -> RowStream {
    let counted = stream::iter(held).inspect(move |_| {
        let _counted = &memory;
    });
    counted.chain(rest).boxed()
}

fn hashes_of(batch: &RecordBatch) -> Result<Vec<u128>, SqlError> {
    if batch.num_columns() == 0 {
        return Ok(vec![0; batch.num_rows()]);
    }
    let fields = batch.columns().iter().map(|column| SortField::new(column.data_type().clone()));
    let rows = RowConverter::new(fields.collect())?.convert_columns(batch.columns())?;
    Ok(rows.iter().map(|row| xxh3_128(row.as_ref())).collect())
}
