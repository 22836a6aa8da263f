//! The rows of one cursor. They are read from the query on demand, and kept if the cursor can move backwards.

use std::collections::VecDeque;
use std::sync::Arc;

use arrow::array::{RecordBatch, UInt32Array};
use arrow::compute::take_record_batch;
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use futures::StreamExt;
use meridian_planner_base::error::SqlError;
use meridian_planner_base::outcome::RowStream;
use meridian_planner_syntax::statement::CursorDirection;
use meridian_proto::rows::batch_bytes;
use meridian_proto::sqlstate::OBJECT_NOT_IN_PREREQUISITE_STATE;
use tokio_util::sync::{CancellationToken, DropGuard};

/// Memory of a column's array besides its values. It counts where a query gives one row at a time.
const ARRAY_OVERHEAD_BYTES: usize = 200;
/// Most bytes that a cursor keeps to go back although it has no SCROLL. Programs read whole tables through such
/// cursors.
const UNDECLARED_SCROLL_BYTES_MAX: usize = 1 << 20;

pub(crate) struct CursorRows {
    /// Stream of the query's rows; `None` when all are read.
    source: Option<RowStream>,
    /// Kept batches, none of them empty, each with the number of its first row, counted from 1.
    kept: VecDeque<(i64, RecordBatch)>,
    /// Number of rows read so far.
    read: i64,
    /// Number of the current row: 0 before the first, `read + 1` after the last.
    place: i64,
    /// Whether rows are kept after the cursor has passed them.
    scrolls: bool,
    /// Whether the cursor stops to scroll when it has read [`UNDECLARED_SCROLL_BYTES_MAX`].
    scrolls_while_small: bool,
    /// Whether the query has failed. Its remaining rows are unknown.
    has_failed: bool,
    /// Memory of all kept rows.
    memory: MemoryReservation,
    /// Cancels the query when the cursor is closed.
    _stop: DropGuard,
}

impl CursorRows {
    pub(crate) fn new(source: RowStream, stop: CancellationToken, scrolls: bool, pool: &Arc<dyn MemoryPool>) -> Self {
        Self {
            source: Some(source),
            kept: VecDeque::new(),
            read: 0,
            place: 0,
            scrolls,
            scrolls_while_small: false,
            has_failed: false,
            memory: MemoryConsumer::new("cursor").register(pool),
            _stop: stop.drop_guard(),
        }
    }

    /// Lets a new cursor go back for as long as its rows are few. PostgreSQL's cursors do so for most plans, unless
    /// they are declared NO SCROLL.
    pub(crate) fn scroll_while_small(&mut self) {
        self.scrolls = true;
        self.scrolls_while_small = true;
    }

    /// Reads all remaining rows, so that the query ends.
    pub(crate) async fn hold(&mut self) -> Result<(), SqlError> {
        while self.read_batch(true).await? {}
        Ok(())
    }

    /// Reads a batch from the query. Returns whether there was one.
    async fn read_batch(&mut self, stays: bool) -> Result<bool, SqlError> {
        let Some(source) = &mut self.source else { return Ok(false) };
        let Some(batch) = source.next().await else {
            self.source = None;
            return Ok(false);
        };
        let batch = batch.inspect_err(|_| self.has_failed = true)?;
        if batch.num_rows() > 0 {
            self.reserve(kept_bytes(&batch), stays)?;
            let rows = batch.num_rows() as i64;
            self.kept.push_back((self.read + 1, batch));
            self.read += rows;
        }
        Ok(true)
    }

    /// Accounts for a new batch if the cursor will keep it.
    fn reserve(&mut self, bytes: usize, stays: bool) -> Result<(), SqlError> {
        if self.scrolls && self.scrolls_while_small {
            let is_small = self.memory.size() + bytes <= UNDECLARED_SCROLL_BYTES_MAX;
            if is_small && self.memory.try_grow(bytes).is_ok() {
                return Ok(());
            }
            self.scrolls = false;
        }

        if stays || self.scrolls {
            self.memory.try_grow(bytes)?;
        }
        Ok(())
    }

