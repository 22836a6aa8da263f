//! The first several rows of the keys seen so far. Rows are collected while they may be among them, and thinned out
//! whenever their number has doubled.

use std::mem;
use std::sync::Arc;

use arrow::array::{ArrayRef, RecordBatch, UInt32Array};
use arrow::compute::{concat_batches, take_record_batch};
use arrow::datatypes::SchemaRef;
use arrow::row::{OwnedRow, Rows};
use datafusion::common::Result;
use datafusion::physical_expr::{PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::aggregates::group_values::GroupValues;
use meridian_proto::rows::batch_bytes;

use super::buffer::{FirstRowsOutput, Order, groups_of};

/// Rows that are collected beyond twice those that the last thinning has left. Fewer would not pay for a copy.
const SPARE_ROWS: usize = 8192;
/// Approximate size of a key's bound.
const BOUND_BYTES: usize = 64;

pub(super) struct LeadingRowsBuffer {
    schema: SchemaRef,
    keys: Vec<Arc<dyn PhysicalExpr>>,
    order: Order,
    count: usize,
    groups: Box<dyn GroupValues>,
    /// For each key, the rank that a row must beat. `None` while the key has fewer than `count` rows.
    bounds: Vec<Option<OwnedRow>>,
    held: Vec<RecordBatch>,
    /// The key of each held row, as an index.
    held_groups: Vec<usize>,
    held_bytes: usize,
    thinned_rows: usize,
}

impl LeadingRowsBuffer {
    pub fn try_new(
        schema: SchemaRef,
        keys: Vec<Arc<dyn PhysicalExpr>>,
        order: Vec<PhysicalSortExpr>,
        count: usize,
    ) -> Result<Self> {
        assert!(count > 0, "at least one row of each key is kept");
        Ok(Self {
            groups: groups_of(&keys, &schema)?,
            order: Order::try_new(order, &schema)?,
            schema,
            keys,
            count,
            bounds: Vec::new(),
            held: Vec::new(),
            held_groups: Vec::new(),
            held_bytes: 0,
            thinned_rows: 0,
        })
    }

    /// Number of rows that were first ones at the last thinning.
    pub fn rows(&self) -> usize {
        self.thinned_rows
    }

    /// A thinning has the held rows twice.
    pub fn size_bytes(&self) -> usize {
        2 * self.held_bytes + self.groups.size() + self.bounds.len() * BOUND_BYTES + size_of_val(&self.held_groups[..])
    }

    pub fn add(&mut self, batch: &RecordBatch) -> Result<()> {
        let value = |key: &Arc<dyn PhysicalExpr>| key.evaluate(batch)?.into_array(batch.num_rows());
        let keys: Vec<ArrayRef> = self.keys.iter().map(value).collect::<Result<_>>()?;
        let mut group_of = Vec::new();
        self.groups.intern(&keys, &mut group_of)?;
        self.bounds.resize(self.groups.len(), None);

        let ranks = self.order.ranks(batch)?;
        let mut candidates = Vec::new();
        for (row, group) in group_of.into_iter().enumerate() {
            let bound = self.bounds[group].as_ref();
            if ranks.as_ref().zip(bound).is_none_or(|(ranks, bound)| ranks.row(row) < bound.row()) {
                candidates.push(row as u32);
                self.held_groups.push(group);
            }
        }
        self.hold(batch, candidates)?;

        if self.held_groups.len() > 2 * self.thinned_rows + SPARE_ROWS {
            self.thin_out()?;
        }
        Ok(())
    }

    /// Takes out the first rows, and starts again without any.
    pub fn take(&mut self) -> Result<FirstRowsOutput> {
        self.thin_out()?;

        self.groups = groups_of(&self.keys, &self.schema)?;
        self.bounds = Vec::new();
        self.held_groups = Vec::new();
        self.held_bytes = 0;
        self.thinned_rows = 0;
        Ok(self.held.pop().map_or_default(FirstRowsOutput::of_batch))
    }

    fn hold(&mut self, batch: &RecordBatch, rows: Vec<u32>) -> Result<()> {
        if !rows.is_empty() {
            let rows = take_record_batch(batch, &UInt32Array::from(rows))?;
            self.held_bytes += batch_bytes(&rows);
            self.held.push(rows);
        }
        Ok(())
    }

    /// Leaves at most `count` rows of each key, in one batch.
    fn thin_out(&mut self) -> Result<()> {
        let all = concat_batches(&self.schema, &mem::take(&mut self.held))?;
        let group_of = mem::take(&mut self.held_groups);
        let ranks = self.order.ranks(&all)?;
        let mut rows: Vec<u32> = (0..group_of.len() as u32).collect();
        rows.sort_by_key(|row| group_of[*row as usize]);

        let mut kept = Vec::new();
        for rows in rows.chunk_by_mut(|one, other| group_of[*one as usize] == group_of[*other as usize]) {
            let group = group_of[rows[0] as usize];
            if let Some(ranks) = &ranks
                && rows.len() >= self.count
            {
                self.bounds[group] = Some(select_first(rows, ranks, self.count));
            }
            kept.extend(rows.iter().take(self.count));
            self.held_groups.resize(kept.len(), group);
        }

        self.thinned_rows = kept.len();
        self.held_bytes = 0;
        self.hold(&all, kept)
    }
}

/// Moves the first `count` rows to the front, and returns the rank of the last of them.
fn select_first(rows: &mut [u32], ranks: &Rows, count: usize) -> OwnedRow {
    let (_, last, _) = rows.select_nth_unstable_by_key(count - 1, |row| (ranks.row(*row as usize), *row));
    ranks.row(*last as usize).owned()
}
