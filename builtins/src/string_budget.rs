//! Strings that functions build from smaller ones. The bytes of all long ones in the process are limited. Otherwise
//! a short expression like `repeat('x', 1000000000)` could take down the node with all statements on it.
//!
//! Short strings take nothing from this budget, so no other statement can make them fail. Like any other column, they
//! are charged by the operator that keeps them.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use arrow::array::{ArrayRef, NullBufferBuilder, StringArray};
use arrow::buffer::{Buffer, OffsetBuffer, ScalarBuffer};
use bytes::Bytes;
use datafusion::common::{DataFusionError, Result, ScalarValue};
use datafusion::logical_expr::ColumnarValue;
use meridian_types::sqlstate::{OUT_OF_MEMORY, PROGRAM_LIMIT_EXCEEDED};

use crate::failures::function_error;

/// Longest value in PostgreSQL.
const VALUE_BYTES_MAX: usize = (1 << 30) - 1;
const DEFAULT_BYTES_MAX: usize = 128 << 20;
/// Amount by which a builder extends its share of the budget. The unused rest is returned when the array is finished.
const STEP_BYTES: usize = 64 << 10;
/// Length per value that is always allowed, whatever the number of rows.
const SMALL_BYTES: usize = 1 << 10;
/// Bytes of an array that are always allowed, however few rows it has. Routines compute one row at a time.
const SMALL_ARRAY_BYTES: usize = 8 << 10;

static BYTES_MAX: AtomicUsize = AtomicUsize::new(DEFAULT_BYTES_MAX);
static LIVE_BYTES: AtomicUsize = AtomicUsize::new(0);

/// Sets the limit for the bytes of all such strings in the process.
pub fn set_bytes_max(bytes: usize) {
    BYTES_MAX.store(bytes, Ordering::Relaxed);
}

/// Checks whether a value may be repeated in `rows` rows. A constant is copied for each of them.
pub fn check_spread(value: &ScalarValue, rows: usize) -> Result<()> {
    if rows > 1 { check_bytes(value.size().saturating_mul(rows), rows) } else { Ok(()) }
}

/// An argument as a column. A constant is copied for every row only if the result is small enough.
pub fn column_of(argument: &ColumnarValue, rows: usize) -> Result<ArrayRef> {
    if let ColumnarValue::Scalar(value) = argument {
        check_spread(value, rows)?;
    }
    argument.to_array(rows)
}

/// Checks whether a function may build `bytes` bytes for `rows` rows.
pub fn check_bytes(bytes: usize, rows: usize) -> Result<()> {
    let most = BYTES_MAX.load(Ordering::Relaxed);
    if bytes > most.max(free_bytes(rows)) { Err(exhausted(most)) } else { Ok(()) }
}

/// The bytes that an array of `rows` rows may hold without the budget.
fn free_bytes(rows: usize) -> usize {
    SMALL_BYTES.saturating_mul(rows).max(SMALL_ARRAY_BYTES)
}

fn exhausted(most: usize) -> DataFusionError {
    let limit = format!("long strings and arrays that functions build may take {} MiB at a time", most >> 20);
    function_error(OUT_OF_MEMORY, format!("out of memory: {limit}"))
}

/// A part of the budget, returned when it is dropped.
#[derive(Debug, Default)]
struct BudgetReservation(usize);

impl BudgetReservation {
    fn grow(&mut self, bytes: usize) -> Result<()> {
        let most = BYTES_MAX.load(Ordering::Relaxed);
        let add = |live: usize| live.checked_add(bytes).filter(|live| *live <= most);
        match LIVE_BYTES.try_update(Ordering::Relaxed, Ordering::Relaxed, add) {
            Ok(_) => {
                self.0 += bytes;
                Ok(())
            }
            Err(_) => Err(exhausted(most)),
        }
    }

    fn shrink_to(&mut self, bytes: usize) {
        let unused = self.0.saturating_sub(bytes);
        if unused > 0 {
            LIVE_BYTES.fetch_sub(unused, Ordering::Relaxed);
            self.0 = bytes;
        }
    }
}

impl Drop for BudgetReservation {
    fn drop(&mut self) {
        self.shrink_to(0);
    }
}

/// Builds an array of strings, value by value.
#[derive(Debug)]
pub(crate) struct BudgetedStringBuilder {
    bytes: Vec<u8>,
    offsets: Vec<i32>,
    nulls: NullBufferBuilder,
    /// Bytes that need no share of the budget.
    free_bytes: usize,
    share: BudgetReservation,
}

