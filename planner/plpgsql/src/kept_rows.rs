//! Rows that routines return one by one, until their caller takes them as columns.
//!
//! An array of one value takes hundreds of bytes, and may keep a much larger buffer alive. So the rows are copied
//! together as they come, and are charged for their values alone.

use arrow::array::{Array, new_empty_array};
use arrow::compute::concat;
use datafusion::execution::memory_pool::MemoryReservation;
use meridian_planner_base::error::SqlError;
use meridian_planner_catalog::routines::datum::{Datum, DatumType};
use meridian_proto::slices::own_bytes;

use crate::scalar::Scalar;

/// Batches that are copied together at once. Their arrays take about 128 KiB for each column.
const LOOSE_BATCHES_MAX: usize = 256;
/// Bytes that are kept without asking the pool, which another statement may have filled: 8192 rows x 1 KiB.
const FREE_BYTES: usize = 8 << 20;
/// Memory of single rows at which they become a batch.
const SINGLE_ROWS_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub struct KeptRows {
    /// Batches of columns, in the order of their rows.
    batches: Vec<Vec<Datum>>,
    /// Number of leading batches that were copied together.
    joined_count: usize,
    /// The columns of the newest rows, which came one by one.
    single_rows: Vec<Vec<Scalar>>,
    single_rows_bytes: usize,
    row_count: usize,
    bytes: usize,
    memory: Option<MemoryReservation>,
}

impl KeptRows {
    pub fn within(memory: MemoryReservation) -> Self {
        Self { memory: Some(memory), ..Self::default() }
    }

    pub fn row_count(&self) -> usize {
        self.row_count + self.single_rows.first().map_or(0, Vec::len)
    }

    /// Like [`Self::push`], for one row. [`Self::finish_rows`] must follow the last one.
    pub(crate) fn push_row(&mut self, row: impl IntoIterator<Item = Scalar>) -> Result<(), SqlError> {
        for (place, value) in row.into_iter().enumerate() {
            if place == self.single_rows.len() {
                self.single_rows.push(Vec::new());
            }
            self.single_rows_bytes += value.size_bytes();
            self.single_rows[place].push(value);
        }

        if self.single_rows.is_empty() {
            return self.push(Vec::new());
        }
        if self.single_rows_bytes > SINGLE_ROWS_BYTES_MAX { self.finish_rows() } else { Ok(()) }
    }

    pub(crate) fn finish_rows(&mut self) -> Result<(), SqlError> {
        if self.single_rows.is_empty() {
            return Ok(());
        }
        self.single_rows_bytes = 0;
        let columns = std::mem::take(&mut self.single_rows);
        self.push(columns.iter().map(|values| Scalar::join(values)).collect::<Result<_, _>>()?)
    }

    /// Adds rows. All batches must have columns of the same types.
    ///
    /// # Errors
    /// 53200 if the rows outgrow the memory of statements.
    pub fn push(&mut self, columns: Vec<Datum>) -> Result<(), SqlError> {
        self.finish_rows()?;
        self.bytes += columns.iter().map(|column| own_bytes(&column.values)).sum::<usize>();
        if let Some(memory) = &self.memory
            && self.bytes > FREE_BYTES
        {
            memory.try_resize(self.bytes - FREE_BYTES)?;
        }

        self.row_count += columns.first().map_or(1, |column| column.values.len());
        self.batches.push(columns);
        if self.batches.len() - self.joined_count == LOOSE_BATCHES_MAX {
            self.join_loose_batches()?;
        }
        Ok(())
    }

    /// One column of all rows.
    pub fn column(&self, place: usize, value_type: DatumType) -> Result<Datum, SqlError> {
        assert!(self.single_rows.is_empty(), "single rows would be lost");
        join_column(&self.batches, place, value_type)
    }

    fn join_loose_batches(&mut self) -> Result<(), SqlError> {
        let loose = self.batches.split_off(self.joined_count);
        let join = |(place, first): (usize, &Datum)| join_column(&loose, place, first.value_type.clone());
        let columns = loose[0].iter().enumerate().map(join).collect::<Result<_, _>>()?;
        self.batches.push(columns);
        self.joined_count += 1;
        Ok(())
    }
}

fn join_column(batches: &[Vec<Datum>], place: usize, value_type: DatumType) -> Result<Datum, SqlError> {
    let arrays: Vec<&dyn Array> = batches.iter().map(|columns| columns[place].values.as_ref()).collect();
    let values = if arrays.is_empty() { new_empty_array(&value_type.sql.arrow()) } else { concat(&arrays)? };
    Ok(Datum { values, value_type })
}
