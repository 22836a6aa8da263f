//! A moving frame for an aggregate that cannot forget a row. A short frame is aggregated anew for each result. Of a
//! long one only the two ends are, and the blocks of rows between them count by their states.

use std::collections::VecDeque;
use std::fmt;
use std::mem;
use std::sync::Arc;

use arrow::array::{Array, ArrayRef};
use arrow::compute::concat;
use arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::function::AccumulatorArgs;
use datafusion::logical_expr::{Accumulator, AggregateUDF};

use super::frame_queue::SHORT_FRAME_ROWS;

/// Rows of a block. Aggregating so many takes about as long as merging one state.
const BLOCK_ROWS: usize = 64;

/// The arguments of some rows, or the parts of one state.
type Columns = Vec<ArrayRef>;

/// The frame is `head`, then `blocks`, and then `tail`.
pub(crate) struct FrameAccumulator {
    create: Box<dyn Fn() -> Result<Box<dyn Accumulator>> + Send + Sync>,
    /// Whether a state has a fixed size. Merging any other state saves nothing.
    has_small_state: bool,
    head: Columns,
    blocks: VecDeque<FrameBlock>,
    tail: Columns,
    /// For each of the older blocks, the oldest last, the state from that block to the start of the newer ones.
    older: Vec<Columns>,
    newer: Option<Columns>,
    block_bytes: usize,
}

struct FrameBlock {
    rows: Columns,
    state: Columns,
    bytes: usize,
}

impl FrameAccumulator {
    pub(crate) fn try_new(function: Arc<AggregateUDF>, args: AccumulatorArgs) -> Result<Self> {
        let (schema, name) = (args.schema.clone(), args.name.to_owned());
        let (exprs, fields) = (args.exprs.to_vec(), args.expr_fields.to_vec());
        let AccumulatorArgs { return_field, ignore_nulls, is_reversed, is_distinct, .. } = args;
        let create = move || {
            function.accumulator(AccumulatorArgs {
                return_field: Arc::clone(&return_field),
                schema: &schema,
                ignore_nulls,
                order_bys: &[],
                is_reversed,
                name: &name,
                is_distinct,
                exprs: &exprs,
                expr_fields: &fields,
            })
        };

        let is_small = |part: &ScalarValue| part.data_type().is_primitive() || part.data_type() == DataType::Boolean;
        let has_small_state = !is_distinct && create()?.state().is_ok_and(|state| state.iter().all(is_small));
        Ok(Self {
            create: Box::new(create),
            has_small_state,
            head: Vec::new(),
            blocks: VecDeque::new(),
            tail: Vec::new(),
            older: Vec::new(),
            newer: None,
            block_bytes: 0,
        })
    }

    fn push_block(&mut self, rows: Columns) -> Result<()> {
        let mut accumulator = (self.create)()?;
        accumulator.update_batch(&rows)?;
        let state = state_of(accumulator.as_mut())?;
        self.newer = Some(self.merge(self.newer.iter().chain([&state]))?);

        let bytes = bytes_of(&rows)? + 2 * bytes_of(&state)?;
        self.block_bytes += bytes;
        self.blocks.push_back(FrameBlock { rows, state, bytes });
        Ok(())
    }

    fn pop_block(&mut self) -> Result<Option<Columns>> {
        if self.older.is_empty() {
            for block in self.blocks.iter().rev() {
                let suffix = self.merge([&block.state].into_iter().chain(self.older.last()))?;
                self.older.push(suffix);
            }
            self.newer = None;
        }

        self.older.pop();
        let Some(block) = self.blocks.pop_front() else { return Ok(None) };
        self.block_bytes -= block.bytes;
        Ok(Some(block.rows))
    }

    /// Merges states in the order of their rows.
    fn merge<'a>(&self, states: impl Iterator<Item = &'a Columns>) -> Result<Columns> {
        let mut accumulator = (self.create)()?;
        for state in states {
            accumulator.merge_batch(state)?;
        }
        state_of(accumulator.as_mut())
    }
}

impl Accumulator for FrameAccumulator {
    fn update_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        if self.tail.is_empty() {
            self.tail = values.to_vec();
        } else {
            for (column, more) in self.tail.iter_mut().zip(values) {
                *column = concat(&[column.as_ref(), more.as_ref()])?;
            }
        }

        let is_long = !self.blocks.is_empty() || length_of(&self.tail) > SHORT_FRAME_ROWS;
        while self.has_small_state && is_long && length_of(&self.tail) >= BLOCK_ROWS {
            let rows = split_off_first(&mut self.tail, BLOCK_ROWS);
            self.push_block(rows)?;
        }
        Ok(())
    }

    fn retract_batch(&mut self, values: &[ArrayRef]) -> Result<()> {
        let mut count = length_of(values);
        while count > length_of(&self.head) {
            count -= length_of(&mem::take(&mut self.head));
            let Some(rows) = self.pop_block()? else {
                split_off_first(&mut self.tail, count);
                return Ok(());
            };
            self.head = rows;
        }

        split_off_first(&mut self.head, count);
        Ok(())
    }

    fn supports_retract_batch(&self) -> bool {
        true
    }

    fn evaluate(&mut self) -> Result<ScalarValue> {
        let mut accumulator = (self.create)()?;
        if length_of(&self.head) > 0 {
            accumulator.update_batch(&self.head)?;
        }
        for state in self.older.last().into_iter().chain(&self.newer) {
            accumulator.merge_batch(state)?;
        }
        if length_of(&self.tail) > 0 {
            accumulator.update_batch(&self.tail)?;
        }
        accumulator.evaluate()
    }

    fn size(&self) -> usize {
        let ends: usize = self.head.iter().chain(&self.tail).map(Array::get_array_memory_size).sum();
        size_of::<Self>() + ends + self.block_bytes
    }

    fn state(&mut self) -> Result<Vec<ScalarValue>> {
        internal_err!("a window frame has no partial state")
    }

    fn merge_batch(&mut self, _states: &[ArrayRef]) -> Result<()> {
        internal_err!("a window frame has no partial state")
    }
}

impl fmt::Debug for FrameAccumulator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("FrameAccumulator").field("blocks", &self.blocks.len()).finish_non_exhaustive()
    }
}

fn state_of(accumulator: &mut dyn Accumulator) -> Result<Columns> {
    accumulator.state()?.iter().map(ScalarValue::to_array).collect()
}

fn length_of(columns: &[ArrayRef]) -> usize {
    columns.first().map_or(0, Array::len)
}

fn bytes_of(columns: &[ArrayRef]) -> Result<usize> {
    columns.iter().map(|column| Ok(column.to_data().get_slice_memory_size()?)).sum()
}

/// Removes the first rows, and returns them.
fn split_off_first(columns: &mut [ArrayRef], count: usize) -> Columns {
    let mut first = Vec::with_capacity(columns.len());
    for column in columns {
        first.push(column.slice(0, count));
        *column = column.slice(count, column.len() - count);
    }
    first
}