impl BudgetedStringBuilder {
    pub(crate) fn with_rows(rows: usize) -> Self {
        let mut offsets = Vec::with_capacity(rows + 1);
        offsets.push(0);
        Self {
            bytes: Vec::new(),
            offsets,
            nulls: NullBufferBuilder::new(rows),
            free_bytes: free_bytes(rows),
            share: BudgetReservation::default(),
        }
    }

    /// Reserves `bytes` further bytes for the current value. Must be called before they are built.
    pub(crate) fn reserve(&mut self, bytes: usize) -> Result<()> {
        let begun = self.offsets.last().map_or(0, |start| self.bytes.len() - *start as usize);
        if begun.saturating_add(bytes) > VALUE_BYTES_MAX {
            return Err(function_error(PROGRAM_LIMIT_EXCEEDED, "requested length too large"));
        }
        let wanted = self.bytes.len().saturating_add(bytes);
        if wanted > i32::MAX as usize {
            return Err(function_error(PROGRAM_LIMIT_EXCEEDED, "requested length too large"));
        }
        let missing = wanted.saturating_sub(self.free_bytes + self.share.0);
        if missing > 0 {
            self.share.grow(missing.next_multiple_of(STEP_BYTES))?;
        }
        Ok(())
    }

    /// Appends a text to the current value.
    pub(crate) fn push(&mut self, text: &str) -> Result<()> {
        self.reserve(text.len())?;
        self.bytes.extend_from_slice(text.as_bytes());
        Ok(())
    }

    /// Appends a text `count` times to the current value.
    pub(crate) fn push_repeated(&mut self, text: &str, count: usize) -> Result<()> {
        self.reserve(text.len().saturating_mul(count))?;
        if let [byte] = text.as_bytes() {
            self.bytes.resize(self.bytes.len() + count, *byte);
        } else {
            self.bytes.extend_from_slice(text.repeat(count).as_bytes());
        }
        Ok(())
    }

    pub(crate) fn end_value(&mut self) {
        // `reserve` has checked that the offset fits an i32.
        self.offsets.push(self.bytes.len() as i32);
        self.nulls.append_non_null();
    }

    pub(crate) fn push_null(&mut self) {
        self.offsets.push(self.bytes.len() as i32);
        self.nulls.append_null();
    }

    pub(crate) fn finish(mut self) -> Result<ArrayRef> {
        self.share.shrink_to(self.bytes.len().saturating_sub(self.free_bytes));
        let offsets = OffsetBuffer::new(ScalarBuffer::from(self.offsets));
        let values = Buffer::from(Bytes::from_owner(BudgetedBytes { bytes: self.bytes, _share: self.share }));
        Ok(Arc::new(StringArray::try_new(offsets, values, self.nulls.finish())?))
    }
}

/// The bytes of a finished array. Their share of the budget is returned together with them.
struct BudgetedBytes {
    bytes: Vec<u8>,
    _share: BudgetReservation,
}

impl AsRef<[u8]> for BudgetedBytes {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[cfg(test)]
mod tests {
    use arrow::array::{Array, AsArray};

    use super::*;
    use crate::failures::failure_of;

    #[test]
    fn strings_are_built_value_by_value() {
        let mut texts = BudgetedStringBuilder::with_rows(3);
        texts.push("a").unwrap();
        texts.push("b").unwrap();
        texts.end_value();
        texts.push_null();
        texts.end_value();
        let array = texts.finish().unwrap();
        let array = array.as_string::<i32>();
        assert_eq!(array.iter().collect::<Vec<_>>(), [Some("ab"), None, Some("")]);
    }

    #[test]
    fn oversized_strings_are_rejected_before_allocation() {
        let mut texts = BudgetedStringBuilder::with_rows(1);
        let mut sqlstate_for = |bytes| failure_of(&texts.reserve(bytes).unwrap_err()).unwrap().sqlstate;
        assert_eq!(sqlstate_for(2 << 30), PROGRAM_LIMIT_EXCEEDED);
        assert_eq!(sqlstate_for(900 << 20), OUT_OF_MEMORY);
        texts.push("still works").unwrap();
        texts.end_value();
        assert_eq!(texts.finish().unwrap().len(), 1);
    }
}