    /// Reads up to a row. Returns whether the row exists.
    async fn reach(&mut self, row: i64) -> Result<bool, SqlError> {
        while self.read < row {
            if !self.read_batch(false).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// The index of the current row; `None` before the first and after the last.
    pub(crate) fn current(&self) -> Option<usize> {
        usize::try_from(self.place - 1).ok().filter(|_| self.place <= self.read)
    }

    /// Starts a FETCH.
    pub(crate) async fn begin(&mut self, direction: CursorDirection) -> Result<FetchRows, SqlError> {
        if self.has_failed {
            return Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, "the query of the cursor has failed"));
        }
        match direction {
            CursorDirection::Forward(rows) if rows > 0 => Ok(FetchRows::Forward(rows)),
            CursorDirection::Forward(0) => self.go_to(self.place).await,
            CursorDirection::Forward(rows) => self.backward(rows.saturating_neg()),
            CursorDirection::Relative(rows) => self.go_to(self.place.saturating_add(rows).max(0)).await,
            CursorDirection::Absolute(row) if row >= 0 => self.go_to(row).await,
            CursorDirection::Absolute(row) => {
                self.check_scrolls()?;
                self.hold().await?;
                self.go_to((self.read + 1 + row).max(0)).await
            }
        }
    }

    /// The next rows of a FETCH; `None` at its end.
    pub(crate) async fn step(&mut self, way: &mut FetchRows) -> Result<Option<RecordBatch>, SqlError> {
        let left = match way {
            FetchRows::Ready(batches) => return Ok(batches.pop_front()),
            FetchRows::Forward(0) => return Ok(None),
            FetchRows::Forward(left) => left,
        };
        if !self.reach(self.place + 1).await? {
            self.place = self.read + 1;
            *left = 0;
            return Ok(None);
        }
        let rows = self.rows_from(self.place + 1, *left);
        if let Some(rows) = &rows {
            let count = rows.num_rows() as i64;
            self.place += count;
            *left -= count;
            self.forget_passed();
        }
        Ok(rows)
    }

    /// Rows of one batch from `first` on, at most `most`.
    fn rows_from(&self, first: i64, most: i64) -> Option<RecordBatch> {
        let place = self.kept.partition_point(|(start, batch)| start + batch.num_rows() as i64 <= first);
        let (start, batch) = self.kept.get(place).filter(|(start, _)| *start <= first)?;
        let skipped = (first - start) as usize;
        let count = (batch.num_rows() - skipped).min(usize::try_from(most).unwrap_or(usize::MAX));
        Some(batch.slice(skipped, count))
    }

    fn forget_passed(&mut self) {
        let is_passed = |(start, batch): &(i64, RecordBatch)| start + batch.num_rows() as i64 <= self.place + 1;
        while !self.scrolls && self.kept.front().is_some_and(is_passed) {
            if let Some((_, batch)) = self.kept.pop_front() {
                self.memory.shrink(kept_bytes(&batch).min(self.memory.size()));
            }
        }
    }

    /// Moves to a row, and returns it.
    async fn go_to(&mut self, row: i64) -> Result<FetchRows, SqlError> {
        if row <= self.place && (row > 0 || self.read > 0 && self.rows_from(1, 1).is_none()) {
            self.check_scrolls()?;
        }
        if row > 0 && !self.reach(row).await? {
            self.place = self.read + 1;
            return Ok(FetchRows::Ready(VecDeque::new()));
        }
        let rows = self.rows_from(row, 1);
        self.place = row;
        self.forget_passed();
        Ok(FetchRows::Ready(rows.into_iter().collect()))
    }

    /// The `count` rows before the current one, in reverse order.
    fn backward(&mut self, count: i64) -> Result<FetchRows, SqlError> {
        self.check_scrolls()?;
        let first = self.place.saturating_sub(count).max(1);
        let mut batches = VecDeque::new();
        for (start, batch) in self.kept.iter().rev() {
            let end = (start + batch.num_rows() as i64).min(self.place);
            let rows = (first.max(*start)..end).rev().map(|row| (row - start) as u32);
            let rows: UInt32Array = rows.collect();
            if !rows.is_empty() {
                batches.push_back(take_record_batch(batch, &rows)?);
            }
        }
        self.place = self.place.saturating_sub(count).max(0);
        Ok(FetchRows::Ready(batches))
    }

    fn check_scrolls(&self) -> Result<(), SqlError> {
        if self.scrolls {
            return Ok(());
        }
        Err(SqlError::new(OBJECT_NOT_IN_PREREQUISITE_STATE, "cursor can only scan forward")
            .with_hint("Declare it with SCROLL option to enable backward scan."))
    }
}

/// The remaining rows of a FETCH.
pub(crate) enum FetchRows {
    /// Number of rows to read from the cursor's position on.
    Forward(i64),
    /// Rows that were read already.
    Ready(VecDeque<RecordBatch>),
}

/// The memory of a batch. Its buffers do not count, since many batches may be slices of the same ones.
fn kept_bytes(batch: &RecordBatch) -> usize {
    batch_bytes(batch) + batch.num_columns() * ARRAY_OVERHEAD_BYTES
}

