//! The limit on the chunks that one transaction creates in a table. Every chunk takes memory on all nodes, so a
//! mistaken chunk interval would otherwise end them.

use std::collections::HashSet;

use arrow::array::RecordBatch;
use arrow::compute::{max, min};
use meridian_proto::catalog::{ChunkCell, Table};
use meridian_proto::row_hash::numbers_of_times;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::PROGRAM_LIMIT_EXCEEDED;
use meridian_proto::time::{US_PER_DAY, US_PER_SECOND};
use meridian_proto::{Rejection, Slot, SqlType, TimeUs};

use super::split::RowsByCell;
use super::view::CatalogView;

/// Intervals in which a transaction creates chunks: 54 years of days, or two years of hours.
const INTERVALS_MAX: usize = 20_000;
/// The same for intervals below a second, which were most likely meant in another unit.
const SUBSECOND_INTERVALS_MAX: usize = 1000;
/// New chunks in a small cluster. A chunk with write intents takes some 13 KB, so these are 430 MB.
const CHUNKS_MAX: usize = 32_768;
/// New chunks for each shard of a larger cluster: ten years of weeks in the default four slots.
const SHARD_CHUNKS_MAX: usize = 2048;
/// Rows that justify one chunk beyond the limits. A backfill that fills its chunks may have any length.
const FILLED_CHUNK_ROWS: usize = 10_000;
/// Intervals that a batch must span to be buffered. Ordinary loads span a few, and are never delayed.
const SPARSE_INTERVALS_MIN: u64 = 16;
/// New chunks beyond the filled ones up to which a hidden key divides periods. The limit has room for as many.
const SPARSE_HIDDEN_CHUNKS_MAX: usize = 2048;
/// Memory of buffered rows: half of a transaction's rows in flight.
const BUFFER_BYTES_MAX: usize = 16 << 20;

/// The cells of one table for which chunks are created.
#[derive(Default)]
pub(super) struct NewCells {
    cells: HashSet<ChunkCell>,
    starts: HashSet<TimeUs>,
    /// Rows that were written to the table since its first new chunk.
    pub row_count: usize,
    /// Whether further cells were rejected.
    pub has_overflowed: bool,
}

/// Buffers a statement's rows while they spread thinly over new chunks. A statement that exceeds the limit then fails
/// before its first chunk exists.
#[derive(Default)]
pub struct SparseRowBuffer {
    batches: Vec<RecordBatch>,
    bytes: usize,
    needed: NewCells,
}

impl NewCells {
    /// Adds all of the distinct cells, or fails with 54000 and adds none.
    pub fn admit(&mut self, table: &Table, view: &CatalogView, cells: &[ChunkCell]) -> Result<(), Rejection> {
        let starts: HashSet<_> =
            cells.iter().map(|cell| cell.start).filter(|start| !self.starts.contains(start)).collect();
        let chunk_count = self.cells.len() + cells.iter().filter(|cell| !self.cells.contains(cell)).count();
        let (intervals_max, chunks_max) = self.limits(table, view);
        let is_within = self.starts.len() + starts.len() <= intervals_max && chunk_count <= chunks_max;
        if !is_within && !has_precedent(table, view, chunk_count) {
            self.has_overflowed = true;
            return Err(too_many_chunks(table, chunk_count));
        }
        self.starts.extend(starts);
        self.cells.extend(cells);
        Ok(())
    }

    pub fn cells(&self) -> impl Iterator<Item = ChunkCell> {
        self.cells.iter().copied()
    }

    /// Whether further periods would get too few rows for the slots of a hidden key (R67).
    pub fn is_sparse(&self, period_count: usize, cell_count: usize) -> bool {
        period_count as u64 >= SPARSE_INTERVALS_MIN
            || self.cells.len() + cell_count > SPARSE_HIDDEN_CHUNKS_MAX + self.row_count / FILLED_CHUNK_ROWS
    }

    /// The most intervals, and the most chunks.
    fn limits(&self, table: &Table, view: &CatalogView) -> (usize, usize) {
        let shards: usize = view.data_nodes().map(|node| usize::from(node.shards)).sum();
        let filled = self.row_count / FILLED_CHUNK_ROWS;
        let intervals = if is_subsecond(table) { SUBSECOND_INTERVALS_MAX } else { INTERVALS_MAX };
        (intervals + filled, CHUNKS_MAX.max(shards * SHARD_CHUNKS_MAX) + filled)
    }
}

