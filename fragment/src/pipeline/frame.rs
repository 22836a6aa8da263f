//! A vector of rows on its way through a pipeline. A column is decoded and filtered only when it is read.

use std::ops::Range;
use std::sync::Arc;

use arrow::array::{ArrayRef, AsArray, RecordBatch, UInt32Array};
use arrow::buffer::BooleanBuffer;
use arrow::compute::take;
use arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use meridian_proto::rows::vectorised;

use crate::vector::{EncodedColumns, RowVector, batch_of, expand};

/// Bits for each set one from which these are found one by one.
const SPARSE_BITS_MIN: usize = 128;

pub(super) struct VectorFrame {
    pub schema: SchemaRef,
    pub columns: Vec<LazyColumn>,
    pub row_count: usize,
    /// For each filter so far, the positions of the remaining rows among those that reached it.
    selections: Vec<UInt32Array>,
}

#[derive(Clone)]
pub(super) enum LazyColumn {
    Encoded {
        source: Arc<dyn EncodedColumns>,
        column: usize,
        rows: Range<usize>,
    },
    /// The values of the rows that so many filters have left.
    Decoded {
        values: ArrayRef,
        filter_count: usize,
    },
}

impl VectorFrame {
    pub fn new(vector: RowVector, schema: SchemaRef) -> Self {
        let (row_count, columns) = match vector {
            RowVector::Decoded(batch) => {
                let (_, columns, row_count) = batch.into_parts();
                (row_count, columns.into_iter().map(|values| LazyColumn::Decoded { values, filter_count: 0 }).collect())
            }
            RowVector::Encoded(source, rows) => {
                let column = |column| LazyColumn::Encoded { source: Arc::clone(&source), column, rows: rows.clone() };
                (rows.len(), (0..schema.fields().len()).map(column).collect())
            }
        };
        Self { schema, columns, row_count, selections: Vec::new() }
    }

    /// The values of the remaining rows, perhaps in their compact form.
    pub fn compact(&mut self, at: usize) -> Result<ArrayRef> {
        let values = match &self.columns[at] {
            LazyColumn::Encoded { source, column, rows } => {
                source.decode(*column, rows.clone(), self.selections.first())?
            }
            LazyColumn::Decoded { values, filter_count } => match self.selections.get(*filter_count) {
                Some(selection) => take(values, selection, None)?,
                None => return Ok(Arc::clone(values)),
            },
        };
        self.columns[at] = self.computed(Arc::clone(&values));
        Ok(values)
    }

    /// Like [`Self::compact`], but a column that was decoded before a filter comes as it is, with the remaining rows.
    pub fn unpicked(&mut self, at: usize) -> Result<(ArrayRef, Option<UInt32Array>)> {
        if let LazyColumn::Decoded { values, filter_count } = &self.columns[at] {
            return Ok((Arc::clone(values), self.selections.get(*filter_count).cloned()));
        }
        Ok((self.compact(at)?, None))
    }

    pub fn expanded(&mut self, at: usize) -> Result<ArrayRef> {
        expand(self.compact(at)?, self.schema.field(at).data_type())
    }

    /// A column from values for the remaining rows.
    pub fn computed(&self, values: ArrayRef) -> LazyColumn {
        LazyColumn::Decoded { values, filter_count: self.selections.len() }
    }

    /// A range with all values of a column that is still encoded.
    pub fn value_range(&self, at: usize) -> Option<(i64, i64)> {
        let LazyColumn::Encoded { source, column, .. } = &self.columns[at] else { return None };
        source.value_range(*column)
    }

    /// Tests a column for a range without decoding it, if no row was dropped yet.
    pub fn within(&self, at: usize, range: (i64, i64)) -> Option<BooleanBuffer> {
        let LazyColumn::Encoded { source, column, rows } = &self.columns[at] else { return None };
        self.selections.is_empty().then(|| source.within(*column, rows.clone(), range))?
    }

    pub fn has_encoded(&self) -> bool {
        self.columns.iter().any(|column| matches!(column, LazyColumn::Encoded { .. }))
    }

    /// Drops the rows whose bit is not set.
    pub fn keep(&mut self, bits: &BooleanBuffer) -> Result<()> {
        let count = bits.count_set_bits();
        if count == self.row_count { Ok(()) } else { self.select(positions(bits, count).into()) }
    }

    /// Keeps the rows at these ascending positions.
    pub fn select(&mut self, kept: UInt32Array) -> Result<()> {
        for selection in &mut self.selections {
            *selection = take(selection, &kept, None)?.as_primitive().clone();
        }
        self.row_count = kept.len();
        self.selections.push(kept);
        Ok(())
    }

    pub fn into_batch(mut self) -> Result<RecordBatch> {
        let columns = (0..self.columns.len()).map(|at| self.expanded(at)).collect::<Result<_>>()?;
        batch_of(&self.schema, columns, self.row_count)
    }
}

/// For each byte, the positions of its set bits and their number.
static SET_BITS: [([u8; 8], u8); 256] = {
    let mut table = [([0; 8], 0); 256];
    let mut at = 0;
    while at < 256 * 8 {
        let (byte, bit) = (at / 8, at % 8);
        if byte >> bit & 1 == 1 {
            table[byte].0[table[byte].1 as usize] = bit as u8;
            table[byte].1 += 1;
        }
        at += 1;
    }
    table
};

/// The positions of `count` set bits. Each byte writes eight of them, so no branch depends on a single bit.
fn positions(bits: &BooleanBuffer, count: usize) -> Vec<u32> {
    if count * SPARSE_BITS_MIN < bits.len() {
        let mut positions = Vec::with_capacity(count);
        positions.extend(bits.set_indices_u32());
        return positions;
    }
    let (mut positions, mut next) = (vec![0; count + 8], 0);
    vectorised(
        #[inline(always)]
        || {
            for (word, start) in bits.bit_chunks().iter_padded().zip((0_u32..).step_by(64)) {
                if word == 0 {
                    continue;
                }
                for (byte, at) in word.to_le_bytes().into_iter().zip(0..) {
                    let (set, set_count) = SET_BITS[usize::from(byte)];
                    for (position, bit) in positions[next..next + 8].iter_mut().zip(set) {
                        *position = start + 8 * at + u32::from(bit);
                    }
                    next += usize::from(set_count);
                }
            }
        },
    );
    positions.truncate(count);
    positions
}
