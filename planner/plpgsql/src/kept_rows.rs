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

/// Batches that are copied together at once. Their arrays take about 128 KiB for each column.
const LOOSE_BATCHES_MAX: usize = 256;
/// Bytes that are kept without asking the pool, which another statement may have filled: 8192 rows x 1 KiB.
const FREE_BYTES: usize = 8 << 20;

#[derive(Default)]
pub struct KeptRows {
    /// Batches of columns, in the order of their rows.
    batches: Vec<Vec<Datum>>,
    /// Number of leading batches that were copied together.
    joined_count: usize,
    row_count: usize,
    bytes: usize,
    memory: Option<MemoryReservation>,
}

impl KeptRows {
    pub fn within(memory: MemoryReservation) -> Self {
        Self { memory: Some(memory), ..Self::default() }
    }

    pub fn row_count(&self) -> usize {
        self.row_count
    }

    /// Adds rows. All batches must have columns of the same types.
    ///
    /// # Errors
    /// 53200 if the rows outgrow the memory of statements.
    pub fn push(&mut self, columns: Vec<Datum>) -> Result<(), SqlError> {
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