impl SparseRowBuffer {
    /// Takes the next batch of whole rows, and returns the batches that are to be written now, in order.
    ///
    /// # Errors
    /// 54000 if the statement needs too many chunks.
    pub fn push(
        &mut self,
        table: &Table,
        view: &CatalogView,
        batch: RecordBatch,
    ) -> Result<Vec<RecordBatch>, Rejection> {
        self.needed.row_count += batch.num_rows();
        if self.batches.is_empty() && !is_sparse(table, view, &batch) {
            return Ok(vec![batch]);
        }
        let mut missing = RowsByCell::try_new(table, &batch)?.missing_cells(table, view);
        // Sparse periods are kept from the hidden key, and so need one chunk each for all batches together.
        for cell in missing.iter_mut().filter(|cell| table.hidden_key_at(cell.start).is_some()) {
            cell.slot = Slot(0);
        }
        missing.sort_unstable();
        missing.dedup();

        self.needed.admit(table, view, &missing)?;
        self.bytes += batch_bytes(&batch);
        self.batches.push(batch);
        Ok(if self.bytes < BUFFER_BYTES_MAX { Vec::new() } else { self.take() })
    }

    pub fn take(&mut self) -> Vec<RecordBatch> {
        self.bytes = 0;
        std::mem::take(&mut self.batches)
    }
}

/// Whether a batch spans many intervals, and ends in a cell without a chunk.
fn is_sparse(table: &Table, view: &CatalogView, batch: &RecordBatch) -> bool {
    let intervals_min = if is_subsecond(table) { 1 } else { SPARSE_INTERVALS_MIN };
    batch.num_rows() > 1
        && spanned_intervals(table, batch).is_some_and(|count| count >= intervals_min)
        && RowsByCell::try_new(table, &batch.slice(batch.num_rows() - 1, 1))
            .is_ok_and(|last| !last.missing_cells(table, view).is_empty())
}

fn spanned_intervals(table: &Table, batch: &RecordBatch) -> Option<u64> {
    let (interval, time_type) = interval_of(table)?;
    let times = numbers_of_times(batch.column(table.schema.position_of(table.hypertable()?.time_column)?)).ok()?;
    let unit = if *time_type == SqlType::Date { US_PER_DAY.unsigned_abs() } else { 1 };
    max(&times)?.abs_diff(min(&times)?).saturating_mul(unit).checked_div(interval.unsigned_abs())
}

/// Whether another table has as many chunks of this interval. A rewrite or a template's copy cannot be done in parts.
fn has_precedent(table: &Table, view: &CatalogView, chunk_count: usize) -> bool {
    let view = view.whole();
    let mut others = view.tables().filter(|other| other.id != table.id);
    others.any(|other| interval_of(other) == interval_of(table) && view.chunk_count(other.id) >= chunk_count)
}

/// The chunk interval, and the type of the time column.
fn interval_of(table: &Table) -> Option<(i64, &SqlType)> {
    let hypertable = table.hypertable()?;
    Some((hypertable.chunk_interval_us, &table.schema.column(hypertable.time_column)?.sql_type))
}

fn is_subsecond(table: &Table) -> bool {
    interval_of(table).is_some_and(|(interval, time_type)| interval < US_PER_SECOND && !time_type.arrow().is_integer())
}

fn too_many_chunks(table: &Table, count: usize) -> Rejection {
    let interval = interval_of(table).map(|(interval, time_type)| match time_type.arrow().is_integer() {
        true => format!("{interval}, in the unit of the time column"),
        false => format!("{} s; a number without INTERVAL counts microseconds", interval as f64 / US_PER_SECOND as f64),
    });
    Rejection::Catalog {
        sqlstate: PROGRAM_LIMIT_EXCEEDED.to_owned(),
        message: format!("too many new chunks: the transaction needs at least {count} in \"{}\"", table.name),
        hint: interval.map(|interval| {
            format!(
                "The chunk interval is {interval}. Choose a longer one with set_chunk_time_interval, \
                 or write shorter ranges of time in separate transactions."
            )
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::split::tests::{batch, table_with_hidden_key};

    #[test]
    fn a_hidden_key_does_not_multiply_the_chunks_of_sparse_batches() {
        let (table, view) = (table_with_hidden_key(), CatalogView::default());
        let times: Vec<_> = (0..4000).map(|period| Some(period * 10)).collect();

        let mut buffer = SparseRowBuffer::default();
        for host in 0..40 {
            let host = host.to_string();
            buffer.push(&table, &view, batch(times.clone(), vec![&host; times.len()], &table)).unwrap();
        }
        assert_eq!(buffer.needed.cells().count(), times.len());
    }
}