#[cfg(test)]
mod tests {
    use arrow::array::{ArrayRef, AsArray, Int32Array};
    use arrow::datatypes::Int32Type;
    use datafusion::execution::memory_pool::UnboundedMemoryPool;
    use futures::stream;

    use super::*;

    /// A cursor over the numbers 1 to 10, in batches of four.
    fn cursor(scrolls: bool) -> CursorRows {
        let numbers: Vec<i32> = (1..=10).collect();
        let batches: Vec<_> = numbers
            .chunks(4)
            .map(|chunk| {
                let column: ArrayRef = Arc::new(Int32Array::from(chunk.to_vec()));
                Ok(RecordBatch::try_from_iter([("n", column)]).unwrap())
            })
            .collect();
        let pool: Arc<dyn MemoryPool> = Arc::new(UnboundedMemoryPool::default());
        CursorRows::new(Box::pin(stream::iter(batches)), CancellationToken::new(), scrolls, &pool)
    }

    async fn fetch(cursor: &mut CursorRows, direction: CursorDirection) -> Result<Vec<i32>, String> {
        let mut way = cursor.begin(direction).await.map_err(|error| error.sqlstate)?;
        let mut rows = Vec::new();
        while let Some(batch) = cursor.step(&mut way).await.unwrap() {
            rows.extend(batch.column(0).as_primitive::<Int32Type>().values());
        }
        Ok(rows)
    }

    #[tokio::test]
    async fn a_cursor_goes_where_it_is_told() {
        let mut cursor = cursor(true);
        let mut check = async |direction: CursorDirection, expected: &[i32]| {
            assert_eq!(fetch(&mut cursor, direction).await.unwrap(), expected, "{direction:?}");
        };
        check(CursorDirection::Forward(3), &[1, 2, 3]).await;
        check(CursorDirection::Forward(3), &[4, 5, 6]).await;
        check(CursorDirection::Forward(0), &[6]).await;
        check(CursorDirection::Forward(-2), &[5, 4]).await;
        check(CursorDirection::Relative(2), &[6]).await;
        check(CursorDirection::Absolute(-1), &[10]).await;
        check(CursorDirection::Forward(1), &[]).await;
        check(CursorDirection::Forward(-1), &[10]).await;
        check(CursorDirection::Absolute(9), &[9]).await;
        check(CursorDirection::Forward(i64::MAX), &[10]).await;
        check(CursorDirection::Forward(-i64::MAX), &[10, 9, 8, 7, 6, 5, 4, 3, 2, 1]).await;
        check(CursorDirection::Forward(1), &[1]).await;
    }

    #[tokio::test]
    async fn a_cursor_that_has_read_many_rows_needs_scroll_to_go_back() {
        let mut cursor = cursor(false);
        cursor.scroll_while_small();
        assert_eq!(fetch(&mut cursor, CursorDirection::Forward(3)).await.unwrap(), [1, 2, 3]);
        assert_eq!(fetch(&mut cursor, CursorDirection::Forward(-1)).await.unwrap(), [2]);

        let column: ArrayRef = Arc::new(Int32Array::from(vec![0; UNDECLARED_SCROLL_BYTES_MAX / 4]));
        let large = RecordBatch::try_from_iter([("n", column)]).unwrap();
        cursor.source = Some(Box::pin(stream::iter([Ok(large)])));
        assert_eq!(fetch(&mut cursor, CursorDirection::Forward(3)).await.unwrap(), [3, 4, 0]);
        assert_eq!(fetch(&mut cursor, CursorDirection::Forward(-1)).await, Err("55000".to_owned()));
        assert_eq!((cursor.kept.len(), cursor.memory.size()), (1, 0));
    }

    #[tokio::test]
    async fn without_scroll_it_goes_forward_only_and_keeps_nothing() {
        let mut cursor = cursor(false);
        assert_eq!(fetch(&mut cursor, CursorDirection::Forward(5)).await.unwrap(), [1, 2, 3, 4, 5]);
        assert_eq!(cursor.kept.len(), 1);
        assert_eq!(fetch(&mut cursor, CursorDirection::Forward(-1)).await, Err("55000".to_owned()));
        assert_eq!(fetch(&mut cursor, CursorDirection::Absolute(7)).await.unwrap(), [7]);
        cursor.hold().await.unwrap();
        assert!(cursor.source.is_none());
        assert_eq!(fetch(&mut cursor, CursorDirection::Forward(9)).await.unwrap(), [8, 9, 10]);
        assert_eq!((cursor.kept.len(), cursor.memory.size()), (0, 0));
    }
}
